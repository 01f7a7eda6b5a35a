//! Refuses a command that would join a paged string which does not fit into memory.
//!
//! The bytes of the cold pages do not tell: a sparse bitmap of 500 MB can have a single page, or none.

use super::fetch::needs_value;
use crate::ctx::ServerCtx;
use dovetail_command::keys::find_key;
use dovetail_command::spec::Traits;
use dovetail_command::{CmdError, CommandId, Group};
use dovetail_dataset::keyspace::cold::paged_value;
use dovetail_dataset::value::Value;
use dovetail_resp::Args;

/// Checks the strings of a command whose row has no plan for pages, so that its handler needs them in one piece.
///
/// # Errors
/// When they do not fit into memory together. A change that was accepted once is never refused.
pub(super) fn check_joined_strings(
    ctx: &ServerCtx<'_>,
    command: CommandId,
    args: &Args<'_>,
) -> Result<(), CmdError> {
    let Some(tier) = ctx.keyspace.tier().filter(|tier| tier.has_split_strings()) else {
        return Ok(());
    };
    let row = ctx.commands.row(command);
    let reads_strings = matches!(
        row.spec.group,
        Group::String | Group::Bitmap | Group::Hyperloglog | Group::Transactions
    );
    let joins = row.spec.pages.is_none() && !row.spec.traits.intersects(Traits::IGNORES_VALUES);
    if !reads_strings || !joins || ctx.replays_records() {
        return Ok(());
    }

    // A key may be named more than once.
    let mut lens = Vec::new();
    let _invalid = find_key(row.spec, args, |key_arg| {
        let name = args.get(key_arg.index);
        if needs_value(row, key_arg.flags, args)
            && let Some(entry) = ctx.keyspace.peek_db(ctx.db).peek(&ctx.keyspace.key(name))
            && let Some(Value::PagedString(text)) = paged_value(entry)
        {
            lens.push((name, text.len() as u64));
        }
        false
    });
    lens.sort();
    lens.dedup();

    let bytes: u64 = lens.iter().map(|(_, len)| len).sum();
    if tier.ensure_fits(bytes).is_ok() {
        return Ok(());
    }
    Err(CmdError::text(format!(
        "OOM this command needs {} MB of strings in memory at once, which is more than 'maxmemory'. Use GETRANGE to read them in parts",
        bytes >> 20
    )))
}
