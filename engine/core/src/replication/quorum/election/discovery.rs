//! Sentinel's discovery commands, with which a client finds the primary by asking any member.
//!
//! Shape: a member describes the shard as a sentinel would, and lists the other members both as replicas and as sentinels.
//! It names a primary only while it hears from one that serves. Otherwise, an error sends clients on to the next member.
//! It announces a new primary once, and then keeps reminding its subscribers to ask, because they can miss a message.
//! Each library has its own idea of these replies, so run `cargo x client-suites failover` after any change (decision 0038).
//! On `quorum-discovery-port`, it also says that it is a sentinel (`client::discovery_port`).

use super::{Election, Peer};
use crate::client::SessionFlags;
use crate::ctx::{ServerCtx, ServerHandler, ServerSpec, server_spec};
use crate::pubsub::{Publication, Topic, deliver};
use crate::replication::primary::failover::fail_over_to_any;
use crate::replication::state::Replication;
use dovetail_base::Micros;
use dovetail_command::rows::{ADMIN, CLIENTS_ONLY};
use dovetail_command::{CmdError, Flags, Group, Outcome, docs, refuse};
use dovetail_config::{Config, MemberAddress};
use dovetail_quorum::{Fitness, Role};
use dovetail_resp::{Args, Reply};

/// How often a member that knows the primary tells its subscribers to ask for it again.
const REMINDER_PERIOD: Micros = Micros::from_secs(10);

/// What a member keeps for the clients that look for the primary. Unlike the election, it exists during the load.
#[derive(Debug, Default)]
pub(crate) struct Discovery {
    /// The members that have sent heartbeats while this server had no election.
    pub(super) heartbeat_senders: Vec<Peer>,
    /// The primary that the last `+switch-master` has named.
    announced: Option<MemberAddress>,
    next_reminder: Micros,
}

/// The commands that only a server with `quorum-members` has.
pub(crate) const SPECS: &[ServerSpec] = &[row("sentinel", -2, |_, _| {
    Err(CmdError::Arity("sentinel".into()))
})
.doc("", "Finds the primary of this shard.")
.subcommands(SUBCOMMANDS)];

const SUBCOMMANDS: &[ServerSpec] = &[
    row("ckquorum", 3, check_quorum).doc(
        "master-name",
        "Checks that this member is connected to a majority.",
    ),
    row("failover", 3, failover).flags(ADMIN).doc(
        "master-name",
        "Moves the primary: away from this member, or else to it.",
    ),
    row("get-master-addr-by-name", 3, address)
        .doc("master-name", "Returns the address of the primary."),
    row("get-primary-addr-by-name", 3, address)
        .doc("primary-name", "Returns the address of the primary."),
    row("help", 2, help).doc("", "Explains the subcommands."),
    row("master", 3, primary).doc("master-name", "Describes the primary."),
    row("masters", 2, primaries).doc("", "Describes the primary, in a list."),
    row("primaries", 2, primaries).doc("", "Describes the primary, in a list."),
    row("primary", 3, primary).doc("primary-name", "Describes the primary."),
    row("replicas", 3, replicas).doc(
        "master-name",
        "Describes the members that are not the primary.",
    ),
    row("sentinels", 3, sentinels).doc("master-name", "Describes the other members."),
    row("slaves", 3, replicas).doc(
        "master-name",
        "Describes the members that are not the primary.",
    ),
];

const fn row(name: &'static str, arity: i16, run: ServerHandler) -> ServerSpec {
    server_spec(name, arity, run)
        .of(
            Group::Sentinel,
            "2.8.4",
            "O(N) where N is the number of members",
        )
        .flags(CLIENTS_ONLY.union(Flags::ALLOW_BUSY))
}

/// The field names and values that describe one member.
struct Fields(Vec<(&'static str, String)>);

impl Fields {
    fn new(name: String, peer: &Peer, port: u16, flags: &str) -> Self {
        let id = peer.status().map(|status| status.id().to_string());
        Self(vec![
            ("name", name),
            ("ip", peer.address().host.clone()),
            ("port", port.to_string()),
            ("runid", id.unwrap_or_default()),
            ("flags", flags.to_owned()),
        ])
    }

    fn with(mut self, name: &'static str, value: impl ToString) -> Self {
        self.0.push((name, value.to_string()));
        self
    }

    fn write(&self, reply: &mut Reply<'_>) {
        reply.map(self.0.len());
        for (name, value) in &self.0 {
            reply.field(name).bulk(value.as_bytes());
        }
    }
}

fn write_all(reply: &mut Reply<'_>, all: &[Fields]) {
    reply.array(all.len());
    all.iter().for_each(|fields| fields.write(reply));
}

/// The entry of the primary that this member names to clients.
fn named_primary(replication: &Replication, now: Micros) -> Option<&Peer> {
    if let Some(election) = &replication.election {
        return election.serving_primary();
    }

    // Take the member that has most recently said that it serves.
    let serves = |peer: &&Peer| peer.status().is_some_and(|status| status.is_serving);
    let senders = replication.discovery.heartbeat_senders.iter();
    let primaries = senders.filter(|peer| peer.is_up(now)).filter(serves);
    primaries.max_by_key(|peer| peer.up_until())
}

/// Whether this member can tell clients where the primary is.
pub(crate) fn knows_primary(replication: &Replication, now: Micros) -> bool {
    named_primary(replication, now).is_some()
}

/// The members that this one can describe.
fn known_members(replication: &Replication) -> &[Peer] {
    match replication.election.as_deref() {
        Some(election) => &election.peers,
        None => &replication.discovery.heartbeat_senders,
    }
}

/// Checks that the third argument is the name of this shard.
fn check_name(config: &Config, args: &Args<'_>) -> Outcome {
    if args.get(2) != config.replication.quorum_name.as_bytes() || !config.has_members() {
        return refuse("ERR No such master with that name");
    }
    Ok(())
}

/// The election of the shard that the third argument names.
fn named<'a>(ctx: &'a ServerCtx<'_>, args: &Args<'_>) -> Result<&'a Election, CmdError> {
    check_name(ctx.config, args)?;
    let election = ctx.server.replication.election.as_deref();
    election.ok_or(CmdError::LOADING)
}

