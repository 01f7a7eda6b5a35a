//! The commands that return values: `JSON.GET`, `JSON.MGET` and `JSON.RESP`.

use super::access::{
    DEFAULT_PATH, budget_of, charge_reply, follow, parse_path, path_arg, read, utf8, with_values,
};
use super::errors::{FORMAT_NEEDS_RESP3, NO_PATH, WRONG_KEY_TYPE};
use super::replies::{
    WriteValue, expanded_format, reply_each, reply_nested, reply_text, text_limit,
};
use crate::document::ValueRef;
use crate::path::{Path, PathBudget};
use crate::text::{Printer, Style};
use dovetail_command::batch::each_key;
use dovetail_command::budget::OverBudget;
use dovetail_command::options::is;
use dovetail_command::{CmdError, Ctx, Options, Outcome};
use dovetail_resp::{Args, Reply};
use std::collections::BTreeSet;

/// Usual white space makes a text at most this many times longer than its document. With more memory left, the document is not measured.
const WHITE_SPACE_FACTOR: usize = 256;

/// The arguments of `JSON.GET` after the key.
#[derive(Default)]
struct GetRequest<'a> {
    style: Style<'a>,
    /// Set by the options FORMAT EXPAND and FORMAT EXPAND1, with which values are RESP3 instead of text.
    expand: Option<WriteValue>,
    first_path: Option<&'a [u8]>,
    /// The paths after the first one. They are apart from it so that the usual request needs no allocation.
    more_paths: Vec<&'a [u8]>,
}

impl<'a> GetRequest<'a> {
    /// Parses the options and paths of `JSON.GET`, which may come in any order.
    fn read(ctx: &Ctx<'_>, args: &Args<'a>) -> Result<Self, CmdError> {
        let mut request = Self::default();
        let mut options = Options::from(args, 2);
        while let Some(arg) = options.next() {
            let mut value = || options.next().ok_or_else(|| ctx.arity_error());
            if is(arg, "indent") {
                request.style.indent = utf8(value()?)?.as_bytes();
            } else if is(arg, "newline") {
                request.style.newline = utf8(value()?)?.as_bytes();
            } else if is(arg, "space") {
                request.style.space = utf8(value()?)?.as_bytes();
            } else if is(arg, "format") {
                if !ctx.reply.is_resp3() {
                    return Err(FORMAT_NEEDS_RESP3);
                }
                request.expand = match value()? {
                    format if is(format, "string") => None,
                    format => Some(expanded_format(format)?),
                };
            } else if !is(arg, "noescape") {
                match request.first_path {
                    None => request.first_path = Some(arg),
                    Some(_) => request.more_paths.push(arg),
                }
            }
        }
        Ok(request)
    }

    /// Whether the request asks for the compact text of one path.
    fn is_plain(&self) -> bool {
        self.style.is_compact() && self.expand.is_none() && self.more_paths.is_empty()
    }

    fn paths(&self) -> impl Iterator<Item = &'a [u8]> {
        let first = self.first_path.unwrap_or(DEFAULT_PATH);
        [first].into_iter().chain(self.more_paths.iter().copied())
    }
}

/// `JSON.GET key [INDENT text] [NEWLINE text] [SPACE text] [FORMAT format] [path ...]`. Replies:
/// JSON text. For several paths it is an object whose names are the paths.
pub(super) fn get(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let request = GetRequest::read(ctx, args)?;
    let key = ctx.key(args.get(1));
    let limit = text_limit(ctx);
    let path = parse_path(request.first_path.unwrap_or(DEFAULT_PATH));

    if request.is_plain()
        && let Ok(path) = &path
        && let Some(steps) = path.steps()
    {
        // The usual request shows one value once, so it needs no budget.
        return read(ctx, &key, &mut |root, reply| {
            let Some(root) = root else {
                reply.null();
                return Ok(());
            };
            let mut printer = Printer::new(request.style, limit);
            let found = follow(steps.clone(), root);
            print_values(&mut printer, found.as_slice(), path.is_legacy())?;
            reply_text(reply, printer)
        });
    }

    let budget = budget_of(ctx, args);
    read(ctx, &key, &mut |root, reply| {
        let Some(root) = root else {
            reply.null();
            return Ok(());
        };
        if let Some(write) = request.expand {
            return get_expanded(reply, root, &request, &budget, write);
        }

        let budget_limit = text_bytes_in_budget(request.style, root, &budget);
        let mut printer = Printer::new(request.style, limit.min(budget_limit));
        if request.more_paths.is_empty() {
            let path = path.as_ref().map_err(CmdError::clone)?;
            print_matches(&mut printer, path, root, &budget, path.is_legacy())?;
        } else {
            print_object(&mut printer, root, &request, &budget)?;
        }

        if budget_limit < limit && printer.is_cut() {
            return Err(OverBudget::Memory.into());
        }
        reply_text(reply, printer)
    })
}

/// The longest text of `root` in `style` that `budget` allows. White space can multiply the size of
/// the text; a compact text needs no such limit.
fn text_bytes_in_budget(style: Style<'_>, root: ValueRef<'_>, budget: &PathBudget) -> usize {
    if style.is_compact() {
        return usize::MAX;
    }

    // Raise the budget by the document's size only if usual white space could exceed it.
    if root.memory() > budget.memory_left() / WHITE_SPACE_FACTOR {
        budget.allow_for(root);
    }
    // The text may take half of what is left, because its copy in the reply takes the other half.
    budget.memory_left() / 2
}

