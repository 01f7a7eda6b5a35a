//! Commands for elements with expire times: the fields of hashes and the members of sets.
//!
//! `HEXPIRE` and related commands exist for both types, with different names and keywords, which [`Family`] holds.
//! The shared handlers are here; the hash and set commands only refer to them.
//! Source: the behaviour of Redis 8.8 for hashes. Sets do the same.

mod expire;
mod list;
mod write;

pub use expire::{expire, persist, reply_expire_times};
pub use list::{ElementList, ListSyntax, unknown_argument};
pub use write::add_with_ttl;

use super::collections::{propagate_list, remove_emptied};
use super::expire::Unit;
use super::options::{integer, parse_positive};
use super::{CmdError, Ctx, Options};
use crate::refuse;
use dovetail_aof::write::OPTIONAL_ELEMENTS_MAX;
use dovetail_base::number::Digits;
use dovetail_dataset::keyspace::{Entry, EventClasses, Key};
use dovetail_dataset::value::expiring::{
    EXPIRE_TIME_MAX, Editor, edit, expire_time_of, is_expiring_tag,
};
use dovetail_dataset::value::{Kind, elements_of, hash, kind_of, set};
use dovetail_resp::Args;

/// The differences between the commands for hash fields and those for set members.
#[derive(Debug, PartialEq, Eq)]
pub struct Family {
    /// The type of the value.
    pub kind: Kind,
    /// The keyword before the number of elements: FIELDS or MEMBERS.
    pub keyword: &'static str,
    /// The number of arguments per element in a write command: 2 for a hash field and its value, 1 for a set member.
    pub width: usize,
    /// The class of the notifications.
    pub class: EventClasses,
    /// The names of the keyspace notifications.
    events: Names,
    /// The names of the commands to propagate.
    commands: Commands,
    /// The error for a missing keyword.
    no_keyword: &'static str,
    /// The error when the request has more or fewer elements than it announces.
    mismatch: &'static str,
}

/// One name for each kind of change to elements.
#[derive(Debug, PartialEq, Eq)]
struct Names {
    /// Elements are added or overwritten.
    write: &'static str,
    /// Elements get an expire time.
    expire: &'static str,
    /// Elements lose their expire time.
    persist: &'static str,
    /// Elements are removed.
    remove: &'static str,
}

/// The commands with which changes to existing elements are propagated.
#[derive(Debug, PartialEq, Eq)]
struct Commands {
    expire: &'static str,
    persist: &'static str,
    remove: &'static str,
}

/// The fields of a hash.
pub const FIELDS: &Family = &Family {
    kind: Kind::Hash,
    keyword: "fields",
    width: 2,
    class: EventClasses::HASH,
    events: Names {
        write: "hset",
        expire: "hexpire",
        persist: "hpersist",
        remove: "hdel",
    },
    commands: Commands {
        expire: "HPEXPIREAT",
        persist: "HPERSIST",
        remove: "HDEL",
    },
    no_keyword: "ERR Mandatory argument FIELDS is missing or not at the right position",
    mismatch: "ERR The `numfields` parameter must match the number of arguments",
};

/// The members of a set.
pub const MEMBERS: &Family = &Family {
    kind: Kind::Set,
    keyword: "members",
    width: 1,
    class: EventClasses::SET,
    events: Names {
        write: "sadd",
        expire: "sexpire",
        persist: "spersist",
        remove: "srem",
    },
    commands: Commands {
        expire: "SPEXPIREAT",
        persist: "SPERSIST",
        remove: "SREM",
    },
    no_keyword: "ERR Mandatory argument MEMBERS is missing or not at the right position",
    mismatch: "ERR The `nummembers` parameter must match the number of arguments",
};

/// Parses `FIELDS numfields field ...` or its MEMBERS form, from index `at` on, and returns the elements.
///
/// # Errors
/// When the keyword is missing, or the number is wrong.
pub fn elements_at<'a>(
    family: &Family,
    args: &Args<'a>,
    at: usize,
) -> Result<impl ExactSizeIterator<Item = &'a [u8]> + Clone + use<'a>, CmdError> {
    if !Options::from(args, at).take(family.keyword) {
        return refuse(family.no_keyword);
    }
    let count = args.try_get(at + 1).and_then(parse_positive);
    let count = count.ok_or("ERR Number of fields must be a positive integer")?;

    let elements = args.iter_from(at + 2);
    if elements.len() != count {
        return refuse(family.mismatch);
    }
    Ok(elements)
}

