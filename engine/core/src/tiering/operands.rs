//! The pages that an intersection or a difference needs. It goes through one set, and looks up those members in the others.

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

/// The set that a command goes through.
#[derive(Debug)]
pub(super) struct Probes {
    /// The index of its key among the arguments; `None` while that is not known.
    pub(super) word: Option<usize>,
    len: usize,
    /// Its members; `None` until all of them are in memory.
    members: Option<Vec<Vec<u8>>>,
}

impl Probes {
    /// `None` if the command needs all pages of all its keys.
    pub(super) fn of(
        ctx: &ServerCtx<'_>,
        db: DbIndex,
        (command, args): (CommandId, &Args<'_>),
    ) -> Option<Self> {
        let spec = ctx.commands.row(command).spec;
        if !spec
            .traits
            .intersects(Traits::INTERSECTS.union(Traits::SUBTRACTS))
        {
            return None;
        }
        let entry_at = |word| {
            ctx.keyspace
                .peek_db(db)
                .peek(&ctx.keyspace.key(args.get(word)))
        };
        let words = keys_of(spec, args).unwrap_or_default();
        let words = words.iter().filter(|it| !it.flags.intersects(KeyFlags::OW));
        let entries: Vec<_> = words.map(|it| (it.index, entry_at(it.index))).collect();
        let first = entries.first()?.0;
        if entries
            .iter()
            .any(|(_, entry)| entry.is_some_and(|it| it.is_cold()))
        {
            // The sizes are not known before these values are fetched. The request asks again then.
            return Some(Self {
                word: None,
                len: 0,
                members: None,
            });
        }
        entries
            .iter()
            .find_map(|(_, entry)| paged_value((*entry)?))?;
        let sets = entries
            .iter()
            .map(|(word, entry)| (*word, entry.and_then(ScoredMembers::of)));
        let sizes = sets.map(|(word, set)| (word, set.map_or(0, ScoredMembers::len)));
        let sizes: Vec<_> = sizes.collect();
        let (word, len) = if spec.traits.intersects(Traits::INTERSECTS) {
            *sizes.iter().min_by_key(|(_, len)| *len)?
        } else {
            // The rule by which the handlers choose.
            let (len, others) = (sizes[0].1, sizes[1..].iter().filter(|(_, len)| *len > 0));
            let all: usize = others.clone().map(|(_, len)| len).sum();
            (len.saturating_mul(others.count()) <= len + all).then_some((first, len))?
        };
        if len > PROBES_MAX {
            return None;
        }
        let entry = entry_at(word);
        let mut members = Vec::new();
        // With a key of another type, the command fails before it looks at any member.
        let is_whole = len == 0 || entry.and_then(paged_value).is_none();
        if let Some(set) = entry.filter(|_| is_whole).and_then(ScoredMembers::of) {
            set.visit(&mut |member, _| {
                members.push(with_text(member, <[u8]>::to_vec));
                true
            });
        }
        Some(Self {
            word: Some(word),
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
        // This includes each set that is not the larger one: a handler may go through that instead.
        if !has_more_pages(self.len + expired, |count| value.page_in(count)) {
            return value.page_in(from);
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
