//! Sets: SSCAN, SRANDMEMBER and SPOP.

use super::{row, set_of};
use crate::common::pages;
use dovetail_base::rng::Rng;
use dovetail_command::collections::{
    finish_removal, non_negative, propagate_list, read, reply_item,
};
use dovetail_command::cursor::Cursor;
use dovetail_command::paged::{self, Repetition, Replied};
use dovetail_command::rows::{FAST_WRITE, READ, TAKE, VARIES};
use dovetail_command::sample::SampleRequest;
use dovetail_command::scan::{ScanCommand, ScanOptions, reply_empty_scan, reply_scan};
use dovetail_command::{CmdError, Ctx, Flags, Keys, Outcome, Spec};
use dovetail_dataset::keyspace::{EventClasses, Key};
use dovetail_dataset::value::draw::Draw;
use dovetail_dataset::value::pieces::Element;
use dovetail_dataset::value::set::{self, SetRef};
use dovetail_dataset::value::{Item, Kind, object_in_memory, with_text};
use dovetail_resp::{Args, Reply};

pub(crate) const SPECS: &[Spec] = &[
    row("sscan", -3, "2.8.0", Flags::READONLY, sscan)
        .pages(pages::scanned)
        .cost("O(1) for a call, O(N) for a walk over all N members")
        .keys(&[Keys::first(READ)])
        .doc(
            "key cursor [MATCH pattern] [COUNT count]",
            "Iterates over the members of a set, a few at a time.",
        )
        .tips(VARIES),
    row("srandmember", -2, "1.0.0", Flags::READONLY, srandmember)
        .pages(pages::sampled)
        .cost("O(N) where N is the number of members returned")
        .keys(&[Keys::first(READ)])
        .doc("key [count]", "Returns random members of a set.")
        .tips(VARIES)
        .history(&[("2.6.0", "`count`.")]),
    row("spop", -2, "1.0.0", FAST_WRITE, spop)
        .pages(pages::drawn)
        .cost("O(N) where N is the number of members taken")
        .keys(&[Keys::first(TAKE)])
        .doc(
            "key [count]",
            "Removes and returns random members of a set.",
        )
        .tips(VARIES)
        .history(&[("3.2.0", "`count`.")]),
];

/// `SSCAN key cursor [MATCH pattern] [COUNT count]`.
/// Replies: the next cursor, "0" at the end, and an array of members. A set in a compact form is
/// returned in one call.
fn sscan(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let cursor = Cursor::read(args.get(2))?;
    let budget = ctx.budget(args);
    read(ctx, args, reply_empty_scan, |entry, reply| {
        let set = set_of(entry)?;
        let options = ScanOptions::read(args, 3, ScanCommand::Members)?;
        let filter = options.filter(&budget);

        let start = reply.position();
        let mut written = 0;
        let mut write_if_matching = |member: Item<'_>| {
            if with_text(member, |member| filter.accepts(member)) {
                reply_item(reply, member);
                written += 1;
            }
        };

        // `walk` calls its closure for one slot after the other, until COUNT members were seen. A
        // `Live` set is a view that hides the expired members.
        let next = match set {
            SetRef::Large(table) => options.walk(cursor, table.hasher(), 1, |position, seen| {
                table.scan(position, &mut |member, _| {
                    *seen += 1;
                    write_if_matching(Item::Bytes(member));
                })
            })?,
            SetRef::Live(view) if let Some(hasher) = view.hasher() => {
                options.walk(cursor, hasher, 1, |position, seen| {
                    view.scan(position, seen, &mut |member, _| write_if_matching(member))
                })?
            }
            _ => {
                set.visit(|member| {
                    write_if_matching(member);
                    true
                });
                0
            }
        };

        // Fails if matching the pattern has exceeded the command's work budget.
        filter.finish()?;
        reply_scan(reply, start, next, written);
        Ok(())
    })
}

