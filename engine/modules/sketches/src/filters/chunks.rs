//! Filters as chunks, the form that SCANDUMP returns and LOADCHUNK takes.
//!
//! Each chunk has a cursor. The header has the cursor 1. All other chunks are parts of one table; their cursor is 1
//! plus the number of bytes in all tables up to the end of the chunk.

use super::stored::{Filter, Open, put, store};
use super::tables::{TOO_MANY_TABLES, Tables};
use crate::table::Limit;
use dovetail_base::number::Digits;
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_dataset::keyspace::Key;
use dovetail_resp::Reply;
use dovetail_seam::value_type::{Position, Rebuilt};

/// The cursor of the header.
pub(super) const HEADER: i64 = 1;
/// The maximum size of a chunk in a reply of SCANDUMP.
const SCANNED_BYTES_MAX: usize = 16 << 20;
/// The maximum size of a chunk in a rewritten AOF or a slot migration. Clients are served between two of them.
const REBUILT_BYTES_MAX: usize = 256 << 10;

/// The reason why a chunk does not fit into the tables of a filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Misplaced {
    /// The cursor is lower than the length of the chunk.
    LowCursor,
    /// The chunk begins outside of all tables.
    Outside,
    /// The chunk ends after the table in which it begins.
    TooLong,
}

/// Finds byte `offset` of all tables together. Returns the index of its table, and its offset in that table.
fn locate(tables: &Tables, mut offset: usize) -> Option<(usize, usize)> {
    for (index, table) in tables.iter().enumerate() {
        if offset < table.len() {
            return Some((index, offset));
        }
        offset -= table.len();
    }
    None
}

/// The chunk of at most `len_max` bytes that begins at byte `offset` of all tables together.
fn chunk_at(tables: &Tables, offset: usize, len_max: usize) -> Option<&[u8]> {
    let (index, start) = locate(tables, offset)?;
    tables[index][start..].chunks(len_max).next()
}

/// Replies to SCANDUMP with the chunk that follows `cursor`. Returns false, without a reply, if no chunk follows.
pub(super) fn reply_next(filter: &impl Filter, cursor: i64, reply: &mut Reply<'_>) -> bool {
    let mut reply_pair = |cursor, chunk: &[u8]| {
        reply.array(2);
        reply.count(cursor);
        reply.bulk(chunk);
    };
    match usize::try_from(cursor) {
        Ok(0) => reply_pair(1, &filter.header()),
        Ok(cursor) => match chunk_at(filter.tables(), cursor - 1, SCANNED_BYTES_MAX) {
            Some(chunk) => reply_pair(cursor + chunk.len(), chunk),
            None => return false,
        },
        Err(_) => return false,
    }
    true
}

/// Passes `out` the next LOADCHUNK command that builds `filter`. The first number of the `Position` is the cursor of
/// the previous chunk, or 0 at the start, as in SCANDUMP.
pub(super) fn rebuild<F: Filter>(
    filter: &F,
    key: &[u8],
    Position(cursor, _): Position,
    out: &mut dyn FnMut(&[&[u8]]),
) -> Rebuilt {
    if cursor == 0 {
        out(&[F::LOADCHUNK, key, b"1", &filter.header()]);
        return Rebuilt::Until(Position(1, 0));
    }
    let Some(chunk) = chunk_at(filter.tables(), cursor - 1, REBUILT_BYTES_MAX) else {
        return Rebuilt::Whole;
    };
    let next = cursor + chunk.len();
    let digits = Digits::of_u64(next as u64);
    out(&[F::LOADCHUNK, key, digits.as_bytes(), chunk]);
    Rebuilt::Until(Position(next, 0))
}

/// Copies `chunk` to its place in `tables`. Returns whether that has changed them.
pub(super) fn write(tables: &mut Tables, cursor: i64, chunk: &[u8]) -> Result<bool, Misplaced> {
    let cursor = usize::try_from(cursor).map_err(|_| Misplaced::LowCursor)?;
    let start = cursor.checked_sub(chunk.len());
    let offset = start.ok_or(Misplaced::LowCursor)?.checked_sub(1);
    let found = offset.and_then(|offset| locate(tables, offset));
    let (index, start) = found.ok_or(Misplaced::Outside)?;
    let slot = tables[index].get_mut(start..start + chunk.len());
    let slot = slot.ok_or(Misplaced::TooLong)?;
    let differs = slot != chunk;
    if differs {
        slot.copy_from_slice(chunk);
    }
    Ok(differs)
}

/// The texts in which the LOADCHUNK commands of the two kinds of filters differ.
#[derive(Debug)]
pub(super) struct Loading {
    pub(super) event: &'static str,
    pub(super) bad_header: CmdError,
    pub(super) misplaced: fn(Misplaced) -> CmdError,
}

/// Runs LOADCHUNK: creates the filter at `key` from a header, or copies a chunk into its tables. The header from a
/// client may ask for at most `tables_max` tables.
pub(super) fn load<F: Filter>(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    cursor: i64,
    chunk: &[u8],
    tables_max: usize,
    texts: &Loading,
) -> Outcome {
    if let Some(mut entry) = ctx.keyspace.db(ctx.db).edit(key) {
        let mut filter = Open::<F>::of(&mut entry)?;
        if write(filter.whole().tables_mut(), cursor, chunk).map_err(texts.misplaced)? {
            let replacement = filter.close();
            store(ctx, key, replacement, texts.event);
        }
    } else if cursor == HEADER {
        let (filter, sizes) = F::from_header(chunk).map_err(|_| texts.bad_header.clone())?;
        if sizes.len() > tables_max && !ctx.replays_records() {
            return Err(TOO_MANY_TABLES);
        }
        let filter = filter.with_tables(&sizes, Limit::of_new_filter(ctx))?;
        put(ctx, key, filter.into_value(), texts.event);
    } else {
        return Err(super::NOT_FOUND);
    }

    ctx.reply.ok();
    Ok(())
}