/// Reads the time after an option such as EX. Returns unix milliseconds, which may have passed.
///
/// # Errors
/// When it is missing, not an integer, negative, or too late.
pub fn expire_time_option(
    ctx: &Ctx<'_>,
    options: &mut Options<'_>,
    unit: Unit,
) -> Result<u64, CmdError> {
    let time = options.next().ok_or("ERR missing expire time")?;
    element_expire_time(ctx, time, unit)
}

/// Parses the expire time of an element. Returns unix milliseconds, which may have passed.
///
/// # Errors
/// When it is not an integer, negative, or too late.
fn element_expire_time(ctx: &Ctx<'_>, arg: &[u8], unit: Unit) -> Result<u64, CmdError> {
    let number =
        u64::try_from(integer(arg)?).map_err(|_| "ERR invalid expire time, must be >= 0")?;
    let millis = number.checked_mul(unit.millis);
    let unix_ms = millis.and_then(|millis| millis.checked_add(unit.origin_ms(ctx)));
    unix_ms
        .filter(|unix_ms| *unix_ms <= EXPIRE_TIME_MAX)
        .ok_or_else(|| CmdError::InvalidExpire(ctx.command_name().into()))
}

/// Whether the key exists.
///
/// # Errors
/// When it holds another type.
pub fn has_collection(ctx: &Ctx<'_>, key: &Key<'_>, family: &Family) -> Result<bool, CmdError> {
    Ok(find_collection(ctx, key, family)?.is_some())
}

/// Like [`has_collection`], but returns the collection.
fn find_collection<'c>(
    ctx: &'c Ctx<'_>,
    key: &Key<'_>,
    family: &Family,
) -> Result<Option<Entry<'c>>, CmdError> {
    match ctx.keyspace.peek_db(ctx.db).find(key) {
        Some(entry) if kind_of(entry) != family.kind => Err(CmdError::WrongType),
        entry => Ok(entry),
    }
}

/// The configured size limits of the compact encodings: of a listpack and, for a set, also those of all set
/// encodings.
fn limits_of(ctx: &Ctx<'_>, family: &Family) -> (hash::Limits, Option<set::Limits>) {
    let limits = ctx.keyspace.limits(&ctx.config.encodings);
    match family.kind {
        Kind::Hash => (limits.hash, None),
        _ => (limits.set.of_listpack(), Some(limits.set)),
    }
}

/// Lets `change` edit the collection at `key`. Call [`finish`] afterwards. An intset is first converted to an
/// encoding that can store expire times, so call this only to set an expire time on such a set.
fn edit_elements<R>(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    family: &Family,
    change: impl FnOnce(&mut Editor<'_, '_>, &hash::Limits) -> R,
) -> R {
    let (limits, set_limits) = limits_of(ctx, family);
    let db = ctx.keyspace.db(ctx.db);
    let mut entry = db.edit(key).expect("the caller has found the key");
    if let Some(set_limits) = &set_limits {
        set::prepare_for_expire_times(&mut entry, set_limits);
    }
    edit(&mut entry, |editor| change(editor, &limits))
}

/// Removes those of `elements` from the collection at `key` for which `should_remove` returns true.
/// Call [`finish`] afterwards.
fn remove_where<'a>(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    elements: impl Iterator<Item = &'a [u8]>,
    mut should_remove: impl FnMut(Entry<'_>, &[u8]) -> bool,
) -> Vec<&'a [u8]> {
    let db = ctx.keyspace.db(ctx.db);
    let mut entry = db.edit(key).expect("the caller has found the key");
    let remove = match kind_of(entry.as_ref()) {
        Kind::Hash => hash::remove,
        _ => set::remove,
    };

    let mut removed = Vec::new();
    for element in elements {
        if should_remove(entry.as_ref(), element) && remove(&mut entry, element) {
            removed.push(element);
        }
    }
    removed
}

/// Adds the keyspace notification `event`, which concerns `elements` of the collection at `key`.
pub fn notify<'a>(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    family: &Family,
    event: &'static str,
    elements: impl Iterator<Item = &'a [u8]>,
) {
    ctx.keyspace
        .notify_elements(family.class, event, ctx.db, key.bytes, elements);
}

