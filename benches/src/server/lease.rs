//! The use of a remote server for one measurement: it begins without keys, and ends with the former configuration.
//!
//! Invariants: 1. only a lease changes a server that the benchmark has not started; 2. an error or a signal ends it like a success;
//! 3. it restores only the directives that the benchmark has set. The caller must have the user's consent to [`TAKEOVER`].

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Result, bail, ensure};

use crate::compare::interrupt;
use crate::load::{Client, Endpoint, texts};
use crate::report::print_aside;

/// What a lease does, for the messages that ask for consent.
pub(crate) const TAKEOVER: &str = "deletes all keys and search indexes of the server, in every database, including those that other \
    clients add meanwhile, and changes its settings while it runs";

static HAS_FAILED_TO_RESTORE: AtomicBool = AtomicBool::new(false);

/// The ids of the nodes that have a lease. Two systems may be the same server, with other directives or on another port.
static IN_USE: Mutex<Vec<String>> = Mutex::new(Vec::new());

fn in_use() -> MutexGuard<'static, Vec<String>> {
    IN_USE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Fails if some lease has left its server changed, so that a script notices that.
pub(crate) fn ensure_all_restored() -> Result<()> {
    ensure!(
        !HAS_FAILED_TO_RESTORE.load(Ordering::Relaxed),
        "a remote server still has keys or settings of the benchmark: see the warning above"
    );
    Ok(())
}

/// A remote server or cluster in use. On drop its keys are deleted and its directives are restored.
#[derive(Debug)]
pub(crate) struct Lease {
    nodes: Vec<LeasedNode>,
}

#[derive(Debug)]
struct LeasedNode {
    endpoint: Endpoint,
    id: String,
    /// It stays open, because the benchmark's settings may keep new clients out, as `maxclients` does.
    client: Client,
    /// The values of all directives before the lease.
    former: HashMap<String, String>,
}

impl Lease {
    /// Empties all nodes, and applies `options`, which are pairs of `--NAME` and a value, by CONFIG SET.
    pub(crate) fn acquire(endpoint: &Endpoint, options: &[String]) -> Result<Self> {
        let mut settings = Vec::new();
        for pair in options.chunks(2) {
            match (pair[0].strip_prefix("--"), pair.get(1)) {
                (Some(name), Some(value)) => settings.push((name, value.as_str())),
                _ => bail!("the option '{}' cannot be sent to a remote server", pair[0]),
            }
        }
        let nodes: Vec<_> = endpoint
            .each_node()
            .map(|node| LeasedNode::inspect(node, &settings))
            .collect::<Result<_>>()?;

        interrupt::catch()?;
        let mut lease = Self { nodes: Vec::new() };
        for mut node in nodes {
            flush(&mut node.client)?;
            in_use().push(node.id.clone());
            lease.nodes.push(node);
        }
        for node in &mut lease.nodes {
            for &(name, value) in &settings {
                node.set(name, value)?;
            }
        }
        Ok(lease)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            in_use().retain(|id| *id != node.id);
            if let Err(error) = node.restore() {
                HAS_FAILED_TO_RESTORE.store(true, Ordering::Relaxed);
                let addr = node.endpoint.nodes[0].addr;
                // There is no other place to report it.
                print_aside(&format!("Warning: {addr} is not restored: {error:#}"));
            }
        }
    }
}

impl LeasedNode {
    /// Reads the directives of a node that is to get these `settings`. Changes nothing.
    fn inspect(endpoint: Endpoint, settings: &[(&str, &str)]) -> Result<Self> {
        let mut client = Client::connect(&endpoint)?;
        let id = client.info("server")?.field("run_id").map(str::to_owned);
        let id = id.unwrap_or_else(|| endpoint.nodes[0].addr.to_string());
        ensure!(
            !in_use().contains(&id),
            "another system is the same server, and this benchmark needs both at once"
        );

        // Workloads may change any directive. `*` leaves out the hidden ones.
        let mut former = directives(&mut client, "*")?;
        for (name, _) in settings {
            let found = directives(&mut client, name)?;
            ensure!(!found.is_empty(), "CONFIG GET does not show {name}");
            former.extend(found);
        }
        Ok(Self {
            endpoint,
            id,
            client,
            former,
        })
    }

    /// Sets a directive unless it has the value already, as an immutable one may. An error does not quote the command,
    /// because the value may be a password.
    fn set(&mut self, name: &str, value: &str) -> Result<()> {
        let present = directives(&mut self.client, name)?;
        if present.values().any(|present| present == value) {
            return Ok(());
        }
        let reply = self.client.ask(&["CONFIG", "SET", name, value])?;
        ensure!(!reply.is_error(), "CONFIG SET {name}: {}", reply.text());
        Ok(())
    }

    /// Deletes all keys, and undoes the benchmark's CONFIG SETs. What others have set meanwhile stays.
    fn restore(&mut self) -> Result<()> {
        // The server may have closed the idle connection.
        if self.client.ask(&["PING"]).is_err() {
            self.client = Client::connect(&self.endpoint)?;
        }

        let mut failures: Vec<_> = flush(&mut self.client).err().into_iter().collect();
        for name in self.endpoint.configured.latest_first() {
            if let Some(value) = self.former.remove(&name) {
                failures.extend(self.set(&name, &value).err());
            }
        }
        let failures: Vec<_> = failures.iter().map(|error| format!("{error:#}")).collect();
        ensure!(failures.is_empty(), failures.join("; "));
        Ok(())
    }
}

/// Deletes all keys. Freeing them in the background would add CPU time to the next measurement.
fn flush(client: &mut Client) -> Result<()> {
    if client.ask(&["FLUSHALL", "SYNC"])?.is_error() {
        // Servers before Redis 6.2 lack the option.
        client.call(&["FLUSHALL"])?;
    }
    Ok(())
}

/// The names and values of the directives that match `pattern`; empty if the server forbids CONFIG GET.
fn directives(client: &mut Client, pattern: &str) -> Result<HashMap<String, String>> {
    let texts = texts(&client.ask(&["CONFIG", "GET", pattern])?);
    let pairs = texts.as_chunks().0.iter().cloned();
    Ok(pairs.map(|[name, value]| (name, value)).collect())
}
