//! Bloom and cuckoo filters: probabilistic sets that may give false positives, and need few bits for each item.
//!
//! A filter is a list of tables. When the newest table is full, the filter adds another one. Snapshots hold the tables
//! as they are in memory, so all sizes, hashes and the order of all steps are exactly those of Redis and Valkey.

mod adding;
pub(crate) mod bloom;
mod chunks;
pub(crate) mod cuckoo;
mod fields;
mod stored;
mod tables;
#[cfg(test)]
mod testing;

use dovetail_command::collections::{notify_key_miss, read};
use dovetail_command::options::is;
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_dataset::keyspace::Entry;
use dovetail_resp::{Args, Reply};

const NOT_FOUND: CmdError = CmdError::Conflict("ERR not found");
const EXISTS: CmdError = CmdError::Conflict("ERR item exists");
const BAD_CAPACITY: CmdError = CmdError::fixed("Bad capacity");
const UNKNOWN_ARGUMENT: CmdError = CmdError::fixed("Unknown argument received");

/// Calls `found` to reply from the value of the key at argument 1. A missing key is an error.
fn read_existing(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    found: &mut dyn FnMut(Entry<'_>, &mut Reply<'_>) -> Outcome,
) -> Outcome {
    let mut result = Ok(());
    read(ctx, args, |_| result = Err(NOT_FOUND), found).and(result)
}

/// Calls `answer` to reply from the value of the key at argument 1, or from `None` if the key does not exist.
#[inline]
fn read_any(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    answer: impl FnOnce(Option<Entry<'_>>, &mut Reply<'_>) -> Outcome,
) -> Outcome {
    let key = ctx.key(args.get(1));
    let entry = ctx.keyspace.peek_db(ctx.db).read(&key);
    answer(entry, &mut ctx.reply)?;
    if entry.is_none() {
        notify_key_miss(ctx, &key);
    }
    Ok(())
}

/// Fails unless a client's `arg` is one of the `keywords`. Redis looks only at the first letters, and so takes the item `ivan` for
/// ITEMS. It propagates such a command as it is, so a replayed one always passes.
fn check_keyword(ctx: &Ctx<'_>, arg: &[u8], keywords: &[&str]) -> Outcome {
    if keywords.iter().any(|keyword| is(arg, keyword)) || ctx.replays_records() {
        Ok(())
    } else {
        Err(UNKNOWN_ARGUMENT)
    }
}