/// The primary, or an error that makes clients ask the next member. Redisson and Predis would give up after null, and
/// node-redis would keep asking a member that says that the primary is down.
fn required_primary<'a>(ctx: &'a ServerCtx<'_>) -> Result<&'a Peer, CmdError> {
    let unknown = "IDONTKNOW This member knows no primary. Ask another member";
    named_primary(ctx.server.replication, ctx.now.monotonic).ok_or(CmdError::fixed(unknown))
}

/// `SENTINEL GET-MASTER-ADDR-BY-NAME name`: the host and port of the primary, or null for the name of another shard.
fn address(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    if check_name(ctx.config, args).is_err() {
        ctx.reply.null_array();
        return Ok(());
    }

    let MemberAddress { host, port } = required_primary(ctx)?.address().clone();
    ctx.reply.bulks([host, port.to_string()]);
    Ok(())
}

fn describe_primary(peer: &Peer, flags: &str, config: &Config) -> Fields {
    let settings = &config.replication;
    let others = settings.quorum_members.0.len().saturating_sub(1);
    let epoch = peer.status().map(|status| status.report.promise.number);

    let name = settings.quorum_name.to_text();
    Fields::new(name, peer, peer.address().port, flags)
        .with(
            "down-after-milliseconds",
            settings.quorum_election_timeout_ms,
        )
        .with("role-reported", "master")
        .with("config-epoch", epoch.unwrap_or_default())
        .with("num-slaves", others)
        .with("num-other-sentinels", others)
        .with("quorum", settings.replication_copies / 2 + 1)
}

/// `SENTINEL MASTER name`
fn primary(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    check_name(ctx.config, args)?;
    let fields = describe_primary(required_primary(ctx)?, "master", ctx.config);
    fields.write(&mut ctx.reply);
    Ok(())
}

/// `SENTINEL MASTERS`. Without a primary that serves, describes the last one as down.
fn primaries(ctx: &mut ServerCtx<'_>, _: &Args<'_>) -> Outcome {
    let replication = &ctx.server.replication;
    let fields = match named_primary(replication, ctx.now.monotonic) {
        Some(peer) => Some(describe_primary(peer, "master", ctx.config)),
        None => last_primary(replication)
            .map(|peer| describe_primary(peer, "s_down,o_down,master", ctx.config)),
    };
    write_all(&mut ctx.reply, fields.as_slice());
    Ok(())
}

/// The primary that clients were last told about, or else any member.
fn last_primary(replication: &Replication) -> Option<&Peer> {
    let peers = &replication.election.as_ref()?.peers;
    let announced = replication.discovery.announced.as_ref();
    let last = peers.iter().find(|peer| Some(peer.address()) == announced);
    last.or(peers.first())
}

/// `SENTINEL REPLICAS name`. Clients read from each replica that is up, so a member counts as up only if it follows
/// the present primary and would answer them.
fn replicas(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    check_name(ctx.config, args)?;
    let primary = named_primary(ctx.server.replication, ctx.now.monotonic);
    let primary_address = primary.map(Peer::address);
    let primary_id = primary.and_then(Peer::status).map(|status| status.id());

    let describe = |peer: &Peer| {
        let status = peer.status().filter(|_| peer.is_up(ctx.now.monotonic));
        let follows = status.is_some_and(|status| {
            let has_data = status.report.role == Role::Replica && status.report.is_complete;
            has_data && primary_id.is_some() && status.vote.choice == primary_id
        });
        let serves_reads = follows && status.is_some_and(|status| status.allows_replica_reads);
        let flags = if serves_reads {
            "slave"
        } else {
            "s_down,slave"
        };

        let fields = Fields::new(peer.address().to_string(), peer, peer.address().port, flags)
            .with("role-reported", "slave")
            .with("master-link-status", if follows { "ok" } else { "err" })
            .with(
                "master-host",
                primary_address.map_or("?", |address| &address.host),
            )
            .with(
                "master-port",
                primary_address.map_or(0, |address| address.port),
            )
            .with("slave-priority", status.map_or(0, |status| status.priority));

        // rueidis ignores the flags, and only looks whether this field is there.
        if serves_reads {
            fields
        } else {
            fields.with("s-down-time", 0)
        }
    };

    let others = known_members(ctx.server.replication)
        .iter()
        .filter(|peer| Some(peer.address()) != primary_address);
    let all: Vec<_> = others.map(describe).collect();
    write_all(&mut ctx.reply, &all);
    Ok(())
}

