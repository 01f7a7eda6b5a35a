//! HSETEX and SADDEX: writing elements together with their expire time.

use super::{
    ChangedElements, ElementList, FIELDS, Family, ListSyntax, MEMBERS, edit_elements,
    expire_time_option, finish, has_collection, limits_of, notify, record_expire_time,
    record_kept_expire_time, remove_where, unknown_argument,
};
use crate::collections::propagate_list;
use crate::expire::Unit;
use crate::options::is;
use crate::{CmdError, Ctx, Options, Outcome, refuse};
use dovetail_base::number::Digits;
use dovetail_dataset::keyspace::{EventClasses, Key};
use dovetail_dataset::value::expiring::{KeptExpireTime, expire_times_of, is_expiring_tag};
use dovetail_dataset::value::{Kind, hash, kind_of, set};
use dovetail_resp::Args;
use std::collections::BTreeMap;
use std::ops::Range;

/// The option of HSETEX or SADDEX that sets, keeps or removes the expire times of the written elements.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum NewExpireTime {
    /// The expire times are removed.
    #[default]
    None,
    /// KEEPTTL: the elements keep their expire times.
    Kept,
    /// EX, PX, EXAT, PXAT: the elements get this expire time, in unix milliseconds.
    At(u64),
}

/// The options of HSETEX or SADDEX. They may stand before and after the elements.
#[derive(Clone, Copy, Debug, Default)]
struct WriteOptions {
    /// `Some(true)` for XX: the key must exist. `Some(false)` for NX: it must not.
    key: Option<bool>,
    /// `Some(true)` for FXX or MXX: all elements must exist. `Some(false)` for FNX or MNX: none may exist.
    elements: Option<bool>,
    expire_time: Option<NewExpireTime>,
}

const TWO_EXPIRE_TIMES: CmdError =
    CmdError::fixed("ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified");

impl WriteOptions {
    /// Reads the options and the number of elements. Also returns the position of the elements in the request.
    fn read(
        ctx: &Ctx<'_>,
        args: &Args<'_>,
        family: &Family,
    ) -> Result<(Self, Range<usize>), CmdError> {
        let mut found = Self::default();
        let mut options = Options::from(args, 2);
        let mut list = ElementList::new(family, ListSyntax::Write);
        while options.left() > 0 {
            if !list.parse_if_next(ctx, &mut options)? {
                found.read_option(ctx, &mut options, family)?;
            }
        }
        Ok((found, list.finish()?))
    }

    /// Reads one option, with its value if it has one.
    fn read_option(
        &mut self,
        ctx: &Ctx<'_>,
        options: &mut Options<'_>,
        family: &Family,
    ) -> Result<(), CmdError> {
        let arg = options.value()?;
        let unit = Unit::named(arg);
        if unit.is_none() && !is(arg, "keepttl") {
            return self.read_condition(arg, family, ctx.replays_records());
        }

        // Valkey propagates repeated options.
        if self.expire_time.is_some() && !ctx.replays_records() {
            return Err(TWO_EXPIRE_TIMES);
        }
        self.expire_time = Some(match unit {
            Some(unit) => NewExpireTime::At(expire_time_option(ctx, options, unit)?),
            None => NewExpireTime::Kept,
        });
        Ok(())
    }

    /// Reads a condition on the key (NX, XX) or on the elements (FNX, FXX, MNX, MXX).
    fn read_condition(
        &mut self,
        arg: &[u8],
        family: &Family,
        may_repeat: bool,
    ) -> Result<(), CmdError> {
        let (absent, present) = match family.kind {
            Kind::Hash => ("fnx", "fxx"),
            _ => ("mnx", "mxx"),
        };

        if is(arg, absent) || is(arg, present) {
            if self.elements.replace(is(arg, present)).is_some() && !may_repeat {
                return refuse(match family.kind {
                    Kind::Hash => "ERR Only one of FXX or FNX arguments can be specified",
                    _ => "ERR Only one of MXX or MNX arguments can be specified",
                });
            }
        } else if family.kind == Kind::Hash && (is(arg, "nx") || is(arg, "xx")) {
            // Valkey adds NX and XX to HSETEX; Redis does not have them.
            if self.key.replace(is(arg, "xx")).is_some() && !may_repeat {
                return Err(CmdError::Syntax);
            }
        } else {
            return Err(unknown_argument(arg));
        }
        Ok(())
    }
}

