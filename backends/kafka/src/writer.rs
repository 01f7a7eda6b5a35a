//! The transactional producer with which a primary appends to the log.
//!
//! Shape: all primaries of a log have the same `transactional.id`. When one starts its producer, the brokers refuse all
//! earlier ones. The calls for transactions block, so each producer has a thread.
//! Invariant: a producer ends with its first error. It never registers again, because that would fence a newer primary.

use crate::address::Address;
use crate::client::{TIMEOUT, Topic, headers};
use crate::connection_error::{explain_registration, name_missing_acl};
use crate::{LAST_ANNOUNCEMENT, sequence_of};
use anyhow::{Context as _, Result, anyhow, ensure};
use dovetail_log::{Confirmation, Message, MessageLimit, Writer};
use rdkafka::producer::{DeliveryFuture, FutureProducer, FutureRecord, Producer as _};
use std::cell::Cell;
use std::rc::Rc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// How long a transaction stays open. No reader waits for its end, but the brokers abort one that takes a minute.
pub(crate) const TRANSACTION_TIME: Duration = Duration::from_secs(1);
/// librdkafka's default for `batch.size`.
const BATCH_BYTES: u64 = 1_000_000;

/// A message on its way to the thread.
struct Job {
    message: Message,
    last_announcement: Option<u64>,
    sent: oneshot::Sender<Result<DeliveryFuture>>,
}

/// Appends the messages of one primary to the topic of changes.
#[derive(Debug)]
pub struct KafkaWriter {
    jobs: Sender<Job>,
    last_announcement: Rc<Cell<Option<u64>>>,
}

impl KafkaWriter {
    /// Returns when the brokers have fenced all earlier writers.
    pub(crate) async fn start(address: &Address, limit: MessageLimit) -> Result<Self> {
        let mut config = address.writer_config();
        // Kafka limits the size of a batch, and not that of its records.
        if config.get("batch.size").is_none() {
            config.set("batch.size", limit.fit(BATCH_BYTES)?.to_string());
        }
        let producer: FutureProducer = config.create()?;
        let topic = address.topic(Topic::Changes);
        let commits = address.commits;
        let (jobs, queue) = channel();
        let (started, start) = oneshot::channel();

        // The calls for transactions block, so they get a thread of their own.
        let thread = std::thread::Builder::new().name("kafka-writer".to_owned());
        thread.spawn(move || {
            // With an error, or without a receiver, the queue is closed as well.
            let _ignored = started.send(producer.init_transactions(TIMEOUT));
            // `commits` is false with `dovetail.commit=false`, for a broker that lacks EndTxn.
            let write = if commits {
                write
            } else {
                write_without_commits
            };
            let Err(error) = write(&producer, &topic, &queue) else {
                return;
            };
            // After an error, fail each further job with it until the queue is closed.
            for job in queue {
                let _ignored = job.sent.send(Err(anyhow!("{error:#}")));
            }
        })?;

        start
            .await?
            .map_err(explain_registration)
            .context("cannot become the writer of the log")?;
        Ok(Self {
            jobs,
            last_announcement: Rc::default(),
        })
    }

    pub(crate) fn set_last_announcement(&self, sequence: Option<u64>) {
        self.last_announcement.set(sequence);
    }
}

impl Writer for KafkaWriter {
    const ENDS_WITH_AN_ERROR: bool = true;
    const IS_FENCED_BY_NAME: bool = true;

    async fn append(&mut self, message: &Message, _sequence: u64) -> Result<Confirmation> {
        let (sent, delivery) = oneshot::channel();
        let job = Job {
            message: message.clone(),
            last_announcement: self.last_announcement.get(),
            sent,
        };
        ensure!(self.jobs.send(job).is_ok(), "the producer has ended");
        let is_announcement = matches!(message, Message::Snapshot(_));
        let last_announcement = Rc::clone(&self.last_announcement);
        Ok(Box::pin(async move {
            let delivery = delivery.await??.await?;
            let delivery = delivery.map_err(|(error, _)| name_missing_acl(error))?;
            let sequence = sequence_of(delivery.offset);
            if is_announcement {
                last_announcement.set(Some(sequence));
            }
            Ok(sequence)
        }))
    }
}

/// Sends the messages of `queue` in transactions, until it is closed.
fn write(producer: &FutureProducer, topic: &str, queue: &Receiver<Job>) -> Result<()> {
    while let Ok(first) = queue.recv() {
        if let Err(error) = producer.begin_transaction() {
            let _ignored = first.sent.send(Err(error.clone().into()));
            return Err(error.into());
        }

        // One transaction takes all messages that arrive within `TRANSACTION_TIME`.
        let end = Instant::now() + TRANSACTION_TIME;
        send(producer, topic, first)?;
        while let Some(rest) = end.checked_duration_since(Instant::now()) {
            match queue.recv_timeout(rest) {
                Ok(job) => send(producer, topic, job)?,
                Err(RecvTimeoutError::Timeout) => break,
                // The next writer aborts the transaction, which changes nothing for the readers.
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
        }
        producer.commit_transaction(TIMEOUT)?;
    }
    Ok(())
}

fn write_without_commits(
    producer: &FutureProducer,
    topic: &str,
    queue: &Receiver<Job>,
) -> Result<()> {
    producer.begin_transaction()?;
    queue.iter().try_for_each(|job| send(producer, topic, job))
}

fn send(producer: &FutureProducer, topic: &str, job: Job) -> Result<()> {
    let mut all = job.message.headers();
    all.extend(
        job.last_announcement
            .map(|sequence| (LAST_ANNOUNCEMENT, sequence.to_string())),
    );
    let headers = headers(all.iter().map(|(name, value)| (*name, value.as_str())));
    let payload = job.message.payload();
    let record = FutureRecord::<(), [u8]>::to(topic)
        .partition(0)
        .payload(&payload);
    let sent = producer
        .send_result(record.headers(headers))
        .map_err(|(error, _)| error);
    let outcome = sent.as_ref().map(drop).map_err(Clone::clone);
    // The publisher may have stopped waiting.
    let _ignored = job.sent.send(sent.map_err(Into::into));
    Ok(outcome?)
}
