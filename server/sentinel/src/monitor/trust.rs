//! Decides which hellos and requests for votes count if they come from a client of this sentinel (decision 0011).
//!
//! A hello can name any primary, which then gets `auth-pass` and replaces the data of the group. One that arrives through a
//! watched server proves that its sender can log in there. One from a client without a password proves nothing.
//!
//! Shape: such a hello still tells that there is news. If it has the id of a known sentinel, it becomes a [`Claim`], which that
//! sentinel must confirm on the connection that this one has opened.

use super::Monitor;
use crate::address::Address;
use crate::config::number;
use crate::connections::PendingRequest;
use crate::election::Claim;
use crate::group::Group;
use crate::hello::{Announcement, Hello};
use crate::ids::{PeerId, PrimaryId};
use crate::node::Node;
use dovetail_base::Micros;
use dovetail_resp::Value;
use dovetail_seam::log_event;

/// The shortest time between two lines in the log about ignored hellos.
const COMPLAINT_PAUSE: Micros = Micros::from_secs(60);
/// How far a client that is not believed can raise the epoch at once. Otherwise one request could use up all epochs.
const EPOCH_STEP_MAX: u64 = 1 << 16;

/// What a sentinel knows about its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caller {
    /// It has given a password.
    LoggedIn,
    /// It has given none, but may reconfigure the sentinel: it is local, or `protected-mode` is `no`.
    Operator,
    /// It has given none, and may only ask.
    Stranger,
}

impl Monitor {
    /// Handles a hello that a client has published on this sentinel.
    pub(crate) fn on_direct_hello(&mut self, text: &[u8], caller: Caller) {
        let Some((id, hello)) = self.read_hello(text) else {
            return;
        };
        let watched = &self.primaries[&id];
        let group = &watched.group;
        if self.believes(caller, group) {
            return self.apply_hello(id, &hello);
        }

        // All else can wait for the copy that arrives through the servers.
        let is_named = |address| self.state.is_same(address, &hello.primary.address);
        if hello.primary.config_epoch <= group.config_epoch || is_named(watched.current_address()) {
            return;
        }

        // A known sentinel may have been given another file. It cannot replace a working primary with an unknown server.
        let is_plausible = self.is_unreachable(&group.primary)
            || group.nodes().any(|node| is_named(&node.address));
        match self.voter(id, hello.run_id) {
            Some(peer) if is_plausible => self.ask_to_confirm(id, peer, &hello.primary),
            _ => self.complain(&hello),
        }
    }

    /// Whether this sentinel may vote for `candidate` in `epoch` at the request of `caller`.
    pub(crate) fn may_vote(
        &self,
        id: PrimaryId,
        candidate: &str,
        epoch: u64,
        caller: Caller,
    ) -> bool {
        let group = &self.primaries[&id].group;
        // A sentinel that reaches no server cannot get to know the others, who may need its vote.
        let may_be_voter = self.voter(id, candidate).is_some() || self.is_cut_off(group);
        self.believes(caller, group)
            || (may_be_voter && epoch.saturating_sub(self.state.epoch()) <= EPOCH_STEP_MAX)
    }

    fn believes(&self, caller: Caller, group: &Group) -> bool {
        let has_password = !group.settings().password.is_empty();
        match caller {
            Caller::LoggedIn => true,
            Caller::Operator => !has_password,
            // A new sentinel whose configured primary is gone can learn of the successor in no other way.
            Caller::Stranger => !has_password && self.is_cut_off(group),
        }
    }

    /// Whether no server can bring the hellos of the group.
    fn is_cut_off(&self, group: &Group) -> bool {
        group.nodes().all(|node| self.is_unreachable(node))
    }

    fn is_unreachable(&self, node: &Node) -> bool {
        !node.is_up() || node.unanswered_for(&self.state) > self.state.timers.publish_period
    }

