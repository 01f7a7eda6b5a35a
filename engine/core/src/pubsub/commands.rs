//! The pub/sub commands: SUBSCRIBE, PUBLISH and the others, for channels, patterns and shard channels.

use super::deliver::{Element, Message, Publication, deliver_forwarded, deliver_within};
use super::subscriber;
use super::subscriptions::Topic;
use crate::ctx::{Caller as _, ServerCtx, ServerHandler, ServerSpec, container, help, server_spec};
use crate::replication::is_discovery_channel;
use dovetail_aof::write::command as write_command;
use dovetail_base::glob::{self, CaseFold};
use dovetail_cluster::message::Published;
use dovetail_command::rows::{ANY_STATE, CLIENTS_ONLY};
use dovetail_command::scan::NameFilter;
use dovetail_command::spec::{Categories, Channels, Traits};
use dovetail_command::{CmdError, Flags, Group, KeyFlags, Keys, Outcome, refuse};
use dovetail_resp::Args;

const LISTEN: Flags = CLIENTS_ONLY.union(Flags::PUBSUB);
const SUBSCRIBE: Flags = LISTEN.union(Flags::DENYOOM);
const PUBLISH: Flags = ANY_STATE
    .union(Flags::PUBSUB)
    .union(Flags::FAST)
    .union(Flags::MAY_REPLICATE);
const ASK: Flags = ANY_STATE.union(Flags::PUBSUB);

const fn listen(
    name: &'static str,
    arity: i16,
    since: &'static str,
    run: ServerHandler,
) -> ServerSpec {
    server_spec(name, arity, run)
        .of(Group::Pubsub, since, "O(N) where N is the number of names")
        .flags(LISTEN)
        .traits(Traits::FOR_SUBSCRIBERS.union(Traits::REPLIES_WITH_MESSAGES))
        .categories(Categories::SLOW)
}

const fn ask(
    name: &'static str,
    arity: i16,
    since: &'static str,
    run: ServerHandler,
) -> ServerSpec {
    server_spec(name, arity, run)
        .of(
            Group::Pubsub,
            since,
            "O(N) where N is the number of names looked at",
        )
        .flags(ASK)
}

