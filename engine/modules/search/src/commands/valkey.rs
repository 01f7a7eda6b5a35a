//! Replies for client libraries that were written for the search module of Valkey, and cannot read those of Redis.
//!
//! They are known by `CLIENT SETINFO LIB-NAME`, so no other client sees a difference.

use super::common::UNKNOWN_INDEX;
use dovetail_command::spec::Handler;
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_resp::{Args, Protocol};

fn library_begins_with(ctx: &Ctx<'_>, prefix: &[u8]) -> bool {
    let start = ctx.server.library(ctx.conn).get(..prefix.len());
    start.is_some_and(|start| start.eq_ignore_ascii_case(prefix)) && !ctx.server.is_in_script()
}

/// Whether the client is Valkey GLIDE, in any language.
pub(super) fn is_glide(ctx: &Ctx<'_>) -> bool {
    library_begins_with(ctx, b"glide")
}

/// Runs `handler`. GLIDE speaks RESP3, but fails unless the reply has the arrays of RESP2.
pub(super) fn adapt(ctx: &mut Ctx<'_>, args: &Args<'_>, handler: Handler) -> Outcome {
    let protocol = ctx.reply.protocol;
    if ctx.reply.is_resp3() && is_glide(ctx) {
        ctx.reply.protocol = Protocol::Resp2;
    }
    let outcome = handler(ctx, args);
    ctx.reply.protocol = protocol;
    outcome
}

/// The error of FT.INFO for an index that does not exist. Programs for Valkey look for "not found" in it.
pub(super) fn unknown_index(ctx: &Ctx<'_>) -> fn(&[u8]) -> CmdError {
    if is_glide(ctx) || library_begins_with(ctx, b"valkey") {
        |_| CmdError::fixed("Unknown index name: index not found")
    } else {
        |_| UNKNOWN_INDEX
    }
}
