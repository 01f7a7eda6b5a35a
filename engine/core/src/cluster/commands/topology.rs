//! CLUSTER subcommands that describe the cluster, for operators and for clients that look for the node of a key.

use super::{bus, node_id, refusal};
use crate::cluster::redirect::client_side;
use crate::cluster::trim_stats::migration_fields;
use crate::ctx::ServerCtx;
use dovetail_cluster::{ClientSide, NodeId, NodeView, ShardNode};
use dovetail_command::{Outcome, refuse};
use dovetail_config::EndpointType;
use dovetail_resp::{Args, Reply};
use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};

pub(super) fn info(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let mut text = String::new();
    for (name, value) in bus(ctx)?.info_fields() {
        // Writing to a string cannot fail.
        let _ = write!(text, "{name}:{value}\r\n");
    }
    for (name, value) in migration_fields(ctx) {
        let _ = write!(text, "cluster_slot_migration_{name}:{value}\r\n");
    }
    ctx.reply.verbatim("txt", text.as_bytes());
    Ok(())
}

pub(super) fn links(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let links = bus(ctx)?.links();
    let reply = &mut ctx.reply;
    reply.array(links.len());
    for link in links {
        reply.map(6);
        text_field(reply, "direction", if link.is_own { "to" } else { "from" });
        text_field(reply, "node", link.node);
        reply.field("create-time").unsigned(link.since_ms);
        text_field(reply, "events", if link.unsent > 0 { "rw" } else { "r" });
        // The send buffer has no spare capacity, so `send-buffer-allocated` equals `send-buffer-used`.
        reply.field("send-buffer-allocated").count(link.unsent);
        reply.field("send-buffer-used").count(link.unsent);
    }
    Ok(())
}

pub(super) fn my_id(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let id = bus(ctx)?.my_id();
    ctx.reply.bulk(&id.digits());
    Ok(())
}

pub(super) fn my_shard_id(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let id = bus(ctx)?.my_shard();
    ctx.reply.bulk(&id.digits());
    Ok(())
}

pub(super) fn nodes(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let client = client_side(ctx);
    let text = bus(ctx)?.describe_nodes(client);
    ctx.reply.verbatim("txt", text.as_bytes());
    Ok(())
}

pub(super) fn replicas(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let client = client_side(ctx);
    let lines = bus(ctx)?.describe_replicas(node_id(args.get(2))?, client);
    let lines = lines.map_err(refusal)?;
    ctx.reply.bulks(lines);
    Ok(())
}

/// Refuses to tell clients where the slots are while this node is cut off from its linearizable shard. It would keep naming a
/// primary that has been replaced, whereas an error makes a client ask another node.
fn check_contact_with_shard(ctx: &mut ServerCtx<'_>) -> Outcome {
    if bus(ctx)?.is_cut_off_from_shard() {
        return refuse(
            "CLUSTERDOWN This node is cut off from the majority of its shard. Ask another node",
        );
    }
    Ok(())
}

/// `CLUSTER SHARDS`: replies with the slots of each shard, and all its nodes, also those that have failed.
pub(super) fn shards(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    check_contact_with_shard(ctx)?;
    let client = client_side(ctx);
    let shards = bus(ctx)?.shards();
    let version = ctx.config.process.redis_version;

    let reply = &mut ctx.reply;
    reply.array(shards.len());
    for shard in shards {
        // The field `id` follows `slots` and `nodes` only if `redis-version` is 9.0 or later.
        let id = if version.has(9, 0) { shard.id } else { None };
        reply.map(if id.is_some() { 3 } else { 2 });

        reply.field("slots").array(2 * shard.slots.len());
        for slot in shard.slots.iter().flat_map(|(first, last)| [first, last]) {
            reply.integer((*slot).into());
        }

        reply.field("nodes").array(shard.nodes.len());
        for node in &shard.nodes {
            write_shard_node(reply, node, client);
        }
        if let Some(id) = id {
            text_field(reply, "id", id);
        }
    }
    Ok(())
}

