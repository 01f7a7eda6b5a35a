//! Clients that write all the time and remember the acknowledged writes.

use crate::group::{Group, NAME};
use anyhow::{Result, anyhow, ensure};
use dovetail_tests::value::request;
use dovetail_tests::{Address, Client, Node, Value, until};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// The number of writes per batch.
const BATCH: u64 = 8;
/// The timeout of a reply.
const TIMEOUT: Duration = Duration::from_millis(1500);
/// The pause between two attempts to find a server that accepts writes.
const PAUSE: Duration = Duration::from_millis(5);
/// After this many further acknowledged writes, the clients count as served.
const PROOF: u64 = 200;

/// The server to which a client writes.
#[derive(Clone, Debug)]
enum Target {
    /// The primary that one of these sentinels reports.
    Named(Vec<Address>),
    /// This server, whatever the sentinels report.
    Fixed(Address),
}

impl Target {
    fn connect(&self, attempt: usize) -> Result<Client> {
        match self {
            Self::Named(sentinels) => {
                // The sentinel may still name a primary that is cut off. The kernel would try to reach it for minutes.
                let primary =
                    Client::connect(&sentinels[attempt % sentinels.len()])?.named_primary(NAME)?;
                Client::over(
                    TcpStream::connect_timeout(&primary, TIMEOUT)?,
                    None,
                    TIMEOUT,
                )
            }
            Self::Fixed(address) => Client::connect_with_timeout(address, TIMEOUT),
        }
    }
}

#[derive(Debug, Default)]
struct Shared {
    is_over: AtomicBool,
    acknowledged: AtomicU64,
}

/// The running clients.
pub(crate) struct Load {
    shared: Arc<Shared>,
    writers: Vec<JoinHandle<Vec<String>>>,
}

impl Load {
    /// Starts clients that ask sentinels for the primary, and one that always uses the first primary.
    pub(crate) fn on(group: &Group) -> Self {
        let sentinels: Vec<Address> = group.sentinels.nodes.iter().map(Node::address).collect();
        let named = Target::Named(sentinels);
        let fixed = Target::Fixed(group.servers.primary.address());
        let shared = Arc::new(Shared::default());
        let writers = [("a", named.clone()), ("b", named), ("c", fixed)];
        let writers = writers.map(|(name, target)| {
            let shared = Arc::clone(&shared);
            thread::spawn(move || write(name, &target, &shared))
        });
        Self {
            shared,
            writers: writers.into(),
        }
    }

    /// Waits for further acknowledged writes.
    pub(crate) fn go_on(&self) -> Result<()> {
        let count = || self.shared.acknowledged.load(Ordering::Relaxed);
        let before = count();
        until("acknowledged writes", || {
            Ok((count() >= before + PROOF).then_some(()))
        })
    }

    /// Stops the clients; returns the keys of all acknowledged writes.
    pub(crate) fn end(self) -> Result<Vec<String>> {
        self.shared.is_over.store(true, Ordering::Relaxed);
        let mut all = Vec::new();
        for writer in self.writers {
            all.extend(writer.join().map_err(|_| anyhow!("a writer panicked"))?);
        }
        Ok(all)
    }
}

/// Checks that a server has all these keys.
pub(crate) fn ensure_kept(keys: &[String], server: &Node) -> Result<()> {
    let requests: Vec<_> = keys.iter().map(|key| vec!["EXISTS", key]).collect();
    let replies = server.client()?.pipeline(&requests)?;
    let is_lost = |reply: &Value| reply.integer() != Some(1);
    let lost: Vec<_> = keys
        .iter()
        .zip(&replies)
        .filter(|it| is_lost(it.1))
        .collect();
    let count = lost.len();
    let all = keys.len();
    let first = lost.first().map(|it| it.0);
    ensure!(
        count == 0,
        "{count} of {all} acknowledged writes are lost, the first is {first:?}"
    );
    Ok(())
}

/// Writes until the test stops the clients; returns the keys of the acknowledged writes.
fn write(name: &str, target: &Target, shared: &Shared) -> Vec<String> {
    let is_over = || shared.is_over.load(Ordering::Relaxed);
    let mut kept = Vec::new();
    let mut next = 0;
    for attempt in 0.. {
        if let Ok(mut client) = target.connect(attempt) {
            while !is_over() && write_batch(&mut client, name, next, &mut kept).is_ok() {
                next += BATCH;
                // A primary that is cut off still accepts writes, so only the clients that follow the sentinels count.
                if matches!(target, Target::Named(_)) {
                    shared.acknowledged.fetch_add(BATCH, Ordering::Relaxed);
                }
            }
            next += BATCH;
        }
        if is_over() {
            break;
        }
        thread::sleep(PAUSE);
    }
    kept
}

/// Writes some keys, and adds the acknowledged ones to `kept`. Stops at the first error.
fn write_batch(client: &mut Client, name: &str, first: u64, kept: &mut Vec<String>) -> Result<()> {
    let keys: Vec<String> = (first..first + BATCH)
        .map(|number| format!("{name}:{number}"))
        .collect();
    let requests = keys.iter().flat_map(|key| request(&["SET", key, "x"]));
    client.send_raw(&requests.collect::<Vec<u8>>())?;
    for key in keys {
        let reply = client.read()?;
        ensure!(reply.text() == "OK", "{reply}");
        kept.push(key);
    }
    Ok(())
}
