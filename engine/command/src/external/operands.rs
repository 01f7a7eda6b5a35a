//! Finds the pages that a union, an intersection or a difference needs if it runs in memory.
//!
//! An intersection or a difference iterates over one set, the *probe set*, and looks up its members in the others.

use crate::keys::keys_of;
use crate::spec::Traits;
use crate::{CommandInfo, KeyFlags};
use dovetail_base::DbIndex;
use dovetail_dataset::keyspace::cold::external::Membership;
use dovetail_dataset::keyspace::cold::{TieredKeyspace, has_more_pages, paged_value};
use dovetail_dataset::keyspace::{Entry, Keyspace};
use dovetail_dataset::value::expiring::hidden_len;
use dovetail_dataset::value::scored_members::ScoredMembers;
use dovetail_dataset::value::{Value, with_text};
use dovetail_resp::Args;
use dovetail_seam::value_type::{Draft, Page, PageReader};

/// A command that looks up more members needs all pages.
const PROBES_MAX: usize = 16_384;
/// A command that needs all pages runs in memory only if no more bytes are cold. Its result takes several times as much.
const WHOLE_BYTES_MAX: u64 = 8 << 20;

/// An input set of a command.
#[derive(Clone, Copy, Debug)]
struct Operand {
    /// The index of its key among the arguments.
    key_index: usize,
    len: usize,
}

/// Which members of its operands a command looks at.
#[derive(Clone, Copy, Debug)]
enum Access {
    /// The lengths are not known before some values are fetched. The request asks again then.
    Unknown,
    All,
    /// Those of this probe set.
    Probes(Operand),
}

/// The input sets of a union, an intersection or a difference, some of which have cold pages.
#[derive(Debug)]
pub struct Operands<'a> {
    db: DbIndex,
    args: Args<'a>,
    sets: Vec<Operand>,
    access: Access,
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

/// Adds up the bytes of pages, until it has seen enough pages or too many bytes.
struct ByteCount {
    pages_left: usize,
    bytes: u64,
    limit: u64,
}

impl PageReader for ByteCount {
    fn read(&mut self, page: &Page) -> Option<Vec<u8>> {
        if !self.is_full() {
            self.pages_left -= 1;
            self.bytes += page.bytes() as u64;
        }
        None
    }

    fn is_full(&self) -> bool {
        self.pages_left == 0 || self.bytes > self.limit
    }
}

/// Counts the pages that a reader does not return.
struct Missing<'r> {
    from: &'r mut dyn PageReader,
    pages: usize,
}

impl PageReader for Missing<'_> {
    fn read(&mut self, page: &Page) -> Option<Vec<u8>> {
        self.read_with_draft(page).map(|(bytes, _)| bytes)
    }

    fn read_with_draft(&mut self, page: &Page) -> Option<(Vec<u8>, Option<Draft>)> {
        let read = self.from.read_with_draft(page);
        self.pages += usize::from(read.is_none());
        read
    }

    fn is_full(&self) -> bool {
        self.from.is_full()
    }
}

impl<'a> Operands<'a> {
    /// The operation of the command of `spec`. `None` unless it combines sets.
    #[must_use]
    pub fn membership_of(spec: &CommandInfo) -> Option<Membership> {
        let operations = [
            (Traits::UNITES, Membership::Any),
            (Traits::INTERSECTS, Membership::All),
            (Traits::SUBTRACTS, Membership::OnlyFirst),
        ];
        let mut found = operations.into_iter();
        found.find_map(|(has, membership)| spec.traits.intersects(has).then_some(membership))
    }

    /// The operands of a request for the command of `spec`, which computes `membership`.
    #[must_use]
    pub fn of_request(
        keyspace: &Keyspace,
        db: DbIndex,
        spec: &CommandInfo,
        args: &Args<'a>,
        membership: Membership,
    ) -> Option<Self> {
        // The inputs are all keys but the destination, which is only overwritten.
        let keys = keys_of(spec, args).ok()?;
        let inputs = keys
            .iter()
            .filter(|key| !key.flags.intersects(KeyFlags::OW));
        Self::new(keyspace, db, args, inputs.map(|key| key.index), membership)
    }

