//! The connection to Kafka: opens the log, and reads and writes single records.

use crate::address::Address;
use crate::connection_error::{ConnectionError, name_missing_acl};
use crate::topics::{self, Admin, Settings};
use anyhow::{Context as _, Result, bail, ensure};
use dovetail_log::{MessageLimit, Redundancy, Retention};
use rdkafka::admin::AdminOptions;
use rdkafka::consumer::{Consumer as _, StreamConsumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::message::{Header, Headers as _, OwnedHeaders, OwnedMessage};
use rdkafka::producer::{FutureProducer, FutureRecord, Producer as _};
use rdkafka::topic_partition_list::TopicPartitionListElem;
use rdkafka::{ClientConfig, Message as _, Offset, TopicPartitionList};
use std::cell::{Cell, RefCell};
use std::fmt;
use std::hash::{BuildHasher as _, RandomState};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

/// How long a call waits for the brokers.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
/// The time between two checks whether a new topic is ready.
pub(crate) const CREATION_POLL: Duration = Duration::from_millis(50);
/// How long the retention of the topics counts as known. The brokers log each request for it that an ACL denies.
const RETENTION_LIFETIME: Duration = Duration::from_secs(30);

/// The topics of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Topic {
    /// Changes, and announcements of snapshots.
    Changes,
    Snapshots,
    Requests,
}

impl Topic {
    pub(crate) const ALL: [Self; 3] = [Self::Changes, Self::Snapshots, Self::Requests];
}

/// The address of the log and the keys of this process. Each attempt to open the log gets new clients, because librdkafka
/// remembers the leader epoch of a partition, and ignores the lower one of a topic that was deleted and created again.
#[derive(Clone, Debug)]
pub struct KafkaConnector {
    address: Address,
    keys: Rc<Keys>,
    /// The limit that any client has read last. A new writer uses it, so that a takeover need not wait for the controller.
    last_limit: Rc<Cell<MessageLimit>>,
}

impl KafkaConnector {
    /// Fails if librdkafka refuses the properties in `address`.
    pub(crate) fn new(address: Address) -> Result<Self> {
        let keys = Keys {
            token: format!("{:016x}-", RandomState::new().hash_one(0)),
            count: Cell::new(0),
        };
        let connector = Self {
            address,
            keys: Rc::new(keys),
            last_limit: Rc::new(Cell::new(MessageLimit::NONE)),
        };
        Client::new(&connector)?;
        Ok(connector)
    }
}

/// The keys of the requests of this process.
#[derive(Debug)]
struct Keys {
    /// The beginning of all of them.
    token: String,
    count: Cell<u64>,
}

/// The clients of librdkafka for one attempt to use the log.
pub(crate) struct Client {
    address: Address,
    admin: Admin,
    /// Writes everything except for changes, outside of transactions.
    producer: FutureProducer<ConnectionError>,
    /// Only the producer has a thread that gets such errors. The other clients have the same brokers and credentials.
    connection_error: ConnectionError,
    /// Reads single records and offsets, for one task at a time.
    probe: Arc<Mutex<Reader>>,
    keys: Rc<Keys>,
    pub(crate) last_limit: Rc<Cell<MessageLimit>>,
    /// The offset that each topic is known to have reached.
    ends: [Cell<i64>; Topic::ALL.len()],
    /// The retention of the log, and when it was read.
    retention: Cell<Option<(Retention, Instant)>>,
    /// The name of the last snapshot that was looked up, and when it was written.
    pub(crate) snapshot_time: RefCell<Option<(String, SystemTime)>>,
}

impl fmt::Debug for Client {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.address.fmt(out)
    }
}

impl Client {
    pub(crate) fn new(connector: &KafkaConnector) -> Result<Self> {
        let KafkaConnector {
            address,
            keys,
            last_limit,
        } = connector.clone();
        let mut probe = address.consumer_config();
        // The next read would wait for the end of the last fetch.
        probe.set("fetch.wait.max.ms", "1");

        let connection_error = address.connection_error();
        Ok(Self {
            admin: address.config().create()?,
            producer: address
                .producer_config()
                .create_with_context(connection_error.clone())?,
            connection_error,
            probe: Arc::new(Mutex::new(Reader::new(&probe)?)),
            keys,
            last_limit,
            address,
            ends: Default::default(),
            retention: Cell::default(),
            snapshot_time: RefCell::default(),
        })
    }

