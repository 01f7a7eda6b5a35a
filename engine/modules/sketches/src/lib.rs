//! Bloom and cuckoo filters, count-min sketches, top-k and t-digests as data types, with their commands.

#![forbid(unsafe_code)]

mod counters;
mod filters;
mod table;

use counters::{count_min, tdigest, top_k};
use dovetail_command::collections::notify_write;
use dovetail_command::{Ctx, Module};
use dovetail_dataset::keyspace::{EventClasses, ExpireTime, Key};
use dovetail_resp::Reply;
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

/// Writes `fields` of an INFO command, without the header of the map. The names are simple strings.
fn reply_fields(reply: &mut Reply<'_>, fields: &[(&str, u64)]) {
    for (name, number) in fields {
        reply.simple(name);
        reply.integer(number.cast_signed());
    }
}
