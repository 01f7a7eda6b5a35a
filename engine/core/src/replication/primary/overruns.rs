//! Remembers the replicas whose full resync has failed at the output buffer limit, because of too many changes meanwhile.
//!
//! The next attempt would fail in the same way, and so on forever. So it may keep more changes than
//! `client-output-buffer-limit` allows. If that is not enough either, the pauses between the attempts grow.

use super::replicas::Replica;
use crate::client::Clients;
use crate::replication::roles::replica_name;
use dovetail_base::Micros;

/// The pause before the third attempt. It doubles with each further one, up to about an hour.
const PAUSE: Micros = Micros::from_secs(60);
const DOUBLINGS_MAX: u32 = 6;
/// The number of replicas that are remembered.
const REPLICAS_MAX: usize = 64;

/// The name under which the failures of a replica are remembered. Any replica can announce the address of a member, but no
/// address has a space. So a backup tool cannot delay the snapshot of that member.
pub(super) fn overrun_name(row: &Replica, clients: &Clients) -> String {
    let mut name = replica_name(row, clients);
    if row.ballot.is_some() {
        name.push_str(" voter");
    }
    name
}

/// The failed full resyncs of one replica.
#[derive(Debug)]
struct Overrun {
    /// See [`overrun_name`].
    replica: String,
    count: u32,
    /// The earliest time for its next snapshot.
    retry_at: Micros,
}

/// The replicas whose last full resync has failed, the most recent last.
#[derive(Debug, Default)]
pub(crate) struct Overruns(Vec<Overrun>);

impl Overruns {
    /// Counts a failed full resync of `replica`. Returns the pause before its next snapshot.
    pub(crate) fn add(&mut self, replica: String, now: Micros) -> Micros {
        let before = self.find(&replica).map_or(0, |overrun| overrun.count);
        let pause = match before {
            0 => Micros(0),
            _ => Micros(PAUSE.0 << (before - 1).min(DOUBLINGS_MAX)),
        };
        self.forget(&replica);
        if self.0.len() == REPLICAS_MAX {
            self.0.remove(0);
        }
        self.0.push(Overrun {
            replica,
            count: before.saturating_add(1),
            retry_at: now.plus(pause),
        });
        pause
    }

    /// The earliest time for the next snapshot of `replica`. `None` if its last full resync has not failed.
    #[must_use]
    pub(crate) fn retry_at(&self, replica: &str) -> Option<Micros> {
        self.find(replica).map(|overrun| overrun.retry_at)
    }

    /// Forgets the failures of a replica that has caught up.
    pub(crate) fn forget(&mut self, replica: &str) {
        self.0.retain(|overrun| overrun.replica != replica);
    }

    /// Forgets all failures, because the limit has changed.
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    fn find(&self, replica: &str) -> Option<&Overrun> {
        self.0.iter().find(|overrun| overrun.replica == replica)
    }
}