/// Removes `elements` from the collection at `key`, and notifies which of them existed. Returns their number.
///
/// # Errors
/// When the key holds another type.
pub fn remove<'a>(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    family: &Family,
    elements: impl Iterator<Item = &'a [u8]>,
) -> Result<usize, CmdError> {
    let mut changed = ChangedElements::default();
    if has_collection(ctx, key, family)? {
        changed.removed = remove_where(ctx, key, elements, |_, _| true);
    }
    finish(ctx, key, family, &changed);
    Ok(changed.removed.len())
}

/// The elements that a command has changed.
#[derive(Debug, Default)]
pub struct ChangedElements<'a> {
    /// Elements that have a new expire time.
    pub expiring: Vec<&'a [u8]>,
    /// Their expire time, in unix milliseconds. It must be set if there are such elements.
    pub expire_time: Option<u64>,
    /// Elements that have lost their expire time.
    pub persistent: Vec<&'a [u8]>,
    /// Elements that were removed.
    pub removed: Vec<&'a [u8]>,
}

/// Counts and propagates the changes of a command, adds their notifications, and removes the key if it is empty.
pub fn finish(ctx: &mut Ctx<'_>, key: &Key<'_>, family: &Family, changed: &ChangedElements<'_>) {
    let ChangedElements {
        expiring,
        expire_time,
        persistent,
        removed,
    } = changed;
    if expiring.is_empty() && persistent.is_empty() && removed.is_empty() {
        return;
    }

    let db = ctx.keyspace.db(ctx.db);
    db.changed(key.bytes);
    db.describe_change(key, |edits, entry| {
        edits.wrote(entry, expiring.iter().chain(persistent).copied());
        edits.removed(removed);
    });

    let events = &family.events;
    if !expiring.is_empty() {
        debug_assert!(
            expire_time.is_some(),
            "replicas would remove the expire times"
        );
        record_expire_time(ctx, key, family, expiring, *expire_time);
        notify(ctx, key, family, events.expire, expiring.iter().copied());
    }

    if !persistent.is_empty() {
        record_expire_time(ctx, key, family, persistent, None);
        notify(ctx, key, family, events.persist, persistent.iter().copied());
    }

    if !removed.is_empty() {
        let head = [family.commands.remove.as_bytes(), key.bytes];
        propagate_list(ctx, &head, removed.iter().copied());
        notify(ctx, key, family, events.remove, removed.iter().copied());
        // Remove the key if no element is left in the stored collection.
        let store = ctx.keyspace.peek_db(ctx.db).store();
        if store.find(key.hash, key.bytes).and_then(elements_of) == Some(0) {
            remove_emptied(ctx, key);
        }
    }
}

/// Propagates the new expire time of some elements, or its removal. For set members, the command is optional: a replica
/// that lacks it keeps the members until their deletion is propagated.
fn record_expire_time(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    family: &Family,
    elements: &[&[u8]],
    expire_time: Option<u64>,
) {
    if !ctx.propagation.is_recording() {
        return;
    }

    let Commands {
        expire, persist, ..
    } = family.commands;
    let keyword = family.keyword.to_uppercase();
    let digits = expire_time.map(Digits::of_u64);
    for part in elements.chunks(OPTIONAL_ELEMENTS_MAX) {
        let count = Digits::of_u64(part.len() as u64);
        let name = if digits.is_some() { expire } else { persist };
        let mut argv = vec![name.as_bytes(), key.bytes];
        argv.extend(digits.as_ref().map(Digits::as_bytes));
        argv.extend([keyword.as_bytes(), count.as_bytes()]);
        argv.extend(part);
        match family.kind {
            Kind::Hash => ctx.propagate_as(&argv),
            _ => ctx.propagate_optional(&argv),
        }
    }
}

/// Propagates the expire time of `field`, if it has one, after a write that keeps it but is propagated as HSET.
pub fn record_kept_expire_time(ctx: &mut Ctx<'_>, key: &Key<'_>, field: &[u8]) {
    if !ctx.propagation.is_recording() {
        return;
    }
    let entry = ctx.keyspace.peek_db(ctx.db).peek(key);
    let entry = entry.filter(|entry| is_expiring_tag(entry.tag()));
    if let Some(Some(expire_time)) = entry.and_then(|entry| expire_time_of(entry, field)) {
        record_expire_time(ctx, key, FIELDS, &[field], Some(expire_time));
    }
}
