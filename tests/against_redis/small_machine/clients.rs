//! The clients that use the primary during an operation: a writer, bulk loaders and stalled readers.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use dovetail_tests::Client;

use crate::cell::{Cell, Writes};
use crate::group::{Group, PRIMARY, run_all};
use crate::shape::{Pipeline, Words, command_with, key, text};

/// The writer sends one pipeline in each interval. It pauses longer after more than a steady pipeline.
const WRITE_INTERVAL: Duration = Duration::from_millis(10);
const STEADY_PIPELINE: usize = 50;
/// The most values that one transaction or one `TS.MADD` writes to.
const VALUES_AT_ONCE: usize = 400;
/// This is time enough for a save to begin, but not to end.
const TTL_MS: &str = "50";

const LOADERS: usize = 100;
const JOBS_PER_LOADER: usize = 500;
const JOB_BYTES: usize = 4000;
/// It takes longer to run than to send, so that the requests pile up.
const ADD_JOB: &str = "return redis.call('SET', KEYS[1], redis.sha1hex(ARGV[1]))";

const READERS: usize = 12;
/// Each reader asks for twice as much as a socket's buffer holds.
const PAGES_PER_READER: usize = 800;
const PAGE_BYTES: usize = 10_000;

/// The client that sends small writes. They may wait, but must not fail.
pub(crate) struct Writer {
    cell: Cell,
    /// The number of small writes that the primary has acknowledged.
    pub(crate) written: usize,
    pub(crate) longest_wait: Duration,
}

impl Writer {
    pub(crate) fn new(cell: Cell) -> Self {
        Self {
            cell,
            written: 0,
            longest_wait: Duration::ZERO,
        }
    }

    /// The number of values that do not expire. They come first, and get all small writes.
    pub(crate) fn lasting_values(&self) -> usize {
        match self.cell.writes {
            Writes::Expiry => self.cell.shape.values / 2,
            _ => self.cell.shape.values,
        }
    }

    /// Gives all other values a short TTL.
    pub(crate) fn set_ttls(&self, client: &mut Client) -> Result<()> {
        let mut pipeline = Pipeline::default();
        for value in self.lasting_values()..self.cell.shape.values {
            pipeline.push(&["PEXPIRE", &key(value), TTL_MS]);
        }
        pipeline.run(client).map(drop)
    }

    fn writes_at_once(&self) -> usize {
        match self.cell.writes {
            Writes::Light | Writes::UndeclaredKeys | Writes::Expiry => 1,
            Writes::Steady => STEADY_PIPELINE,
            Writes::Transactions | Writes::Madd => self.cell.shape.values.min(VALUES_AT_ONCE),
        }
    }

    pub(crate) fn interval(&self) -> Duration {
        let intervals = self.writes_at_once().div_ceil(STEADY_PIPELINE);
        WRITE_INTERVAL * u32::try_from(intervals).expect("a pipeline is short")
    }

    /// Sends the next pipeline, and waits for its replies.
    pub(crate) fn write(&mut self, client: &mut Client) -> Result<()> {
        let (pipeline, start) = (self.next_pipeline(), Instant::now());
        pipeline.run(client)?;
        self.longest_wait = self.longest_wait.max(start.elapsed());
        self.written += self.writes_at_once();
        Ok(())
    }

    fn next_pipeline(&self) -> Pipeline {
        let numbers = (self.written..).take(self.writes_at_once());
        let writes = numbers.map(|nth| self.cell.shape.small_write(nth, self.lasting_values()));
        let words = |words: &[&'static str]| {
            Words::from_iter(words.iter().map(|word| word.as_bytes().into()))
        };

        let mut pipeline = Pipeline::default();
        match self.cell.writes {
            Writes::Light | Writes::Steady | Writes::Expiry => {
                writes.for_each(|write| pipeline.push(&write));
            }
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
        }
        pipeline
    }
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
