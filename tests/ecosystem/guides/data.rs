//! The data that must survive a guide: a dataset, and the writes of a client that works meanwhile.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use dovetail_tests::dataset::fill;
use dovetail_tests::durable::{Contents, await_no_child, contents, ensure_same};
use dovetail_tests::{Address, Client, Value, until};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::machine::{Machine, connect};

/// The number of documents. Even compressed, they exceed the memory of a server with tiering.
pub(crate) const DOCUMENTS: u64 = 4000;

/// The set to which a [`Writer`] adds numbers.
pub(crate) const WRITTEN: &str = "written";
/// The same for a writer on a Unix socket, which can work at the same time.
const WRITTEN_LOCALLY: &str = "written-locally";

/// The random strings in the document `user:{number}`, which no other document has.
pub(crate) fn tokens(number: u64) -> Vec<String> {
    let mut random = SmallRng::seed_from_u64(number);
    let token = |_| format!("{:032x}", random.random::<u128>());
    (0..48).map(token).collect()
}

/// The commands that write these documents, of about 4 KB each.
pub(crate) fn documents(numbers: Range<u64>, state: &str) -> Vec<Vec<String>> {
    let session =
        |token| format!(r#"{{"token":"{token}","state":"{state}","roles":["reader","writer"]}}"#);
    let set = |number| {
        let sessions: Vec<String> = tokens(number).into_iter().map(session).collect();
        let document = format!("[{}]", sessions.join(","));
        vec!["SET".to_owned(), format!("user:{number}"), document]
    };
    numbers.map(set).collect()
}

pub(crate) fn write_documents(client: &mut Client, numbers: Range<u64>, state: &str) -> Result<()> {
    for batch in documents(numbers, state).chunks(100) {
        for reply in client.pipeline(batch)? {
            ensure!(!reply.is_error(), "SET: {reply}");
        }
    }
    Ok(())
}

/// Writes keys of all types and the documents, and returns them. An AOF has some in its base file, and some as commands.
pub(crate) fn populate(machine: &Machine) -> Result<Contents> {
    let mut client = machine.client()?;
    fill(&mut client)?;
    write_documents(&mut client, 0..DOCUMENTS, "new")?;
    rewrite(machine)?;
    write_documents(&mut client, 100..150, "active")?;
    client.say("APPEND user:200 later")?;
    contents(&mut client)
}

/// Rewrites the AOF, and waits for the end.
pub(crate) fn rewrite(machine: &Machine) -> Result<()> {
    // An error says that the server has begun a rewrite by itself, with older data.
    let mut client = machine.client()?;
    until("a rewrite begins", || {
        Ok((!client.say("BGREWRITEAOF")?.is_error()).then_some(()))
    })?;
    await_no_child(&mut client)
}

/// Checks that a server has exactly these keys, apart from those of a [`Writer`].
pub(crate) fn ensure_data(address: &Address, expected: &Contents) -> Result<()> {
    let mut client = until("the server has loaded its data", || {
        let Ok(mut client) = connect(address) else {
            return Ok(None);
        };
        Ok((!client.say("DBSIZE")?.is_error()).then_some(client))
    })?;
    ensure_same(expected, &dataset(&mut client)?)
}

/// All keys of a server, apart from those of a [`Writer`].
pub(crate) fn dataset(client: &mut Client) -> Result<Contents> {
    let mut found = contents(client)?;
    for key in [WRITTEN, WRITTEN_LOCALLY] {
        found.remove(&(0, key.into()));
    }
    Ok(found)
}

/// A client that keeps writing. After any error, it connects to its next address.
pub(crate) struct Writer {
    key: &'static str,
    stop: Sender<()>,
    acknowledged: Arc<AtomicU64>,
    thread: JoinHandle<()>,
}

impl Writer {
    /// Starts it with the default ports of these machines, and waits for its first write.
    pub(crate) fn start(machines: &[&Machine]) -> Result<Self> {
        Self::start_at(
            machines
                .iter()
                .map(|machine| machine.address(6379))
                .collect(),
        )
    }

    pub(crate) fn start_at(addresses: Vec<Address>) -> Result<Self> {
        Self::spawn(addresses, WRITTEN)
    }

    /// Starts a client that knows only the Unix socket at `path`.
    pub(crate) fn start_on_socket(machine: &Machine, path: &str) -> Result<Self> {
        Self::spawn(vec![machine.socket(path)], WRITTEN_LOCALLY)
    }

    fn spawn(addresses: Vec<Address>, key: &'static str) -> Result<Self> {
        let (stop, stopped) = mpsc::channel();
        let acknowledged = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&acknowledged);
        let goes_on = move || {
            stopped.recv_timeout(Duration::from_millis(2)) == Err(RecvTimeoutError::Timeout)
        };

        let thread = thread::spawn(move || {
            for address in addresses.iter().cycle().take_while(|_| goes_on()) {
                let Ok(mut client) = connect(address) else {
                    continue;
                };
                while goes_on() {
                    let add = format!("SADD {key} {}", count.load(Ordering::Relaxed));
                    let Ok(Value::Integer(_)) = client.say(&add) else {
                        break;
                    };
                    count.fetch_add(1, Ordering::Relaxed);
                }
            }
        });
        let writer = Self {
            key,
            stop,
            acknowledged,
            thread,
        };
        writer.await_write()?;
        Ok(writer)
    }

    /// Waits until a server acknowledges a write that is sent after this call.
    pub(crate) fn await_write(&self) -> Result<()> {
        let count = || self.acknowledged.load(Ordering::Relaxed);
        let before = count();
        until("a write succeeds", || {
            Ok((count() > before + 1).then_some(()))
        })
    }

    /// Stops it, and checks that `primary` has every acknowledged write.
    pub(crate) fn finish(self, primary: &mut Client) -> Result<()> {
        self.await_write()?;
        drop(self.stop);
        self.thread
            .join()
            .map_err(|_| anyhow!("the writer panicked"))?;

        let (key, count) = (self.key, self.acknowledged.load(Ordering::Relaxed));
        // The writer repeats a number until it is acknowledged, so only the next one can be there too.
        primary.say(&format!("SREM {key} {count}"))?;
        let kept = primary.expect(&format!("SCARD {key}"), &format!(":{count}\r\n"));
        kept.map_err(|error| error.context("acknowledged writes are lost"))
    }
}
