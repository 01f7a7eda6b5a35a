//! The commands for autocomplete suggestions: FT.SUGADD, FT.SUGGET, FT.SUGDEL and FT.SUGLEN.

use super::common::SINCE;
use crate::arguments::{ABSENT, whole_number};
use crate::suggestions::{Suggestions, characters};
use dovetail_command::collections::{notify_write, read, read_number};
use dovetail_command::options::{double, is};
use dovetail_command::rows::{DELETE, FAST_READ, GROW, READ, UPDATE};
use dovetail_command::spec::Categories;
use dovetail_command::{CmdError, Ctx, Flags, Group, Keys, Outcome, Spec, module};
use dovetail_dataset::keyspace::{Entry, EventClasses, ExpireTime};
use dovetail_dataset::value::module::{boxed, boxed_mut};
use dovetail_resp::{Args, Reply};

const LOGARITHMIC: &str = "O(log(N)) for N suggestions";
/// The most characters in a prefix.
const PREFIX_MAX: usize = 99;

pub(super) const SPECS: &[Spec] = &[
    Spec::new("ft.sugadd", -4, add)
        .of(Group::Search, SINCE, LOGARITHMIC)
        .flags(GROW)
        .keys(&[Keys::first(UPDATE)])
        .doc(
            "key text score [INCR] [PAYLOAD payload]",
            "Adds a suggestion, or changes its score.",
        ),
    Spec::new("ft.sugget", -3, get)
        .of(
            Group::Search,
            SINCE,
            "O(log(N)+M) for N suggestions, of which M have the prefix",
        )
        .flags(Flags::READONLY)
        .categories(Categories::READ)
        .keys(&[Keys::first(READ)])
        .doc(
            "key prefix [FUZZY] [WITHSCORES] [WITHPAYLOADS] [MAX count]",
            "Returns the best suggestions that begin with a prefix.",
        ),
    Spec::new("ft.sugdel", 3, remove)
        .of(Group::Search, SINCE, LOGARITHMIC)
        .flags(Flags::WRITE)
        .keys(&[Keys::first(DELETE)])
        .doc("key text", "Removes a suggestion."),
    Spec::new("ft.suglen", 2, length)
        .of(Group::Search, SINCE, "O(1)")
        .flags(FAST_READ)
        .categories(Categories::READ)
        .keys(&[Keys::first(READ)])
        .doc("key", "Returns the number of suggestions."),
];

/// The suggestions that a key holds.
fn suggestions_of(entry: Entry<'_>) -> Result<&Suggestions, CmdError> {
    boxed(entry).ok_or(CmdError::WrongType)
}

/// `FT.SUGADD key text score [INCR] [PAYLOAD payload]`. As in Redis, a text that is empty or too long adds
/// nothing, but still creates the key.
///
/// Effects: Redis also ignores the score 0, and so does a replayed command. It is propagated as 1, and an increment of -1.
fn add(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let mut increments = false;
    let mut payload = [].as_slice();
    let mut rest = args.iter_from(4);
    while let Some(arg) = rest.next() {
        if is(arg, "INCR") {
            increments = true;
        } else if is(arg, "PAYLOAD") {
            let missing = || CmdError::text(format!("Invalid payload: {ABSENT}"));
            payload = rest.next().ok_or_else(missing)?;
        } else {
            return Err(CmdError::quoting("Unknown argument `", arg, "`"));
        }
    }

    let invalid = || CmdError::text("ERR invalid score");
    #[expect(clippy::cast_possible_truncation, reason = "scores have 32 bits")]
    let score = double(args.get(3)).map_err(|_| invalid())? as f32;

    let key = ctx.key(args.get(1));
    let text = args.get(2);
    let is_replayed = ctx.replays_records();
    let mut sets_zero = false;
    let mut change = |suggestions: &mut Suggestions| {
        let old = suggestions.get(text);
        let is_idle = score == 0.0 && (is_replayed || increments && old.is_some());
        let new = match old {
            Some(old) if increments => old.score + score,
            _ => score,
        };
        if new.is_nan() {
            return Err(invalid());
        }

        if !is_idle && Suggestions::accepts(text) {
            // A replica gets 0 also for -0.
            suggestions.set(text, if score == 0.0 { 0.0 } else { new }, payload);
            sets_zero = score == 0.0;
        }
        Ok(suggestions.len())
    };

    let db = ctx.keyspace.db(ctx.db);
    let len;
    if let Some(mut entry) = db.edit(&key) {
        len = change(boxed_mut(&mut entry).ok_or(CmdError::WrongType)?)?;
        module::changed(ctx, &key, "ft.sugadd");
    } else {
        let mut suggestions = Suggestions::default();
        len = change(&mut suggestions)?;
        let stored = db.put_module(&key, Box::new(suggestions), ExpireTime::Clear);
        notify_write(ctx, &key, stored, EventClasses::MODULE, "ft.sugadd");
    }

    if sets_zero {
        ctx.propagate_as(&[b"FT.SUGADD", key.bytes, text, b"1", b"PAYLOAD", payload]);
        ctx.propagate_as(&[b"FT.SUGADD", key.bytes, text, b"-1", b"INCR"]);
    }
    ctx.reply.count(len);
    Ok(())
}

/// `FT.SUGGET key prefix [FUZZY] [WITHSCORES] [WITHPAYLOADS] [MAX count]`.
fn get(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let mut is_fuzzy = false;
    let mut with_scores = false;
    let mut with_payloads = false;
    let mut limit = 5;
    let mut rest = args.iter_from(3);
    while let Some(arg) = rest.next() {
        match arg.to_ascii_uppercase().as_slice() {
            b"FUZZY" => is_fuzzy = true,
            b"WITHSCORES" => with_scores = true,
            b"WITHPAYLOADS" => with_payloads = true,
            b"MAX" => {
                let refusal = |why| CmdError::text(format!("MAX: {why}"));
                limit = whole_number(rest.next(), 1..=0xffff_ffff).map_err(refusal)?;
            }
            _ => return Err(CmdError::quoting("Unrecognized argument: ", arg, "")),
        }
    }

    let prefix = args.get(2);
    if characters(prefix) > PREFIX_MAX || prefix.contains(&0) {
        return Err(CmdError::text("Invalid query"));
    }

    read(ctx, args, Reply::null, |entry, reply| {
        let best = suggestions_of(entry)?.best(prefix, is_fuzzy, limit);
        reply.array(best.len() * (1 + usize::from(with_scores) + usize::from(with_payloads)));
        for (suggestion, score) in best {
            reply.bulk(&suggestion.text);
            if with_scores {
                reply.double(score.into());
            }
            if with_payloads {
                reply.bulk_or_null(suggestion.payload());
            }
        }
        Ok(())
    })
}

/// As in Redis, the key stays when its last suggestion is removed.
fn remove(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    let mut was_there = false;
    if let Some(mut entry) = ctx.keyspace.db(ctx.db).edit(&key) {
        let all: &mut Suggestions = boxed_mut(&mut entry).ok_or(CmdError::WrongType)?;
        was_there = all.remove(args.get(2));
    }
    if was_there {
        module::changed(ctx, &key, "ft.sugdel");
    }
    ctx.reply.integer(was_there.into());
    Ok(())
}

fn length(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read_number(ctx, args, |entry| Ok(suggestions_of(entry)?.len()))
}