/// Prints the first of `values` if `is_legacy`, otherwise an array of all.
fn print_values(printer: &mut Printer<'_>, values: &[ValueRef<'_>], is_legacy: bool) -> Outcome {
    if is_legacy {
        printer.value(*values.first().ok_or(NO_PATH)?);
    } else {
        printer.array(values);
    }
    Ok(())
}

/// Returns those of `values` that a reply shows: for a legacy path only the first.
fn values_to_reply<'v, 'a>(values: &'v [ValueRef<'a>], is_legacy: bool) -> &'v [ValueRef<'a>] {
    match values {
        [first, ..] if is_legacy => std::slice::from_ref(first),
        _ => values,
    }
}

/// Prints the first match of `path` if `is_legacy`, otherwise an array of all matches.
fn print_matches(
    printer: &mut Printer<'_>,
    path: &Path<'_>,
    root: ValueRef<'_>,
    budget: &PathBudget,
    is_legacy: bool,
) -> Outcome {
    with_values(path, root, budget, &mut |values| {
        charge_reply(budget, root, values_to_reply(values, is_legacy))?;
        print_values(printer, values, is_legacy)
    })
}

/// Prints an object with a member for each different path. If one path is a JSONPath, all are treated as such.
fn print_object(
    printer: &mut Printer<'_>,
    root: ValueRef<'_>,
    request: &GetRequest<'_>,
    budget: &PathBudget,
) -> Outcome {
    let mut is_legacy = true;
    for arg in request.paths() {
        is_legacy &= parse_path(arg)?.is_legacy();
    }

    let mut seen = BTreeSet::new();
    printer.open(true);
    for arg in request.paths().filter(|arg| seen.insert(*arg)) {
        if printer.is_cut() {
            break;
        }
        printer.entry(Some(arg));
        print_matches(printer, &parse_path(arg)?, root, budget, is_legacy)?;
    }
    printer.close(true);
    Ok(())
}

/// Replies with an array that has an array of matches for each path.
fn get_expanded(
    reply: &mut Reply<'_>,
    root: ValueRef<'_>,
    request: &GetRequest<'_>,
    budget: &PathBudget,
    write: WriteValue,
) -> Outcome {
    let mark = reply.buf.mark();
    reply.array(1 + request.more_paths.len());
    let outcome = request.paths().try_for_each(|arg| {
        with_values(&parse_path(arg)?, root, budget, &mut |values| {
            charge_reply(budget, root, values)?;
            reply_each(reply, values, &write);
            Ok(())
        })
    });
    outcome.inspect_err(|_| reply.buf.truncate(mark))
}

/// `JSON.MGET key [key ...] path`. Replies: for each key the text that `JSON.GET` returns, and null
/// where the key has no document or the path no match. An exceeded limit is an error of the whole
/// command: a null would say that nothing matches.
pub(super) fn mget(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let last = args.len() - 1;
    let path = parse_path(args.get(last))?;
    let limit = text_limit(ctx);
    let budget = budget_of(ctx, args);

    let mark = ctx.reply.buf.mark();
    let mut failure = None;
    ctx.reply.array(last - 1);
    each_key(ctx, args, 1..last, 1, |ctx, key, _| {
        if failure.is_some() {
            return;
        }
        // The budget grows with each distinct document, which it identifies by the hash of its key.
        budget.set_document(key.hash);
        let outcome = read(ctx, key, &mut |root, reply| {
            // Once the reply is over its limit, it will be discarded, so printing more documents would be wasted.
            let (Some(root), false) = (root, reply.buf.is_cut()) else {
                reply.null();
                return Ok(());
            };

            let mut printer = Printer::new(Style::default(), limit);
            print_matches(&mut printer, &path, root, &budget, path.is_legacy())?;
            reply_text(reply, printer)
        });
        match outcome {
            Ok(()) => {}
            // A legacy path without a match and a key of another type are errors for JSON.GET, but not here.
            Err(error) if error == NO_PATH || error == WRONG_KEY_TYPE => ctx.reply.null(),
            Err(error) => failure = Some(error),
        }
    });

    if let Some(error) = failure {
        ctx.reply.buf.truncate(mark);
        return Err(error);
    }
    Ok(())
}

/// `JSON.RESP key [path]`. Replies: the matches as nested arrays, each of which begins with `{` or
/// `[`.
pub(super) fn resp(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    let budget = budget_of(ctx, args);
    read(ctx, &key, &mut |root, reply| {
        let Some(root) = root else {
            reply.null();
            return Ok(());
        };

        let path = parse_path(path_arg(args))?;
        with_values(&path, root, &budget, &mut |values| {
            charge_reply(&budget, root, values_to_reply(values, path.is_legacy()))?;
            if path.is_legacy() {
                reply_nested(reply, *values.first().ok_or(NO_PATH)?)
            } else {
                reply_each(reply, values, &reply_nested)
            }
            Ok(())
        })
    })
}
