//! BITOP on strings that can be larger than memory.
//!
//! Shape: the sources are read page by page, side by side, and ranges in which all of them have no pages are skipped. The pages of
//! the result go to the store as soon as memory is short. Like any long BITOP, this runs as a computation, so writes to the sources
//! wait, and the destination changes only at the end.

use super::{BLOCK_BYTES, Operator, combine};
use bytes::Bytes;
use dovetail_command::cold::unreadable;
use dovetail_command::computation::{Steps, StoreWait, compute};
use dovetail_command::paged_strings::page_in_if_short;
use dovetail_command::string_edits::text_of;
use dovetail_command::{CmdError, Ctx, Outcome, refuse};
use dovetail_dataset::keyspace::cold::{
    Built, FrozenString, FrozenStrings, Loaded, StringBuilder, UnreadableString,
};
use dovetail_dataset::value::Value;
use dovetail_dataset::value::string::{PagedString, as_paged, len_of};
use dovetail_resp::Args;
use dovetail_seam::value_type::PageReader;
use std::collections::BTreeMap;

/// The index of the first source among the arguments.
const FIRST_SOURCE: usize = 3;
/// A result may take this many bytes of memory beyond `maxmemory`.
const EXCESS_BYTES_MAX: usize = 4 << 20;
/// Short sources are brought into memory if a request has at most this many.
const KEPT_SOURCES_MAX: usize = 4;
/// A request may read its sources this often before the repetitions count towards its work budget.
const REPEATS: usize = 4;

/// The plan of BITOP.
pub(super) fn pages_of_source(
    args: &Args<'_>,
    _: usize,
    value: &mut Value,
    from: &mut dyn PageReader,
) {
    if let Value::PagedString(text) = value
        && args.len() <= FIRST_SOURCE + KEPT_SOURCES_MAX
    {
        page_in_if_short(text, 0..text.len(), from);
    }
}

/// Computes the result in pages if a source has pages, or if the result may not fit into memory. Otherwise returns `None`.
#[inline(never)]
pub(super) fn combine_if_large(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    operator: Operator,
) -> Result<Option<PagedString>, CmdError> {
    let Some(tier) = ctx.keyspace.tier().cloned() else {
        return Ok(None);
    };

    let mut len = 0;
    let mut has_pages = false;
    for name in args.iter_from(FIRST_SOURCE) {
        let entry = ctx.keyspace.peek_db(ctx.db).peek(&ctx.keyspace.key(name));
        len = len.max(entry.and_then(len_of).unwrap_or(0));
        has_pages |= entry.and_then(as_paged).is_some();
    }

    // The choice does not depend on the free memory, because it must be the same when the request runs again for its result.
    let may_spill = ctx.config.memory.maxmemory.bytes > 0 && tier.configured_page_bytes().is_some();
    let may_not_fit = may_spill && len > EXCESS_BYTES_MAX;
    if !has_pages && !may_not_fit {
        return Ok(None);
    }

    let sources = Sources::freeze(ctx, args)?;
    let lacking = usize::try_from(ctx.excess_memory_after(len as u64)).unwrap_or(usize::MAX);
    let hot_bytes_max = match lacking {
        0 => usize::MAX,
        _ => len.saturating_sub(lacking) + EXCESS_BYTES_MAX,
    };
    let steps = PagedCombination {
        operator,
        input: FrozenStrings::new(&tier, sources.frozen),
        indexes: sources.indexes,
        result: StringBuilder::new(&tier, len, hot_bytes_max),
        offset: 0,
        len,
        may_wait: false,
        may_refuse: !ctx.replays_records(),
        failure: None,
    };

    let done = compute(ctx, args, FIRST_SOURCE..args.len(), sources.plain, steps)?;
    match done.failure {
        None => Ok(Some(done.result.finish())),
        Some(Failure::Unreadable(UnreadableString { index, error })) => {
            let position = done.indexes.iter().position(|used| *used == index);
            let name = args.get(FIRST_SOURCE + position.unwrap_or(0));
            Err(unreadable(name, &error))
        }
        Some(Failure::NoRoom) => refuse(
            "OOM the result of BITOP does not fit into 'maxmemory', and the cold store takes no more pages. Raise 'tiered-max-disk' or free some disk space",
        ),
    }
}

/// Propagates a SET of `text` to the key `name`. All clients wait while its cold pages are read.
pub(super) fn propagate_as_set(ctx: &mut Ctx<'_>, name: &[u8], text: &PagedString) -> Outcome {
    let Some(tier) = ctx
        .keyspace
        .tier()
        .filter(|_| ctx.propagation.is_recording())
    else {
        return Ok(());
    };
    if tier.ensure_fits(text.len() as u64).is_err() && !ctx.replays_records() {
        return refuse(
            "OOM the AOF and the replicas need the whole result of this BITOP, which is larger than 'maxmemory'. Use AND, OR, XOR and NOT instead",
        );
    }

    let bytes = tier
        .read_string(text)
        .map_err(|error| unreadable(name, &error))?;
    ctx.propagate_as(&[b"SET", name, &bytes]);
    Ok(())
}

