//! Decides which nodes are down: subjectively (`+sdown`), as this sentinel sees it, and objectively
//! (`+odown`), when enough sentinels agree.

use crate::connections::PendingRequest;
use crate::failover::Cause;
use crate::node::{NodeId, PeerId};
use crate::primary::{DownReport, Primary, PrimaryId, Vote};
use crate::sentinel::Sentinel;
use crate::server_info::Role;
use dovetail_base::Micros;
use dovetail_resp::Value;
use dovetail_seam::log_event;

/// A down report of another sentinel is valid for this many ask periods.
const DOWN_REPORT_PERIODS: u64 = 5;

/// Which sentinels to ask.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Urgency {
    /// The sentinels that were last asked one period ago or earlier.
    Due,
    /// All of them.
    Now,
}

impl Sentinel {
    /// Checks whether a primary, its replicas and its sentinels are down; begins or advances a failover.
    pub(crate) fn review(&mut self, id: PrimaryId) {
        for node_id in self.nodes_of(id) {
            self.check_subjectively_down(id, node_id);
        }
        self.check_peers_down(id);
        self.check_objectively_down(id);
        let now = self.time();
        let Some(primary) = self.primaries.get(&id) else {
            return;
        };
        let is_gone = primary.odown_since.is_some() && primary.failover.is_none();
        if is_gone && primary.may_begin_failover(now) && self.begin_failover(id, Cause::PrimaryDown)
        {
            self.ask_peers(id, Urgency::Now);
        }
        self.advance_failover(id);
        self.ask_peers(id, Urgency::Due);
    }

    /// Updates whether this sentinel sees a node as down.
    fn check_subjectively_down(&mut self, id: PrimaryId, node_id: NodeId) {
        let now = self.time();
        let infos = Micros(self.timers.info_period.0.saturating_mul(2));
        let is_connected = self.is_connected(node_id);
        let Some(primary) = self.primaries.get(&id) else {
            return;
        };
        let down_after = primary.settings.down_after;
        let reboot_down_after = primary.settings.reboot_down_after;
        let rebooted = primary
            .rebooted_at
            .filter(|_| node_id == NodeId::Primary(id));
        let Some(node) = self.node(node_id) else {
            return;
        };
        let is_silent = node.unanswered_for(now, is_connected) > down_after;
        let is_demoted = matches!(node_id, NodeId::Primary(_))
            && node.role == Role::Replica
            && now.minus(node.role_since) > down_after.plus(infos);
        let is_loading = rebooted.is_some_and(|at| now.minus(at) > reboot_down_after);
        let is_down = is_silent || is_demoted || is_loading;
        if is_down == node.sdown_since.is_some() {
            return;
        }
        node.sdown_since = is_down.then_some(now);
        node.is_script_kill_sent = false;
        let event = if is_down {
            log_event::PLUS_SDOWN
        } else {
            log_event::MINUS_SDOWN
        };
        self.emit_node_event(event, id, node_id, "");
    }

    /// Updates whether the other sentinels of a primary are down.
    fn check_peers_down(&mut self, id: PrimaryId) {
        let now = self.time();
        let Some(primary) = self.primaries.get(&id) else {
            return;
        };
        let down_after = primary.settings.down_after;
        let mut changed: Vec<(PeerId, bool)> = Vec::new();
        for (peer, view) in &primary.peer_views {
            let Some(known) = self.peers.get(peer) else {
                continue;
            };
            let is_connected = self.connections.is_open(known.node.command_connection);
            let is_down = known.node.unanswered_for(now, is_connected) > down_after;
            if is_down != view.sdown_since.is_some() {
                changed.push((*peer, is_down));
            }
        }
        for (peer, is_down) in changed {
            if let Some(primary) = self.primaries.get_mut(&id)
                && let Some(view) = primary.peer_views.get_mut(&peer)
            {
                view.sdown_since = is_down.then_some(now);
            }
            let event = if is_down {
                log_event::PLUS_SDOWN
            } else {
                log_event::MINUS_SDOWN
            };
            self.emit_node_event(event, id, NodeId::Peer(peer), "");
        }
    }

