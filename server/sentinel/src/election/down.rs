//! Asks the other sentinels whether they see the primary as down. When enough agree, it is objectively down (`+odown`).

use super::{Election, Vote};
use crate::connections::PendingRequest;
use crate::group::Group;
use crate::ids::{PeerId, ServerId};
use crate::node::note_sdown;
use crate::peers::Peers;
use crate::state::SentinelState;
use dovetail_resp::Value;
use dovetail_seam::log_event;

/// Another sentinel's report that the primary is down expires after this many times `ASK-PERIOD`.
const DOWN_REPORT_PERIODS: u64 = 5;

/// Selects the sentinels that get IS-MASTER-DOWN-BY-ADDR or a hello now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Urgency {
    /// Only the sentinels that have not got such a command within its period (`ASK-PERIOD`, `PUBLISH-PERIOD`).
    Due,
    /// All sentinels, however recently they got the last one.
    Now,
}

impl Election {
    /// Forgets the down reports of the other sentinels, after the primary was replaced.
    pub(crate) fn forget_reports(&mut self) {
        self.odown_since = None;
        for view in self.views.values_mut() {
            view.agreed_at = None;
            view.vote = None;
        }
    }

    /// Marks the other sentinels as down (`+sdown`) or up again (`-sdown`), by how long they have not answered PING.
    pub(crate) fn check_voters_down(
        &mut self,
        group: &Group,
        peers: &Peers,
        state: &mut SentinelState,
    ) {
        for (id, view) in &mut self.views {
            let peer = &peers.by_id()[id];
            let is_down = peer.node.unanswered_for(state) > group.settings().down_after;
            if let Some(event) = note_sdown(&mut view.sdown_since, is_down, state.time()) {
                group.emit_about_peer(event, peer, state);
            }
        }
    }

    /// Marks the primary as objectively down (`+odown`) while a quorum of sentinels, including this one, sees it as
    /// down.
    pub(crate) fn check_objectively_down(&mut self, group: &Group, state: &mut SentinelState) {
        let age_max = state.timers.ask_period.times(DOWN_REPORT_PERIODS);
        let reports = self.views.values().filter_map(|view| view.agreed_at);
        let agreeing = 1 + reports.filter(|at| state.since(*at) <= age_max).count();
        let quorum = group.settings().quorum;
        let is_down = !group.primary.is_up() && agreeing >= quorum as usize;
        if is_down == self.odown_since.is_some() {
            return;
        }
        self.odown_since = is_down.then_some(state.time());
        if is_down {
            let more = format!(" #quorum {agreeing}/{quorum}");
            group.emit_with(log_event::PLUS_ODOWN, ServerId::Primary, &more, state);
        } else {
            group.emit(log_event::MINUS_ODOWN, ServerId::Primary, state);
        }
    }

    /// Asks the other sentinels whether they see the primary as down. If this sentinel `is_candidate`, the same command
    /// asks for their vote. With `Urgency::Now` it asks all of them; with `Urgency::Due` only those
    /// not asked within the last period, and only while the primary is down.
    pub(crate) fn ask_voters(
        &mut self,
        is_candidate: bool,
        urgency: Urgency,
        group: &Group,
        peers: &Peers,
        state: &mut SentinelState,
    ) {
        if group.primary.is_up() && urgency == Urgency::Due {
            return;
        }

        let candidate = if is_candidate { &state.id } else { "*" }.to_owned();
        let address = state.announced(&group.primary.address);
        let port = address.port.to_string();
        let epoch = state.epoch().to_string();
        let name = "IS-MASTER-DOWN-BY-ADDR";
        let argv = ["SENTINEL", name, &address.host, &port, &epoch, &candidate];
        let request = PendingRequest::DownReport(group.id);
        let period = state.timers.ask_period;

        for (id, view) in &mut self.views {
            let is_due = view.asked_at.is_none_or(|at| state.since(at) >= period);
            let node = &peers.by_id()[id].node;
            if (is_due || urgency == Urgency::Now) && node.send(request, &argv, state) {
                view.asked_at = Some(state.time());
            }
        }
    }

    /// Stores another sentinel's reply to IS-MASTER-DOWN-BY-ADDR: whether it sees the primary as down, and its vote.
    /// Returns `false` if the reply is malformed or the sender is unknown.
    pub(crate) fn on_down_report(
        &mut self,
        from: PeerId,
        value: &Value,
        peers: &Peers,
        state: &mut SentinelState,
    ) -> bool {
        let (Some(view), Value::Array(argv)) = (self.views.get_mut(&from), value) else {
            return false;
        };
        let [
            Value::Integer(is_down),
            Value::Bulk(leader),
            Value::Integer(epoch),
        ] = &argv[..]
        else {
            return false;
        };

        view.agreed_at = (*is_down == 1).then_some(state.time());
        if leader != b"*"
            && let Ok(epoch) = u64::try_from(*epoch)
        {
            let leader = String::from_utf8_lossy(leader);
            let candidate = Some(leader.to_string());
            let vote = Some(Vote { candidate, epoch });
            if view.vote != vote {
                view.vote = vote;
                let line = format!("{} voted for {leader} {epoch}", peers.by_id()[&from].run_id);
                state.host.log(log_event::SENTINEL_VOTE, &line);
            }
        }
        true
    }
}