    /// The sets whose keys have the indexes `keys` in `args`. `None` if none has cold pages.
    pub(super) fn new(
        keyspace: &Keyspace,
        db: DbIndex,
        args: &Args<'a>,
        keys: impl Iterator<Item = usize> + Clone,
        membership: Membership,
    ) -> Option<Self> {
        let mut operands = Self {
            db,
            args: *args,
            sets: Vec::new(),
            access: Access::Unknown,
        };
        let entry_at = |key_index| {
            keyspace
                .peek_db(db)
                .peek(&keyspace.key(args.get(key_index)))
        };
        let entries = keys.clone().filter_map(entry_at);
        if !entries.clone().any(|entry| paged_value(entry).is_some()) {
            return None;
        }
        if entries.clone().any(|entry| entry.is_cold()) {
            return Some(operands);
        }

        for key_index in keys {
            let set = entry_at(key_index).and_then(ScoredMembers::of);
            let len = set.map_or(0, ScoredMembers::len);
            operands.sets.push(Operand { key_index, len });
        }

        // This must be the set that the handler chooses.
        let probe_set = match membership {
            Membership::Any => None,
            Membership::All => operands.sets.iter().copied().min_by_key(|set| set.len),
            Membership::OnlyFirst => probe_set_of_difference(&operands.sets),
        };
        operands.access = match probe_set {
            Some(set) if set.len <= PROBES_MAX => Access::Probes(set),
            _ => Access::All,
        };
        Some(operands)
    }

    /// The indexes of the keys, with the shortest set first.
    pub(super) fn by_len(&self) -> Vec<usize> {
        let mut sets = self.sets.clone();
        sets.sort_by_key(|set| set.len);
        sets.iter().map(|set| set.key_index).collect()
    }

    fn entry<'k>(&self, keyspace: &'k Keyspace, set: Operand) -> Option<Entry<'k>> {
        let key = keyspace.key(self.args.get(set.key_index));
        keyspace.peek_db(self.db).peek(&key)
    }

    /// Calls `with` with the value of `set`, if that has cold pages.
    fn with_paged(&self, keyspace: &mut Keyspace, set: Operand, with: impl FnOnce(&mut Value)) {
        let key = keyspace.key(self.args.get(set.key_index));
        // A key that has expired, or has another type, has no length.
        if set.len > 0
            && let Some(mut tiering) = TieredKeyspace::of(keyspace)
            && let Some(value) = tiering.paged_value(self.db, &key)
        {
            with(value);
        }
    }

    /// Estimates whether the command needs too many cold pages to run in memory. Nothing is read.
    pub fn need_too_many_pages(&self, keyspace: &mut Keyspace) -> bool {
        let work_bytes = keyspace.tier().map_or(u64::MAX, |tier| tier.work_bytes());
        let (pages_per_set, limit) = match self.access {
            Access::Unknown => return false,
            Access::All if work_bytes == u64::MAX => return false,
            Access::All => (usize::MAX, work_bytes.min(WHOLE_BYTES_MAX)),
            Access::Probes(probe_set) => (probe_set.len, work_bytes),
        };

        let mut count = ByteCount {
            pages_left: 0,
            bytes: 0,
            limit,
        };
        for &set in &self.sets {
            count.pages_left = pages_per_set;
            self.with_paged(keyspace, set, |value| value.page_in(&mut count));
        }
        count.bytes > limit
    }

    /// Pages in what the command needs to run in memory. Returns the index of the last key that still lacks pages.
    pub fn page_in(&self, keyspace: &mut Keyspace, from: &mut dyn PageReader) -> Option<usize> {
        let from = &mut Missing { from, pages: 0 };

        // The probe set comes first, because its members name the pages of the other sets.
        let mut probes = None;
        if let Access::Probes(probe_set) = self.access {
            self.with_paged(keyspace, probe_set, |value| value.page_in(from));
            probes = self.members_of(keyspace, probe_set);
            if probes.is_none() {
                return Some(probe_set.key_index);
            }
        }

        let mut lacking = None;
        for &set in &self.sets {
            let missing_before = from.pages;
            let expired = self.entry(keyspace, set).map_or(0, hidden_len);
            self.with_paged(keyspace, set, |value| match &probes {
                Some(members) => page_in_members(value, members, expired, from),
                None => value.page_in(from),
            });

            if from.pages > missing_before {
                lacking = Some(set.key_index);
            }
            if from.is_full() {
                break;
            }
        }
        lacking
    }

    /// The members of `set`. `None` while some of them are cold.
    fn members_of(&self, keyspace: &Keyspace, set: Operand) -> Option<Vec<Vec<u8>>> {
        let mut members = Vec::new();
        // With a key of another type, the command fails before it looks at any member.
        let Some(entry) = self.entry(keyspace, set).filter(|_| set.len > 0) else {
            return Some(members);
        };
        if paged_value(entry).is_some() {
            return None;
        }

        ScoredMembers::of(entry)?.visit(&mut |member, _| {
            members.push(with_text(member, <[u8]>::to_vec));
            true
        });
        Some(members)
    }
}

/// Pages in the places of `members` in a set that still stores this many `expired` members.
fn page_in_members(
    value: &mut Value,
    members: &[Vec<u8>],
    expired: usize,
    from: &mut dyn PageReader,
) {
    // If the lookups outnumber the pages, read them all. That includes every set that is no larger
    // than the probe set, which the handler may iterate over instead.
    if !has_more_pages(members.len() + expired, |count| value.page_in(count)) {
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
