//! Clients that write to a cluster all the time, and remember what was acknowledged.

use crate::rig::{Cluster, ClusterClient};
use anyhow::{Result, anyhow, ensure};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

const WRITERS: usize = 2;
/// The keys of a writer. They are in all parts of the cluster.
const KEYS: u64 = 100;

/// The last acknowledged value of each key.
pub(crate) type Written = BTreeMap<String, String>;

/// Running clients. The test must stop them.
#[derive(Debug)]
pub(crate) struct Writers {
    end: Arc<AtomicBool>,
    threads: Vec<JoinHandle<Result<Written>>>,
}

impl Writers {
    /// Starts the clients.
    pub(crate) fn on(cluster: &Cluster) -> Self {
        let end = Arc::new(AtomicBool::new(false));
        let threads = (0..WRITERS).map(|writer| {
            let client = cluster.client();
            let end = Arc::clone(&end);
            thread::spawn(move || write(client, writer, &end))
        });
        let threads = threads.collect();
        Self { end, threads }
    }

    /// Stops the clients when each has written all its keys.
    pub(crate) fn stop(self) -> Result<Written> {
        self.end.store(true, Ordering::Relaxed);
        let mut all = Written::new();
        for thread in self.threads {
            let written = thread.join().map_err(|_| anyhow!("a writer panicked"))?;
            all.append(&mut written?);
        }
        Ok(all)
    }
}

fn write(mut client: ClusterClient, writer: usize, end: &AtomicBool) -> Result<Written> {
    let mut written = Written::new();
    for round in 0.. {
        if round >= KEYS && end.load(Ordering::Relaxed) {
            break;
        }
        let key = format!("{writer}:{}", round % KEYS);
        let value = round.to_string();
        // After an error it is sent again, so a lost reply makes no difference.
        client.call(&["SET", &key, &value])?;
        written.insert(key, value);
    }
    Ok(written)
}

/// Whether the cluster has all acknowledged writes.
pub(crate) fn ensure_complete(cluster: &Cluster, written: &Written) -> Result<()> {
    let mut client = cluster.client();
    for (key, value) in written {
        let found = client.call(&["GET", key])?.text();
        ensure!(found == *value, "{key} is {found:?} instead of {value}");
    }
    Ok(())
}
