//! The use of a remote server for one measurement: it begins without keys, and ends with the former configuration.

use std::io::Write as _;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Result, bail, ensure};

use crate::load::{Client, Endpoint, texts};

/// The ids of the nodes that have a lease. Two systems may be the same server, with other directives or on another port.
static IN_USE: Mutex<Vec<String>> = Mutex::new(Vec::new());

fn in_use() -> MutexGuard<'static, Vec<String>> {
    IN_USE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A remote server or cluster in use. On drop its keys are deleted and its directives are restored.
#[derive(Debug)]
pub(super) struct Lease {
    /// Each node, with the names and former values of its directives.
    nodes: Vec<(Endpoint, Vec<(String, String)>)>,
    ids: Vec<String>,
}

impl Lease {
    /// Empties all nodes, and applies `options`, which are pairs of `--NAME` and a value, by CONFIG SET. Changes nothing
    /// if a node has keys, unless `may_flush`.
    pub(super) fn acquire(
        endpoint: &Endpoint,
        options: &[String],
        may_flush: bool,
    ) -> Result<Self> {
        let mut settings = Vec::new();
        for pair in options.chunks(2) {
            match (pair[0].strip_prefix("--"), pair.get(1)) {
                (Some(name), Some(value)) => settings.push((name, value)),
                _ => bail!("the option '{}' cannot be sent to a remote server", pair[0]),
            }
        }

        let mut nodes = Vec::new();
        let mut ids = Vec::new();
        let mut keys = 0;
        for node in endpoint.each_node() {
            let mut client = Client::connect(&node)?;
            let id = client.info("server")?.field("run_id").map(str::to_owned);
            let id = id.unwrap_or_else(|| node.nodes[0].addr.to_string());
            ensure!(
                !in_use().contains(&id),
                "another system is the same server, and this benchmark needs both at once"
            );
            ids.push(id);

            // Some compatible servers do not count their keys in INFO.
            keys += client.keys_in_all_databases()?;
            // Workloads may change any directive. `*` leaves out the hidden ones.
            let mut former = directives(&mut client, "*")?;
            for (name, _) in &settings {
                let found = directives(&mut client, name)?;
                ensure!(!found.is_empty(), "CONFIG GET does not show {name}");
                former.extend(found);
            }
            nodes.push((node, former));
        }
        ensure!(
            keys == 0 || may_flush,
            "it is not empty (keys: {keys}); --flushall allows deleting all its keys"
        );

        in_use().extend_from_slice(&ids);
        let lease = Self { nodes, ids };
        for (node, _) in &lease.nodes {
            let mut client = Client::connect(node)?;
            flush(&mut client)?;
            for &(name, value) in &settings {
                // An immutable directive may have the right value already.
                if !directives(&mut client, name)?
                    .iter()
                    .all(|(_, current)| current == value)
                {
                    client.configure(name, value)?;
                }
            }
        }
        Ok(lease)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        in_use().retain(|id| !self.ids.contains(id));
        for (node, former) in &self.nodes {
            if let Err(error) = restore(node, former) {
                let addr = node.nodes[0].addr;
                // There is no other place to report it.
                writeln!(
                    std::io::stderr(),
                    "Warning: {addr} is not restored: {error:#}"
                )
                .ok();
            }
        }
    }
}

/// Deletes all keys of a node, and sets the directives that have changed back to `former`.
fn restore(node: &Endpoint, former: &[(String, String)]) -> Result<()> {
    let mut client = Client::connect(node)?;
    let flushed = flush(&mut client);
    let now = directives(&mut client, "*")?;

    let mut refused = Vec::new();
    for (name, value) in former.iter().filter(|directive| !now.contains(directive)) {
        // The value may be a password, so the message has only the name.
        if client.ask(&["CONFIG", "SET", name, value])?.is_error() {
            refused.push(name.as_str());
        }
    }
    ensure!(
        refused.is_empty(),
        "CONFIG SET has failed for {}",
        refused.join(", ")
    );
    flushed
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
fn directives(client: &mut Client, pattern: &str) -> Result<Vec<(String, String)>> {
    let texts = texts(&client.ask(&["CONFIG", "GET", pattern])?);
    let pairs = texts.as_chunks().0.iter().cloned();
    Ok(pairs.map(|[name, value]| (name, value)).collect())
}
