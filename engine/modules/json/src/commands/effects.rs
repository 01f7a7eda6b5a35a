//! Describes the edits of a document as commands, which are propagated instead of a command with a query.
//!
//! Each command names one value by its members and positions, so every server and every later version finds the same
//! value. If the whole document is shorter than these commands, it is propagated instead.

use super::access::peek;
use crate::document::ValueRef;
use crate::document::edit::{self, Action, Edit};
use crate::document::packed::{self, Run};
use crate::path::{Node, View};
use crate::persist::fits_path;
use crate::text::{print_string, text_of};
use dovetail_command::Ctx;
use std::ops::Range;

/// About how many bytes the protocol adds to an argument.
const FRAMING_BYTES: usize = 6;

/// A document whose text has `n` bytes takes less memory than this many times `n`.
const MEMORY_PER_TEXT_BYTE: usize = 16;

/// What a command has changed in one document.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Effects {
    Commands(Commands),
    /// Only the whole document describes it.
    Document,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Commands {
    /// The arguments of each command.
    list: Vec<Vec<Vec<u8>>>,
    bytes: usize,
}

impl Default for Effects {
    fn default() -> Self {
        Self::Commands(Commands::default())
    }
}

impl Effects {
    /// Adds the sorted `edits`, which have not been applied to the document `root` at `key` yet.
    pub(super) fn add(&mut self, key: &[u8], root: ValueRef<'_>, edits: &[Edit<'_>]) {
        let Self::Commands(commands) = self else {
            return;
        };
        let mut describer = Describer {
            commands,
            key,
            path: b"$".to_vec(),
            bytes_max: 2 * root.memory() + 1024,
        };
        if describer.value(root, edits, 0).is_none() {
            *self = Self::Document;
        }
    }

    /// Propagates the effects instead of the running command. The document at `key` has them already.
    pub(super) fn propagate(&self, ctx: &mut Ctx<'_>, key: &[u8]) {
        let Ok(Some(root)) = peek(ctx, &ctx.key(key)) else {
            return;
        };
        let Self::Commands(commands) = self else {
            let json = text_of(root);
            return ctx.propagate_as(&[b"JSON.SET", key, b"$", &json]);
        };

        // A large document is not printed just to learn that it is longer.
        if root.memory() < MEMORY_PER_TEXT_BYTE * commands.bytes {
            let json = text_of(root);
            let whole = [b"JSON.SET", key, b"$", &json];
            if bytes_of(&whole) < commands.bytes {
                return ctx.propagate_as(&whole);
            }
        }
        for command in &commands.list {
            let argv: Vec<_> = command.iter().map(Vec::as_slice).collect();
            ctx.propagate_as(&argv);
        }
    }
}

fn bytes_of(argv: &[&[u8]]) -> usize {
    argv.iter().map(|arg| arg.len() + FRAMING_BYTES).sum()
}

/// Walks along the edits. Its methods return `None` once the commands are too long to be of use, which limits their memory.
struct Describer<'d> {
    commands: &'d mut Commands,
    key: &'d [u8],
    /// The path of the current value.
    path: Vec<u8>,
    bytes_max: usize,
}

