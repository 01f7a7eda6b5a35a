//! Takes the optional commands out of a transaction.
//!
//! A replica that refuses one command of a transaction discards all of it. An [`optional`](write::optional) command is a
//! script, so a replica without `EVAL` would lose the data together with it.

use crate::record::peek_record;
use crate::write;
use dovetail_resp::Args;
use std::collections::BTreeMap;

/// The commands that can affect a key without naming it.
const AFFECT_ANY_KEY: [&[u8]; 4] = [b"SELECT", b"SWAPDB", b"FLUSHDB", b"FLUSHALL"];

/// The commands that change only the expire time of a key, on which no optional command depends. Even if that time has
/// passed, a replay keeps the key until it reaches the record that deletes it.
const CHANGE_KEY_TTL: [&[u8]; 2] = [b"PEXPIREAT", b"PERSIST"];

/// Common commands that have values after their first argument, and no more keys. Any argument of another command may
/// be a key.
const WITH_ONE_KEY: &[&[u8]] = &[
    b"APPEND",
    b"DECRBY",
    b"HDEL",
    b"HINCRBY",
    b"HMSET",
    b"HPERSIST",
    b"HPEXPIREAT",
    b"HSET",
    b"HSETEX",
    b"HSETNX",
    b"INCRBY",
    b"LPUSH",
    b"LREM",
    b"LSET",
    b"PFADD",
    b"PUBLISH",
    b"RPUSH",
    b"SADD",
    b"SET",
    b"SETNX",
    b"SREM",
    b"XADD",
    b"ZADD",
    b"ZINCRBY",
    b"ZREM",
];

/// A larger unit is left as it is, because the positions of arguments have only 31 bits.
const UNIT_BYTES_MAX: usize = 1 << 30;

/// Records that are replayed atomically.
#[derive(Debug, Default)]
struct Part {
    bytes: Vec<u8>,
    /// The number of records, without those that only select a database.
    changes: usize,
}

impl Part {
    fn write(&self, out: &mut Vec<u8>) {
        let is_transaction = self.changes > 1;
        if is_transaction {
            write::multi(out);
        }
        out.extend_from_slice(&self.bytes);
        if is_transaction {
            write::exec(out);
        }
    }
}

/// The command that may run on the same key before or after the optional command `name`, with the same result.
fn independent_of(name: &[u8]) -> Option<&'static [u8]> {
    match name {
        b"XIDMPRECORD" => Some(b"XADD"),
        b"SPEXPIREAT" | b"SPERSIST" => Some(b"SADD"),
        _ => None,
    }
}

/// Whether the record `args` has the same result before the optional commands on the `delayed` keys as after them.
fn may_overtake(args: &Args<'_>, delayed: &BTreeMap<Vec<u8>, Option<&[u8]>>) -> bool {
    let is = |name: &[u8]| args.get(0).eq_ignore_ascii_case(name);
    if delayed.is_empty() || CHANGE_KEY_TTL.into_iter().any(is) {
        return true;
    }
    if AFFECT_ANY_KEY.into_iter().any(is) {
        return false;
    }

    let has_one_key = WITH_ONE_KEY.iter().copied().any(is);
    let keys_max = if has_one_key { 1 } else { args.len() };
    let step = if is(b"MSET") { 2 } else { 1 };
    let keys = args.iter_from(1).step_by(step).take(keys_max);
    keys.filter_map(|key| delayed.get(key))
        .all(|allowed| allowed.is_some_and(is))
}

/// Returns the `records` of a unit as two units: first the data, and then the optional commands. Each has its MULTI and
/// EXEC, if it needs them. `None` if this order could change the result, as when a later command renames the key.
#[must_use]
pub fn with_optional_last(records: &[u8]) -> Option<Vec<u8>> {
    if records.len() > UNIT_BYTES_MAX {
        return None;
    }

    let (mut data, mut optional) = (Part::default(), Part::default());
    // The keys of the optional commands so far, each with the command that may overtake all of them.
    let mut delayed = BTreeMap::new();
    let mut spans = Vec::new();
    let mut start = 0;
    while start < records.len() {
        let end = peek_record(records, start, usize::MAX, &mut spans, &mut |_| None)?;
        let args = Args::new(records, &spans, &[]);
        let is = |name: &[u8]| args.get(0).eq_ignore_ascii_case(name);
        // A PING tags the whole transaction, as in a slot migration.
        if is(b"PING") {
            return None;
        }

        let part = if write::is_optional(&args) {
            let (key, independent) = (args.get(3).to_vec(), independent_of(args.get(4)));
            let allowed = delayed.entry(key).or_insert(independent);
            if *allowed != independent {
                *allowed = None;
            }
            &mut optional
        } else if may_overtake(&args, &delayed) {
            &mut data
        } else {
            return None;
        };

        part.bytes.extend_from_slice(&records[start..end]);
        part.changes += usize::from(!is(b"SELECT"));
        start = end;
    }

    let mut out = Vec::with_capacity(records.len());
    data.write(&mut out);
    optional.write(&mut out);
    Some(out)
}
