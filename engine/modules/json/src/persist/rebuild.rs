//! The commands that build a document again, for rewritten AOFs and for slot migration.
//!
//! A document is one `JSON.SET`. If it is long, its long strings and containers are set empty, and then filled.

use super::walk::{OpenNode, Token, Walk};
use crate::document::packed::{self, Run};
use crate::document::tree::Large;
use crate::document::{Storage, ValueRef};
use crate::path::{Node, View};
use crate::text::{self, text_of};
use dovetail_base::number::Digits;
use dovetail_seam::value_type::{LONG_BYTES, Position, Rebuilt};

/// The longest path of a value that is filled by further commands, each of which repeats that path. Also the longest
/// name that such a command adds to it.
const PATH_BYTES_MAX: usize = 512;

type Out<'o> = &'o mut dyn FnMut(&[&[u8]]);

/// Passes `out` the commands for the part of the document `root` that begins at `from`.
pub(super) fn commands(root: ValueRef<'_>, key: &[u8], from: Position, out: Out<'_>) -> Rebuilt {
    let Storage::Large(large) = root.0 else {
        out(&[b"JSON.SET", key, b"$", &text_of(root)]);
        return Rebuilt::Whole;
    };

    let mut walk = Walk::from(large, from.0);
    let end = from.0 + walk.part_bytes(LONG_BYTES);
    while walk.offset < end
        && let Some(token) = walk.next()
    {
        match token {
            Token::Open { large, .. } => begin(&mut walk, large, key, out),
            Token::Entries { run, .. } => add_entries(run, key, &path_to(&walk.open), out),
            Token::Characters(characters) => {
                let mut json = Vec::new();
                text::print_string(characters, &mut json);
                out(&[b"JSON.STRAPPEND", key, &path_to(&walk.open), &json]);
            }
            Token::Close(_) => {}
        }
    }

    if walk.is_finished() {
        Rebuilt::Whole
    } else {
        Rebuilt::Until(Position(walk.offset, 0))
    }
}

/// Adds `large`, which `walk` has just opened, to its parent: either empty, or whole, so that the walk can skip it.
fn begin(walk: &mut Walk<'_>, large: &Large, key: &[u8], out: Out<'_>) {
    let value = ValueRef::large(large);
    let path = path_to(&walk.open);
    let is_divided = large.memory() > LONG_BYTES && path.len() <= PATH_BYTES_MAX;
    let empty: Option<&[u8]> = match value.view() {
        View::String(_) if is_divided => Some(b"\"\""),
        View::Array if is_divided => Some(b"[]"),
        View::Object if is_divided && value.children().all(|(name, _)| fits_path(name)) => {
            Some(b"{}")
        }
        _ => None,
    };
    let json = match empty {
        Some(empty) => empty.to_vec(),
        None => text_of(value),
    };

    match walk.open.split_last() {
        Some((_, parents @ [_, ..])) if large.name.is_empty() => {
            out(&[b"JSON.ARRAPPEND", key, &path_to(parents), &json]);
        }
        _ => out(&[b"JSON.SET", key, &path, &json]),
    }

    if empty.is_none() {
        walk.leave();
    }
}

/// Adds the entries of `run` to the container at `path`.
fn add_entries(run: Run<'_>, key: &[u8], path: &[u8], out: Out<'_>) {
    let texts: Vec<_> = run
        .map(|entry| text_of(ValueRef::packed(entry.value)))
        .collect();
    if !run.has_names {
        let mut argv = vec![&b"JSON.ARRAPPEND"[..], key, path];
        argv.extend(texts.iter().map(Vec::as_slice));
        out(&argv);
        return;
    }

    for (entry, json) in run.zip(&texts) {
        let path = [path, b"[\"", packed::body(entry.name), b"\"]"].concat();
        out(&[b"JSON.SET", key, &path, json]);
    }
}

/// Returns true if all servers understand `name` between quotes in a path. Redis 8.2 misreads escapes and leading spaces.
pub(crate) fn fits_path(name: &[u8]) -> bool {
    name.len() <= PATH_BYTES_MAX && packed::find_special(name).is_none() && !name.starts_with(b" ")
}

/// Returns the path to the last of `nodes`, which begin with the root.
fn path_to(nodes: &[OpenNode<'_>]) -> Vec<u8> {
    let mut path = vec![b'$'];
    for node in nodes.iter().skip(1) {
        path.extend(match &*node.large.name {
            [] => [b"[", Digits::of_u64(node.position as u64).as_bytes(), b"]"].concat(),
            name => [b"[\"", packed::body(name), b"\"]"].concat(),
        });
    }
    path
}
