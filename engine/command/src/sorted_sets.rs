//! Shared code of the sorted set commands and the geospatial commands.

use super::collections::{has_elements, notify_write, remove_if_exists};
use super::{CmdError, Ctx, Outcome};
use dovetail_dataset::keyspace::{Entry, EventClasses, ExpireTime, Key, Stored};
use dovetail_dataset::value::Value;
use dovetail_dataset::value::zset::{self, Limits, Zset, ZsetRef};
use dovetail_memory::{EntryMut, Lookup, VacantEntry};

/// The sorted set in `entry`.
///
/// # Errors
/// When the key holds another type.
#[inline]
pub fn zset_of(entry: Entry<'_>) -> Result<ZsetRef<'_>, CmdError> {
    let zset = CmdError::unless_wrong_type(ZsetRef::of(entry))?;
    debug_assert!(!zset.is_empty(), "a key holds an empty sorted set");
    Ok(zset)
}

/// Whether `entry` has a sorted set of `len` members.
fn has_len(entry: &EntryMut<'_, Value>, len: usize) -> bool {
    ZsetRef::of(entry.as_ref()).is_some_and(|zset| zset.len() == len)
}

/// The `zset-max-listpack-*` limits of the compact encoding, and the hasher for larger sorted sets.
#[must_use]
#[inline]
pub fn rules(ctx: &Ctx<'_>) -> Limits {
    let encodings = &ctx.config.encodings;
    let size = |limit: u64| usize::try_from(limit).unwrap_or(usize::MAX);
    Limits {
        entries: size(encodings.zset_max_listpack_entries),
        value_bytes: size(encodings.zset_max_listpack_value),
        hasher: ctx.keyspace.hasher().clone(),
    }
}

/// The options of ZADD: which members it adds or updates, and how.
#[derive(Clone, Copy, Debug, Default)]
pub struct AddOptions {
    /// NX: only add new members.
    pub only_new: bool,
    /// XX: only update existing members.
    pub only_existing: bool,
    /// GT: only update a score if the new one is greater.
    pub only_greater: bool,
    /// LT: only update a score if the new one is less.
    pub only_less: bool,
    /// INCR: add the given number to the old score.
    pub is_increment: bool,
}

impl AddOptions {
    /// Whether NX, XX, GT, LT or INCR is set, so that ZADD must look up a member's old score first.
    #[inline]
    fn needs_old_score(self) -> bool {
        self.only_new
            || self.only_existing
            || self.only_greater
            || self.only_less
            || self.is_increment
    }

    /// The new score of a member whose score is `old`; `None` if nothing changes.
    fn score(self, old: Option<f64>, given: f64) -> Result<Option<f64>, CmdError> {
        let Some(old) = old else {
            return Ok((!self.only_existing).then_some(given));
        };
        if self.only_new {
            return Ok(None);
        }

        let score = if self.is_increment {
            old + given
        } else {
            given
        };
        if score.is_nan() {
            debug_assert!(self.is_increment, "the given score was not checked");
            return Err(CmdError::Conflict(
                "ERR resulting score is not a number (NaN)",
            ));
        }

        let is_kept = self.only_greater && score <= old || self.only_less && score >= old;
        Ok((!is_kept).then_some(score))
    }
}

/// The changes that [`add_members`] has made.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    /// How many members are new.
    pub added: usize,
    /// How many members have a new score.
    pub changed: usize,
    /// The new score of the last member, if it was added or changed.
    pub score: Option<f64>,
}

/// Adds `count` members to the sorted set at `key`, or changes their scores. `member` returns each of them with its
/// score, which must not be NaN.
///
/// # Errors
/// When the key holds another type, or the sum of a score and an increment is not a number.
#[inline]
pub fn add_members<'m>(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    count: usize,
    member: impl Fn(usize) -> (&'m [u8], f64),
    add_options: AddOptions,
) -> Result<Tally, CmdError> {
    debug_assert!(
        count == 1 || !add_options.is_increment,
        "an error at the second member would leave the first one changed"
    );

    let longest = (0..count).map(|index| member(index).0.len());
    let expected = zset::NewMembers {
        count,
        longest_bytes: longest.max().unwrap_or(0),
    };
    let rules = rules(ctx);
    let mut tally = Tally::default();
    let mut stored = Stored::Replaced;

    let db = ctx.keyspace.db(ctx.db);
    match db.entry(key) {
        Lookup::Occupied(mut entry) => {
            let len = zset_of(entry.as_ref())?.len();
            zset::expect_members(&mut entry, expected, &rules);
            for index in 0..count {
                let (name, score) = member(index);
                add_one(&mut entry, name, score, add_options, &rules, &mut tally)?;
            }
            debug_assert!(
                has_len(&entry, len + tally.added),
                "the reply counts {} new members",
                tally.added
            );
        }
        Lookup::Vacant(_) if add_options.only_existing => {}
        Lookup::Vacant(vacant) => {
            stored = Stored::Created;
            tally = create(vacant, &member, expected, add_options, &rules)?;
        }
    }

    debug_assert!(
        tally.added + tally.changed <= count,
        "{count} members have made {tally:?}"
    );
    if tally.added + tally.changed > 0 {
        db.changed_elements(key.bytes, tally.added + tally.changed);
        db.describe_change(key, |edits, entry| {
            edits.wrote(entry, (0..count).map(|index| member(index).0))
        });
        let is_increment = add_options.is_increment;
        let event = if is_increment { "zincr" } else { "zadd" };
        notify_write(ctx, key, stored, EventClasses::ZSET, event);
    }
    Ok(tally)
}

