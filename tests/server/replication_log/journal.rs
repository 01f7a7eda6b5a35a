//! Clients that write numbered entries, so that lost, doubled and reordered changes can be counted.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};

use anyhow::{Context as _, Result, anyhow, ensure};
use dovetail_tests::{Client, Server, until};

/// The number of clients. Each writes to a list of its own.
const WRITERS: usize = 3;
/// Entries that a client writes before it waits for the replies.
const BATCH: u64 = 16;
/// Each client writes at least so many entries before something fails.
const ENTRIES_MIN: u64 = 1000;
/// Entries that are read at a time.
const PAGE: usize = 10_000;

/// Running clients. The test must stop them.
#[derive(Debug)]
pub(crate) struct Journal {
    end: Arc<AtomicBool>,
    writers: Vec<Writer>,
}

#[derive(Debug)]
struct Writer {
    /// Entries that the primary has confirmed.
    confirmed: Arc<AtomicU64>,
    thread: JoinHandle<Result<()>>,
}

/// Changes that have not arrived exactly once and in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Faults {
    lost: u64,
    doubled: u64,
    reordered: u64,
}

impl Journal {
    /// Empties the lists and starts the clients. Returns when each has written something.
    pub(crate) fn begin(primary: &Server) -> Result<Self> {
        let end = Arc::new(AtomicBool::new(false));
        let mut client = primary.client()?;
        let mut writers = Vec::new();
        for writer in 0..WRITERS {
            client.say(&format!("DEL {}", list(writer)))?;
            let client = primary.client()?;
            let end = Arc::clone(&end);
            let confirmed = Arc::<AtomicU64>::default();
            let count = Arc::clone(&confirmed);
            let thread = thread::spawn(move || write(client, &list(writer), &count, &end));
            writers.push(Writer { confirmed, thread });
        }
        let journal = Self { end, writers };
        let written = until("entries of all clients", || {
            let mut counts = journal.confirmed().into_iter();
            Ok(counts.all(|count| count >= ENTRIES_MIN).then_some(()))
        });
        match written {
            Ok(()) => Ok(journal),
            // A refused write is the reason.
            Err(late) => Err(journal.stop().err().unwrap_or(late)),
        }
    }

    fn confirmed(&self) -> Vec<u64> {
        let writers = self.writers.iter();
        writers
            .map(|writer| writer.confirmed.load(Ordering::Relaxed))
            .collect()
    }

    /// Stops the clients. Returns how many entries the primary has confirmed to each.
    pub(crate) fn stop(self) -> Result<Vec<u64>> {
        let (confirmed, ended) = self.join();
        ended.map(|()| confirmed)
    }

    /// The same after the primary was killed, and the clients have lost their connections.
    pub(crate) fn stop_after_crash(self) -> Vec<u64> {
        self.join().0
    }

    fn join(self) -> (Vec<u64>, Result<()>) {
        self.end.store(true, Ordering::Relaxed);
        let mut confirmed = Vec::new();
        let mut all_ended = Ok(());
        for writer in self.writers {
            let ended = writer.thread.join();
            all_ended = all_ended.and(ended.unwrap_or_else(|_| Err(anyhow!("a writer panicked"))));
            confirmed.push(writer.confirmed.load(Ordering::Relaxed));
        }
        (confirmed, all_ended)
    }
}

fn list(writer: usize) -> String {
    format!("journal:{writer}")
}

fn write(mut client: Client, list: &str, confirmed: &AtomicU64, end: &AtomicBool) -> Result<()> {
    let mut next = 0;
    while !end.load(Ordering::Relaxed) {
        let entries = next..next + BATCH;
        let push = |entry: u64| vec!["RPUSH".to_owned(), list.to_owned(), entry.to_string()];
        let commands: Vec<_> = entries.map(push).collect();
        for reply in client.pipeline(&commands)? {
            next += 1;
            let len = reply.integer();
            ensure!(
                len == i64::try_from(next).ok(),
                "{list} has {reply} entries, and not {next}"
            );
            confirmed.store(next, Ordering::Relaxed);
        }
    }
    Ok(())
}

/// Checks that a server has all `confirmed` entries once and in order. Others may follow that were not confirmed.
pub(crate) fn ensure_complete(server: &Server, confirmed: &[u64]) -> Result<()> {
    let mut client = server.client()?;
    for (writer, confirmed) in confirmed.iter().enumerate() {
        let list = list(writer);
        let mut entries: Vec<u64> = Vec::new();
        loop {
            let from = entries.len();
            let to = entries.len() + PAGE - 1;
            let page = client.say(&format!("LRANGE {list} {from} {to}"))?;
            let page = page.items().context("a list was expected")?;
            if page.is_empty() {
                break;
            }
            for entry in page {
                entries.push(entry.text().parse()?);
            }
        }
        let faults = count_faults(&entries, *confirmed);
        ensure!(faults == Faults::default(), "{list}: {faults:?}");
    }
    Ok(())
}

fn count_faults(entries: &[u64], confirmed: u64) -> Faults {
    let mut sorted = entries.to_vec();
    sorted.sort_unstable();
    sorted.dedup();
    let expected = sorted.last().map_or(0, |last| last + 1).max(confirmed);
    Faults {
        lost: expected - sorted.len() as u64,
        doubled: (entries.len() - sorted.len()) as u64,
        reordered: entries.windows(2).filter(|pair| pair[0] > pair[1]).count() as u64,
    }
}

#[test]
fn each_kind_of_fault_is_counted() {
    let count = |entries: &[u64], confirmed| {
        let faults = count_faults(entries, confirmed);
        (faults.lost, faults.doubled, faults.reordered)
    };
    assert_eq!(count(&[0, 1, 2, 3], 2), (0, 0, 0));
    assert_eq!(count(&[0, 2], 5), (3, 0, 0));
    assert_eq!(count(&[0, 1, 1, 2], 3), (0, 1, 0));
    assert_eq!(count(&[0, 2, 1, 3], 4), (0, 0, 1));
    assert_eq!(count(&[], 1), (1, 0, 0));
}