    /// The sentinel with this run id, if it is known to watch the primary.
    fn voter(&self, id: PrimaryId, run_id: &str) -> Option<PeerId> {
        let views = &self.primaries[&id].election.views;
        self.peers
            .with_run_id(run_id)
            .filter(|peer| views.contains_key(peer))
    }

    /// Asks `peer` for the epoch and the address of its primary. During a failover, no single reply of redis-sentinel has both.
    fn ask_to_confirm(&mut self, id: PrimaryId, peer: PeerId, about: &Announcement<'_>) {
        let (watched, peers, state) = self.parts(id);
        let Some(view) = watched.election.views.get_mut(&peer) else {
            return;
        };
        // Votes use the same connection, so a flood of hellos must not fill it.
        let is_recent = |claim: &Claim| state.since(claim.received_at) < state.timers.ask_period;
        let node = &peers.by_id()[&peer].node;
        if view.claim.as_ref().is_some_and(is_recent) {
            return;
        }

        view.claim = Some(Claim {
            address: about.address.clone(),
            config_epoch: about.config_epoch,
            is_epoch_confirmed: false,
            received_at: state.time(),
        });
        for (request, subcommand) in [
            (PendingRequest::ClaimedEpoch(id), "MASTER"),
            (
                PendingRequest::ClaimedAddress(id),
                "GET-MASTER-ADDR-BY-NAME",
            ),
        ] {
            node.send(request, &["SENTINEL", subcommand, about.name], state);
        }
    }

    /// Handles the reply of `peer` to SENTINEL MASTER.
    pub(super) fn on_claimed_epoch(&mut self, id: PrimaryId, peer: PeerId, reply: &Value) {
        let (Some(claim), Value::Array(fields)) = (self.claim_mut(id, peer), reply) else {
            return;
        };
        claim.is_epoch_confirmed = fields.chunks(2).any(|pair| {
            matches!(pair, [Value::Bulk(name), Value::Bulk(epoch)]
                if name == b"config-epoch" && number(epoch) == Some(claim.config_epoch))
        });
    }

    /// Handles the reply of `peer` to SENTINEL GET-MASTER-ADDR-BY-NAME, and follows a claim that is confirmed by now.
    pub(super) fn on_claimed_address(&mut self, id: PrimaryId, peer: PeerId, reply: &Value) {
        let (Some(claim), Value::Array(words)) = (self.claim_mut(id, peer), reply) else {
            return;
        };
        let [Value::Bulk(host), Value::Bulk(port)] = &words[..] else {
            return;
        };
        if !claim.is_epoch_confirmed || Address::read(host, port).as_ref() != Ok(&claim.address) {
            return;
        }

        let (address, config_epoch) = (claim.address.clone(), claim.config_epoch);
        let (watched, peers, state) = self.parts(id);
        let name = &watched.group.name.clone();
        state.adopt_epoch(config_epoch);
        let about = Announcement {
            name,
            address,
            config_epoch,
        };
        watched.follow_hello(&about, peer, peers, state);
    }

    /// `None` also if a client has removed or reset the primary since the claim.
    fn claim_mut(&mut self, id: PrimaryId, peer: PeerId) -> Option<&mut Claim> {
        let views = &mut self.primaries.get_mut(&id)?.election.views;
        views.get_mut(&peer)?.claim.as_mut()
    }

    fn complain(&mut self, hello: &Hello<'_>) {
        if self.state.time() < self.next_complaint_at {
            return;
        }
        self.next_complaint_at = self.state.time().plus(COMPLAINT_PAUSE);
        let line = format!(
            "The sentinel at {} names {} as the primary of {}, and is ignored, because it has not logged in. If it belongs \
             to this group, set the same requirepass on all sentinels and restart them",
            self.state.host_and_port(&hello.address),
            self.state.host_and_port(&hello.primary.address),
            hello.primary.name
        );
        self.state.host.log(log_event::HELLO_IGNORED, &line);
    }
}
