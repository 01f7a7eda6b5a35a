//! Sends the notices of a busy server, as a thread does in a real process.

use crate::parts::net::{SimNetwork, SimPeer};
use dovetail_base::{Endpoint, Micros};
use dovetail_seam::host::BusyNotice;

/// The scheduled notice of a program, and the connections on which it is being sent.
#[derive(Debug, Default)]
pub(super) struct Announcer {
    pub(super) notice: BusyNotice,
    /// When the disk call that blocks the program began, by the machine's clock.
    pub(super) disk_call_began: Option<Micros>,
    connections: Vec<(Endpoint, SimPeer)>,
    next_notice: Micros,
}

impl Announcer {
    /// Sends the notice if it is due at `now`, by the machine's clock. Returns the time until the next one.
    pub(super) fn run(&mut self, net: &SimNetwork, now: Micros) -> Option<Micros> {
        let notice = &self.notice;
        if notice.targets.is_empty() || now < notice.due {
            self.connections.clear();
            return (!notice.targets.is_empty()).then(|| notice.due.minus(now));
        }
        if now < self.next_notice {
            return Some(self.next_notice.minus(now));
        }

        let mut former = std::mem::take(&mut self.connections);
        former.retain_mut(|(_, connection)| connection.read(&mut Vec::new()).is_some());
        let in_disk_call = now.minus(self.disk_call_began.unwrap_or(now));
        for (target, request) in notice.requests(in_disk_call) {
            let known = former.iter().position(|(peer, _)| *peer == target.peer);
            let known = known.map(|index| former.swap_remove(index).1);
            if let Some(mut connection) = known.or_else(|| net.connect(&target.peer)) {
                connection.write(request);
                self.connections.push((target.peer.clone(), connection));
            }
        }

        self.next_notice = now.plus(notice.period);
        Some(notice.period)
    }
}