/// `SENTINEL SENTINELS name`. Clients add these addresses to their list, so on the discovery port they get only other
/// discovery ports.
fn sentinels(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    check_name(ctx.config, args)?;
    let election = ctx.server.replication.election.as_deref();
    let own = election.and_then(|election| election.peer(election.own.status.id()));
    let others = known_members(ctx.server.replication)
        .iter()
        .filter(|peer| Some(peer.address()) != own.map(Peer::address));

    // Redisson forgets the sentinels that are down. It would be left with this one, just when this one is cut off.
    let is_up = |peer: &&Peer| peer.is_up(ctx.now.monotonic);
    let majority = ctx.config.replication.replication_copies as usize / 2 + 1;
    let is_cut_off = 1 + others.clone().filter(is_up).count() < majority;

    let is_discovery_port = ctx
        .server
        .clients
        .has_flag(ctx.conn, SessionFlags::DISCOVERY);
    let describe = |peer: &Peer| {
        let mut address = peer.address().clone();
        if is_discovery_port {
            address.port = peer.status()?.discovery_port;
        }
        let flags = if is_up(&peer) || is_cut_off {
            "sentinel"
        } else {
            "s_down,sentinel"
        };
        (address.port != 0).then(|| Fields::new(address.to_string(), peer, address.port, flags))
    };

    let all: Vec<_> = others.filter_map(describe).collect();
    write_all(&mut ctx.reply, &all);
    Ok(())
}

fn check_quorum(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let election = named(ctx, args)?;
    let own = &election.own.status;
    let peers = election.answering(ctx.now.monotonic);
    let usable = 1 + peers.filter(|(_, peer)| own.is_connected_to(peer)).count();
    let needed = ctx.config.replication.replication_copies as usize / 2 + 1;

    if usable < needed {
        let line =
            format!("NOQUORUM {usable} usable Sentinels. An election needs {needed} members");
        return Err(CmdError::text(line));
    }
    let line =
        format!("OK {usable} usable Sentinels. Quorum and failover authorization can be reached");
    ctx.reply.simple(&line);
    Ok(())
}

/// `SENTINEL FAILOVER name`: the primary hands over to a replica, and a replica takes over itself.
fn failover(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let election = named(ctx, args)?;
    if election.serving_primary().is_none() {
        return refuse("INPROG This member knows no primary: an election is in progress");
    }
    if election.own.status.vote.is_elected {
        return fail_over_to_any(ctx);
    }
    if election.own.status.vote.fitness != Fitness::Fit {
        return refuse("NOGOODSLAVE This member cannot take over. Send the command to the primary");
    }

    ctx.server
        .replication
        .claim_election(ctx.now.monotonic, ctx.config);
    ctx.reply.ok();
    Ok(())
}

fn help(ctx: &mut ServerCtx<'_>, _: &Args<'_>) -> Outcome {
    docs::help(ctx, "sentinel");
    Ok(())
}

/// Publishes `+switch-master` when another member has begun to serve, and otherwise a reminder if one is due.
///
/// Each member does this, also while it loads, because a client may listen only to the member that it has asked.
pub(super) fn announce_primary(ctx: &mut ServerCtx<'_>) {
    let now = ctx.now.monotonic;
    let Some(primary) = named_primary(ctx.server.replication, now) else {
        return;
    };
    let discovery = &ctx.server.replication.discovery;
    let (old, new) = (discovery.announced.as_ref(), primary.address());
    let name = &ctx.config.replication.quorum_name;

    let (channel, message) = if old != Some(new) {
        // After a restart, this member does not know which primary its subscribers have.
        let (name, old) = (name.to_text(), old.unwrap_or(new));
        let message = format!("{name} {} {} {} {}", old.host, old.port, new.host, new.port);
        ("+switch-master", message)
    } else if now >= discovery.next_reminder {
        // Lettuce asks for the primary only after an event. Other libraries ignore this one, whereas Vert.x would
        // reconnect after each `+switch-master`.
        let message = format!("master {} {} {}", name.to_text(), new.host, new.port);
        ("+reset-master", message)
    } else {
        return;
    };

    ctx.server.replication.discovery.announced = Some(new.clone());
    ctx.server.replication.discovery.next_reminder = now.plus(REMINDER_PERIOD);
    let publication = Publication {
        topic: Topic::Channel,
        channel: channel.into(),
        message: message.into(),
    };
    deliver(ctx, &publication);
}
