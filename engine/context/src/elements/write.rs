//! HSETEX and SADDEX: writing elements together with their deadline.

use super::{
    ChangedElements, Family, edit_elements, element_deadline, finish, has_collection, limits_of,
    record_deadline, record_kept_deadlines, remove_where,
};
use crate::expire::Unit;
use crate::options::is;
use crate::{CmdError, Ctx, Options, Outcome};
use dovetail_base::number::parse_i64;
use dovetail_dataset::keyspace::{EventClasses, Key};
use dovetail_dataset::value::expiring::{KeptDeadline, deadline_of, is_expiring_tag};
use dovetail_dataset::value::{Kind, hash, kind_of, set};
use dovetail_resp::Args;

/// The option of HSETEX or SADDEX that sets, keeps or removes the deadlines of the written elements.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum NewDeadline {
    /// The deadlines are removed.
    #[default]
    None,
    /// KEEPTTL: the elements keep their deadlines.
    Kept,
    /// EX, PX, EXAT, PXAT: the elements get this deadline, in unix milliseconds.
    At(u64),
}

/// The options of HSETEX or SADDEX, which precede the elements in the request.
#[derive(Clone, Copy, Debug, Default)]
struct WriteOptions {
    /// `Some(true)` for XX: the key must exist. `Some(false)` for NX: it must not.
    key: Option<bool>,
    /// `Some(true)` for FXX or MXX: all elements must exist. `Some(false)` for FNX or MNX: none may exist.
    elements: Option<bool>,
    deadline: Option<NewDeadline>,
}

const TWO_DEADLINES: CmdError =
    CmdError::fixed("ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified");

impl WriteOptions {
    /// Reads the options and the elements after them.
    fn read<'a>(
        ctx: &Ctx<'_>,
        args: &Args<'a>,
        family: &Family,
    ) -> Result<
        (
            Self,
            impl ExactSizeIterator<Item = &'a [u8]> + Clone + use<'a>,
        ),
        CmdError,
    > {
        let mut found = Self::default();
        let mut options = Options::from(args, 2);
        let too_few = || CmdError::Arity(ctx.command_name().into());
        loop {
            let word = options.next().ok_or_else(too_few)?;
            if is(word, family.keyword) {
                break;
            }
            if let Some(unit) = Unit::named(word) {
                if found.deadline.is_some() {
                    return Err(TWO_DEADLINES);
                }
                let at = options.next().ok_or_else(too_few)?;
                found.deadline = Some(NewDeadline::At(element_deadline(ctx, at, unit)?));
            } else if is(word, "keepttl") {
                if found.deadline.replace(NewDeadline::Kept).is_some() {
                    return Err(TWO_DEADLINES);
                }
            } else {
                found.read_condition(word, family)?;
            }
        }
        let count = parse_i64(options.next().ok_or_else(too_few)?);
        let count = count.and_then(|count| usize::try_from(count).ok());
        let count = count.filter(|count| *count > 0);
        let count = count.ok_or(CmdError::fixed(match family.kind {
            Kind::Hash => "ERR invalid number of fields",
            _ => "ERR invalid number of members",
        }))?;
        if count.checked_mul(family.width) != Some(options.left()) {
            return Err(too_few());
        }
        Ok((found, args.iter_from(options.position())))
    }

    fn read_condition(&mut self, word: &[u8], family: &Family) -> Result<(), CmdError> {
        let (absent, present, both) = match family.kind {
            Kind::Hash => (
                "fnx",
                "fxx",
                "ERR Only one of FXX or FNX arguments can be specified",
            ),
            _ => (
                "mnx",
                "mxx",
                "ERR Only one of MXX or MNX arguments can be specified",
            ),
        };
        let (place, both) = if is(word, absent) || is(word, present) {
            (&mut self.elements, CmdError::fixed(both))
        } else if family.kind == Kind::Hash && (is(word, "nx") || is(word, "xx")) {
            // Valkey adds NX and XX to HSETEX; Redis does not have them.
            (&mut self.key, CmdError::Syntax)
        } else {
            return Err(CmdError::quoting("ERR unknown argument: ", word, ""));
        };
        match place.replace(is(word, present) || is(word, "xx")) {
            None => Ok(()),
            Some(_) => Err(both),
        }
    }
}

