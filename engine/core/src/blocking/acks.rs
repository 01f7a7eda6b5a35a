//! Clients that wait until replicas or the disk have their writes, as in WAIT and WAITAOF.
//!
//! Clients with the same demand are satisfied in the order of their offsets. So a search looks only at the satisfied
//! clients and at one more for each demand, however many wait.

use dovetail_base::ConnId;
use dovetail_command::ctx::BlockedOn;
use std::collections::BTreeMap;

/// The acknowledgements that a blocked client needs for its writes before it gets its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Demand {
    /// WAIT: this many replicas.
    Replicas(u64),
    /// WAITAOF: the local disk if `local` is not 0, and the disks of this many replicas.
    Disks { local: u64, replicas: u64 },
    /// CLUSTER SETSLOT: all replicas.
    AllReplicas,
}

/// The demand of a blocked command, and the offset at which its writes end; `None` if it waits for something else.
const fn demand_of(on: &BlockedOn) -> Option<(Demand, u64)> {
    match *on {
        BlockedOn::Replicas { offset, wanted } => Some((Demand::Replicas(wanted), offset)),
        BlockedOn::SlotChange { offset, .. } => Some((Demand::AllReplicas, offset)),
        BlockedOn::Durability {
            offset,
            local,
            replicas,
        } => Some((Demand::Disks { local, replicas }, offset)),
        _ => None,
    }
}

/// For each demand, the waiting clients by their offset and their ticket.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct AckWaits(BTreeMap<Demand, BTreeMap<(u64, u64), ConnId>>);

impl AckWaits {
    /// Adds a blocked client, if it waits for acknowledgements.
    pub(super) fn add(&mut self, on: &BlockedOn, ticket: u64, conn: ConnId) {
        if let Some((demand, offset)) = demand_of(on) {
            let queue = self.0.entry(demand).or_default();
            queue.insert((offset, ticket), conn);
        }
    }

    /// Undoes [`Self::add`].
    pub(super) fn remove(&mut self, on: &BlockedOn, ticket: u64) {
        if let Some((demand, offset)) = demand_of(on)
            && let Some(queue) = self.0.get_mut(&demand)
        {
            queue.remove(&(offset, ticket));
            if queue.is_empty() {
                self.0.remove(&demand);
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The clients whose demand `is_met` at their offset, in the order of arrival.
    pub(super) fn satisfied(&self, mut is_met: impl FnMut(Demand, u64) -> bool) -> Vec<ConnId> {
        let mut found = Vec::new();
        for (&demand, queue) in &self.0 {
            for (&(offset, ticket), &conn) in queue {
                if !is_met(demand, offset) {
                    break;
                }
                found.push((ticket, conn));
            }
        }

        found.sort();
        found.into_iter().map(|(_, conn)| conn).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_stops_at_the_first_unsatisfied_client_of_each_demand() {
        let conn = |slot| ConnId {
            slot,
            generation: 0,
        };
        let mut waits = AckWaits::default();
        for slot in 0..1000 {
            let on = BlockedOn::Replicas {
                offset: u64::from(1000 - slot),
                wanted: u64::from(1 + slot % 2),
            };
            waits.add(&on, u64::from(slot), conn(slot));
        }

        let mut looks = 0;
        let satisfied = waits.satisfied(|demand, offset| {
            looks += 1;
            demand == Demand::Replicas(1) && offset <= 4
        });

        assert_eq!(satisfied, [conn(996), conn(998)]);
        assert_eq!(looks, 4);
    }
}
