//! Bloom and cuckoo filters, count-min sketches, top-k and t-digests as types of values, with their commands.

#![forbid(unsafe_code)]

mod counters;
mod filters;
mod hash;
mod table;
#[cfg(test)]
mod testing;

use counters::{count_min, tdigest, top_k};
use dovetail_context::{CmdError, Ctx, Module};
use filters::{bloom, cuckoo};

/// The module, under the name that clients look for.
pub static MODULE: Module = Module {
    name: "bf",
    version: 80200,
    types: &[
        &bloom::REDIS_TYPE,
        &bloom::VALKEY_TYPE,
        &cuckoo::TYPE,
        &count_min::TYPE,
        &top_k::TYPE,
        &tdigest::TYPE,
    ],
    families: &[
        bloom::SPECS,
        cuckoo::SPECS,
        count_min::SPECS,
        top_k::SPECS,
        tdigest::SPECS,
    ],
    state: None,
};

/// The error for a wrong number of arguments of the running command.
fn wrong_arity(ctx: &Ctx<'_>) -> CmdError {
    CmdError::Arity(ctx.command_name().into())
}
