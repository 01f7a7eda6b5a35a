//! The commands that return values: `JSON.GET`, `JSON.MGET` and `JSON.RESP`.

use super::access::{DEFAULT_PATH, parse_path, path_word, read, utf8, with_values};
use super::errors::{FORMAT_NEEDS_RESP3, NO_PATH};
use super::replies::{
    WriteValue, expanded_format, reply_each, reply_nested, reply_text, text_limit,
};
use crate::document::ValueRef;
use crate::path::Path;
use crate::text::{Printer, Style};
use dovetail_context::batch::each_key;
use dovetail_context::options::is;
use dovetail_context::{CmdError, Ctx, Options, Outcome};
use dovetail_resp::{Args, Reply};
use std::collections::BTreeSet;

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
    fn read(ctx: &Ctx<'_>, args: &Args<'a>) -> Result<Self, CmdError> {
        let mut request = Self::default();
        let mut options = Options::from(args, 2);
        while let Some(word) = options.next() {
            let mut value = || options.next().ok_or_else(|| ctx.arity_error());
            if is(word, "indent") {
                request.style.indent = utf8(value()?)?.as_bytes();
            } else if is(word, "newline") {
                request.style.newline = utf8(value()?)?.as_bytes();
            } else if is(word, "space") {
                request.style.space = utf8(value()?)?.as_bytes();
            } else if is(word, "format") {
                if !ctx.reply.is_resp3() {
                    return Err(FORMAT_NEEDS_RESP3);
                }
                request.expand = match value()? {
                    format if is(format, "string") => None,
                    format => Some(expanded_format(format)?),
                };
            } else if !is(word, "noescape") {
                match request.first_path {
                    None => request.first_path = Some(word),
                    Some(_) => request.more_paths.push(word),
                }
            }
        }
        Ok(request)
    }

    fn paths(&self) -> impl Iterator<Item = &'a [u8]> {
        let first = self.first_path.unwrap_or(DEFAULT_PATH);
        [first].into_iter().chain(self.more_paths.iter().copied())
    }
}

/// Replies: JSON text. For several paths it is an object whose names are the paths.
pub(super) fn get(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let request = GetRequest::read(ctx, args)?;
    let (key, limit) = (ctx.key(args.get(1)), text_limit(ctx));
    read(ctx, &key, &mut |root, reply| {
        let Some(root) = root else {
            reply.null();
            return Ok(());
        };
        if let Some(write) = request.expand {
            return get_expanded(reply, root, &request, write);
        }
        let mut printer = Printer::new(request.style, limit);
        if request.more_paths.is_empty() {
            let path = parse_path(request.first_path.unwrap_or(DEFAULT_PATH))?;
            print_matches(&mut printer, &path, root, path.is_legacy())?;
        } else {
            print_object(&mut printer, root, &request)?;
        }
        reply_text(reply, printer)
    })
}

/// Prints the first match of `path` if `is_legacy`, otherwise an array of all matches.
fn print_matches(
    printer: &mut Printer<'_>,
    path: &Path<'_>,
    root: ValueRef<'_>,
    is_legacy: bool,
) -> Outcome {
    with_values(path, root, &mut |values| {
        match is_legacy {
            true => printer.value(*values.first().ok_or(NO_PATH)?),
            false => printer.array(values),
        }
        Ok(())
    })
}

/// Prints an object with a member for each different path. If one path is a JSONPath, all are treated as such.
fn print_object(
    printer: &mut Printer<'_>,
    root: ValueRef<'_>,
    request: &GetRequest<'_>,
) -> Outcome {
    let mut is_legacy = true;
    for word in request.paths() {
        is_legacy &= parse_path(word)?.is_legacy();
    }
    let mut seen = BTreeSet::new();
    printer.open(true);
    for word in request.paths().filter(|word| seen.insert(*word)) {
        if printer.is_cut() {
            break;
        }
        printer.entry(Some(word));
        print_matches(printer, &parse_path(word)?, root, is_legacy)?;
    }
    printer.close(true);
    Ok(())
}

/// Replies with an array that has an array of matches for each path.
fn get_expanded(
    reply: &mut Reply<'_>,
    root: ValueRef<'_>,
    request: &GetRequest<'_>,
    write: WriteValue,
) -> Outcome {
    let mark = reply.buf.mark();
    reply.array(1 + request.more_paths.len());
    let outcome = request.paths().try_for_each(|word| {
        with_values(&parse_path(word)?, root, &mut |values| {
            reply_each(reply, values, &write);
            Ok(())
        })
    });
    outcome.inspect_err(|_| reply.buf.truncate(mark))
}

/// Replies: for each key the text that `JSON.GET` returns, and null where that would be an error.
pub(super) fn mget(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let last = args.len() - 1;
    let (path, limit) = (Path::parse(utf8(args.get(last))?), text_limit(ctx));
    ctx.reply.array(last - 1);
    each_key(ctx, args, 1..last, 1, |ctx, key, _| {
        let outcome = read(ctx, key, &mut |root, reply| {
            let (Some(root), Ok(path), false) = (root, &path, reply.buf.is_cut()) else {
                return Err(NO_PATH);
            };
            let mut printer = Printer::new(Style::default(), limit);
            print_matches(&mut printer, path, root, path.is_legacy())?;
            reply_text(reply, printer)
        });
        if outcome.is_err() {
            ctx.reply.null();
        }
    });
    Ok(())
}

/// Replies: the matches as nested arrays, each of which begins with `{` or `[`.
pub(super) fn resp(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    read(ctx, &key, &mut |root, reply| {
        let Some(root) = root else {
            reply.null();
            return Ok(());
        };
        let path = parse_path(path_word(args))?;
        with_values(&path, root, &mut |values| {
            match path.is_legacy() {
                true => reply_nested(reply, *values.first().ok_or(NO_PATH)?),
                false => reply_each(reply, values, &reply_nested),
            }
            Ok(())
        })
    })
}