/// Writes one node of CLUSTER SHARDS as a map. Its addresses are those that suit `client`.
fn write_shard_node(reply: &mut Reply<'_>, member: &ShardNode, client: ClientSide) {
    let ShardNode { node, offset } = member;
    let with_tls = |uses_tls| node.client_port(ClientSide { uses_tls, ..client });
    let has_both_ports = node.address.secondary_port != 0;
    let announced = &node.announced;
    let optional = [
        ("hostname", &announced.hostname),
        ("availability-zone", &announced.zone),
    ];
    let optional = optional.iter().filter(|(_, text)| !text.is_empty());
    // Six fields are always there: id, ip, endpoint, role, replication-offset and health.
    let ports = if has_both_ports { 2 } else { 1 };
    reply.map(6 + ports + optional.clone().count());

    text_field(reply, "id", node.id);
    for (name, uses_tls) in [("port", false), ("tls-port", true)] {
        if has_both_ports || uses_tls == node.has_tls_first {
            reply.field(name).unsigned(with_tls(uses_tls).into());
        }
    }
    text_field(reply, "ip", node.client_ip(client));
    reply
        .field("endpoint")
        .bulk_or_null(node.client_host(client));
    for (name, text) in optional {
        text_field(reply, name, text);
    }

    let is_replica = node.primary.is_some();
    text_field(reply, "role", if is_replica { "replica" } else { "master" });
    reply.field("replication-offset").unsigned(*offset);
    let health = if node.has_failed {
        "fail"
    } else if is_replica && *offset == 0 {
        "loading"
    } else {
        "online"
    };
    text_field(reply, "health", health);
}

/// `CLUSTER SLOTS`: replies with each range's first and last slot, its primary, and the replicas that can
/// answer reads.
pub(super) fn slots(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    check_contact_with_shard(ctx)?;
    let client = client_side(ctx);
    let bus = bus(ctx)?;
    let view = bus.newest_view();
    let mut replicas: BTreeMap<NodeId, Vec<&NodeView>> = BTreeMap::new();
    for node in &view.nodes {
        if let Some(primary) = node.primary
            && !node.has_failed
            && bus.has_data(node.id)
        {
            replicas.entry(primary).or_default().push(node);
        }
    }
    // Tools compare the replies of several nodes to see whether they agree.
    for of_primary in replicas.values_mut() {
        of_primary.sort_by_key(|node| node.id);
    }

    let reply = &mut ctx.reply;
    let start = reply.position();
    let mut count = 0;
    for (first, last, primary) in view.ranges() {
        let replicas = replicas.get(&primary.id).map_or(&[][..], Vec::as_slice);
        // The first slot, the last slot and the primary come before the replicas.
        reply.array(3 + replicas.len());
        reply.integer(first.into());
        reply.integer(last.into());
        for node in [&primary].into_iter().chain(replicas) {
            write_slot_node(reply, node, client);
        }
        count += 1;
    }
    reply.array_since(start, count);
    Ok(())
}

/// Writes a node for CLUSTER SLOTS: the address that the client should use, and then the node's other addresses.
/// Null stands for the address that the client has connected to.
fn write_slot_node(reply: &mut Reply<'_>, node: &NodeView, client: ClientSide) {
    reply.array(4);
    reply.bulk_or_null(node.client_host(client));
    reply.integer(node.client_port(client).into());
    reply.bulk(&node.id.digits());

    let ip = node.client_ip(client);
    let hostname = &node.announced.hostname;
    let zone = &node.announced.zone;
    let has_ip = client.preferred != EndpointType::Ip;
    let has_name = client.preferred != EndpointType::Hostname && !hostname.is_empty();

    reply.map(usize::from(has_ip) + usize::from(has_name) + usize::from(!zone.is_empty()));
    if has_ip {
        text_field(reply, "ip", ip);
    }
    if has_name {
        text_field(reply, "hostname", hostname);
    }
    if !zone.is_empty() {
        text_field(reply, "availability-zone", zone);
    }
}

pub(super) fn text_field(reply: &mut Reply<'_>, name: &str, value: impl Display) {
    reply.field(name).bulk(value.to_string().as_bytes());
}
