//! Describes primaries, replicas and sentinels as lists of fields, for SENTINEL MASTER and similar
//! commands.

use crate::failover::{Cause, Failover, Stage};
use crate::node::{Node, NodeId, PeerId};
use crate::primary::{Primary, PrimaryId, Reconf, Replica};
use crate::sentinel::Sentinel;
use crate::server_info::Role;
use dovetail_base::Micros;
use dovetail_resp::Reply;

/// Names and values.
pub(super) type Fields = Vec<(&'static str, String)>;

/// Writes fields as a map.
pub(super) fn write(reply: &mut Reply<'_>, fields: &Fields) {
    reply.map(fields.len());
    for (name, value) in fields {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
}

fn millis(span: Micros) -> String {
    span.as_millis().to_string()
}

/// The `flags` field: the words whose condition is true, separated by commas.
fn flags(words: &[(bool, &str)]) -> String {
    let said = words
        .iter()
        .filter(|(is_so, _)| *is_so)
        .map(|(_, word)| *word);
    said.collect::<Vec<_>>().join(",")
}

/// The name of a failover stage in Redis.
const fn stage_name(failover: &Failover) -> &'static str {
    match failover.stage {
        Stage::Election => "wait_start",
        Stage::Fence(_) | Stage::SelectReplica => "select_slave",
        Stage::SendPromotion(_) => "send_slaveof_noone",
        Stage::Handover(_) | Stage::AwaitPromotion(_) => "wait_promotion",
        Stage::ReconfigureReplicas(_) => "reconf_slaves",
        Stage::Done(_) => "update_config",
    }
}

impl Sentinel {
    /// The fields that all kinds of nodes have.
    fn common(&self, node: &Node, run_id: &str, flags: String, refcount: usize) -> Fields {
        let now = self.time();
        let since = |at: Micros| millis(now.minus(at));
        let pending = self.connections.pending_requests(node.command_connection);
        vec![
            ("ip", self.announced_host(&node.address)),
            ("port", node.address.port.to_string()),
            ("runid", run_id.to_owned()),
            ("flags", flags),
            ("link-pending-commands", pending.to_string()),
            ("link-refcount", refcount.to_string()),
            (
                "last-ping-sent",
                node.unanswered_since.map_or("0".to_owned(), since),
            ),
            ("last-ok-ping-reply", since(node.last_valid_reply_at)),
            ("last-ping-reply", since(node.last_reply_at)),
        ]
    }

    fn info_fields(&self, node: &Node, down_after: Micros) -> Fields {
        let now = self.time();
        let since = |at: Micros| millis(now.minus(at));
        vec![
            ("down-after-milliseconds", millis(down_after)),
            (
                "info-refresh",
                node.info_received_at.map_or("0".to_owned(), since),
            ),
            ("role-reported", node.role.word().to_owned()),
            ("role-reported-time", since(node.role_since)),
        ]
    }

    fn down_times(&self, down: Option<Micros>, agreed: Option<Micros>) -> Fields {
        let now = self.time();
        let times = [("s-down-time", down), ("o-down-time", agreed)];
        let known = times.into_iter().filter_map(|(name, at)| Some((name, at?)));
        known
            .map(|(name, at)| (name, millis(now.minus(at))))
            .collect()
    }

    /// Describes a promoted replica as the primary already while the other replicas are told to follow it: some
    /// client libraries look here for the address, and for flags that say that the server is down.
    pub(super) fn primary_fields(&self, primary: &Primary) -> Fields {
        let promoted = primary.promoted_replica();
        let node = promoted.map_or(&primary.node, |replica| &replica.node);
        let odown_since = primary.odown_since.filter(|_| promoted.is_none());
        let settings = &primary.settings;
        let cause = primary.failover.as_ref().map(|it| it.cause);
        let words = flags(&[
            (node.sdown_since.is_some(), "s_down"),
            (odown_since.is_some(), "o_down"),
            (true, "master"),
            (self.is_disconnected(node), "disconnected"),
            (primary.failover.is_some(), "failover_in_progress"),
            (cause == Some(Cause::Request), "force_failover"),
            (
                cause == Some(Cause::CoordinatedRequest),
                "coordinated_failover",
            ),
            (node.is_script_kill_sent, "script_kill_sent"),
            (primary.rebooted_at.is_some(), "master_reboot"),
        ]);
        let mut fields = vec![("name", primary.name.clone())];
        fields.extend(self.common(node, &node.server_info.run_id, words, 1));
        if let Some(failover) = &primary.failover {
            let at = fields.len() - 3;
            fields.insert(at, ("failover-state", stage_name(failover).to_owned()));
        }
        fields.extend(self.down_times(node.sdown_since, odown_since));
        fields.extend(self.info_fields(node, settings.down_after));
        fields.extend([
            ("config-epoch", primary.config_epoch.to_string()),
            ("num-slaves", primary.replicas.len().to_string()),
            ("num-other-sentinels", primary.peer_views.len().to_string()),
            ("quorum", settings.quorum.to_string()),
            ("failover-timeout", millis(settings.failover_timeout)),
            ("parallel-syncs", settings.parallel_syncs.to_string()),
        ]);
        let scripts = [
            ("notification-script", &settings.notification_script),
            ("client-reconfig-script", &settings.reconfig_script),
        ];
        fields.extend(
            scripts
                .into_iter()
                .filter_map(|(name, path)| Some((name, path.clone()?))),
        );
        fields
    }

    pub(super) fn replica_fields(&self, primary: &Primary, replica: &Replica) -> Fields {
        let (node, server_info) = (&replica.node, &replica.node.server_info);
        let failover = primary.failover.as_ref();
        let chosen = failover
            .and_then(Failover::chosen)
            .and_then(|id| primary.replicas.get(&id));
        let is_chosen = chosen.is_some_and(|chosen| std::ptr::eq(chosen, replica));
        let words = flags(&[
            (node.sdown_since.is_some(), "s_down"),
            (true, "slave"),
            (self.is_disconnected(node), "disconnected"),
            (is_chosen, "promoted"),
            (matches!(replica.reconf, Reconf::Sent(_)), "reconf_sent"),
            (
                matches!(replica.reconf, Reconf::InProgress(_)),
                "reconf_inprog",
            ),
            (replica.reconf == Reconf::Done, "reconf_done"),
            (node.is_script_kill_sent, "script_kill_sent"),
        ]);
        let mut fields = vec![("name", self.replica_name(&node.address))];
        fields.extend(self.common(node, &server_info.run_id, words, 1));
        fields.extend(self.down_times(node.sdown_since, None));
        fields.extend(self.info_fields(node, primary.settings.down_after));
        let follows = server_info.primary_address.as_ref();
        let is_replica = server_info.role == Some(Role::Replica);
        let status = if is_replica && server_info.is_primary_link_up {
            "ok"
        } else {
            "err"
        };
        fields.extend([
            (
                "master-link-down-time",
                millis(server_info.primary_link_down_for.unwrap_or_default()),
            ),
            ("master-link-status", status.to_owned()),
            (
                "master-host",
                follows.map_or("?".to_owned(), |it| it.host.clone()),
            ),
            ("master-port", follows.map_or(0, |it| it.port).to_string()),
            ("slave-priority", server_info.priority.to_string()),
            ("slave-repl-offset", server_info.offset.to_string()),
            (
                "replica-announced",
                u8::from(server_info.is_announced).to_string(),
            ),
        ]);
        fields
    }

    /// Whether this sentinel cannot give commands to a node.
    fn is_disconnected(&self, node: &Node) -> bool {
        node.is_login_refused || !self.connections.is_open(node.command_connection)
    }

    pub(super) fn peer_fields(&self, id: PrimaryId, peer: PeerId) -> Option<Fields> {
        let primary = self.primaries.get(&id)?;
        let (known, view) = (self.peers.get(&peer)?, primary.peer_views.get(&peer)?);
        let node = &known.node;
        let words = flags(&[
            (view.sdown_since.is_some(), "s_down"),
            (true, "sentinel"),
            (self.is_disconnected(node), "disconnected"),
            (
                view.down_report.is_some_and(|report| report.is_down),
                "master_down",
            ),
        ]);
        let refcount = self.primaries_of(NodeId::Peer(peer)).len();
        let mut fields = vec![("name", known.run_id.clone())];
        fields.extend(self.common(node, &known.run_id, words, refcount));
        fields.extend(self.down_times(view.sdown_since, None));
        let vote = view.vote.as_ref();
        fields.extend([
            (
                "down-after-milliseconds",
                millis(primary.settings.down_after),
            ),
            (
                "last-hello-message",
                millis(self.time().minus(view.hello_received_at)),
            ),
            (
                "voted-leader",
                vote.map_or("?".to_owned(), |vote| vote.candidate.clone()),
            ),
            (
                "voted-leader-epoch",
                vote.map_or(0, |vote| vote.epoch).to_string(),
            ),
        ]);
        Some(fields)
    }
}
