//! Finds the pages that a set intersection or difference needs.
//!
//! Such a command iterates over one set, the *probe set*, and looks up its members in the others.

use crate::ctx::ServerCtx;
use dovetail_base::DbIndex;
use dovetail_command::keys::keys_of;
use dovetail_command::spec::Traits;
use dovetail_command::{CommandId, KeyFlags};
use dovetail_dataset::keyspace::cold::{has_more_pages, paged_value};
use dovetail_dataset::value::scored_members::ScoredMembers;
use dovetail_dataset::value::{Value, with_text};
use dovetail_resp::Args;
use dovetail_seam::value_type::PageReader;

/// A command that looks up more members needs all pages.
const PROBES_MAX: usize = 16_384;

/// The set whose members a command looks up in its other sets.
#[derive(Debug)]
pub(super) struct Probes {
    /// The index of its key among the arguments; `None` while that is not known.
    pub(super) key_index: Option<usize>,
    len: usize,
    /// Its members; `None` until all of them are in memory.
    members: Option<Vec<Vec<u8>>>,
}

/// An input set of a command.
#[derive(Clone, Copy, Debug)]
struct Operand {
    /// The index of its key among the arguments.
    key_index: usize,
    len: usize,
}

/// The probe set of a difference: the first set, unless reading all the others is cheaper than the
/// lookups.
fn probe_set_of_difference(operands: &[Operand]) -> Option<Operand> {
    let (first, others) = operands.split_first()?;
    let non_empty_others = others.iter().filter(|other| other.len > 0).count();
    let others_len: usize = others.iter().map(|other| other.len).sum();

    let lookups = first.len.saturating_mul(non_empty_others);
    (lookups <= first.len + others_len).then_some(*first)
}

impl Probes {
    /// Finds the probe set of an intersection or difference: the set whose members the command
    /// looks up in its other sets. `None` if the command needs all pages of all its keys.
    pub(super) fn of(
        ctx: &ServerCtx<'_>,
        db: DbIndex,
        command: CommandId,
        args: &Args<'_>,
    ) -> Option<Self> {
        let spec = ctx.commands.row(command).spec;
        let intersects = spec.traits.intersects(Traits::INTERSECTS);
        if !intersects && !spec.traits.intersects(Traits::SUBTRACTS) {
            return None;
        }

        // The inputs are all keys but the destination, which is only overwritten.
        let entry_at = |key_index| {
            let key = ctx.keyspace.key(args.get(key_index));
            ctx.keyspace.peek_db(db).peek(&key)
        };
        let keys = keys_of(spec, args).unwrap_or_default();
        let inputs: Vec<_> = keys
            .iter()
            .filter(|key| !key.flags.intersects(KeyFlags::OW))
            .map(|key| (key.index, entry_at(key.index)))
            .collect();

        let mut entries = inputs.iter().filter_map(|(_, entry)| *entry);
        if entries.clone().any(|entry| entry.is_cold()) {
            // The sizes are not known before these values are fetched. The request asks again then.
            return Some(Self {
                key_index: None,
                len: 0,
                members: None,
            });
        }
        if !entries.any(|entry| paged_value(entry).is_some()) {
            return None;
        }

        let mut operands = Vec::new();
        for &(key_index, entry) in &inputs {
            let len = entry
                .and_then(ScoredMembers::of)
                .map_or(0, ScoredMembers::len);
            operands.push(Operand { key_index, len });
        }

        // This must be the set that the handler chooses.
        let Operand { key_index, len } = if intersects {
            *operands.iter().min_by_key(|operand| operand.len)?
        } else {
            probe_set_of_difference(&operands)?
        };
        if len > PROBES_MAX {
            return None;
        }

        let entry = entry_at(key_index);
        let mut members = Vec::new();
        // With a key of another type, the command fails before it looks at any member.
        let is_whole = len == 0 || entry.and_then(paged_value).is_none();
        if is_whole && let Some(set) = entry.and_then(ScoredMembers::of) {
            set.visit(&mut |member, _| {
                members.push(with_text(member, <[u8]>::to_vec));
                true
            });
        }

        Some(Self {
            key_index: Some(key_index),
            len,
            members: is_whole.then_some(members),
        })
    }

    /// Whether the set still lacks pages.
    pub(super) const fn is_paged(&self) -> bool {
        self.members.is_none()
    }

    /// Pages in what the command needs of another of its sets, which still stores this many `expired` members.
    pub(super) fn page_in(&self, value: &mut Value, expired: usize, from: &mut dyn PageReader) {
        let Some(members) = &self.members else { return };

        // If the lookups outnumber the pages, read them all. That includes every set that is no larger
        // than the probe set, which the handler may iterate over instead.
        if !has_more_pages(self.len + expired, |count| value.page_in(count)) {
            value.page_in(from);
            return;
        }

        for member in members {
            match value {
                Value::Set(table) => table.page_in_field(member, from),
                Value::Zset(zset) => drop(zset.page_in_member(member, from)),
                _ => return,
            }
        }
    }
}
