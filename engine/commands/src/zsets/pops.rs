//! Sorted sets: popping members with the lowest or highest scores, including the blocking commands.

use super::{members_at, pages, ranks_at_end, row};
use crate::common::{PairLayout, PopEnd, multi_pop, multi_pop_or_wait, pop_or_wait};
use dovetail_command::collections::{finish_removal, non_negative, reply_item};
use dovetail_command::options::choice;
use dovetail_command::paged::{self, Replied};
use dovetail_command::rows::{BLOCKING_WRITE, FAST_WRITE, TAKE};
use dovetail_command::sorted_sets::zset_of;
use dovetail_command::spec::Handler;
use dovetail_command::{CmdError, Ctx, Flags, Keys, Outcome, Spec};
use dovetail_dataset::keyspace::cold::FrozenElements;
use dovetail_dataset::keyspace::{Entry, EventClasses, Key};
use dovetail_dataset::value::pieces::Element;
use dovetail_dataset::value::zset::{self, Direction, ZsetRef};
use dovetail_dataset::value::{Item, Kind, Value};
use dovetail_resp::{Args, Reply};

const COST: &str =
    "O(M*log(N)) where N is the size of the sorted set and M the number of members taken";
const MPOP_COST: &str = "O(K)+O(M*log(N)) where K is the number of keys, N the size of the sorted \
                         set and M the number of members taken";
const ONE: &[Keys] = &[Keys::first(TAKE)];

const fn blocking(name: &'static str, run: Handler) -> Spec {
    row(name, -3, "5.0.0", FAST_WRITE.union(Flags::BLOCKING), run)
        .cost("O(log(N)) where N is the size of the sorted set")
        .keys(const { &[Keys::range(1, -2, 1, TAKE)] })
        .history(&[("6.0.0", "The timeout may be a fraction.")])
}

pub(crate) const SPECS: &[Spec] = &[
    row("zpopmin", -2, "5.0.0", FAST_WRITE, |ctx, args| {
        pop(ctx, args, Direction::Ascending)
    })
    .pages(|args, _, value, from| pages::popped(Direction::Ascending, args.try_get(2), value, from))
    .cost(COST)
    .keys(ONE)
    .doc(
        "key [count]",
        "Removes and returns the members with the lowest scores.",
    ),
    row("zpopmax", -2, "5.0.0", FAST_WRITE, |ctx, args| {
        pop(ctx, args, Direction::Descending)
    })
    .pages(|args, _, value, from| {
        pages::popped(Direction::Descending, args.try_get(2), value, from)
    })
    .cost(COST)
    .keys(ONE)
    .doc(
        "key [count]",
        "Removes and returns the members with the highest scores.",
    ),
    blocking("bzpopmin", |ctx, args| {
        pop_or_wait(ctx, args, Direction::Ascending)
    })
    .pages(|_, _, value, from| pages::popped(Direction::Ascending, None, value, from))
    .doc(
        "key [key ...] timeout",
        "Pops the member with the lowest score from the first sorted set that is not empty; \
         blocks until there is one.",
    ),
    blocking("bzpopmax", |ctx, args| {
        pop_or_wait(ctx, args, Direction::Descending)
    })
    .pages(|_, _, value, from| pages::popped(Direction::Descending, None, value, from))
    .doc(
        "key [key ...] timeout",
        "Pops the member with the highest score from the first sorted set that is not empty; \
         blocks until there is one.",
    ),
    row("zmpop", -4, "7.0.0", Flags::WRITE, |ctx, args| {
        multi_pop::<Direction>(ctx, args)
    })
    .pages(pages::multi_popped)
    .cost(MPOP_COST)
    .keys(&[Keys::counted(1, TAKE)])
    .doc(
        "numkeys key [key ...] <MIN|MAX> [COUNT count]",
        "Pops members from the first sorted set that is not empty.",
    ),
    row("bzmpop", -5, "7.0.0", BLOCKING_WRITE, |ctx, args| {
        multi_pop_or_wait::<Direction>(ctx, args)
    })
    .pages(pages::multi_popped)
    .cost(MPOP_COST)
    .keys(&[Keys::counted(2, TAKE)])
    .doc(
        "timeout numkeys key [key ...] <MIN|MAX> [COUNT count]",
        "Pops members from the first sorted set that is not empty; blocks until there is one.",
    ),
];