impl Describer<'_> {
    /// Describes the `edits` of `value`, whose location has the length `depth`.
    fn value(&mut self, value: ValueRef<'_>, edits: &[Edit<'_>], depth: usize) -> Option<()> {
        if let Some(new) = edit::replacement(edits, depth) {
            return self.set(b"", new);
        }
        if let View::String(_) = value.view() {
            return self.string(edits);
        }

        let is_object = value.view() == View::Object;
        let is_for_list =
            |edit: &Edit<'_>| edit.is_for_parent() && edit.location.len() == depth + 1;
        let list_edits: Vec<_> = edits.iter().filter(|edit| is_for_list(edit)).collect();
        let removed = removed_ranges(&list_edits, depth);
        let groups = || edits.chunk_by(|one, next| one.location[depth] == next.location[depth]);
        let child_of = |group: &[Edit<'_>]| value.children_from(group[0].location[depth]).next();

        // `JSON.DEL` of the last child of the root would delete the key.
        let is_emptied = removed
            .first()
            .is_some_and(|range| range.len() == value.child_count());
        let has_odd_name = is_object && {
            let old_names = groups()
                .filter(|group| group[0].location[depth] != Edit::END)
                .filter_map(child_of);
            let new_names = list_edits.iter().flat_map(|edit| inserted(edit, true));
            let new_names = new_names.map(|member| packed::body(member.name));
            !old_names
                .map(|(name, _)| name)
                .chain(new_names)
                .all(fits_path)
        };
        if is_emptied || has_odd_name {
            let mut new = Vec::new();
            edit::rewrite(&value.to_packed(), edits, depth, &mut new);
            return self.set(b"", &new);
        }

        // The children come first, while they still have their old positions.
        for group in groups() {
            let inner = &group[group.partition_point(is_for_list)..];
            let Some(first) = inner.first() else { continue };
            let (name, child) = child_of(inner)?;
            let step = if is_object {
                member_step(name)
            } else {
                element_step(first.location[depth])
            };

            let own_len = self.path.len();
            self.path.extend(step);
            self.value(child, inner, depth + 1)?;
            self.path.truncate(own_len);
        }

        if is_object {
            self.members(value, &list_edits, removed)
        } else {
            self.elements(value, &list_edits, removed, depth)
        }
    }

    fn string(&mut self, edits: &[Edit<'_>]) -> Option<()> {
        for edit in edits {
            if let Action::Extend(more) = edit.action {
                let mut json = Vec::new();
                print_string(more, &mut json);
                self.push(b"JSON.STRAPPEND", b"", &[&json])?;
            }
        }
        Some(())
    }

    /// Describes the members that are removed from `object`, and those that `edits` add.
    fn members(
        &mut self,
        object: ValueRef<'_>,
        edits: &[&Edit<'_>],
        removed: Vec<Range<usize>>,
    ) -> Option<()> {
        for range in removed {
            for (name, _) in object.children_from(range.start).take(range.len()) {
                self.push(b"JSON.DEL", &member_step(name), &[])?;
            }
        }
        for member in edits.iter().flat_map(|edit| inserted(edit, true)) {
            self.set(&member_step(packed::body(member.name)), member.value)?;
        }
        Some(())
    }

    /// Describes the elements that are removed from `array`, or that `edits` add. No command does both. It goes from the
    /// end to the start, so that no position shifts before it is used.
    fn elements(
        &mut self,
        array: ValueRef<'_>,
        edits: &[&Edit<'_>],
        removed: Vec<Range<usize>>,
        depth: usize,
    ) -> Option<()> {
        let number = |value: usize| value.to_string().into_bytes();
        for range in removed.into_iter().rev() {
            if range.len() > 1 && range.start == 0 {
                self.push(b"JSON.ARRTRIM", b"", &[&number(range.end), b"-1"])?;
            } else if range.len() > 1 && range.end == array.child_count() {
                self.push(b"JSON.ARRTRIM", b"", &[b"0", &number(range.start - 1)])?;
            } else {
                for position in range.rev() {
                    self.push(b"JSON.DEL", &element_step(position), &[])?;
                }
            }
        }

        for edit in edits.iter().rev() {
            let texts: Vec<_> = inserted(edit, false)
                .map(|entry| text_of(ValueRef::packed(entry.value)))
                .collect();
            let mut args: Vec<_> = texts.iter().map(Vec::as_slice).collect();
            if args.is_empty() {
                continue;
            }

            let position = edit.location[depth];
            if position >= array.child_count() {
                self.push(b"JSON.ARRAPPEND", b"", &args)?;
            } else {
                let position = number(position);
                args.insert(0, &position);
                self.push(b"JSON.ARRINSERT", b"", &args)?;
            }
        }
        Some(())
    }

    fn set(&mut self, step: &[u8], packed: &[u8]) -> Option<()> {
        self.push(b"JSON.SET", step, &[&text_of(ValueRef::packed(packed))])
    }

    /// Adds the command `name` for the current value, or for its child if `step` is not empty.
    fn push(&mut self, name: &[u8], step: &[u8], args: &[&[u8]]) -> Option<()> {
        let path = [&self.path, step].concat();
        let argv = [&[name, self.key, &path], args].concat();
        self.commands.bytes += bytes_of(&argv);
        self.commands
            .list
            .push(argv.into_iter().map(<[u8]>::to_vec).collect());
        (self.commands.bytes <= self.bytes_max).then_some(())
    }
}

fn member_step(name: &[u8]) -> Vec<u8> {
    [b"[\"", name, b"\"]"].concat()
}

fn element_step(position: usize) -> Vec<u8> {
    format!("[{position}]").into_bytes()
}

/// Returns the entries that `edit` inserts, if any.
fn inserted<'e>(edit: &'e Edit<'_>, has_names: bool) -> Run<'e> {
    let bytes: &[u8] = match &edit.action {
        Action::Insert(entries) => entries,
        _ => &[],
    };
    Run { bytes, has_names }
}

/// Returns the positions that the sorted `edits` remove from a container, as ranges that do not touch each other.
fn removed_ranges(edits: &[&Edit<'_>], depth: usize) -> Vec<Range<usize>> {
    let mut ranges = Vec::<Range<usize>>::new();
    for edit in edits {
        let Action::Remove(count @ 1..) = edit.action else {
            continue;
        };
        let start = edit.location[depth];
        match ranges.last_mut() {
            Some(last) if start <= last.end => last.end = last.end.max(start + count),
            _ => ranges.push(start..start + count),
        }
    }
    ranges
}
