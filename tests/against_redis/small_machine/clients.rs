//! The clients that use the primary during an operation: a writer, the sender of a burst, bulk loaders and stalled readers.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use dovetail_tests::Client;

use crate::MB;
use crate::burst::{Burst, Way};
use crate::cell::{Cell, Topology, Writes};
use crate::group::{Group, PRIMARY, has_job, info, run_all};
use crate::shape::{Pipeline, Words, command_with, text};

/// The writer sends one pipeline in each interval. It pauses longer after more than a steady pipeline.
const WRITE_INTERVAL: Duration = Duration::from_millis(10);
const STEADY_PIPELINE: usize = 50;
/// The most values that one transaction or one `TS.MADD` writes to.
const VALUES_AT_ONCE: usize = 400;
/// It gets the two halves of the key's name, and then the other words of the request.
const COMPUTE_KEY: &str = "return redis.call(ARGV[3], ARGV[1] .. ARGV[2], unpack(ARGV, 4))";

/// How often the sender of a burst asks whether the snapshot has begun.
const WATCH_INTERVAL: Duration = Duration::from_millis(1);
/// The operation starts so long before the keys of a burst expire. That is time enough for a save to begin, but not to end.
const TIME_TO_BEGIN: Duration = Duration::from_millis(40);
/// Saturating writes end after so many bytes if they are propagated. Redis would disconnect a replica that lags by twice as much.
const PROPAGATED_BYTES_MAX: u64 = 128 * MB;

const LOADERS: usize = 100;
const JOBS_PER_LOADER: usize = 500;
const JOB_BYTES: usize = 4000;
/// It takes longer to run than to send, so that the requests pile up.
const ADD_JOB: &str = "return redis.call('SET', KEYS[1], redis.sha1hex(ARGV[1]))";

const READERS: usize = 12;
/// Each reader asks for twice as much as a socket's buffer holds.
const PAGES_PER_READER: usize = 800;
const PAGE_BYTES: usize = 10_000;

/// Notices that the subject has begun its snapshot.
#[derive(Default)]
struct Watcher {
    /// `None` once it has.
    subject: Option<Client>,
}

impl Watcher {
    fn of(group: &Group<'_>) -> Result<Self> {
        let subject = Some(group.client(group.subject)?);
        Ok(Self { subject })
    }

    fn is_waiting(&mut self) -> Result<bool> {
        if let Some(subject) = &mut self.subject
            && has_job(&info(subject)?)?
        {
            self.subject = None;
        }
        Ok(self.subject.is_some())
    }
}

/// The client that sends small writes. They may wait, but must not fail.
pub(crate) struct Writer {
    cell: Cell,
    /// The values that get the small writes: those that no burst hits.
    pub(crate) values: Vec<usize>,
    /// The client that waits in `BLMOVE`, if the cell has one.
    mover: Option<Client>,
    /// Delays the first move, so that a client which was blocked before the snapshot writes during it.
    watcher: Watcher,
    /// The number of small writes that the primary has acknowledged.
    pub(crate) written: usize,
    pub(crate) longest_wait: Duration,
}

impl Writer {
    pub(crate) fn new(cell: Cell) -> Self {
        let is_spared = |value: &usize| cell.burst.is_none_or(|burst| !burst.hits(*value));
        Self {
            cell,
            values: (0..cell.shape.values).filter(is_spared).collect(),
            mover: None,
            watcher: Watcher::default(),
            written: 0,
            longest_wait: Duration::ZERO,
        }
    }

    /// Connects to the primary. Returns the client for [`Self::write`].
    pub(crate) fn connect(&mut self, group: &Group<'_>) -> Result<Client> {
        let mut client = group.client(PRIMARY)?;
        if self.cell.writes == Writes::BlockedMoves {
            self.mover = Some(group.client(PRIMARY)?);
            self.watcher = Watcher::of(group)?;
            self.block_mover()?;
            client.await_field("blocked_clients", "1")?;
        }
        Ok(client)
    }