/// HSETEX key [NX | XX] [FNX | FXX] [EX seconds | ... | KEEPTTL] FIELDS numfields field value [field value ...]
///
/// Replies: 1 when all elements were written; 0 when a condition does not hold, or when SADDEX has changed nothing. If
/// the expire time has already passed, the elements are removed.
///
/// # Errors
/// When the key holds another type, or an argument is wrong.
pub fn add_with_ttl(ctx: &mut Ctx<'_>, args: &Args<'_>, family: &Family) -> Outcome {
    let (options, position) = WriteOptions::read(ctx, args, family)?;
    let argv = args.iter_from(position.start).take(position.len());
    let key = ctx.key(args.get(1));
    let key_exists = has_collection(ctx, &key, family)?;
    let elements = argv.clone().step_by(family.width);

    let all_are = |wanted| {
        let entry = ctx.keyspace.peek_db(ctx.db).peek(&key);
        let mut old = expire_times_of(entry);
        elements
            .clone()
            .all(|element| old(element).is_some() == wanted)
    };
    let conditions_hold = options.key.is_none_or(|wanted| wanted == key_exists)
        && options.elements.is_none_or(all_are);
    if !conditions_hold {
        ctx.reply.integer(0);
        return Ok(());
    }

    if family.kind == Kind::Hash {
        crate::module::check_fields(ctx, key.bytes, argv.clone())?;
    }

    let expire_time = options.expire_time.unwrap_or_default();
    let is_changed = match expire_time {
        NewExpireTime::At(at) if ctx.keyspace.is_past(at) => {
            ctx.keyspace.stats.expired_elements += (position.len() / family.width) as u64;
            remove_written(ctx, &key, family, key_exists, elements.collect())
        }
        _ => write(ctx, &key, family, key_exists, expire_time, argv),
    };

    // For a hash the reply is always 1: writing a field counts as a change even if its value stays the same.
    ctx.reply
        .integer((is_changed || family.kind == Kind::Hash).into());
    Ok(())
}

/// Handles a write whose expire time has already passed: removes the elements. Returns whether one of them existed.
fn remove_written(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    family: &Family,
    key_exists: bool,
    elements: Vec<&[u8]>,
) -> bool {
    if family.kind == Kind::Hash {
        if !key_exists {
            ctx.notify(EventClasses::NEW, "new", key.bytes);
        }
        notify(
            ctx,
            key,
            family,
            family.events.write,
            elements.iter().copied(),
        );
    }

    let mut changed = ChangedElements::default();
    if key_exists {
        changed.removed = remove_where(ctx, key, elements.iter().copied(), |_, _| true);
    }
    if !changed.removed.is_empty() {
        // Subscribers were told that all fields are set, so they must learn that all are gone.
        if ctx.keyspace.notifies().names_fields(family.class) {
            changed.removed = elements;
        }
        // Propagate and notify the changes, and remove the key if no element is left.
        finish(ctx, key, family, &changed);
        return true;
    }

    // Like Redis, send the notification even if the fields never existed.
    if family.kind == Kind::Hash {
        notify(ctx, key, family, family.events.remove, elements.into_iter());
        if !key_exists {
            ctx.notify(EventClasses::GENERIC, "del", key.bytes);
        }
    }
    false
}

/// Writes the elements. Returns whether anything has changed: always for a hash; for a set, if a member is new or
/// has another expire time.
fn write<'a>(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    family: &Family,
    key_exists: bool,
    expire_time: NewExpireTime,
    argv: impl ExactSizeIterator<Item = &'a [u8]> + Clone,
) -> bool {
    let is_new = !key_exists && create(ctx, key, family, argv.clone());
    let mut is_changed = is_new || family.kind == Kind::Hash;
    let mut made_persistent = Vec::new();
    let has_new_expire_time = matches!(expire_time, NewExpireTime::At(_));
    let is_plain_set = |entry| kind_of(entry) == Kind::Set && !is_expiring_tag(entry.tag());

    let db = ctx.keyspace.peek_db(ctx.db);
    if !is_new && !has_new_expire_time && db.peek(key).is_some_and(is_plain_set) {
        // No member has or gets an expire time, so the set keeps its encoding, as with SADD.
        let (_, set_limits) = limits_of(ctx, family);
        if let Some(mut set) = ctx.keyspace.db(ctx.db).edit(key)
            && let Some(limits) = set_limits
        {
            is_changed = set::add(&mut set, argv.clone(), &limits) > 0;
        }
    } else if is_new && let NewExpireTime::At(at) = expire_time {
        // `create` has already stored the elements: only their expire times remain to be set.
        edit_elements(ctx, key, family, |editor, limits| {
            for element in argv.clone().step_by(family.width) {
                // A repeated element has its expire time already, which can be in the past on a replica.
                if editor.expire_time(element) == Some(None) {
                    editor.set_expire_time(element, Some(at), limits);
                }
            }
        });
    } else if !is_new {
        let changes = set_elements(ctx, key, family, expire_time, argv.clone());
        is_changed |= changes.has_changed;
        made_persistent = changes.made_persistent;
    }
    if !is_changed {
        return false;
    }

    let db = ctx.keyspace.db(ctx.db);
    db.changed(key.bytes);
    db.describe_change(key, |edits, entry| {
        edits.wrote(entry, argv.clone().step_by(family.width))
    });
    if ctx.propagation.is_recording() {
        match family.kind {
            Kind::Hash if argv.len() == FIELDS.width => {
                record_fields(ctx, key, expire_time, argv.clone());
            }
            Kind::Hash => {
                let written = final_values(argv.clone());
                record_fields(ctx, key, expire_time, written.into_iter());
            }
            _ => record_members(ctx, key, expire_time, argv.clone(), &made_persistent),
        }
    }
    if !key_exists {
        ctx.notify(EventClasses::NEW, "new", key.bytes);
    }

    let elements = argv.step_by(family.width);
    notify(ctx, key, family, family.events.write, elements.clone());
    if has_new_expire_time {
        notify(ctx, key, family, family.events.expire, elements);
    }
    true
}

