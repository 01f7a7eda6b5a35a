//! Helpers that the handlers share: finding an index, and the checks before it is used.

use crate::catalog::{Catalog, SharedIndex};
use crate::matching::SLICE;
use crate::schema::Schema;
use dovetail_base::DbIndex;
use dovetail_command::acl::KeyAccess;
use dovetail_command::budget::{Budget, Limits, request_input};
use dovetail_command::module::{may_suspend, state, state_changed};
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_resp::Args;
use dovetail_seam::index::Steps;

/// The version of Redis that made search a part of the server.
pub(super) const SINCE: &str = "8.0.0";

/// The index with this name or alias, for a client that may use it. Counts the use.
pub(super) fn open(
    ctx: &Ctx<'_>,
    name: &[u8],
    missing: fn(&[u8]) -> CmdError,
) -> Result<SharedIndex, CmdError> {
    let index = state::<Catalog>(ctx).borrow().resolve(name);
    let index = index.ok_or_else(|| missing(name))?;
    check_use(ctx, index.borrow().schema())?;
    index.borrow_mut().count_use(ctx.now.monotonic);
    Ok(index)
}

/// Refuses a client that may not query an index with this schema.
pub(super) fn check_use(ctx: &Ctx<'_>, schema: &Schema) -> Outcome {
    if ctx.db != DbIndex(0) && !ctx.replays_records() {
        return Err(CmdError::fixed("Cannot use an index on db != 0"));
    }
    check_acl(ctx, schema, KeyAccess::READ)
}

/// Refuses a user who lacks `access` to any key with the prefixes of `schema`.
pub(super) fn check_acl(ctx: &Ctx<'_>, schema: &Schema, access: KeyAccess) -> Outcome {
    let is_allowed = ctx.may_use_keys(DbIndex(0), |rules| {
        schema
            .prefixes
            .iter()
            .all(|prefix| rules.allows_prefix(prefix, access))
    });
    if !is_allowed {
        return Err(CmdError::fixed(
            "NOPERM User does not have the required permissions to query the index",
        ));
    }
    Ok(())
}

/// Refuses a user who lacks `access` to a dictionary. The rules for keys apply to its name.
pub(super) fn check_dictionary(ctx: &Ctx<'_>, name: &[u8], access: KeyAccess) -> Outcome {
    let is_allowed = ctx.may_use_keys(DbIndex(0), |rules| rules.allows_key(name, access));
    if !is_allowed {
        return Err(CmdError::fixed(
            "NOPERM No permissions to access a dictionary",
        ));
    }
    Ok(())
}

/// The budget for the memory that the query `args` keeps between its slices, and for the steps of its start.
pub(super) fn query_budget(ctx: &Ctx<'_>, args: &Args<'_>) -> Budget {
    let budget = ctx.pooled_budget();
    budget.add_input(request_input(args));
    budget
}

/// The error of queries for an index that does not exist.
pub(super) fn no_such_index(name: &[u8]) -> CmdError {
    CmdError::Bytes([name, b": no such index"].concat().into())
}

/// The error of most other commands for an index that does not exist.
pub(super) const UNKNOWN_INDEX: CmdError = CmdError::fixed("Unknown index name");
/// The same error as FT.SPELLCHECK and FT.TAGVALS spell it.
pub(super) const UNKNOWN_INDEX_CAPITAL: CmdError = CmdError::fixed("Unknown Index name");

/// Reports a change of a definition or a dictionary, so that snapshots, the AOF and the replicas get it. The catalog
/// and its indexes must not be borrowed.
pub(super) fn definitions_changed(ctx: &mut Ctx<'_>) {
    state::<Catalog>(ctx).borrow_mut().note_change(ctx.keyspace);
    state_changed(ctx);
}

/// The steps of this time slice for a query of `index`. A request that cannot be suspended, as in a script, fails when
/// they are used up. It gets those of a command, and a few passes over the data.
pub(super) fn slice_steps(ctx: &mut Ctx<'_>, index: &SharedIndex) -> Steps {
    if may_suspend(ctx) {
        return state::<Catalog>(ctx).borrow().slice.unwrap_or(SLICE);
    }
    let index = index.borrow();
    let memory = ctx.host.used_memory();
    let allowance = index.passes_steps(ctx.keyspace) + Limits::of_input(memory).steps;
    Steps(ctx.limits().steps.saturating_add(allowance))
}