    pub(crate) fn address(&self) -> &Address {
        &self.address
    }

    /// A key that no other record has.
    pub(crate) fn new_key(&self) -> String {
        self.keys.count.update(|count| count + 1);
        format!("{}{}", self.keys.token, self.keys.count.get())
    }

    /// Whether this process has made `key`.
    pub(crate) fn is_own_key(&self, key: &[u8]) -> bool {
        key.starts_with(self.keys.token.as_bytes())
    }

    /// Returns the answer to a request, or says why the brokers have given none.
    fn reached<T>(&self, answer: Result<T, KafkaError>) -> Result<T> {
        match answer {
            Ok(answer) => {
                self.connection_error.clear();
                Ok(answer)
            }
            Err(error) => Err(self.connection_error.explain(error)).context("cannot reach the log"),
        }
    }

    /// The topics that do not exist. Asking for all topics creates none, whatever the brokers' settings are.
    async fn missing_topics(&self) -> Result<Vec<Topic>> {
        let producer = self.producer.clone();
        let look = move || {
            let metadata = producer.client().fetch_metadata(None, TIMEOUT)?;
            let names = metadata.topics().iter().map(|it| it.name().to_owned());
            Ok(names.collect::<Vec<_>>())
        };
        let names = self.reached(spawn_blocking(look).await?)?;

        let is_missing = |topic: &Topic| !names.contains(&self.address.topic(*topic));
        Ok(Topic::ALL.into_iter().filter(is_missing).collect())
    }

    /// Fails if a topic is missing.
    pub(crate) async fn ensure_topics(&self) -> Result<()> {
        let Some(topic) = self.missing_topics().await?.into_iter().next() else {
            return Ok(());
        };
        let name = self.address.topic(topic);
        self.ensure_visible(&name).await?;
        bail!("there is no topic {name}: check the name of the log, or start its primary")
    }

    /// Fails if an ACL hides the topic. The list of all topics just leaves such a topic out.
    async fn ensure_visible(&self, name: &str) -> Result<()> {
        let probe = Arc::clone(&self.probe).lock_owned().await;
        let topic = name.to_owned();
        let look = move || {
            let metadata = probe.consumer().fetch_metadata(Some(&topic), TIMEOUT)?;
            let mut topics = metadata.topics().iter();
            Ok(topics.find_map(|topic| topic.error()).map(Code::from))
        };

        match self.reached(spawn_blocking(look).await?)? {
            Some(code @ Code::TopicAuthorizationFailed) => {
                let error = name_missing_acl(KafkaError::MetadataFetch(code));
                Err(error.context(format!("cannot open the topic {name}")))
            }
            _ => Ok(()),
        }
    }