pub(crate) const SPECS: &[ServerSpec] = &[
    listen("psubscribe", -2, "2.0.0", psubscribe)
        .flags(SUBSCRIBE)
        .channels(Channels::Patterns)
        .doc(
            "pattern [pattern ...]",
            "Subscribes to all channels whose names match patterns.",
        ),
    server_spec("publish", 3, publish)
        .of(
            Group::Pubsub,
            "2.0.0",
            "O(N+M) where N is the number of subscribers, M of patterns",
        )
        .flags(PUBLISH)
        .channels(Channels::One)
        .doc(
            "channel message",
            "Sends a message to the subscribers of a channel.",
        ),
    container("pubsub", Group::Pubsub, "2.8.0")
        .doc("", "Inspects channels and their subscribers.")
        .subcommands(&[
            ask("channels", -2, "2.8.0", channels)
                .doc("[pattern]", "Lists the channels with subscribers."),
            help(Group::Pubsub, "6.2.0"),
            ask("numpat", 2, "2.8.0", numpat)
                .doc("", "Counts the distinct patterns with subscribers."),
            ask("numsub", -2, "2.8.0", |ctx, args| {
                count_subscribers(ctx, Topic::Channel, args)
            })
            .doc(
                "[channel [channel ...]]",
                "Counts the subscribers of channels.",
            ),
            ask("shardchannels", -2, "7.0.0", shard_channels)
                .doc("[pattern]", "Lists the shard channels with subscribers."),
            ask("shardnumsub", -2, "7.0.0", |ctx, args| {
                count_subscribers(ctx, Topic::Shard, args)
            })
            .doc(
                "[shardchannel [shardchannel ...]]",
                "Counts the subscribers of shard channels.",
            ),
        ]),
    listen("punsubscribe", -1, "2.0.0", |ctx, args| {
        remove_named(ctx, Topic::Pattern, args)
    })
    .doc(
        "[pattern [pattern ...]]",
        "Unsubscribes from patterns, or from all patterns.",
    ),
    server_spec("spublish", 3, spublish)
        .of(
            Group::Pubsub,
            "7.0.0",
            "O(N) where N is the number of subscribers",
        )
        .flags(PUBLISH)
        .channels(Channels::One)
        .keys(&[Keys::first(KeyFlags::NOT_KEY)])
        .doc(
            "shardchannel message",
            "Sends a message to the subscribers of a shard channel.",
        ),
    listen("ssubscribe", -2, "7.0.0", |ctx, args| {
        add_all(ctx, Topic::Shard, args)
    })
    .flags(SUBSCRIBE)
    .channels(Channels::All)
    .keys(&[Keys::all(KeyFlags::NOT_KEY)])
    .doc(
        "shardchannel [shardchannel ...]",
        "Subscribes to shard channels.",
    ),
    listen("subscribe", -2, "2.0.0", |ctx, args| {
        add_all(ctx, Topic::Channel, args)
    })
    .flags(SUBSCRIBE)
    .channels(Channels::All)
    .doc("channel [channel ...]", "Subscribes to channels."),
    listen("sunsubscribe", -1, "7.0.0", |ctx, args| {
        remove_named(ctx, Topic::Shard, args)
    })
    .keys(&[Keys::all(KeyFlags::NOT_KEY)])
    .doc(
        "[shardchannel [shardchannel ...]]",
        "Unsubscribes from shard channels, or from all shard channels.",
    ),
    listen("unsubscribe", -1, "2.0.0", |ctx, args| {
        remove_named(ctx, Topic::Channel, args)
    })
    .doc(
        "[channel [channel ...]]",
        "Unsubscribes from channels, or from all channels.",
    ),
];

fn psubscribe(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    if args.iter_from(1).any(glob::is_costly) {
        return Err(CmdError::text(format!("ERR {}", glob::TOO_COSTLY)));
    }
    add_all(ctx, Topic::Pattern, args)
}

fn publish(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    send(ctx, Topic::Channel, args)
}

fn channels(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    list(ctx, Topic::Channel, args)
}

fn numpat(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    ctx.reply.count(ctx.server.pubsub.count(Topic::Pattern));
    Ok(())
}

fn shard_channels(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    list(ctx, Topic::Shard, args)
}

fn spublish(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    send(ctx, Topic::Shard, args)
}

/// Runs PUBLISH or SPUBLISH. Replies: how many clients of this server receive the message.
fn send(ctx: &mut ServerCtx<'_>, topic: Topic, args: &Args<'_>) -> Outcome {
    debug_assert_ne!(
        topic,
        Topic::Pattern,
        "a pattern receives, it is not a channel"
    );

    if ctx.config.has_members() && is_discovery_channel(args.get(1)) {
        // A primary that is not a member yet may have accepted the message. That is no reason to stop replicating.
        if ctx.session().is_primary() {
            ctx.reply.count(0);
            return Ok(());
        }
        return refuse("NOPERM With quorum-members, only the election publishes on this channel");
    }

    let mut receivers = 0;
    if !ctx.replays_records() {
        let element = |index| Element::new(args.get(index), || args.keep(index));
        let message = Message {
            topic,
            channel: element(1),
            payload: element(2),
            about: None,
        };
        let budget = ctx.budget(args);
        receivers = deliver_within(ctx, &message, &budget)?;
    } else if ctx.server.pubsub.clients() > 0 {
        let publication = Publication {
            topic,
            channel: args.keep(1),
            message: args.keep(2),
        };
        deliver_forwarded(ctx, &publication);
    }

    if let Some(bus) = ctx.server.cluster.as_deref_mut() {
        // The cluster bus also delivers the message to the replicas.
        bus.publish(&Published {
            channel: args.get(1),
            message: args.get(2),
            is_sharded: topic == Topic::Shard,
        });
    } else if ctx.propagation.targets.replicas
        && let Some(out) = ctx.server.replication.for_replicas_only()
    {
        let name: &[u8] = match topic {
            Topic::Shard => b"SPUBLISH",
            _ => b"PUBLISH",
        };
        let argv = [name, args.get(1), args.get(2)];
        write_command(out, argv);
    }

    ctx.reply.count(receivers);
    Ok(())
}

