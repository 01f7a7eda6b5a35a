//! Turns a merge patch (RFC 7396) into edits of a document.

use super::change::{self, Match};
use crate::document::edit::{self, Action, Edit};
use crate::document::packed::{self, Run, Shape};
use crate::document::{Document, ValueRef};
use crate::path::{Node, View};

/// Estimates the bytes of memory that are needed to merge the packed `patch` into one value.
pub(super) fn cost(patch: &[u8]) -> usize {
    match packed::shape(patch) {
        Some(Shape::Object) => Run::of(patch)
            .map(|member| size_of::<Edit<'_>>() + member.name.len() + cost(member.value))
            .sum(),
        _ => patch.len(),
    }
}

pub(super) struct Patch<'p> {
    bytes: &'p [u8],
    /// The patch without the members that are null: the result of merging it into anything but an object.
    stripped: Vec<u8>,
}

impl<'p> Patch<'p> {
    pub(super) fn new(bytes: &'p [u8]) -> Self {
        let mut stripped = Vec::with_capacity(bytes.len());
        strip(bytes, &mut stripped);
        Self { bytes, stripped }
    }

    /// Returns the edits that merge the patch into all `matches`, outer ones first.
    pub(super) fn edits(&self, mut matches: Vec<Match<'_>>) -> Vec<Edit<'_>> {
        change::sort(&mut matches);
        // Merging a patch a second time changes nothing.
        matches.dedup_by(|one, other| one.location == other.location);

        let mut edits = Vec::new();
        let mut rest = &matches[..];
        while let [outer, later @ ..] = rest {
            let mut location = outer.location.clone();
            let inner;
            (inner, rest) = later
                .split_at(later.partition_point(|found| found.location.starts_with(&location)));
            if inner.is_empty() {
                let patch = self.bytes;
                let stripped = &self.stripped;
                merge(outer.value, patch, stripped, &mut location, &mut edits);
            } else {
                let action = Action::Set(self.merge_nested(outer, inner).into());
                edits.push(Edit { location, action });
            }
        }
        edits
    }

    /// Returns the packed value of `outer` after merging the patch into it, and then into each match inside it.
    ///
    /// Each merge changes what the next one finds, so they are applied one by one, to a copy.
    fn merge_nested(&self, outer: &Match<'_>, inner: &[Match<'_>]) -> Vec<u8> {
        let mut copy = Document::new(&outer.value.to_packed());
        for found in [outer].into_iter().chain(inner) {
            let old_location = &found.location[outer.location.len()..];
            let Some(found) = find_again(outer.value, old_location, copy.root()) else {
                continue;
            };
            let value = found.value;
            let mut location = found.location;
            let mut edits = Vec::new();
            merge(value, self.bytes, &self.stripped, &mut location, &mut edits);
            edit::sort(&mut edits);
            copy.apply(&edits);
        }
        copy.root().to_packed()
    }
}

/// Returns the value in `new` that has the same path of names and indexes as the one at `location` in `old`.
fn find_again<'a>(
    mut old: ValueRef<'_>,
    location: &[usize],
    new: ValueRef<'a>,
) -> Option<Match<'a>> {
    let mut found = Match::root(new);
    for position in location {
        let (name, child) = old.children_from(*position).next()?;
        let (new_position, new_child) = match old.view() {
            View::Object => found.value.member(name)?,
            _ => (*position, found.value.element(*position)?),
        };
        found.descend(new_position, new_child);
        old = child;
    }
    Some(found)
}

fn is_null(value: &[u8]) -> bool {
    packed::view(value) == View::Null
}

/// Appends the packed `patch` without the members that are null. Arrays stay as they are.
fn strip(patch: &[u8], out: &mut Vec<u8>) {
    if packed::shape(patch) != Some(Shape::Object) {
        return out.extend_from_slice(patch);
    }
    let start = packed::open(out);
    for member in Run::of(patch).filter(|member| !is_null(member.value)) {
        out.extend_from_slice(member.name);
        strip(member.value, out);
    }
    packed::close(out, start, Shape::Object);
}

/// Adds at least one edit that merges `patch` into `target`, which is at `location`. `stripped` is `patch` after [`strip`].
fn merge<'p>(
    target: ValueRef<'_>,
    patch: &[u8],
    stripped: &'p [u8],
    location: &mut Vec<usize>,
    edits: &mut Vec<Edit<'p>>,
) {
    if target.view() != View::Object || packed::shape(patch) != Some(Shape::Object) {
        let location = location.clone();
        let action = Action::Set(stripped.into());
        edits.push(Edit { location, action });
        return;
    }

    let mut kept = Run::of(stripped);
    let mut added = Vec::new();
    let edits_before = edits.len();
    for member in Run::of(patch) {
        // `stripped` has the same members in the same order, except those that are null.
        let new = if is_null(member.value) {
            None
        } else {
            kept.next()
        };
        match (target.member(packed::body(member.name)), new) {
            (Some((position, child)), Some(new)) => {
                location.push(position);
                merge(child, member.value, new.value, location, edits);
                location.pop();
            }
            (Some((position, _)), None) => {
                edits.push(Edit::below(location, position, Action::Remove(1)))
            }
            (None, Some(new)) => {
                added.extend_from_slice(new.name);
                added.extend_from_slice(new.value);
            }
            (None, None) => {}
        }
    }

    // Even a patch that changes nothing must yield an edit, so the insertion may be empty.
    if !added.is_empty() || edits.len() == edits_before {
        let action = Action::Insert(added.into());
        edits.push(Edit::below(location, Edit::END, action));
    }
}