/// Runs ZPOPMIN or ZPOPMAX: `key [count]`.
/// Replies: an array of members with scores; in RESP3 with a count, an array of pairs.
fn pop(ctx: &mut Ctx<'_>, args: &Args<'_>, end: Direction) -> Outcome {
    if args.len() > 3 {
        return Err(CmdError::Syntax);
    }
    let count = args.try_get(2).map(non_negative).transpose()?;

    let key = ctx.key(args.get(1));
    let Some(entry) = ctx.keyspace.peek_db(ctx.db).find(&key) else {
        ctx.reply.array(0);
        return Ok(());
    };

    let len = zset_of(entry)?.len();
    let taken = len.min(count.unwrap_or(1));
    debug_assert!(
        count.is_some() || taken == 1,
        "the reply announces a member, but there is none"
    );

    let layout = if count.is_some() && ctx.reply.is_resp3() {
        PairLayout::Nested
    } else {
        PairLayout::Flat
    };
    let head = |reply: &mut Reply<'_>, taken| {
        reply.array(match layout {
            PairLayout::Nested => taken,
            PairLayout::Flat => 2 * taken,
        });
    };
    if end.pop_cold(ctx, &key, taken, layout, &head)? == Replied::Yes {
        return Ok(());
    }

    head(&mut ctx.reply, taken);
    if taken > 0 {
        end.pop(ctx, &key, taken, layout);
    }
    Ok(())
}

#[inline]
fn reply_pair(reply: &mut Reply<'_>, member: Item<'_>, score: f64, layout: PairLayout) {
    if layout == PairLayout::Nested {
        reply.array(2);
    }
    reply_item(reply, member);
    reply.double(score);
}

impl PopEnd for Direction {
    const KIND: Kind = Kind::SortedSet;
    const WIDTH: usize = 2;

    fn named(arg: &[u8]) -> Result<Self, CmdError> {
        let ends = [("min", Self::Ascending), ("max", Self::Descending)];
        choice(arg, &ends).ok_or(CmdError::Syntax)
    }

    fn pop_event(self) -> &'static str {
        match self {
            Self::Ascending => "zpopmin",
            Self::Descending => "zpopmax",
        }
    }

    fn len_of(entry: Entry<'_>) -> Result<usize, CmdError> {
        Ok(zset_of(entry)?.len())
    }

    #[inline]
    fn pop_cold(
        self,
        ctx: &mut Ctx<'_>,
        key: &Key<'_>,
        count: usize,
        layout: PairLayout,
        write_header: &dyn Fn(&mut Reply<'_>, usize),
    ) -> Result<Replied, CmdError> {
        if ctx.keyspace.tier().is_none() {
            return Ok(Replied::No);
        }
        let Some(Value::Zset(zset)) = paged::value_of(ctx, key) else {
            return Ok(Replied::No);
        };
        let len = zset.len();
        let ranks = ranks_at_end(self, count, len);
        if !zset.has_cold_ranks(ranks.clone()) {
            return Ok(Replied::No);
        }

        // The reply keeps the pages after their removal. A replayed change must not fail because its reply is too large, and
        // nobody reads that reply, so it stays empty.
        if ctx.replays_records() && !ctx.server.is_in_script() {
            write_header(&mut ctx.reply, 0);
        } else {
            let members = FrozenElements::new(zset.pieces(ranks.clone(), self));
            let write_element = move |reply: &mut Reply<'_>, element: Element<'_>| {
                reply_pair(reply, element.name, element.score, layout);
            };
            let _always_replied =
                paged::stream_elements(ctx, key.bytes, members, write_header, &write_element)?;
        }

        if let Some(mut entry) = ctx.keyspace.db(ctx.db).edit(key)
            && count < len
        {
            zset::remove_range(&mut entry, ranks);
        }
        finish_removal(ctx, key, EventClasses::ZSET, self.pop_event(), count, len);
        Ok(Replied::Yes)
    }

    fn pop(self, ctx: &mut Ctx<'_>, key: &Key<'_>, count: usize, layout: PairLayout) {
        let wants_members = ctx.keyspace.peek_db(ctx.db).wants_description(key);
        let Some(mut entry) = ctx.keyspace.db(ctx.db).edit(key) else {
            return;
        };
        let Some(zset) = ZsetRef::of(entry.as_ref()) else {
            return;
        };

        let len = zset.len();
        let ranks = ranks_at_end(self, count, len);

        let reply = &mut ctx.reply;
        let mut written = 0;
        zset.range(ranks.clone(), self, |member, score| {
            written += 1;
            reply_pair(reply, member, score, layout);
        });
        debug_assert_eq!(written, count, "the members in the reply");

        let members = wants_members
            .then(|| members_at(zset, ranks.clone()))
            .flatten();

        // Remove members one by one only if some remain; otherwise the whole key is removed.
        if count < len {
            zset::remove_range(&mut entry, ranks);
        }
        finish_removal(ctx, key, EventClasses::ZSET, self.pop_event(), count, len);
        if let Some(members) = members {
            let db = ctx.keyspace.peek_db(ctx.db);
            db.describe_change(key, |edits, _| edits.removed(members));
        }
    }
}
