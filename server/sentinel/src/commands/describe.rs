//! Describes primaries, replicas and sentinels as lists of fields, for SENTINEL MASTER and similar
//! commands.

use crate::election::PeerView;
use crate::failover::{Attempt, Cause, Reconf};
use crate::ids::{ReplicaId, ServerId};
use crate::node::Node;
use crate::peers::Peer;
use crate::server_info::Role;
use crate::state::SentinelState;
use crate::watched_primary::WatchedPrimary;
use dovetail_base::Micros;
use dovetail_resp::Reply;
use std::fmt::Display;

/// The `link-refcount` of a server. Only the connections to other sentinels are shared.
const SERVER_LINK_REFCOUNT: usize = 1;

/// The field names and values that describe one server or sentinel in a reply.
#[derive(Debug)]
pub(super) struct Fields<'w> {
    list: Vec<(&'static str, String)>,
    state: &'w SentinelState,
}

impl<'w> Fields<'w> {
    /// Begins with the fields that primaries, replicas and sentinels have in common, from `name` to `link-refcount`.
    fn new(
        name: &str,
        node: &Node,
        run_id: &str,
        flags: &str,
        refcount: usize,
        state: &'w SentinelState,
    ) -> Self {
        let list = Vec::new();
        let mut fields = Self { list, state };
        fields.add("name", name);
        fields.add("ip", state.announced(&node.address).host);
        fields.add("port", node.address.port);
        fields.add("runid", run_id);
        fields.add("flags", flags);
        fields.add("link-pending-commands", node.pending_commands(state));
        fields.add("link-refcount", refcount);
        fields
    }

    fn add(&mut self, name: &'static str, value: impl Display) {
        self.list.push((name, value.to_string()));
    }

    /// Adds the milliseconds that have passed since `at`; 0 if there is no such time.
    fn add_age(&mut self, name: &'static str, at: Option<Micros>) {
        let age = at.map_or(0, |at| self.state.since(at).as_millis());
        self.add(name, age);
    }

    /// Adds the fields about the node's replies to PING, and for how long it has been down.
    fn add_health(
        &mut self,
        node: &Node,
        sdown_since: Option<Micros>,
        odown_since: Option<Micros>,
        watched: &WatchedPrimary,
    ) {
        self.add_age("last-ping-sent", node.unanswered_since);
        self.add_age("last-ok-ping-reply", Some(node.last_valid_reply_at));
        self.add_age("last-ping-reply", Some(node.last_reply_at));
        for (name, since) in [("s-down-time", sdown_since), ("o-down-time", odown_since)] {
            if since.is_some() {
                self.add_age(name, since);
            }
        }
        let down_after = watched.group.settings().down_after;
        self.add("down-after-milliseconds", down_after.as_millis());
    }

    /// Adds the fields about a server's replies to INFO.
    fn add_role(&mut self, node: &Node) {
        self.add_age("info-refresh", node.info_received_at);
        self.add("role-reported", node.role.as_str());
        self.add_age("role-reported-time", Some(node.role_since));
    }

    /// Writes the fields as a map.
    pub(super) fn write(&self, reply: &mut Reply<'_>) {
        reply.map(self.list.len());
        for (name, value) in &self.list {
            reply.field(name).bulk(value.as_bytes());
        }
    }
}

/// The `flags` field: the words whose condition is true, separated by commas.
fn flags(names: &[(bool, &str)]) -> String {
    let set = names.iter().filter(|(is_set, _)| *is_set);
    set.map(|(_, name)| *name).collect::<Vec<_>>().join(",")
}

