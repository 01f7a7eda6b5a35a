//! TCP keepalive, as Linux does it, for the side of a line that has connected.

use super::{NetworkState, Side};
use dovetail_base::Micros;

/// The keepalive settings of a line, and what its probes have found.
#[derive(Clone, Copy, Debug)]
pub(super) struct Prober {
    idle: Micros,
    interval: Micros,
    count: u32,
    /// When the other side has last sent or acknowledged anything.
    pub(super) heard_at: Micros,
    unanswered: u32,
    due: Micros,
}

impl NetworkState {
    /// Probes a line after `idle` of silence, and breaks it after `count` unanswered probes that are `interval` apart.
    pub(crate) fn start_keepalive(
        &mut self,
        line: usize,
        idle: Micros,
        interval: Micros,
        count: u32,
    ) {
        self.stop_keepalive(line);
        let prober = Prober {
            idle,
            interval,
            count,
            heard_at: self.now,
            unanswered: 0,
            due: self.now.plus(idle),
        };
        self.schedule(line, prober);
    }

    pub(crate) fn stop_keepalive(&mut self, line: usize) {
        if let Some(prober) = self.probers.remove(&line) {
            self.probes.remove(&(prober.due, line));
        }
    }

    /// Whether keepalive has given up on a line.
    pub(crate) fn has_timed_out(&self, line: usize) -> bool {
        self.timed_out.contains(&line)
    }

    /// Handles the keepalive timers that have expired.
    pub(super) fn probe_due(&mut self) {
        while let Some((at, line)) = self.probes.first().copied()
            && at <= self.now
        {
            self.probes.pop_first();
            if let Some(prober) = self.probers.remove(&line) {
                self.probe(line, prober);
            }
        }
    }

    fn probe(&mut self, line: usize, mut prober: Prober) {
        let end = self.end(line, Side::Initiator);
        if end.is_closed || end.is_broken || end.is_finished {
            return;
        }

        // While bytes are unacknowledged, TCP retransmits them instead of probing.
        if !end.in_flight.is_empty() {
            prober.heard_at = self.now;
        }

        let is_cut = self.is_held(line, Side::Initiator) || self.is_held(line, Side::Acceptor);
        let other = self.end(line, Side::Acceptor);
        let is_forgotten = other.is_closed && other.in_flight.is_empty();
        if self.now < prober.heard_at.plus(prober.idle) {
            prober.unanswered = 0;
            prober.due = prober.heard_at.plus(prober.idle);
        } else if prober.unanswered >= prober.count {
            self.timed_out.insert(line);
            return self.give_up(line);
        } else if is_cut {
            prober.unanswered += 1;
            prober.due = self.now.plus(prober.interval);
        } else if is_forgotten {
            // The other machine has restarted, and answers the probe with a reset.
            return self.give_up(line);
        } else {
            prober.unanswered = 0;
            prober.due = self.now.plus(prober.idle);
        }
        self.schedule(line, prober);
    }

    fn schedule(&mut self, line: usize, prober: Prober) {
        self.probes.insert((prober.due, line));
        self.probers.insert(line, prober);
    }

    /// Breaks the line at this end only. The other side learns of it when it sends something.
    fn give_up(&mut self, line: usize) {
        let end = self.end_mut(line, Side::Initiator);
        end.is_broken = true;
        end.is_closed = true;
        self.note_arrival(line, Side::Initiator);
    }
}
