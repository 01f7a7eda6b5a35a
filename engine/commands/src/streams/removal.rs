//! Removes stream entries, and their references in the pending lists of groups. Both are propagated as commands that
//! older servers know.

use super::trim::References;
use dovetail_command::Ctx;
use dovetail_command::collections::propagate_list;
use dovetail_dataset::keyspace::{EventClasses, Key};
use dovetail_dataset::value::stream::{Stream, StreamId};
use std::collections::BTreeMap;

/// The maximum number of ids in one propagated command.
const RECORD_IDS: usize = 10_000;

/// The status codes that XDELEX and XACKDEL reply for each id.
pub(super) const MISSING: i64 = -1;
pub(super) const DELETED: i64 = 1;
pub(super) const NEEDED: i64 = 2;

/// The entries and pending references that a command has removed by id, and not by a trim threshold.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Removed {
    entries: Vec<StreamId>,
    /// For each group, the ids that were removed from its pending entries.
    references: BTreeMap<Box<[u8]>, Vec<StreamId>>,
}

impl Removed {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.references.is_empty()
    }

    pub(super) const fn has_entries(&self) -> bool {
        !self.entries.is_empty()
    }

    /// The ids of the deleted entries.
    pub(super) fn entries(&self) -> &[StreamId] {
        &self.entries
    }

    /// Deletes an entry. Returns whether there was one.
    pub(super) fn delete(&mut self, stream: &mut Stream, id: StreamId) -> bool {
        let is_deleted = stream.delete(id);
        self.entries.extend(is_deleted.then_some(id));
        is_deleted
    }

    /// Acknowledges an entry in a group. Returns whether it was pending.
    pub(super) fn acknowledge(&mut self, stream: &mut Stream, group: &[u8], id: StreamId) -> bool {
        let found = stream.groups_mut().get_mut(group);
        let was_pending = found.is_some_and(|mut group| group.acknowledge(id).is_some());
        if was_pending {
            self.references.entry(group.into()).or_default().push(id);
        }
        was_pending
    }

    /// Acknowledges an entry in all groups.
    pub(super) fn forget(&mut self, stream: &mut Stream, id: StreamId) {
        for group in stream.groups_mut().forget(id) {
            self.references.entry(group.into()).or_default().push(id);
        }
    }

    /// Deletes an entry if `policy` allows it, and returns the status code for XDELEX. The pending references to the
    /// entry may be removed even if it was deleted earlier.
    pub(super) fn delete_with(
        &mut self,
        stream: &mut Stream,
        id: StreamId,
        policy: References,
    ) -> i64 {
        if policy == References::Acknowledged && !stream.groups_mut().are_done_with(id) {
            return NEEDED;
        }
        if policy == References::Delete {
            self.forget(stream, id);
        }
        if self.delete(stream, id) {
            DELETED
        } else {
            MISSING
        }
    }

    /// Ends XDELEX or XACKDEL: reports and propagates the removals, and replies with the status codes in `results`.
    pub(super) fn finish(&self, ctx: &mut Ctx<'_>, key: &Key<'_>, results: &[i64]) {
        if self.has_entries() {
            let db = ctx.keyspace.db(ctx.db);
            db.changed(key.bytes);
            db.describe_change(key, |edits, _| edits.deleted(&self.entries));
            ctx.notify(EventClasses::STREAM, "xdel", key.bytes);
        }
        self.record(ctx, key.bytes);
        ctx.reply.array(results.len());
        results.iter().for_each(|result| ctx.reply.integer(*result));
    }

    /// Propagates these removals instead of the running command.
    pub(super) fn record(&self, ctx: &mut Ctx<'_>, key: &[u8]) {
        if !ctx.propagation.is_recording() {
            return;
        }
        let references = self.references.iter();
        let references = references.map(|(group, ids)| (vec![b"XACK", key, group], ids));
        let entries = (vec![b"XDEL".as_slice(), key], &self.entries);
        for (head, ids) in references.chain([entries]) {
            for part in ids.chunks(RECORD_IDS) {
                let ids: Vec<_> = part.iter().map(|id| id.text()).collect();
                propagate_list(ctx, &head, ids.iter().map(|id| id.as_bytes()));
            }
        }
    }
}