/// The fields of SENTINEL MASTER. Once a failover has promoted a replica, they describe that replica, because some
/// client libraries read the address and the down flags from this reply.
pub(super) fn primary<'w>(watched: &WatchedPrimary, state: &'w SentinelState) -> Fields<'w> {
    let group = &watched.group;
    let server = watched.current_primary();
    let node = group.node(server);
    let settings = group.settings();
    let odown_since = watched.election.odown_since;
    let odown_since = odown_since.filter(|_| server == ServerId::Primary);
    let has_cause = |cause| {
        watched
            .attempt
            .as_ref()
            .is_some_and(|attempt| attempt.cause == cause)
    };
    let flags = flags(&[
        (!node.is_up(), "s_down"),
        (odown_since.is_some(), "o_down"),
        (true, "master"),
        (is_disconnected(node, state), "disconnected"),
        (watched.attempt.is_some(), "failover_in_progress"),
        (has_cause(Cause::Request), "force_failover"),
        (has_cause(Cause::CoordinatedRequest), "coordinated_failover"),
        (node.is_script_kill_sent, "script_kill_sent"),
        (group.rebooted_at.is_some(), "master_reboot"),
        (group.has_unsupported_mode(), "unsupported_mode"),
    ]);

    let run_id = &node.server_info.run_id;
    let mut fields = Fields::new(
        &group.name,
        node,
        run_id,
        &flags,
        SERVER_LINK_REFCOUNT,
        state,
    );
    if let Some(attempt) = &watched.attempt {
        fields.add("failover-state", attempt.stage_name());
    }
    fields.add_health(node, node.sdown_since, odown_since, watched);
    fields.add_role(node);
    fields.add("config-epoch", group.config_epoch);
    fields.add("num-slaves", group.replicas.len());
    fields.add("num-other-sentinels", watched.election.views.len());
    fields.add("quorum", settings.quorum);
    fields.add("failover-timeout", settings.failover_timeout.as_millis());
    fields.add("parallel-syncs", settings.parallel_syncs);
    if let Some(path) = &settings.notification_script {
        fields.add("notification-script", path);
    }
    if let Some(path) = &settings.reconfig_script {
        fields.add("client-reconfig-script", path);
    }
    fields
}

/// The fields of one entry of SENTINEL REPLICAS.
pub(super) fn replica<'w>(
    watched: &WatchedPrimary,
    id: ReplicaId,
    state: &'w SentinelState,
) -> Fields<'w> {
    let node = watched.group.node(ServerId::Replica(id));
    let info = &node.server_info;
    let failover = watched.attempt.as_ref();
    let is_chosen = failover.and_then(Attempt::chosen) == Some(id);
    let reconf = failover.and_then(|failover| failover.reconf(id));
    let flags = flags(&[
        (!node.is_up(), "s_down"),
        (true, "slave"),
        (is_disconnected(node, state), "disconnected"),
        (is_chosen, "promoted"),
        (matches!(reconf, Some(Reconf::Sent(_))), "reconf_sent"),
        (reconf == Some(Reconf::InProgress), "reconf_inprog"),
        (reconf == Some(Reconf::Done), "reconf_done"),
        (node.is_script_kill_sent, "script_kill_sent"),
    ]);

    let name = state.host_and_port(&node.address);
    let mut fields = Fields::new(
        &name,
        node,
        &info.run_id,
        &flags,
        SERVER_LINK_REFCOUNT,
        state,
    );
    fields.add_health(node, node.sdown_since, None, watched);
    fields.add_role(node);
    let down_secs = info.primary_link_down_secs.unwrap_or(0);
    let is_linked = info.role == Some(Role::Replica) && info.is_primary_link_up;
    let follows = info.primary_address.as_ref();
    fields.add("master-link-down-time", down_secs.saturating_mul(1000));
    fields.add("master-link-status", if is_linked { "ok" } else { "err" });
    fields.add(
        "master-host",
        follows.map_or("?", |address| address.host.as_str()),
    );
    fields.add("master-port", follows.map_or(0, |address| address.port));
    fields.add("slave-priority", info.priority);
    fields.add("slave-repl-offset", info.offset);
    fields.add("replica-announced", u8::from(info.is_announced));
    fields
}

/// Whether a node gets the flag `disconnected`: it has no command connection, or it refuses this sentinel's login.
fn is_disconnected(node: &Node, state: &SentinelState) -> bool {
    node.is_login_refused || !node.is_connected(state)
}

/// Describes another sentinel. `shared` is the number of primaries that both sentinels watch.
pub(super) fn peer<'w>(
    watched: &WatchedPrimary,
    peer: &Peer,
    view: &PeerView,
    shared: usize,
    state: &'w SentinelState,
) -> Fields<'w> {
    let node = &peer.node;
    let flags = flags(&[
        (view.sdown_since.is_some(), "s_down"),
        (true, "sentinel"),
        (is_disconnected(node, state), "disconnected"),
        (view.agreed_at.is_some(), "master_down"),
    ]);

    let mut fields = Fields::new(&peer.run_id, node, &peer.run_id, &flags, shared, state);
    fields.add_health(node, view.sdown_since, None, watched);
    let vote = view.vote.clone().unwrap_or_default();
    fields.add_age("last-hello-message", Some(view.hello_received_at));
    fields.add("voted-leader", vote.candidate.as_deref().unwrap_or("?"));
    fields.add("voted-leader-epoch", vote.epoch);
    fields
}
