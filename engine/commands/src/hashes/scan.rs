//! Hashes: HSCAN, and random fields.

use super::{hash_of, row};
use crate::common::pages;
use dovetail_base::rng::Rng;
use dovetail_command::collections::{read, reply_item};
use dovetail_command::cursor::Cursor;
use dovetail_command::paged::Replied;
use dovetail_command::rows::{READ, VARIES};
use dovetail_command::sample::SampleRequest;
use dovetail_command::scan::{ScanCommand, ScanOptions, reply_empty_scan, reply_scan};
use dovetail_command::{Ctx, Flags, Keys, Outcome, Spec};
use dovetail_dataset::value::hash::HashRef;
use dovetail_dataset::value::pieces::Element;
use dovetail_dataset::value::{Item, Kind, with_text};
use dovetail_resp::{Args, Reply};

pub(crate) const SPECS: &[Spec] = &[
    row("hscan", -3, "2.8.0", Flags::READONLY, hscan)
        .pages(pages::scanned)
        .cost("O(1) for a call, O(N) for a walk over all N fields")
        .keys(&[Keys::first(READ)])
        .doc(
            "key cursor [MATCH pattern] [COUNT count] [NOVALUES]",
            "Iterates over the fields of a hash, a few at a time.",
        )
        .tips(VARIES),
    row("hrandfield", -2, "6.2.0", Flags::READONLY, hrandfield)
        .pages(pages::sampled)
        .cost("O(N) where N is the number of fields returned")
        .keys(&[Keys::first(READ)])
        .doc(
            "key [count [WITHVALUES]]",
            "Returns random fields of a hash.",
        )
        .tips(VARIES),
];

/// `HSCAN key cursor [MATCH pattern] [COUNT count] [NOVALUES]`.
/// Replies: the next cursor, "0" at the end, and an array of fields with their values. A hash in its
/// compact form is returned in one call.
fn hscan(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let cursor = Cursor::read(args.get(2))?;
    let budget = ctx.budget(args);
    read(ctx, args, reply_empty_scan, |entry, reply| {
        let hash = hash_of(entry)?;
        let options = ScanOptions::read(args, 3, ScanCommand::Fields)?;
        let filter = options.filter(&budget);

        let start = reply.position();
        let mut written = 0;
        let mut write_if_matching = |field: Item<'_>, value: Item<'_>| {
            if with_text(field, |field| filter.accepts(field)) {
                reply_item(reply, field);
                written += 1;
                if !options.names_only {
                    reply_item(reply, value);
                    written += 1;
                }
            }
        };

        // `walk` calls its closure for one slot after the other, until COUNT fields were seen. A
        // `Live` hash is a view that hides the expired fields.
        let next = match hash {
            HashRef::Large(table) => {
                options.walk(cursor, table.hasher(), 1, |position, seen| {
                    table.scan(position, &mut |field, value| {
                        *seen += 1;
                        write_if_matching(Item::Bytes(field), Item::Bytes(value));
                    })
                })?
            }
            HashRef::Live(view) if let Some(hasher) = view.hasher() => {
                options.walk(cursor, hasher, 1, |position, seen| {
                    view.scan(position, seen, &mut write_if_matching)
                })?
            }
            _ => {
                hash.for_each(write_if_matching);
                0
            }
        };
        debug_assert!(
            options.names_only || written % 2 == 0,
            "a field in the reply has no value"
        );

        // Fails if matching the pattern has exceeded the command's work budget.
        filter.finish()?;
        reply_scan(reply, start, next, written);
        Ok(())
    })
}

/// Writes a field of HRANDFIELD. In RESP3, a field with its value is an array of two.
fn write_field(reply: &mut Reply<'_>, field: Item<'_>, value: Item<'_>, with_value: bool) {
    if with_value && reply.is_resp3() {
        reply.array(2);
    }
    reply_item(reply, field);
    if with_value {
        reply_item(reply, value);
    }
}

/// Replies: a field or null; with a count an array, where a negative count allows repetitions.
fn hrandfield(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let request = SampleRequest::read_with_pairs(args, "withvalues")?;
    let with_value = request.is_paired;
    let write_element = move |reply: &mut Reply<'_>, element: Element<'_>| {
        write_field(reply, element.name, Item::Bytes(element.value), with_value);
    };
    // With tiering, a hash that has cold pages (on disk) is sampled separately.
    if request.sample_paged(ctx, args, Kind::Hash, &write_element)? == Replied::Yes {
        return Ok(());
    }

    request.sample(ctx, args, |entry, sampler| {
        let hash = hash_of(entry)?;
        let mut all = Vec::new();
        // `one` serves a request without a count or with a negative one, and `several` draws
        // distinct fields. A `Live` hash is a view that hides the expired fields.
        let one = |reply: &mut Reply<'_>, rng: &mut Rng| {
            let random = &mut || rng.bits();
            let drawn = match hash {
                HashRef::Live(view) => view.sample(&mut all, random),
                _ => hash.sample(random),
            };
            debug_assert!(drawn.is_some(), "the reply lacks a field");
            if let Some((field, value)) = drawn {
                write_field(reply, field, value, with_value);
            }
        };
        let several = |count, reply: &mut Reply<'_>, rng: &mut Rng| {
            let mut written = 0;
            hash.sample_distinct(count, &mut || rng.bits(), |field, value| {
                write_field(reply, field, value, with_value);
                written += 1;
            });
            debug_assert_eq!(written, count, "the fields in the reply");
        };
        sampler.answer(|| hash.len(), one, several);
        Ok(())
    })
}
