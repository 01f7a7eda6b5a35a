//! Describes primaries, replicas and sentinels as lists of fields, for SENTINEL MASTER and similar
//! commands.

use crate::election::PeerView;
use crate::failover::{Attempt, Cause, Reconf};
use crate::ids::{ReplicaId, ServerId};
use crate::node::Node;
use crate::peers::Peer;
use crate::server_info::Role;
use crate::watch::Watch;
use crate::world::World;
use dovetail_base::Micros;
use dovetail_resp::Reply;

/// The field names and values that describe one server or sentinel in a reply.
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

/// The reply fields that primaries, replicas and sentinels have in common, such as `ip`, `port` and `flags`.
fn common(node: &Node, run_id: &str, flags: String, refcount: usize, world: &World) -> Fields {
    let since = |at: Micros| millis(world.since(at));
    let pending = node.pending_commands(world);
    vec![
        ("ip", world.announced(&node.address).host),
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

fn info_fields(node: &Node, down_after: Micros, world: &World) -> Fields {
    let since = |at: Micros| millis(world.since(at));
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

fn down_times(down: Option<Micros>, agreed: Option<Micros>, world: &World) -> Fields {
    let times = [("s-down-time", down), ("o-down-time", agreed)];
    let known = times.into_iter().filter_map(|(name, at)| Some((name, at?)));
    known
        .map(|(name, at)| (name, millis(world.since(at))))
        .collect()
}

/// The fields of SENTINEL MASTER. Once a failover has promoted a replica, they describe that replica, because some
/// client libraries read the address and the down flags from this reply.
pub(super) fn primary(watch: &Watch, world: &World) -> Fields {
    let (group, election, failover) = (watch.group(), watch.election(), watch.running_failover());
    let server = watch.current_primary();
    let (node, settings) = (group.node(server), group.settings());
    let odown_since = election
        .odown_since()
        .filter(|_| server == ServerId::Primary);
    let cause = failover.map(Attempt::cause);
    let words = flags(&[
        (node.sdown_since.is_some(), "s_down"),
        (odown_since.is_some(), "o_down"),
        (true, "master"),
        (is_disconnected(node, world), "disconnected"),
        (failover.is_some(), "failover_in_progress"),
        (cause == Some(Cause::Request), "force_failover"),
        (
            cause == Some(Cause::CoordinatedRequest),
            "coordinated_failover",
        ),
        (node.is_script_kill_sent, "script_kill_sent"),
        (group.is_rebooting(), "master_reboot"),
    ]);
    let mut fields = vec![("name", group.name().to_owned())];
    fields.extend(common(node, &node.server_info.run_id, words, 1, world));
    if let Some(failover) = failover {
        let at = fields.len() - 3;
        fields.insert(at, ("failover-state", failover.stage_name().to_owned()));
    }
    fields.extend(down_times(node.sdown_since, odown_since, world));
    fields.extend(info_fields(node, settings.down_after, world));
    fields.extend([
        ("config-epoch", group.config_epoch().to_string()),
        ("num-slaves", group.replicas().len().to_string()),
        ("num-other-sentinels", election.views().len().to_string()),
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

pub(super) fn replica(watch: &Watch, id: ReplicaId, world: &World) -> Fields {
    let node = watch.group().node(ServerId::Replica(id));
    let (server_info, failover) = (&node.server_info, watch.running_failover());
    let is_chosen = failover.and_then(Attempt::chosen) == Some(id);
    let reconf = failover.and_then(|failover| failover.reconf(id));
    let words = flags(&[
        (node.sdown_since.is_some(), "s_down"),
        (true, "slave"),
        (is_disconnected(node, world), "disconnected"),
        (is_chosen, "promoted"),
        (matches!(reconf, Some(Reconf::Sent(_))), "reconf_sent"),
        (reconf == Some(Reconf::InProgress), "reconf_inprog"),
        (reconf == Some(Reconf::Done), "reconf_done"),
        (node.is_script_kill_sent, "script_kill_sent"),
    ]);
    let mut fields = vec![("name", world.host_and_port(&node.address))];
    fields.extend(common(node, &server_info.run_id, words, 1, world));
    fields.extend(down_times(node.sdown_since, None, world));
    fields.extend(info_fields(
        node,
        watch.group().settings().down_after,
        world,
    ));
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

/// Whether a node gets the flag `disconnected`: it has no command connection, or it refuses this sentinel's login.
fn is_disconnected(node: &Node, world: &World) -> bool {
    node.is_login_refused || !node.is_connected(world)
}

/// Describes another sentinel. `shared` is the number of primaries that both sentinels watch.
pub(super) fn peer(
    watch: &Watch,
    peer: &Peer,
    view: &PeerView,
    shared: usize,
    world: &World,
) -> Fields {
    let node = &peer.node;
    let words = flags(&[
        (view.sdown_since.is_some(), "s_down"),
        (true, "sentinel"),
        (is_disconnected(node, world), "disconnected"),
        (view.agreed_at.is_some(), "master_down"),
    ]);
    let mut fields = vec![("name", peer.run_id.clone())];
    fields.extend(common(node, &peer.run_id, words, shared, world));
    fields.extend(down_times(view.sdown_since, None, world));
    let vote = view.vote.as_ref();
    fields.extend([
        (
            "down-after-milliseconds",
            millis(watch.group().settings().down_after),
        ),
        (
            "last-hello-message",
            millis(world.since(view.hello_received_at)),
        ),
        (
            "voted-leader",
            vote.and_then(|vote| vote.candidate.as_deref())
                .unwrap_or("?")
                .to_owned(),
        ),
        (
            "voted-leader-epoch",
            vote.map_or(0, |vote| vote.epoch).to_string(),
        ),
    ]);
    fields
}
