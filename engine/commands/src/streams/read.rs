//! Streams: reading entries by their ids, and waiting for new ones.

use super::request::{ReadCommand, ReadRequest, add_stream, begin_streams, stream_keys};
use super::{find, id, peek, range_end, range_start, reply_entries, reply_entry, row, stream_of};
use super::{pages, streamed};
use dovetail_command::collections::{notify_if_missing, read, read_number};
use dovetail_command::ctx::WakeOn;
use dovetail_command::options::is;
use dovetail_command::paged::Replied;
use dovetail_command::rows::{FAST_READ, READ};
use dovetail_command::spec::NO_PAGES;
use dovetail_command::spec::{Handler, Traits};
use dovetail_command::{
    CmdError, Ctx, Flags, Group, KeyFlags, Keys, Options, Outcome, Spec, refuse,
};
use dovetail_dataset::value::Kind;
use dovetail_dataset::value::stream::{Selection, Stream, StreamId};
use dovetail_dataset::value::zset::Direction;
use dovetail_resp::{Args, OwnedArgs, Reply};
use std::ops::RangeInclusive;

const fn range_reader(name: &'static str, run: Handler) -> Spec {
    row(name, -4, "5.0.0", Flags::READONLY, run)
        .traits(Traits::BOUNDS_OWN_REPLY)
        .cost("O(log S + N) for N entries of a stream of S")
        .keys(const { &[Keys::first(READ)] })
        .history(&[("6.2.0", "Exclusive ranges.")])
}

pub(crate) const SPECS: &[Spec] = &[
    row("xlen", 2, "5.0.0", FAST_READ, xlen).pages(NO_PAGES)
        .keys(&[Keys::first(KeyFlags::RO)])
        .doc("key", "Returns the number of entries of a stream."),
    range_reader("xrange", xrange).pages(pages::range).doc(
        "key start end [COUNT count]",
        "Returns the entries of a stream with ids in a range.",
    ),
    range_reader("xrevrange", xrevrange).pages(pages::reverse_range).doc(
        "key end start [COUNT count]",
        "Returns the entries of a stream with ids in a range, highest first.",
    ),
    Spec::new("xread", -4, xread).pages(pages::xread)
        .of(Group::Stream, "5.0.0", "O(N) for N entries")
        .flags(Flags::READONLY.union(Flags::BLOCKING)).traits(Traits::BOUNDS_OWN_REPLY)
        .keys(&[stream_keys(1)])
        .doc(
            "[COUNT count] [MAXCOUNT count] [MAXSIZE bytes] [BLOCK milliseconds] STREAMS key [key ...] \
             id [id ...]",
            "Returns the entries of streams after given ids; can block until there are some.",
        )
        .history(&[
            ("8.0.0", "The id `+` for the last entry."),
            ("8.10.0", "`MAXCOUNT` and `MAXSIZE`."),
        ]),
];

fn xlen(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read_number(ctx, args, |entry| {
        let len = stream_of(entry)?.len();
        Ok(usize::try_from(len).unwrap_or(usize::MAX))
    })
}

fn xrange(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let from = range_start(args.get(2))?;
    let to = range_end(args.get(3))?;
    reply_range(ctx, args, from..=to, Direction::Ascending)
}

fn xrevrange(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let from = range_start(args.get(3))?;
    let to = range_end(args.get(2))?;
    reply_range(ctx, args, from..=to, Direction::Descending)
}

/// Replies for XRANGE and XREVRANGE: an array of entries; null if COUNT is 0 or negative.
fn reply_range(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    ids: RangeInclusive<StreamId>,
    direction: Direction,
) -> Outcome {
    let mut options = Options::from(args, 4);
    let mut count_max = usize::MAX;
    while let Some(arg) = options.next() {
        if !is(arg, "count") {
            return Err(CmdError::Syntax);
        }
        count_max = usize::try_from(options.integer()?).unwrap_or(0);
    }

    let selection = Selection {
        first: *ids.start(),
        last: *ids.end(),
        direction,
        count: count_max,
    };
    if ctx.keyspace.tier().is_some() && streamed::reply_range(ctx, args, selection)? == Replied::Yes
    {
        return Ok(());
    }

    let missing = |reply: &mut Reply<'_>| reply.array(0);
    read(ctx, args, missing, |entry, reply| {
        let stream = stream_of(entry)?;
        match count_max {
            0 => reply.null_array(),
            _ => reply_entries(reply, stream, selection),
        }
        Ok(())
    })
}