/// Creates a sorted set of the `expected` members.
#[inline]
fn create<'m>(
    vacant: VacantEntry<'_, Value>,
    member: impl Fn(usize) -> (&'m [u8], f64),
    expected: zset::NewMembers,
    add_options: AddOptions,
    rules: &Limits,
) -> Result<Tally, CmdError> {
    let count = expected.count;
    let mut tally = Tally {
        added: 1,
        changed: 0,
        score: Some(member(count - 1).1),
    };

    // Without repeated members, the sorted set can be built in one pass.
    if count > 1
        && let Some(sorted) = sorted_if_distinct(count, &member, rules)
    {
        zset::create_sorted(vacant, &sorted, expected, rules);
        return Ok(Tally {
            added: count,
            ..tally
        });
    }

    let (first_name, first_score) = member(0);
    let mut entry = zset::create(vacant, first_name, first_score, expected, rules);
    for index in 1..count {
        let (name, score) = member(index);
        add_one(&mut entry, name, score, add_options, rules, &mut tally)?;
    }

    debug_assert!(
        has_len(&entry, tally.added),
        "the reply counts {} new members",
        tally.added
    );
    Ok(tally)
}

/// The `count` members in the order of a sorted set; `None` if two of them may be the same.
fn sorted_if_distinct<'m>(
    count: usize,
    member: impl Fn(usize) -> (&'m [u8], f64),
    rules: &Limits,
) -> Option<Vec<(&'m [u8], f64)>> {
    let mut members: Vec<_> = (0..count).map(member).collect();
    let hashes = members
        .iter()
        .map(|(member, _)| rules.hasher.hash_one(member));
    let mut hashes: Vec<u64> = hashes.collect();
    hashes.sort();
    if hashes.windows(2).any(|pair| pair[0] == pair[1]) {
        return None;
    }
    zset::sort(&mut members);
    Some(members)
}

/// Adds `member` or updates its score, if the options allow that, and counts it in `tally`.
#[inline]
fn add_one(
    entry: &mut EntryMut<'_, Value>,
    member: &[u8],
    given: f64,
    add_options: AddOptions,
    rules: &Limits,
    tally: &mut Tally,
) -> Outcome {
    let mut score = given;
    tally.score = None;

    if add_options.needs_old_score() {
        let old = zset_of(entry.as_ref())?.score(member);
        let Some(wanted) = add_options.score(old, given)? else {
            return Ok(());
        };
        score = wanted;
    }

    debug_assert!(
        !score.is_nan(),
        "a score that is no number has no place in the order"
    );
    match zset::insert(entry, member, score, rules) {
        None => tally.added += 1,
        Some(old) => tally.changed += usize::from(old != score),
    }
    tally.score = Some(score);
    Ok(())
}

/// Stores `result` at `key` in place of any old value. An empty result removes the key.
///
/// Replies: how many members the result has.
pub fn store_result(ctx: &mut Ctx<'_>, key: &Key<'_>, result: Zset, event: &'static str) {
    let count = result.len();
    if count > 0 {
        let rules = rules(ctx);
        let db = ctx.keyspace.db(ctx.db);
        let stored = zset::store(result, &rules, |tag, body| {
            db.put(key, tag, body, ExpireTime::Clear)
        });
        notify_write(ctx, key, stored, EventClasses::ZSET, event);
    } else {
        remove_if_exists(ctx, key);
    }

    debug_assert!(
        has_elements(ctx, key, count),
        "the destination of {event} does not have the {count} members of the result"
    );
    ctx.reply.count(count);
}