    /// Lets the mover wait for the element of the next write.
    fn block_mover(&mut self) -> Result<()> {
        let Some(mover) = &mut self.mover else {
            return Ok(());
        };
        let list = &self.cell.shape.small_write(self.written, &self.values)[1];
        mover.send(&[&b"BLMOVE"[..], b"queue", list, b"LEFT", b"RIGHT", b"0"])
    }

    fn writes_at_once(&self) -> usize {
        match self.cell.writes {
            Writes::Steady => STEADY_PIPELINE,
            Writes::Transactions | Writes::Madd => self.values.len().min(VALUES_AT_ONCE),
            _ => 1,
        }
    }

    pub(crate) fn interval(&self) -> Duration {
        let intervals = self.writes_at_once().div_ceil(STEADY_PIPELINE);
        WRITE_INTERVAL * u32::try_from(intervals).expect("a pipeline is short")
    }

    /// Sends the next pipeline, and waits for its replies.
    pub(crate) fn write(&mut self, client: &mut Client) -> Result<()> {
        if self.watcher.is_waiting()? {
            return Ok(());
        }

        let (pipeline, start) = (self.next_pipeline(), Instant::now());
        commit(&pipeline, client, self.cell.topology)?;
        if let Some(mover) = &mut self.mover {
            run_all(mover, b"", 1)?;
        }

        self.longest_wait = self.longest_wait.max(start.elapsed());
        self.written += self.writes_at_once();
        self.block_mover()
    }

    fn next_pipeline(&self) -> Pipeline {
        let numbers = (self.written..).take(self.writes_at_once());
        let writes = numbers.map(|nth| self.cell.shape.small_write(nth, &self.values));
        let words = |words: &[&'static str]| {
            Words::from_iter(words.iter().map(|word| word.as_bytes().into()))
        };

        let mut pipeline = Pipeline::default();
        match self.cell.writes {
            Writes::Light | Writes::Steady => writes.for_each(|write| pipeline.push(&write)),
            Writes::Transactions => {
                pipeline.push(&["MULTI"]);
                writes.for_each(|write| pipeline.push(&write));
                pipeline.push(&["EXEC"]);
            }
            Writes::Madd => {
                let mut request = words(&["TS.MADD"]);
                request.extend(writes.flat_map(|add| add.into_iter().skip(1)));
                pipeline.push(&request);
            }
            Writes::UndeclaredKeys => {
                let mut request = words(&["EVAL", "return redis.call(unpack(ARGV))", "0"]);
                request.extend(writes.flatten());
                pipeline.push(&request);
            }
            Writes::ComputedKeys => {
                for mut write in writes {
                    let key = write.remove(1);
                    let halves = [&key[..1], &key[1..]].map(|half| half.to_vec().into());
                    let head = words(&["EVAL", COMPUTE_KEY, "0"]);
                    pipeline.push(&[head, halves.to_vec(), write].concat());
                }
            }
            Writes::BlockedMoves => pipeline.push(&["RPUSH", "queue", "job"]),
        }
        pipeline
    }
}

/// The client that sends a burst, once the subject has begun its snapshot.
pub(crate) struct BurstSender {
    cell: Cell,
    is_saturating: bool,
    pipelines: Vec<Pipeline>,
    client: Client,
    watcher: Watcher,
    sent_pipelines: usize,
    sent_bytes: u64,
    pub(crate) longest_wait: Duration,
}

impl BurstSender {
    /// Sends those requests of the burst that come before the operation.
    pub(crate) fn prepare(cell: Cell, burst: Burst, group: &Group<'_>) -> Result<Self> {
        let requests = burst.requests();
        let mut client = group.client(PRIMARY)?;
        let start = Instant::now();
        for pipeline in requests.before {
            pipeline.run(&mut client)?;
        }
        if let Some(ttl) = burst.ttl() {
            thread::sleep(ttl.saturating_sub(start.elapsed() + TIME_TO_BEGIN));
        }

        Ok(Self {
            cell,
            is_saturating: burst.way == Way::Saturating,
            pipelines: requests.during,
            client,
            watcher: Watcher::of(group)?,
            sent_pipelines: 0,
            sent_bytes: 0,
            longest_wait: Duration::ZERO,
        })
    }

