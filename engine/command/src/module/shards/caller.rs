//! Whose ACL rules apply to an internal command: those of the node that sends it, and those of that node's client.
//!
//! Shape: for a client that may not use all keys, the arguments of the command begin with `FOR rules`. The shard checks
//! these rules in the same places as those of its own clients.

use crate::options::is;
use crate::{CmdError, Ctx, Outcome, module};
use dovetail_base::DbIndex;
use dovetail_resp::Args;

/// The first arguments of the internal command `name`, which this node sends for its client. The command uses the database `db`.
#[must_use]
pub fn on_behalf(ctx: &Ctx<'_>, name: &str, db: DbIndex) -> Vec<Vec<u8>> {
    let mut argv = vec![name.into()];
    if let Some(rules) = ctx
        .user()
        .and_then(|user| user.delegated_rules(ctx.command, db))
    {
        argv.extend([b"FOR".into(), rules]);
    }
    argv
}

/// Runs `handler` for another node, with the rules of that node's client. The handler gets the position of the first
/// argument after those of [`on_behalf`].
///
/// # Errors
/// Those of [`refuse_all_but_nodes`] and of the handler, and when the rules are malformed.
pub fn run_for_node(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    handler: impl FnOnce(&mut Ctx<'_>, &Args<'_>, usize) -> Outcome,
) -> Outcome {
    refuse_all_but_nodes(ctx)?;
    if !is(args.get(1), "FOR") {
        return handler(ctx, args, 1);
    }

    let rules = ctx.acl.parse_delegated(args.get(2));
    if rules.is_none() || args.len() <= 3 {
        return Err(CmdError::Syntax);
    }

    ctx.acl.delegated = rules;
    let outcome = handler(ctx, args, 3);
    ctx.acl.delegated = None;
    outcome
}

/// Refuses an internal command unless it may come from another node. The caller says which rules its client has, so it
/// must be trusted like a replica, which may read all data.
///
/// # Errors
/// Outside of a cluster, in a transaction or a script, and for a user who may not run PSYNC.
pub fn refuse_all_but_nodes(ctx: &mut Ctx<'_>) -> Outcome {
    if !ctx.server.is_cluster_node() || !module::may_suspend(ctx) {
        return Err(CmdError::fixed(
            "ERR only the nodes of a cluster send this command",
        ));
    }

    let psync = ctx.commands.find_full(b"psync");
    let is_trusted = ctx
        .user()
        .is_none_or(|user| psync.is_some_and(|psync| user.may_run(psync)));
    if !is_trusted {
        return Err(CmdError::fixed(
            "NOPERM only a user who may run PSYNC can act as a node of the cluster; see masteruser",
        ));
    }
    Ok(())
}