/// HSETEX key [NX | XX] [FNX | FXX] [EX seconds | ... | KEEPTTL] FIELDS numfields field value [field value ...]
///
/// Replies: 1 when all elements were written, 0 when a condition does not hold. An element that has already expired is
/// removed.
///
/// # Errors
/// When the key holds another type, or an argument is wrong.
pub fn add_with_deadline(ctx: &mut Ctx<'_>, args: &Args<'_>, family: &Family) -> Outcome {
    let (options, words) = WriteOptions::read(ctx, args, family)?;
    let key = ctx.key(args.get(1));
    let is_there = has_collection(ctx, &key, family)?;
    let elements = words.clone().step_by(family.width);
    let fits = options.key.is_none_or(|wanted| wanted == is_there)
        && options
            .elements
            .is_none_or(|wanted| all_exist(ctx, &key, elements.clone(), wanted));
    if !fits {
        ctx.reply.integer(0);
        return Ok(());
    }
    let deadline = options.deadline.unwrap_or_default();
    let is_changed = match deadline {
        NewDeadline::At(at) if ctx.keyspace.is_past(at) => {
            remove_written(ctx, &key, family, is_there, elements.collect())
        }
        _ => write(ctx, &key, family, is_there, deadline, words),
    };
    // For a hash the reply is always 1: writing a field counts as a change even if its value stays the same.
    ctx.reply
        .integer((is_changed || family.kind == Kind::Hash).into());
    Ok(())
}

/// Checks the condition FXX or MXX (`wanted` is true: all elements exist), or FNX or MNX (false: none exists).
fn all_exist<'a>(
    ctx: &Ctx<'_>,
    key: &Key<'_>,
    mut elements: impl Iterator<Item = &'a [u8]>,
    wanted: bool,
) -> bool {
    let entry = ctx.keyspace.peek_db(ctx.db).peek(key);
    let exists = |element| entry.is_some_and(|entry| deadline_of(entry, element).is_some());
    elements.all(|element| exists(element) == wanted)
}

/// Handles a write whose deadline has already passed: removes the elements. Returns whether one of them existed.
fn remove_written(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    family: &Family,
    is_there: bool,
    elements: Vec<&[u8]>,
) -> bool {
    if family.kind == Kind::Hash {
        ctx.notify(family.class, family.events[0], key.bytes);
    }
    let mut changed = ChangedElements::default();
    if is_there {
        changed.removed = remove_where(ctx, key, elements.into_iter(), |_, _| true);
    }
    if !changed.removed.is_empty() {
        finish(ctx, key, family, &changed, 0);
        return true;
    }
    // Like Redis, send the notification even if the fields never existed.
    if family.kind == Kind::Hash {
        ctx.notify(family.class, family.events[3], key.bytes);
        if !is_there {
            ctx.notify(EventClasses::GENERIC, "del", key.bytes);
        }
    }
    false
}

