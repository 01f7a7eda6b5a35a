//! The acknowledgement policy that waits for a fixed number of replicas.

use dovetail_base::ConnId;
use dovetail_seam::replication::AckPolicy;

/// Releases a write as soon as `needed` replicas have acknowledged it.
#[derive(Debug)]
pub(super) struct AckCount {
    name: &'static str,
    needed: usize,
    /// The acknowledged offset of each replica, the highest first.
    offsets: Vec<(u64, ConnId)>,
}

impl AckCount {
    /// Creates a policy that waits for `needed` replicas. With 0, replies do not wait.
    pub(super) fn new(name: &'static str, needed: u32) -> Self {
        Self {
            name,
            needed: usize::try_from(needed).unwrap_or(usize::MAX),
            offsets: Vec::new(),
        }
    }
}

impl AckPolicy for AckCount {
    fn name(&self) -> &'static str {
        self.name
    }

    fn needs_acks(&self) -> bool {
        self.needed > 0
    }

    fn min_acks(&self) -> u32 {
        u32::try_from(self.needed).unwrap_or(u32::MAX)
    }

    fn on_ack(&mut self, replica: ConnId, offset: u64) {
        self.on_replica_gone(replica);
        let at = self.offsets.partition_point(|(other, _)| *other > offset);
        self.offsets.insert(at, (offset, replica));
    }

    fn on_replica_gone(&mut self, replica: ConnId) {
        self.offsets.retain(|(_, other)| *other != replica);
    }

    fn released_offset(&self) -> u64 {
        match self.needed.checked_sub(1) {
            None => u64::MAX,
            Some(last) => self.offsets.get(last).map_or(0, |(offset, _)| *offset),
        }
    }
}
