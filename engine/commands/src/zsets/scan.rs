//! Sorted sets: ZSCAN, and random members.

use super::{reply_member, row};
use crate::common::pages;
use dovetail_base::double::DoubleText;
use dovetail_base::map::set;
use dovetail_base::rng::Rng;
use dovetail_command::collections::{read, reply_item};
use dovetail_command::cursor::Cursor;
use dovetail_command::paged::Replied;
use dovetail_command::rows::{READ, VARIES};
use dovetail_command::sample::SampleRequest;
use dovetail_command::scan::{ScanCommand, ScanOptions, reply_empty_scan, reply_scan};
use dovetail_command::sorted_sets::zset_of;
use dovetail_command::{Ctx, Flags, Keys, Outcome, Spec};
use dovetail_dataset::value::pieces::Element;
use dovetail_dataset::value::sampling::{SelectionSampler, random_index};
use dovetail_dataset::value::zset::{Direction, ZsetRef};
use dovetail_dataset::value::{Item, Kind, with_text};
use dovetail_resp::{Args, Reply};

pub(crate) const SPECS: &[Spec] = &[
    row("zrandmember", -2, "6.2.0", Flags::READONLY, zrandmember)
        .pages(pages::sampled)
        .cost(
            "O(N*log(S)) where N is the number of members returned and S the size of the sorted \
             set",
        )
        .keys(&[Keys::first(READ)])
        .doc(
            "key [count [WITHSCORES]]",
            "Returns random members of a sorted set.",
        )
        .tips(VARIES),
    row("zscan", -3, "2.8.0", Flags::READONLY, zscan)
        .pages(pages::scanned)
        .cost("O(1) for a call, O(N) for a walk over all N members")
        .keys(&[Keys::first(READ)])
        .doc(
            "key cursor [MATCH pattern] [COUNT count] [NOSCORES]",
            "Iterates over the members of a sorted set, a few at a time.",
        )
        .tips(VARIES),
];

/// Replies: a member or null; with a count an array, where a negative count allows repetitions.
fn zrandmember(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let request = SampleRequest::read_with_pairs(args, "withscores")?;

    let write_element = move |reply: &mut Reply<'_>, element: Element<'_>| {
        reply_member(reply, element.name, element.score, request.is_paired);
    };
    // With tiering, a sorted set that has cold pages (on disk) is sampled separately.
    if request.sample_paged(ctx, args, Kind::SortedSet, &write_element)? == Replied::Yes {
        return Ok(());
    }

    request.sample(ctx, args, |entry, sampler| {
        let zset = zset_of(entry)?;
        // `one` serves a request without a count or with a negative one; `several` draws distinct
        // members.
        let one = |reply: &mut Reply<'_>, rng: &mut Rng| {
            let drawn = random_index(zset.len(), &mut || rng.bits()).and_then(|rank| zset.at(rank));
            debug_assert!(drawn.is_some(), "the reply lacks a member");
            if let Some((member, score)) = drawn {
                reply_member(reply, member, score, request.is_paired);
            }
        };
        let several = |count, reply: &mut Reply<'_>, rng: &mut Rng| {
            let mut written = 0;
            choose(zset, count, rng, |member, score| {
                reply_member(reply, member, score, request.is_paired);
                written += 1;
            });
            debug_assert_eq!(written, count, "the members in the reply");
        };
        sampler.answer(|| zset.len(), one, several);
        Ok(())
    })
}

/// Calls `visit` for `wanted` distinct random members. It reads all members if `wanted` is a large
/// part of them; otherwise it draws ranks until it has enough distinct ones.
fn choose(zset: ZsetRef<'_>, wanted: usize, rng: &mut Rng, mut visit: impl FnMut(Item<'_>, f64)) {
    let len = zset.len();
    debug_assert!(
        wanted <= len,
        "{len} members have no {wanted} different ones: the search would not end"
    );

    if let ZsetRef::Small(pairs) = zset {
        return pairs.sample_distinct(wanted, &mut || rng.bits(), visit);
    }
    if wanted.saturating_mul(3) > len {
        let mut sampler = SelectionSampler::new(wanted, len);
        zset.range(0..len, Direction::Ascending, |member, score| {
            if sampler.selects(&mut || rng.bits()) {
                visit(member, score);
            }
        });
        return;
    }

    // A hash set of the ranks drawn so far; the random bits seed its hasher.
    let mut drawn = set(rng.bits());
    while drawn.len() < wanted {
        let Some(rank) = random_index(len, &mut || rng.bits()) else {
            return;
        };
        if drawn.insert(rank)
            && let Some((member, score)) = zset.at(rank)
        {
            visit(member, score);
        }
    }
}

/// `ZSCAN key cursor [MATCH pattern] [COUNT count] [NOSCORES]`.
/// Replies: the next cursor, "0" at the end, and an array of members, each followed by its score unless
/// NOSCORES is given. A member that exists during the whole scan is returned at least once.
fn zscan(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let cursor = Cursor::read(args.get(2))?;
    let budget = ctx.budget(args);
    read(ctx, args, reply_empty_scan, |entry, reply| {
        let zset = zset_of(entry)?;
        let options = ScanOptions::read(args, 3, ScanCommand::Scores)?;
        let filter = options.filter(&budget);

        let start = reply.position();
        let mut written = 0;
        // Returns whether the score must follow.
        let mut write_if_matching = |reply: &mut Reply<'_>, member: Item<'_>| {
            if !with_text(member, |member| filter.accepts(member)) {
                return false;
            }
            reply_item(reply, member);
            written += if options.names_only { 1 } else { 2 };
            !options.names_only
        };

        let next = match zset {
            ZsetRef::Small(pairs) => {
                for (member, score) in pairs.texts() {
                    if write_if_matching(reply, member) {
                        reply_item(reply, score);
                    }
                }
                0
            }
            // `walk` repeats the closure until COUNT members were seen, and returns the next cursor.
            ZsetRef::Large(large) => {
                options.walk(cursor, large.hasher(), 1, |position, seen| {
                    zset.scan(position, &mut |member, score| {
                        *seen += 1;
                        if write_if_matching(reply, member) {
                            // As in Redis, the scores of a large sorted set have 17 digits (`%.17g`).
                            reply.bulk(DoubleText::long(score).as_bytes());
                        }
                    })
                })?
            }
        };

        // Fails if matching the pattern has exceeded the command's work budget.
        filter.finish()?;
        reply_scan(reply, start, next, written);
        Ok(())
    })
}