/// Writes the elements. Returns whether anything has changed: always for a hash; for a set, if a member is new or
/// has another deadline.
fn write<'a>(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    family: &Family,
    is_there: bool,
    deadline: NewDeadline,
    words: impl ExactSizeIterator<Item = &'a [u8]> + Clone,
) -> bool {
    let is_new = !is_there && create(ctx, key, family, words.clone());
    let mut is_changed = is_new || family.kind == Kind::Hash;
    let mut freed = Vec::new();
    let has_new_deadline = matches!(deadline, NewDeadline::At(_));
    if !is_new && !has_new_deadline && is_set_without_deadlines(ctx, key) {
        is_changed = add_members(ctx, key, family, words.clone());
    } else if !is_new || has_new_deadline {
        // For a new collection, `create` has already stored the elements: only their deadlines remain to be set.
        edit_elements(ctx, key, family, |editor, limits| {
            let kept = match deadline {
                NewDeadline::None => KeptDeadline::No,
                _ => KeptDeadline::Yes,
            };
            let mut words = words.clone();
            while let Some(element) = words.next() {
                let value = match family.width {
                    1 => &[][..],
                    _ => words.next().unwrap_or_default(),
                };
                let old = editor.deadline(element);
                editor.set(element, value, kept, limits);
                if let NewDeadline::At(at) = deadline {
                    editor.set_deadline(element, Some(at), limits);
                }
                is_changed = is_changed || old != editor.deadline(element);
                if family.kind == Kind::Set && old.flatten().is_some() && kept == KeptDeadline::No {
                    freed.push(element);
                }
            }
        });
    }
    if !is_changed {
        return false;
    }
    ctx.keyspace.db(ctx.db).changed(key.bytes);
    record(ctx, key, family, deadline, words, &freed);
    if !is_there {
        ctx.notify(EventClasses::NEW, "new", key.bytes);
    }
    ctx.notify(family.class, family.events[0], key.bytes);
    if matches!(deadline, NewDeadline::At(_)) {
        ctx.notify(family.class, family.events[1], key.bytes);
    }
    true
}

/// Whether `key` holds a set, and no member has a deadline.
fn is_set_without_deadlines(ctx: &Ctx<'_>, key: &Key<'_>) -> bool {
    let entry = ctx.keyspace.peek_db(ctx.db).peek(key);
    entry.is_some_and(|entry| kind_of(entry) == Kind::Set && !is_expiring_tag(entry.tag()))
}

/// Adds members without deadlines, as SADD does. Returns whether any of them is new.
fn add_members<'a>(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    family: &Family,
    members: impl ExactSizeIterator<Item = &'a [u8]>,
) -> bool {
    let (_, of_set) = limits_of(ctx, family);
    let entry = ctx.keyspace.db(ctx.db).edit(key);
    let added = entry.zip(of_set);
    added.is_some_and(|(mut entry, limits)| set::add(&mut entry, members, &limits) > 0)
}

/// Stores a new collection without deadlines. Returns false if the key exists.
fn create<'a>(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    family: &Family,
    words: impl ExactSizeIterator<Item = &'a [u8]> + Clone,
) -> bool {
    let (limits, of_set) = limits_of(ctx, family);
    ctx.keyspace.db(ctx.db).create(key, |place| {
        match of_set {
            Some(limits) => set::create(place, words, &limits),
            None => hash::create(place, words, &limits),
        };
    })
}

/// Propagates the write as a plain HSET or SADD, which every server knows, followed by the deadlines. `freed` are
/// the members that have lost their deadline.
fn record<'a>(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    family: &Family,
    deadline: NewDeadline,
    words: impl ExactSizeIterator<Item = &'a [u8]> + Clone,
    freed: &[&[u8]],
) {
    if !ctx.propagation.is_recording() {
        return;
    }
    let [.., add] = family.records;
    let mut record: Vec<&[u8]> = vec![add.as_bytes(), key.bytes];
    for word in words.clone() {
        record.push(word);
    }
    ctx.propagate_as(&record);
    let elements = words.step_by(family.width);
    match deadline {
        NewDeadline::At(at) => {
            let elements: Vec<&[u8]> = elements.collect();
            record_deadline(ctx, key, family, &elements, Some(at));
        }
        // HSET removes deadlines, and SADD keeps them.
        NewDeadline::Kept if family.kind == Kind::Hash => record_kept_deadlines(ctx, key, elements),
        NewDeadline::None | NewDeadline::Kept => record_deadline(ctx, key, family, freed, None),
    }
}