/// The subscription count that a (un)subscribe reply shows: channels plus patterns, or else shard channels.
fn total(ctx: &mut ServerCtx<'_>, topic: Topic) -> usize {
    let subscriptions = ctx.session().subscriptions();
    if topic == Topic::Shard {
        subscriptions.count(Topic::Shard)
    } else {
        subscriptions.count(Topic::Channel) + subscriptions.count(Topic::Pattern)
    }
}

/// Confirms that the client has subscribed to, or unsubscribed from, the channel or pattern `name`.
fn confirm(ctx: &mut ServerCtx<'_>, topic: Topic, subscribes: bool, name: Option<&[u8]>) {
    let (added, removed) = match topic {
        Topic::Channel => ("subscribe", "unsubscribe"),
        Topic::Pattern => ("psubscribe", "punsubscribe"),
        Topic::Shard => ("ssubscribe", "sunsubscribe"),
    };
    let kind = if subscribes { added } else { removed };
    let total = total(ctx, topic);
    ctx.reply.push(3);
    ctx.reply.bulk(kind.as_bytes());
    ctx.reply.bulk_or_null(name);
    ctx.reply.count(total);
}

fn add_all(ctx: &mut ServerCtx<'_>, topic: Topic, args: &Args<'_>) -> Outcome {
    debug_assert!(args.len() > 1, "the client would wait for a confirmation");
    for index in 1..args.len() {
        let name = args.keep(index);
        subscriber::subscribe(ctx, topic, &name);
        debug_assert!(
            total(ctx, topic) > 0,
            "the confirmation says that there is no subscription"
        );
        confirm(ctx, topic, true, Some(&name));
    }
    Ok(())
}

/// Unsubscribes from the names in `args`, or without names from everything of the kind `topic`. Confirms each one.
fn remove_named(ctx: &mut ServerCtx<'_>, topic: Topic, args: &Args<'_>) -> Outcome {
    let all: Option<Vec<_>> = (args.len() == 1).then(|| {
        ctx.session()
            .subscriptions()
            .names(topic)
            .cloned()
            .collect()
    });
    if all.as_ref().is_some_and(Vec::is_empty) {
        confirm(ctx, topic, false, None);
    }
    let names = all.iter().flatten().map(|name| &name[..]);
    for name in names.chain(args.iter_from(1)) {
        subscriber::unsubscribe(ctx, topic, name);
        confirm(ctx, topic, false, Some(name));
    }
    debug_assert!(
        all.is_none() || ctx.session().subscriptions().count(topic) == 0,
        "a subscription of this kind is left"
    );
    Ok(())
}

fn list(ctx: &mut ServerCtx<'_>, topic: Topic, args: &Args<'_>) -> Outcome {
    if args.len() > 3 {
        return Err(ctx.usage_error(args));
    }
    let pattern = args.try_get(2);
    let budget = ctx.budget(args);
    let filter = NameFilter::new(pattern, CaseFold::Sensitive, &budget);
    let found = ctx.server.pubsub.names(topic, |name| filter.accepts(name));
    filter.finish()?;
    ctx.reply.bulks(found);
    Ok(())
}

fn count_subscribers(ctx: &mut ServerCtx<'_>, topic: Topic, args: &Args<'_>) -> Outcome {
    ctx.reply.array((args.len() - 2) * 2);
    for name in args.iter_from(2) {
        ctx.reply.bulk(name);
        ctx.reply
            .count(ctx.server.pubsub.subscriber_count(topic, name));
    }
    Ok(())
}