/// Replies: a member or null; with a count an array, where a negative count allows repetitions.
fn srandmember(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if args.len() > 3 {
        return Err(CmdError::Syntax);
    }
    let request = SampleRequest::read_count(args)?;

    // With tiering, a set that has cold pages (on disk) is sampled separately.
    let write_element =
        |reply: &mut Reply<'_>, element: Element<'_>| reply_item(reply, element.name);
    if request.sample_paged(ctx, args, Kind::Set, &write_element)? == Replied::Yes {
        return Ok(());
    }

    request.sample(ctx, args, |entry, sampler| {
        let set = set_of(entry)?;
        let mut all = Vec::new();
        // `one` serves a request without a count or with a negative one, and `several` draws
        // distinct members. A `Live` set is a view that hides the expired members.
        let one = |reply: &mut Reply<'_>, rng: &mut Rng| {
            let random = &mut || rng.bits();
            let drawn = match set {
                SetRef::Live(view) => view.sample(&mut all, random).map(|(member, _)| member),
                _ => set.sample(random),
            };
            debug_assert!(drawn.is_some(), "the reply lacks a member");
            if let Some(member) = drawn {
                reply_item(reply, member);
            }
        };
        let several = |count, reply: &mut Reply<'_>, rng: &mut Rng| {
            let mut written = 0;
            set.sample_distinct(count, &mut || rng.bits(), |member| {
                reply_item(reply, member);
                written += 1;
            });
            debug_assert_eq!(written, count, "the members in the reply");
        };
        sampler.answer(|| set.len(), one, several);
        Ok(())
    })
}

/// Replies: a member or null; with a count a set of at most that many.
fn spop(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if args.len() > 3 {
        return Err(CmdError::Syntax);
    }
    let count = args.try_get(2).map(non_negative).transpose()?;
    let key = ctx.key(args.get(1));
    let Some(entry) = ctx.keyspace.peek_db(ctx.db).find(&key) else {
        match count {
            Some(_) => ctx.reply.set(0),
            None => ctx.reply.null(),
        }
        return Ok(());
    };
    let len = set_of(entry)?.len();
    let taken = len.min(count.unwrap_or(1));
    // If the set has cold pages, draw the members now and page them in. The request may wait for
    // that, so it comes before any reply or change.
    let draw = paged::draw(
        ctx,
        &key,
        Kind::Set,
        count.unwrap_or(1),
        Repetition::Forbidden,
    )?;

    if count.is_some() {
        ctx.reply.set(taken);
    }
    if taken > 0 {
        pop_members(ctx, &key, taken, len, draw.as_ref());
    }
    Ok(())
}

/// Pops `count` random members from a set of `len` members and writes them to the reply. `draw` has them if the set is paged.
fn pop_members(ctx: &mut Ctx<'_>, key: &Key<'_>, count: usize, len: usize, draw: Option<&Draw>) {
    debug_assert!(count <= len, "a set of {len} members has no {count}");
    let Some(mut entry) = ctx.keyspace.db(ctx.db).edit(key) else {
        return;
    };
    let Some(set) = SetRef::of(entry.as_ref()) else {
        return;
    };

    let reply = &mut ctx.reply;
    let rng = &mut *ctx.rng;
    let mut taken: Vec<Box<[u8]>> = Vec::new();
    let mut written = 0;
    let mut take = |member: Item<'_>| {
        reply_item(reply, member);
        written += 1;
        // Remove members one by one only if some remain; otherwise the whole key is removed.
        if count < len {
            taken.push(with_text(member, |text| text.into()));
        }
    };
    if let Some(draw) = draw
        && let Some(value) = object_in_memory(entry.as_ref())
    {
        draw.visit(value, &mut |element| take(element.name));
    } else {
        set.sample_distinct(count, &mut || rng.bits(), take);
    }
    debug_assert_eq!(written, count, "the members in the reply");

    for member in &taken {
        set::remove(&mut entry, member);
    }

    // Propagate the result, because a replica would draw other members.
    if count == len {
        let is_lazy = ctx.config.memory.lazyfree_lazy_server_del;
        ctx.propagate_removal(key.bytes, is_lazy);
    } else {
        propagate_list(ctx, &[b"SREM", key.bytes], taken.iter().map(AsRef::as_ref));
    }
    finish_removal(ctx, key, EventClasses::SET, "spop", count, len);
    let db = ctx.keyspace.peek_db(ctx.db);
    db.describe_change(key, |edits, _| edits.removed(&taken));
}
