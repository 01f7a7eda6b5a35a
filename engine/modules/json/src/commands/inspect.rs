//! The commands that describe values: their type, length, names and memory, and the index of an element.

use super::access::{
    DEFAULT_PATH, ErrorCode, budget_of, is_legacy, parse_index, parse_json, parse_path, path_arg,
    position_of, read, scan_steps, with_matches,
};
use super::errors::{EXPECTED_STRING, NO_ARRAY, NO_KEY, NO_OBJECT, NO_PATH, error};
use super::replies::reply_each;
use crate::document::{Document, Storage, ValueRef};
use crate::path::{Node, Number, View};
use dovetail_command::options::is;
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_resp::{Args, Reply};
use std::cell::RefCell;
use std::collections::BTreeMap;

/// The replies of one command for the cases in which it has no value to describe. `None` is a null.
struct Failures {
    /// The key does not exist, and the path is a JSONPath.
    no_key: Option<CmdError>,
    /// The key does not exist, and the path is a legacy path.
    no_key_legacy: Option<CmdError>,
    /// A legacy path has no match.
    no_match: Option<CmdError>,
    /// The first match of a legacy path has the wrong type.
    wrong_type: CmdError,
}

fn fail(reply: &mut Reply<'_>, failure: &Option<CmdError>) -> Outcome {
    failure.clone().map_or(Ok(()), Err)?;
    reply.null();
    Ok(())
}

/// Replies to a request of the form `COMMAND key [path]`: for all matches of a JSONPath, or for the first match of a
/// legacy path. `write` replies for one value, or returns false without a reply if the value has the wrong type.
/// `steps` returns the cost of one value for the budget.
fn describe(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    failures: &Failures,
    steps: fn(ValueRef<'_>) -> usize,
    write: &dyn Fn(&mut Reply<'_>, ValueRef<'_>) -> bool,
) -> Outcome {
    let key = ctx.key(args.get(1));
    let arg = path_arg(args);
    let budget = budget_of(ctx, args);

    read(ctx, &key, &mut |root, reply| {
        let Some(root) = root else {
            return if is_legacy(arg) {
                fail(reply, &failures.no_key_legacy)
            } else {
                fail(reply, &failures.no_key)
            };
        };

        let path = parse_path(arg)?;
        with_matches(&path, root, &budget, &mut |values| match values {
            _ if !path.is_legacy() => {
                budget.spend(root, values.iter().map(|value| steps(*value)).sum())?;
                reply_each(reply, values, &|reply, value| {
                    if !write(reply, value) {
                        reply.null();
                    }
                });
                Ok(())
            }
            [] => fail(reply, &failures.no_match),
            [first, ..] if write(reply, *first) => Ok(()),
            _ => Err(failures.wrong_type.clone()),
        })
    })
}

/// Writes the number of children of `value` if it is a container of the type `wanted`, and returns true if it is.
fn reply_child_count(reply: &mut Reply<'_>, value: ValueRef<'_>, wanted: View<'_>) -> bool {
    let is_wanted = value.view() == wanted;
    if is_wanted {
        reply.count(value.child_count());
    }
    is_wanted
}

pub(super) fn strlen(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    static FAILURES: Failures = Failures {
        no_key: Some(NO_KEY),
        no_key_legacy: None,
        no_match: Some(NO_PATH),
        wrong_type: EXPECTED_STRING,
    };
    describe(ctx, args, &FAILURES, |_| 1, &|reply, value| {
        let View::String(text) = value.view() else {
            return false;
        };
        reply.count(text.len());
        true
    })
}

pub(super) fn arrlen(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    static FAILURES: Failures = Failures {
        no_key: Some(NO_KEY),
        no_key_legacy: None,
        no_match: Some(NO_PATH),
        wrong_type: NO_ARRAY,
    };
    describe(ctx, args, &FAILURES, scan_steps, &|reply, value| {
        reply_child_count(reply, value, View::Array)
    })
}

pub(super) fn objlen(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    static FAILURES: Failures = Failures {
        no_key: Some(NO_OBJECT),
        no_key_legacy: None,
        no_match: None,
        wrong_type: error("WRONGTYPE wrong type of path value - expected object"),
    };
    describe(ctx, args, &FAILURES, scan_steps, &|reply, value| {
        reply_child_count(reply, value, View::Object)
    })
}

/// Returns the steps for writing the names of `value` to a reply.
fn listing_steps(value: ValueRef<'_>) -> usize {
    match (value.view(), value.0) {
        (View::Object, Storage::Large(_)) => 2 * value.child_count(),
        (View::Object, Storage::Packed(bytes)) => bytes.len() / 2,
        _ => 1,
    }
}

pub(super) fn objkeys(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    static FAILURES: Failures = Failures {
        no_key: Some(NO_KEY),
        no_key_legacy: None,
        no_match: None,
        wrong_type: NO_OBJECT,
    };
    describe(ctx, args, &FAILURES, listing_steps, &|reply, value| {
        let is_object = value.view() == View::Object;
        if is_object {
            reply.array(value.child_count());
            value.children().for_each(|(name, _)| reply.bulk(name));
        }
        is_object
    })
}

/// `JSON.ARRINDEX key path value [start [stop]]`. Replies: the index of the first equal element from
/// `start` to before `stop`, or -1. A `stop` of 0 is the end.
pub(super) fn arrindex(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    static FAILURES: Failures = Failures {
        no_key: Some(NO_PATH),
        no_key_legacy: Some(NO_PATH),
        no_match: Some(NO_PATH),
        wrong_type: error("WRONGTYPE wrong type of path value - expected array"),
    };

    // As a document, a large object has an index of its names, so comparing it does not take quadratic time.
    let wanted = Document::new(&parse_json(ctx, args.get(3), ErrorCode::Generic)?.bytes);
    let start = args.try_get(4).map_or(Ok(0), parse_index)?;
    let stop = args.try_get(5).map_or(Ok(0), parse_index)?;
    if args.len() > 6 {
        return Err(ctx.arity_error());
    }

    let search = |array: ValueRef<'_>| {
        let len = array.child_count();
        let [start, end] = [start, stop].map(|index| position_of(index, len).unwrap_or(0));
        // A `start` beyond the end is the last element.
        let range = start.min(len.saturating_sub(1))..if stop == 0 { len } else { end };
        let mut elements = range.clone().zip(array.children_from(range.start));
        let found = elements.find(|(_, (_, element))| element.equals(wanted.root()));
        found.map(|(position, _)| position)
    };

    // A short path can match one large array many thousand times. Each such array is searched only once.
    let searched = RefCell::new(BTreeMap::new());
    describe(ctx, args, &FAILURES, scan_steps, &|reply, array| {
        if array.view() != View::Array {
            return false;
        }
        let position = match array.0 {
            Storage::Packed(_) => search(array),
            Storage::Large(large) => *searched
                .borrow_mut()
                .entry(std::ptr::from_ref(large))
                .or_insert_with(|| search(array)),
        };
        match position {
            Some(position) => reply.count(position),
            None => reply.integer(-1),
        }
        true
    })
}

