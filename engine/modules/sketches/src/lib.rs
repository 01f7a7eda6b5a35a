//! Bloom and cuckoo filters, count-min sketches, top-k and t-digests as data types, with their commands.

#![forbid(unsafe_code)]

mod counters;
mod filters;
mod table;

use counters::{count_min, tdigest, top_k};
use dovetail_command::collections::notify_write;
use dovetail_command::options::is;
use dovetail_command::{Ctx, Module};
use dovetail_dataset::keyspace::{EventClasses, ExpireTime, Key};
use dovetail_resp::{Args, Reply};
use dovetail_seam::value_type::ModuleValue;
use filters::{bloom, cuckoo};

/// The module, under the name that clients look for.
pub static MODULE: Module = Module {
    name: "bf",
    version: 80800,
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

/// Stores `value` at `key`, and adds the keyspace notification `event`.
fn put(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    value: Box<dyn ModuleValue>,
    expire_time: ExpireTime,
    event: &'static str,
) {
    let stored = ctx.keyspace.db(ctx.db).put_module(key, value, expire_time);
    notify_write(ctx, key, stored, EventClasses::MODULE, event);
}

/// Whether the arguments from the index `from` on are all options, none of them twice. `known` has each keyword with the number of
/// its values. Redis ignores other arguments and propagates them, so a replayed command always passes.
fn has_only_options(ctx: &Ctx<'_>, args: &Args<'_>, from: usize, known: &[(&str, usize)]) -> bool {
    let mut unused = known.to_vec();
    let mut at = from;
    while let Some(arg) = args.try_get(at) {
        let Some(index) = unused.iter().position(|(keyword, _)| is(arg, keyword)) else {
            return ctx.replays_records();
        };
        at += 1 + unused.swap_remove(index).1;
    }
    true
}

/// Writes `fields` of an INFO command, without the header of the map. The names are simple strings.
fn reply_fields(reply: &mut Reply<'_>, fields: &[(&str, u64)]) {
    for (name, number) in fields {
        reply.simple(name);
        reply.integer(number.cast_signed());
    }
}