    /// The pause between two calls of [`Self::step`].
    pub(crate) fn interval(&self) -> Duration {
        if self.is_saturating && !self.cell.propagates() {
            Duration::ZERO
        } else {
            WATCH_INTERVAL
        }
    }

    /// Sends what is due now.
    pub(crate) fn step(&mut self) -> Result<()> {
        let has_sent_enough = self.cell.propagates() && self.sent_bytes >= PROPAGATED_BYTES_MAX;
        if self.watcher.is_waiting()? || (self.is_saturating && has_sent_enough) {
            Ok(())
        } else if self.is_saturating {
            self.send_next()
        } else {
            self.finish()
        }
    }

    /// Sends the rest of a burst that has an end. A quick snapshot may be over before it was noticed.
    pub(crate) fn finish(&mut self) -> Result<()> {
        while !self.is_saturating && self.sent_pipelines < self.pipelines.len() {
            self.send_next()?;
        }
        Ok(())
    }

    fn send_next(&mut self) -> Result<()> {
        let pipeline = &self.pipelines[self.sent_pipelines % self.pipelines.len()];
        let start = Instant::now();
        commit(pipeline, &mut self.client, self.cell.topology)?;

        self.longest_wait = self.longest_wait.max(start.elapsed());
        self.sent_pipelines += 1;
        self.sent_bytes += pipeline.bytes.len() as u64;
        Ok(())
    }
}

/// Runs a pipeline of writes. A member answers only when a majority has them, so Redis has to wait for a replica too.
fn commit(pipeline: &Pipeline, client: &mut Client, topology: Topology) -> Result<()> {
    pipeline.run(client)?;
    if topology == Topology::Members {
        client.run("WAIT 1 0")?;
    }
    Ok(())
}

/// Many clients each send all their requests before they read a reply, like `redis-cli --pipe`.
pub(crate) fn load_in_bulk(group: &Group<'_>) -> Result<()> {
    let mut jobs = Pipeline::default();
    for job in 0..JOBS_PER_LOADER {
        let key = format!("job:{job}");
        jobs.push(&["EVAL", ADD_JOB, "1", &key, text(job, JOB_BYTES)]);
    }

    let clients = (0..LOADERS).map(|_| group.client(PRIMARY));
    let mut clients = clients.collect::<Result<Vec<_>>>()?;
    thread::scope(|scope| {
        let loaders = clients
            .iter_mut()
            .map(|client| scope.spawn(|| jobs.run(client).map(drop)));
        let mut loaders = Vec::from_iter(loaders).into_iter();
        loaders.try_for_each(|loader| loader.join().expect("a loader has panicked"))
    })
}

/// Some clients ask for many pages, and read none. The server may disconnect them, but must go on serving others.
pub(crate) fn stall_readers(group: &Group<'_>) -> Result<()> {
    let mut client = group.client(PRIMARY)?;
    let mut set_page = |key: &str| {
        let request = command_with(&format!("SET {key}"), text(0, PAGE_BYTES));
        run_all(&mut client, &request, 1).map(drop)
    };
    let requests = command_with("GET", "page").repeat(PAGES_PER_READER);

    let mut readers = Vec::new();
    for nth in 0..READERS {
        set_page("page")?;
        let mut reader = group.client(PRIMARY)?;
        reader.run("PING")?;
        reader.send_raw(&requests)?;
        readers.push(reader);

        // Each round trip gives the server a turn to answer the reader.
        (0..20).try_for_each(|page| set_page(&format!("page:{nth}:{page}")))?;
    }
    Ok(())
}