    /// Updates whether enough sentinels see a primary as down.
    fn check_objectively_down(&mut self, id: PrimaryId) {
        let now = self.time();
        let fresh = Micros(self.timers.ask_period.0.saturating_mul(DOWN_REPORT_PERIODS));
        let Some(primary) = self.primaries.get_mut(&id) else {
            return;
        };
        let votes = primary.votes_down(now, fresh);
        let quorum = primary.settings.quorum;
        let is_down = votes >= usize::try_from(quorum).unwrap_or(usize::MAX);
        if is_down == primary.odown_since.is_some() {
            return;
        }
        primary.odown_since = is_down.then_some(now);
        match is_down {
            true => {
                let more = format!(" #quorum {votes}/{quorum}");
                self.emit_node_event(log_event::PLUS_ODOWN, id, NodeId::Primary(id), &more);
            }
            false => self.emit_primary_event(log_event::MINUS_ODOWN, id),
        }
    }

    /// Asks the other sentinels whether they see a primary as down. During a failover the same command asks
    /// for their vote.
    pub(crate) fn ask_peers(&mut self, id: PrimaryId, urgency: Urgency) {
        let (now, period) = (self.time(), self.timers.ask_period);
        let Some(primary) = self.primaries.get(&id) else {
            return;
        };
        if primary.node.sdown_since.is_none() && urgency == Urgency::Due {
            return;
        }
        let candidate = match &primary.failover {
            Some(_) => self.id.clone(),
            None => "*".to_owned(),
        };
        let address = &primary.node.address;
        let (host, port) = (self.announced_host(address), address.port.to_string());
        let epoch = self.epoch.to_string();
        let is_due = |at: Option<Micros>| at.is_none_or(|at| now.minus(at) >= period);
        let peer_views = primary.peer_views.iter();
        let due = peer_views.filter(|(_, view)| urgency == Urgency::Now || is_due(view.asked_at));
        for peer in due.map(|(peer, _)| *peer).collect::<Vec<_>>() {
            let words: [&[u8]; 5] = [
                b"IS-MASTER-DOWN-BY-ADDR",
                host.as_bytes(),
                port.as_bytes(),
                epoch.as_bytes(),
                candidate.as_bytes(),
            ];
            if self.send_command(
                NodeId::Peer(peer),
                PendingRequest::DownReport(id),
                "SENTINEL",
                &words,
            ) && let Some(primary) = self.primaries.get_mut(&id)
                && let Some(view) = primary.peer_views.get_mut(&peer)
            {
                view.asked_at = Some(now);
            }
        }
    }

    /// Another sentinel reports whether it sees a primary as down, and its vote.
    pub(crate) fn on_down_report(&mut self, id: PrimaryId, node_id: NodeId, words: &[Value]) {
        let now = self.time();
        let (
            NodeId::Peer(peer),
            [
                Value::Integer(is_down),
                Value::Bulk(leader),
                Value::Integer(epoch),
            ],
        ) = (node_id, words)
        else {
            return;
        };
        let view = self
            .primaries
            .get_mut(&id)
            .and_then(|it| it.peer_views.get_mut(&peer));
        let Some(view) = view else { return };
        view.down_report = Some(DownReport {
            received_at: now,
            is_down: *is_down == 1,
        });
        if leader != b"*"
            && let Ok(epoch) = u64::try_from(*epoch)
        {
            let vote = Some(Vote {
                candidate: String::from_utf8_lossy(leader).into_owned(),
                epoch,
            });
            if view.vote != vote {
                view.vote = vote;
                let name = self
                    .peers
                    .get(&peer)
                    .map_or("", |peer| peer.run_id.as_str());
                let line = format!(
                    "{name} voted for {} {epoch}",
                    String::from_utf8_lossy(leader)
                );
                self.host.log(log_event::SENTINEL_VOTE, &line);
            }
        }
        self.to_review.insert(id);
    }
}

impl Primary {
    /// The number of sentinels that see it as down; 0 if this one does not.
    fn votes_down(&self, now: Micros, fresh: Micros) -> usize {
        if self.node.sdown_since.is_none() {
            return 0;
        }
        let agrees = |down_report: &Option<DownReport>| {
            down_report
                .is_some_and(|report| report.is_down && now.minus(report.received_at) <= fresh)
        };
        let others = self
            .peer_views
            .values()
            .filter(|view| agrees(&view.down_report));
        others.count() + 1
    }
}