fn reply_type(reply: &mut Reply<'_>, value: ValueRef<'_>) {
    reply.bulk(match value.view() {
        View::Null => b"null",
        View::Bool(_) => b"boolean",
        View::Number(Number::Float(_)) => b"number",
        View::Number(_) => b"integer",
        View::String(_) => b"string",
        View::Array => b"array",
        View::Object => b"object",
    });
}

/// `JSON.TYPE key [path]`. Replies: the names of the types. RESP3 has one more array around that
/// reply.
pub(super) fn type_of(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    let arg = path_arg(args);
    let budget = budget_of(ctx, args);

    read(ctx, &key, &mut |root, reply| {
        let mut answer = |values: Option<&[ValueRef<'_>]>| {
            if reply.is_resp3() {
                reply.array(1);
            }
            match values {
                Some(values) if !is_legacy(arg) => reply_each(reply, values, &reply_type),
                Some([first, ..]) => reply_type(reply, *first),
                _ => reply.null(),
            }
            Ok(())
        };

        match (root, parse_path(arg)) {
            (Some(root), Ok(path)) => {
                with_matches(&path, root, &budget, &mut |values| answer(Some(values)))
            }
            (Some(_), Err(error)) => Err(error),
            (None, _) => answer(None),
        }
    })
}

/// Runs `JSON.DEBUG MEMORY` and `JSON.DEBUG HELP`.
pub(super) fn debug(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if is(args.get(1), "help") {
        let memory = "MEMORY <key> [path] - reports memory usage";
        ctx.reply
            .bulks([memory, "HELP                - this message"]);
        return Ok(());
    }
    if !is(args.get(1), "memory") {
        return Err(error("ERR unknown subcommand - try `JSON.DEBUG HELP`"));
    }

    let key = ctx.key(args.try_get(2).ok_or_else(|| ctx.arity_error())?);
    let arg = args.try_get(3).unwrap_or(DEFAULT_PATH);
    let budget = budget_of(ctx, args);

    read(ctx, &key, &mut |root, reply| {
        let mut answer = |values: &[ValueRef<'_>]| {
            match (is_legacy(arg), values) {
                (false, _) => {
                    reply_each(reply, values, &|reply, value| reply.count(value.memory()))
                }
                (true, [first, ..]) => reply.count(first.memory()),
                (true, []) if root.is_some() => return Err(NO_PATH),
                (true, []) => reply.integer(0),
            }
            Ok(())
        };
        match root {
            Some(root) => with_matches(&parse_path(arg)?, root, &budget, &mut answer),
            None => answer(&[]),
        }
    })
}