/// The result of [`set_elements`].
#[derive(Debug, Default)]
struct ElementChanges<'a> {
    /// An element is new, or has another expire time than before.
    has_changed: bool,
    /// The set members that have lost their expire time.
    made_persistent: Vec<&'a [u8]>,
}

/// Writes the elements in `argv` to an existing collection, and applies `expire_time` to each.
fn set_elements<'a>(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    family: &Family,
    expire_time: NewExpireTime,
    mut argv: impl Iterator<Item = &'a [u8]>,
) -> ElementChanges<'a> {
    let kept = match expire_time {
        NewExpireTime::None => KeptExpireTime::No,
        NewExpireTime::Kept | NewExpireTime::At(_) => KeptExpireTime::Yes,
    };
    let persists_members = family.kind == Kind::Set && kept == KeptExpireTime::No;

    let mut changes = ElementChanges::default();
    edit_elements(ctx, key, family, |editor, limits| {
        while let Some(element) = argv.next() {
            // A field is followed by its value. A set member has none.
            let value = match family.kind {
                Kind::Hash => argv.next().unwrap_or_default(),
                _ => &[][..],
            };

            // `None` for a missing element, and `Some(None)` for one without an expire time.
            let old = editor.expire_time(element);
            editor.set(element, value, kept, limits);
            if let NewExpireTime::At(at) = expire_time {
                editor.set_expire_time(element, Some(at), limits);
            }

            changes.has_changed = changes.has_changed || old != editor.expire_time(element);
            if persists_members && old.flatten().is_some() {
                changes.made_persistent.push(element);
            }
        }
    });
    changes
}

/// Stores a new collection without expire times. Returns false if the key exists.
fn create<'a>(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    family: &Family,
    argv: impl ExactSizeIterator<Item = &'a [u8]> + Clone,
) -> bool {
    let (limits, set_limits) = limits_of(ctx, family);
    ctx.keyspace.db(ctx.db).create(key, |vacant| {
        match set_limits {
            Some(limits) => set::create(vacant, argv, &limits),
            None => hash::create(vacant, argv, &limits),
        };
    })
}

/// The effect of writing the fields and values in `argv`: each field once, in its first position and with its last value.
fn final_values<'a>(mut argv: impl ExactSizeIterator<Item = &'a [u8]>) -> Vec<&'a [u8]> {
    let mut written = Vec::with_capacity(argv.len());
    let mut positions = BTreeMap::new();
    while let (Some(field), Some(value)) = (argv.next(), argv.next()) {
        let position = *positions.entry(field).or_insert(written.len());
        if position == written.len() {
            written.extend([field, value]);
        } else {
            written[position + 1] = value;
        }
    }
    written
}

/// Propagates HSETEX without its conditions and with an absolute time, or as HSET if no field can have an expire time.
fn record_fields<'a>(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    expire_time: NewExpireTime,
    argv: impl ExactSizeIterator<Item = &'a [u8]> + Clone,
) {
    let count = Digits::of_u64((argv.len() / FIELDS.width) as u64);
    let count = count.as_bytes();
    let entry = ctx.keyspace.peek_db(ctx.db).peek(key);
    let has_expire_times = entry.is_some_and(|entry| is_expiring_tag(entry.tag()));
    match expire_time {
        // Valkey 9.1 takes this key for the keyword of HSETEX, and refuses the command.
        _ if is(key.bytes, FIELDS.keyword) => {
            propagate_list(ctx, &[b"HSET", key.bytes], argv.clone());
            for field in argv.step_by(FIELDS.width) {
                record_kept_expire_time(ctx, key, field);
            }
        }
        NewExpireTime::At(at) => {
            let at = Digits::of_u64(at);
            let at = at.as_bytes();
            let head = [b"HSETEX", key.bytes, b"PXAT", at, b"FIELDS", count];
            propagate_list(ctx, &head, argv);
        }
        NewExpireTime::Kept if has_expire_times => {
            let head = [b"HSETEX", key.bytes, b"KEEPTTL", b"FIELDS", count];
            propagate_list(ctx, &head, argv);
        }
        NewExpireTime::None | NewExpireTime::Kept => {
            propagate_list(ctx, &[b"HSET", key.bytes], argv);
        }
    }
}

/// Propagates SADDEX as SADD, which every server knows, followed by the expire times. `made_persistent` are the members
/// that have lost theirs, which SADD would keep.
fn record_members<'a>(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    expire_time: NewExpireTime,
    members: impl ExactSizeIterator<Item = &'a [u8]> + Clone,
    made_persistent: &[&[u8]],
) {
    propagate_list(ctx, &[b"SADD", key.bytes], members.clone());
    if let NewExpireTime::At(at) = expire_time {
        let members: Vec<&[u8]> = members.collect();
        record_expire_time(ctx, key, MEMBERS, &members, Some(at));
    } else {
        record_expire_time(ctx, key, MEMBERS, made_persistent, None);
    }
}