/// The sources of one request.
#[derive(Default)]
struct Sources {
    /// Each source once, however often the request names it.
    frozen: Vec<FrozenString>,
    /// For each argument, its index in `frozen`.
    indexes: Vec<usize>,
    /// For each argument, its bytes; none if it has pages.
    plain: Vec<Bytes>,
}

impl Sources {
    /// Reads the source keys. A missing key counts as an empty string.
    fn freeze(ctx: &Ctx<'_>, args: &Args<'_>) -> Result<Self, CmdError> {
        let db = ctx.keyspace.peek_db(ctx.db);
        let mut sources = Self::default();
        let mut first_positions = BTreeMap::new();
        let mut distinct_bytes = 0;
        let mut read_bytes = 0;

        for (position, name) in args.iter_from(FIRST_SOURCE).enumerate() {
            let entry = db.read(&ctx.keyspace.key(name));
            let len = entry.and_then(len_of).unwrap_or(0);
            read_bytes += len;

            let first = *first_positions.entry(name).or_insert(position);
            if first < position {
                sources.indexes.push(sources.indexes[first]);
                sources.plain.push(sources.plain[first].clone());
                continue;
            }

            let mut plain = Bytes::new();
            let frozen = if let Some(text) = entry.and_then(as_paged) {
                FrozenString::of_pages(text, 0..len)
            } else {
                if let Some(entry) = entry {
                    plain = text_of(entry)?.to_bytes();
                }
                FrozenString::of_bytes(plain.clone())
            };
            distinct_bytes += len;
            sources.indexes.push(sources.frozen.len());
            sources.frozen.push(frozen);
            sources.plain.push(plain);
        }

        if read_bytes / REPEATS > distinct_bytes {
            ctx.check_work_budget(args, (read_bytes / REPEATS) as u64)?;
        }
        Ok(sources)
    }
}

/// Why a combination has ended early.
#[derive(Debug)]
enum Failure {
    Unreadable(UnreadableString),
    NoRoom,
}

/// The state of a BITOP between its steps.
#[derive(Debug)]
struct PagedCombination {
    operator: Operator,
    input: FrozenStrings,
    /// See [`Sources::indexes`].
    indexes: Vec<usize>,
    result: StringBuilder,
    /// The result is complete up to this offset.
    offset: usize,
    len: usize,
    may_wait: bool,
    /// False for a replayed change, which was accepted once already.
    may_refuse: bool,
    failure: Option<Failure>,
}

impl PagedCombination {
    /// Works until the result is complete, the slice is over, or the disk is needed.
    fn run_slice(&mut self) -> Result<(), Failure> {
        let mut block = [0; BLOCK_BYTES];
        self.input.begin_slice(self.may_wait);

        while self.offset < self.len {
            match self.result.make_room(self.may_wait) {
                Built::Waiting => break,
                Built::Overfull if self.may_refuse => return Err(Failure::NoRoom),
                Built::Ready | Built::Overfull => {}
            }
            match self.input.load(self.offset).map_err(Failure::Unreadable)? {
                Loaded::Until(end) => self.combine_block(end.min(self.len), &mut block),
                Loaded::Paused(_) => break,
            }
        }
        Ok(())
    }

    /// Computes the next block of the result. The sources are in memory up to the offset `loaded_end`.
    fn combine_block(&mut self, loaded_end: usize, block: &mut [u8; BLOCK_BYTES]) {
        let range = self.offset..loaded_end.min(self.offset + BLOCK_BYTES);
        let part_of = |index: &usize| self.input.bytes_at(*index, range.clone());
        let parts: Vec<_> = self.indexes.iter().map(part_of).collect();

        // Only NOT sets a bit that no source has.
        let mut work = parts.len();
        if self.operator != Operator::Not && parts.iter().all(|part| part.is_empty()) {
            self.offset = loaded_end;
        } else {
            let block = &mut block[..range.len()];
            combine(self.operator, &parts, 0, block);
            self.result.write(range.start, block);
            self.offset = range.end;
            work *= block.len();
        }
        self.input.spend(work);
    }
}

impl Steps for PagedCombination {
    fn advance(&mut self, _: &[Bytes]) -> bool {
        if self.awaited().is_none() {
            self.failure = self.run_slice().err();
        }
        self.offset == self.len || self.failure.is_some()
    }

    fn input_bytes(&self, _: &[Bytes]) -> usize {
        self.input.total_len()
    }

    fn allow_waiting(&mut self) {
        self.may_wait = true;
    }

    fn awaited(&self) -> Option<StoreWait> {
        if !self.may_wait {
            return None;
        }
        match self.input.awaited_read() {
            Some(handle) => Some(StoreWait::Read(handle)),
            None => self.result.is_waiting().then_some(StoreWait::Room),
        }
    }
}