    /// Creates the topics that are missing. An operator may have created them with other settings.
    pub(crate) async fn create_topics(&self) -> Result<()> {
        let missing = self.missing_topics().await?;
        for topic in &missing {
            let name = self.address.topic(*topic);
            self.ensure_visible(&name).await?;
            let created = topics::create(
                &self.admin,
                &self.address,
                &name,
                1,
                &[("cleanup.policy", "delete")],
            );
            let created = created.await;
            created.with_context(|| format!("cannot create the topic {name}"))?;
        }

        // The controller answers before the brokers know of a new topic.
        let deadline = Instant::now() + TIMEOUT;
        for topic in missing {
            let name = self.address.topic(topic);
            loop {
                // This also replaces what librdkafka remembers about the missing topic.
                self.ensure_visible(&name).await?;
                match self.offsets(topic).await {
                    Ok(_) => break,
                    Err(_) if Instant::now() < deadline => sleep(CREATION_POLL).await,
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }

    /// How much the topics of the changes and the snapshots keep. It needs no ACL, because it can assume the defaults.
    pub(crate) async fn retention(&self) -> Retention {
        if let Some((retention, read_at)) = self.retention.get()
            && read_at.elapsed() < RETENTION_LIFETIME
        {
            return retention;
        }

        let [changes, snapshots] = self.settings().await;
        let mut retention = changes.retention();
        retention.age = retention.age.min(snapshots.retention().age);
        self.retention.set(Some((retention, Instant::now())));
        retention
    }

    /// The settings of the topics of the changes and the snapshots, as far as the brokers show them.
    async fn settings(&self) -> [Settings; 2] {
        let of = async |topic| {
            let settings = Settings::read(&self.admin, &self.address.topic(topic)).await;
            settings.unwrap_or_default()
        };
        [of(Topic::Changes).await, of(Topic::Snapshots).await]
    }

    /// The lowest of the limits that librdkafka and the topics put on a message.
    pub(crate) async fn message_limit(&self) -> MessageLimit {
        let settings = self.settings().await;
        let of_topics = settings.iter().filter_map(Settings::message_limit);
        let lowest = of_topics.chain(self.address.message_limit()).min();
        self.last_limit.set(lowest.unwrap_or(MessageLimit::NONE));
        self.last_limit.get()
    }

    pub(crate) async fn redundancy(&self) -> Result<Option<Redundancy>> {
        let probe = Arc::clone(&self.probe).lock_owned().await;
        let names = Topic::ALL.map(|topic| self.address.topic(topic));
        let look = move || {
            let describe = |name: &String| probe.consumer().fetch_metadata(Some(name), TIMEOUT);
            let answers: Vec<_> = names.iter().map(describe).collect::<Result<_, _>>()?;
            Ok(topics::redundancy(&answers))
        };
        self.reached(spawn_blocking(look).await?)
    }

    /// The offsets that the topic has now. Fails if it was replaced, because these clients may be unable to read the new one.
    pub(crate) async fn offsets(&self, topic: Topic) -> Result<Range<i64>> {
        let end = &self.ends[topic as usize];
        let known_end = end.get();

        // Only a consumer has an isolation level.
        let probe = Arc::clone(&self.probe).lock_owned().await;
        let name = self.address.topic(topic);
        let found = spawn_blocking(move || {
            let ask = || probe.consumer().fetch_watermarks(&name, 0, TIMEOUT);
            match ask() {
                // librdkafka has now forgotten the former leader.
                Err(KafkaError::MetadataFetch(Code::NotLeaderForPartition)) => ask(),
                answer => answer,
            }
        });
        let (low, high) = self.reached(found.await?)?;

        ensure!(
            high >= known_end,
            "the topic {} was replaced by an older one or an empty one",
            self.address.topic(topic)
        );
        end.update(|end| end.max(high));
        Ok(low..high)
    }

    /// Deletes the records before `offset`. Leaves them to the topic's retention if the brokers do not let this user delete.
    pub(crate) async fn delete_before(&self, topic: Topic, offset: i64) -> Result<()> {
        let name = self.address.topic(topic);
        let mut partitions = TopicPartitionList::new();
        partitions.add_partition_offset(&name, 0, Offset::Offset(offset))?;
        let options = AdminOptions::new().request_timeout(Some(TIMEOUT));

        let answer = self.admin.delete_records(&partitions, &options).await;
        let deleted = answer.and_then(|list| {
            list.elements()
                .iter()
                .try_for_each(TopicPartitionListElem::error)
        });
        match deleted {
            // The client reports the error of any partition as `OffsetFetch`.
            Err(KafkaError::AdminOp(code) | KafkaError::OffsetFetch(code)) => match code {
                Code::TopicAuthorizationFailed
                | Code::PolicyViolation
                | Code::UnsupportedFeature => Ok(()),
                _ => bail!("cannot delete from {name}: {code}"),
            },
            other => other.with_context(|| format!("cannot delete from {name}")),
        }
    }

    /// The record at `offset`. `None` if it was deleted, is not written yet, or is the marker that ends a transaction.
    pub(crate) async fn read(&self, topic: Topic, offset: i64) -> Result<Option<OwnedMessage>> {
        let probe = self.probe.lock().await;
        probe.assign(&self.address.topic(topic), offset)?;
        let record = timeout(TIMEOUT, probe.next_or_end()).await;
        // The consumer would otherwise go on fetching.
        probe.consumer().unassign()?;
        match record.context("the brokers do not answer")? {
            Ok(record) => Ok(record.filter(|record| record.offset() == offset)),
            Err(KafkaError::MessageConsumption(Code::AutoOffsetReset)) => Ok(None),
            Err(error) => Err(name_missing_acl(error)),
        }
    }

    /// Reads all records from `offset` on.
    pub(crate) fn reader(&self, topic: Topic, offset: i64) -> Result<Reader> {
        let reader = Reader::new(&self.address.consumer_config())?;
        reader.assign(&self.address.topic(topic), offset)?;
        Ok(reader)
    }

    /// Writes a record with one header, and returns its offset. After a lost reply, the topic may have it twice.
    pub(crate) async fn write(
        &self,
        topic: Topic,
        key: &[u8],
        header: (&str, &str),
        payload: &[u8],
    ) -> Result<i64> {
        let name = self.address.topic(topic);
        let record = FutureRecord::to(&name)
            .partition(0)
            .key(key)
            .payload(payload);

        let sent = self
            .producer
            .send(record.headers(headers([header])), TIMEOUT)
            .await;
        let delivery = sent.map_err(|(error, _)| self.connection_error.explain(error));
        Ok(delivery
            .with_context(|| format!("cannot write to {name}"))?
            .offset)
    }
}

/// A consumer of one partition.
pub(crate) struct Reader(Option<StreamConsumer>);

impl Reader {
    fn new(config: &ClientConfig) -> Result<Self> {
        Ok(Self(Some(config.create()?)))
    }

    fn consumer(&self) -> &StreamConsumer {
        self.0.as_ref().expect("only `drop` takes it")
    }

    fn assign(&self, topic: &str, offset: i64) -> Result<()> {
        let mut partitions = TopicPartitionList::new();
        partitions.add_partition_offset(topic, 0, Offset::Offset(offset))?;
        Ok(self.consumer().assign(&partitions)?)
    }

    /// Waits for the next record, for any time.
    pub(crate) async fn next(&self) -> Result<OwnedMessage> {
        loop {
            if let Some(record) = self.next_or_end().await.map_err(name_missing_acl)? {
                return Ok(record);
            }
        }
    }

    /// The next record, or `None` at the present end of the partition.
    pub(crate) async fn next_or_end(&self) -> Result<Option<OwnedMessage>, KafkaError> {
        loop {
            match self.consumer().recv().await {
                Ok(record) => return Ok(Some(record.detach())),
                Err(KafkaError::PartitionEOF(_)) => return Ok(None),
                // librdkafka connects again by itself.
                Err(KafkaError::MessageConsumption(
                    Code::BrokerTransportFailure
                    | Code::AllBrokersDown
                    | Code::Resolve
                    | Code::OperationTimedOut,
                )) => {}
                // librdkafka looks for the coordinator of the group, but a reader with assigned offsets never needs it.
                Err(KafkaError::MessageConsumption(Code::GroupAuthorizationFailed)) => {}
                Err(error) => return Err(error),
            }
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        // Closing a consumer waits for the threads of librdkafka, so another thread does it.
        let consumer = self.0.take();
        let _detached = std::thread::Builder::new().spawn(move || drop(consumer));
    }
}

/// The value of a header, if it is text.
pub(crate) fn header<'a>(record: &'a OwnedMessage, name: &str) -> Option<&'a str> {
    let header = record.headers()?.iter().find(|header| header.key == name)?;
    str::from_utf8(header.value?).ok()
}

pub(crate) fn headers<'a>(all: impl IntoIterator<Item = (&'a str, &'a str)>) -> OwnedHeaders {
    all.into_iter()
        .fold(OwnedHeaders::new(), |headers, (key, value)| {
            headers.insert(Header {
                key,
                value: Some(value),
            })
        })
}