/// The id argument of XREAD: the position in a stream at which reading begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    After(StreamId),
    /// `$`: after the entries that are there now.
    End,
    /// `+`: at the last entry.
    LastEntry,
}

impl Start {
    fn parse(arg: &[u8]) -> Result<Self, CmdError> {
        match arg {
            b"$" => Ok(Self::End),
            b"+" => Ok(Self::LastEntry),
            b">" => refuse(
                "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> \
                 <consumer> option.",
            ),
            _ => id(arg).map(Self::After),
        }
    }

    /// The id of the first entry that XREAD returns from `stream`; `None` if there is nothing to read.
    fn first_in(self, stream: &Stream) -> Option<StreamId> {
        match self {
            Self::After(id) if id < stream.last_id() => stream.next_entry_id(id.next()?),
            Self::LastEntry => stream.last_entry_id(),
            _ => None,
        }
    }
}

/// `XREAD [COUNT count] [BLOCK milliseconds] STREAMS key [key ...] id [id ...]`.
/// Replies: the entries of each stream that has some; null if there are none.
fn xread(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let request = ReadRequest::parse(ctx, args, ReadCommand::Xread)?;
    let may_stream = ctx.keyspace.tier().is_some() && request.can_stream(args);
    if may_stream {
        streamed::page_out_for_xread(ctx, args, &request)?;
    }

    // Find the first id to read in each stream, before anything is written.
    let mut starts = Vec::with_capacity(request.keys.len());
    let mut found = Vec::new();
    for (arg, id) in request.streams(args) {
        let key = ctx.key(arg);
        notify_if_missing(ctx, &key);
        let entry = ctx.keyspace.peek_db(ctx.db).read(&key);
        let stream = entry.map(stream_of).transpose()?;
        let start = Start::parse(id)?;
        starts.push(start);
        if let Some(first) = stream.and_then(|stream| start.first_in(stream)) {
            found.push((arg, first));
        }
    }
    if found.is_empty() {
        return wait(ctx, args, request, &starts);
    }
    if may_stream && streamed::reply_to_xread(ctx, &request, &found)? == Replied::Yes {
        return Ok(());
    }

    let start = ctx.reply.position();
    // MAXCOUNT and MAXSIZE limit all streams together.
    let mut quota = request.quota(start);
    let mut count = 0;
    for (arg, first) in found {
        let key = ctx.key(arg);
        let stream = peek(ctx.keyspace, ctx.db, &key);
        let is_added = add_stream(&mut ctx.reply, arg, |reply| {
            let mut written = 0;
            stream?.visit(first, StreamId::MAX, |entry| {
                if !quota.try_reserve(reply) {
                    return false;
                }
                reply_entry(reply, &entry);
                written += 1;
                written < request.count
            });
            (written > 0).then_some(written)
        });
        if is_added {
            count += 1;
        }
    }

    // The number of streams is known only now, so the header is inserted in front of them.
    begin_streams(&mut ctx.reply, start, count);
    Ok(())
}

/// Blocks the client until new entries arrive. `$` is resolved now, because it would mean a later id when the
/// command runs again.
fn wait(ctx: &mut Ctx<'_>, args: &Args<'_>, request: ReadRequest<'_>, starts: &[Start]) -> Outcome {
    if request.block.is_some() && starts.contains(&Start::End) {
        let mut argv: Vec<Vec<u8>> = args.iter_from(0).map(<[u8]>::to_vec).collect();
        for (at, start) in request.keys.clone().zip(starts) {
            if *start == Start::End {
                let key = ctx.key(args.get(at));
                let stream = find(ctx, &key).ok().flatten();
                let last = stream.map_or(StreamId::MIN, Stream::last_id);
                argv[at + starts.len()] = last.text().as_bytes().to_vec();
            }
        }
        let argv: Vec<&[u8]> = argv.iter().map(Vec::as_slice).collect();
        ctx.server.retry_as(OwnedArgs::from_argv(&argv));
    }
    request.wait(ctx, WakeOn::Value(Kind::Stream))
}
