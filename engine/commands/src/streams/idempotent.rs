//! Idempotent producers: XADD ignores an entry that a producer sends a second time, for example after a timeout.
//!
//! The producer gives each entry an idempotent id, or lets the server derive one from the fields. The AOF and the
//! replicas get the id together with the entry, so that a retry after a restart or a failover is recognized, too.

use super::pages;
use super::{find, id, row, stream_mut};
use dovetail_base::number::Digits;
use dovetail_command::options::is;
use dovetail_command::rows::{FAST_GROW, FAST_WRITE, UPDATE};
use dovetail_command::spec::NO_PAGES;
use dovetail_command::{CmdError, Ctx, Keys, Options, Outcome, Spec, refuse};
use dovetail_dataset::value::stream::{Producers, Retention, Stream, StreamId};
use dovetail_resp::Args;
use std::borrow::Cow;
use std::ops::RangeInclusive;
use xxhash_rust::xxh3::xxh3_128;

pub(crate) const SPECS: &[Spec] = &[
    row("xcfgset", -2, "8.6.0", FAST_WRITE, xcfgset)
        .pages(NO_PAGES)
        .cost("O(N) where N is the number of forgotten idempotent ids")
        .keys(&[Keys::first(UPDATE)])
        .doc(
            "key [IDMP-DURATION duration] [IDMP-MAXSIZE maxsize]",
            "Sets for how long a stream remembers idempotent ids, and how many.",
        ),
    row("xidmprecord", 5, "8.6.2", FAST_GROW, xidmprecord)
        .pages(pages::named)
        .cost("O(log N)")
        .keys(&[Keys::first(UPDATE)])
        .doc(
            "key pid iid stream-id",
            "Makes a stream remember the idempotent id of an entry. The log needs it.",
        ),
];

/// The indexes of the arguments of IDMP or IDMPAUTO in an XADD request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct OriginArgs {
    producer: usize,
    /// The index of the idempotent id; `None` for IDMPAUTO, which derives the id from the fields.
    id: Option<usize>,
}

impl OriginArgs {
    /// Reads IDMP or IDMPAUTO at `index`; `None` if that argument is neither, or the option's
    /// values are missing.
    pub(super) fn parse(args: &Args<'_>, index: usize) -> Result<Option<Self>, CmdError> {
        let arg = args.get(index);
        let has_id = is(arg, "idmp");
        if !has_id && !is(arg, "idmpauto") {
            return Ok(None);
        }

        let origin = Self {
            producer: index + 1,
            id: has_id.then_some(index + 2),
        };
        let Some(last) = args.try_get(origin.end() - 1) else {
            return Ok(None);
        };

        if args.get(origin.producer).is_empty() {
            return Err(CmdError::fixed(if has_id {
                "ERR syntax error, IDMP requires a non-empty producer ID"
            } else {
                "ERR syntax error, IDMPAUTO requires a non-empty producer ID"
            }));
        }
        if last.is_empty() {
            return refuse("ERR syntax error, IDMP requires a non-empty idempotent ID");
        }
        Ok(Some(origin))
    }

    /// The index of the first argument after the option and its values.
    pub(super) fn end(self) -> usize {
        self.id.unwrap_or(self.producer) + 1
    }

    /// The producer of the entry, and its idempotent id. `fields`: the argument where the fields of the entry begin.
    pub(super) fn read<'a>(self, ctx: &Ctx<'_>, args: &Args<'a>, fields: usize) -> Origin<'a> {
        let id = match self.id {
            Some(at) => Cow::Borrowed(args.get(at)),
            None => Cow::Owned(derived_id(args.iter_from(fields)).to_vec()),
        };
        Origin {
            producer: args.get(self.producer),
            id,
            retention: retention(ctx),
        }
    }
}

/// Whether an XADD with IDMP or IDMPAUTO may add an entry. `is_auto` means that the entry id is `*`. A client must use
/// `*`. In the AOF or the replication stream, a new entry has an explicit id, and `*` marks a duplicate.
pub(super) fn is_addition(ctx: &Ctx<'_>, is_auto: bool) -> Result<bool, CmdError> {
    match (ctx.replays_records(), is_auto) {
        (true, _) => Ok(!is_auto),
        (false, true) => Ok(true),
        (false, false) => {
            refuse("ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs")
        }
    }
}

/// The id for IDMPAUTO, as Redis 8.8 computes it from the fields and their values. The order of the fields does not matter.
fn derived_id<'a>(mut argv: impl Iterator<Item = &'a [u8]>) -> [u8; 16] {
    // The low and the high half are added separately, without a carry.
    let mut sums = [0_u64; 2];
    let mut xors = [0_u64; 2];
    let mut pair = Vec::new();
    while let (Some(name), Some(value)) = (argv.next(), argv.next()) {
        let len = (name.len() as u64).to_le_bytes();
        pair.clear();
        for part in [name, &len, value] {
            pair.extend_from_slice(part);
        }

        let hash = xxh3_128(&pair).to_le_bytes();
        for (index, half) in hash.as_chunks().0.iter().enumerate() {
            let half = u64::from_le_bytes(*half);
            sums[index] = sums[index].wrapping_add(half);
            xors[index] ^= half;
        }
    }

    let low = sums[0] ^ xors[1].rotate_left(1);
    let high = sums[1] ^ xors[0].rotate_left(1);
    let id = u128::from(high) << 64 | u128::from(low);
    id.to_le_bytes()
}

/// For how long a stream remembers idempotent ids, unless XCFGSET has set another time.
pub(super) fn retention(ctx: &Ctx<'_>) -> Retention {
    let encodings = &ctx.config.encodings;
    Retention {
        secs: encodings.stream_idmp_duration,
        ids: encodings.stream_idmp_maxsize,
    }
}

/// The producer of an entry, and the id by which the entry is recognized when it is sent again.
#[derive(Debug)]
pub(super) struct Origin<'a> {
    pub(super) producer: &'a [u8],
    pub(super) id: Cow<'a, [u8]>,
    retention: Retention,
}

impl Origin<'_> {
    /// Returns the entry's id if the producer has sent the entry before, and then counts a duplicate.
    pub(super) fn find_duplicate(&self, stream: &mut Stream, now_ms: u64) -> Option<StreamId> {
        let producers = stream.producers()?;
        let found = producers.find(self.producer, &self.id, now_ms)?;
        stream.producers_mut(self.retention).duplicates += 1;
        Some(found)
    }

    /// Remembers the idempotent id of an entry that was added to the stream.
    pub(super) fn remember(&self, stream: &mut Stream, entry: StreamId, now_ms: u64) {
        let producers = stream.producers_mut(self.retention);
        producers.remember(self.producer, &self.id, entry, now_ms);
    }
}

/// An option of XCFGSET: its name, its range, and what it counts.
struct Setting {
    name: &'static str,
    range: RangeInclusive<u32>,
    unit: &'static str,
}

const DURATION: Setting = Setting {
    name: "IDMP-DURATION",
    range: Retention::SECS,
    unit: "seconds",
};
const MAXSIZE: Setting = Setting {
    name: "IDMP-MAXSIZE",
    range: Retention::IDS,
    unit: "entries",
};

impl Setting {
    /// Parses the value of this XCFGSET option. Fails if it is out of range, or was given before (`known`).
    fn read(&self, options: &mut Options<'_>, known: Option<u32>) -> Result<Option<u32>, CmdError> {
        let Self { name, range, unit } = self;
        if known.is_some() {
            let text = format!("ERR {name} specified multiple times");
            return Err(CmdError::text(text));
        }
        let value = u32::try_from(options.integer()?).ok();
        let value = value.filter(|value| range.contains(value));
        let out_of_range = || {
            let low = range.start();
            let high = range.end();
            CmdError::text(format!(
                "ERR {name} must be between {low} and {high} {unit}"
            ))
        };
        value.ok_or_else(out_of_range).map(Some)
    }
}

/// `XCFGSET key [IDMP-DURATION seconds] [IDMP-MAXSIZE size]`.
/// Sets the retention of idempotent ids. If it changes, the stream forgets the ids that it remembers.
fn xcfgset(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    let stream = find(ctx, &key)?.ok_or(CmdError::NoSuchKey)?;
    let stored = stream.producers().map(Producers::retention);

    let mut options = Options::from(args, 2);
    let mut secs = None;
    let mut ids = None;
    while let Some(arg) = options.next() {
        if is(arg, DURATION.name) {
            secs = DURATION.read(&mut options, secs)?;
        } else if is(arg, MAXSIZE.name) {
            ids = MAXSIZE.read(&mut options, ids)?;
        } else {
            return Err(CmdError::Syntax);
        }
    }
    if secs.is_none() && ids.is_none() {
        return refuse("ERR At least one parameter must be specified");
    }

    let former = stored.unwrap_or_else(|| retention(ctx));
    let wanted = Retention {
        secs: secs.unwrap_or(former.secs),
        ids: ids.unwrap_or(former.ids),
    };
    let set = |stream: &mut Stream| stream.producers_mut(wanted).set_retention(wanted);
    let has_changed = super::edit(ctx, &key, set) == Some(true);

    // If the stream had no retention setting yet, XCFGSET is a change even if it sets the current defaults.
    if has_changed || stored.is_none() {
        ctx.keyspace.db(ctx.db).count_change(key.bytes);
        // Propagate both values, because a replica may have other defaults.
        let [secs, ids] = [wanted.secs, wanted.ids].map(|value| Digits::of_u64(value.into()));
        ctx.propagate_optional(&[
            b"XCFGSET",
            key.bytes,
            DURATION.name.as_bytes(),
            secs.as_bytes(),
            MAXSIZE.name.as_bytes(),
            ids.as_bytes(),
        ]);
    }
    ctx.reply.ok();
    Ok(())
}

/// `XIDMPRECORD key producer-id idempotent-id entry-id`: makes the stream remember that the
/// producer has added this entry. XADD with IDMP is propagated with this command.
fn xidmprecord(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    let producer = args.get(2);
    let name = args.get(3);
    let entry = id(args.get(4))?;
    if producer.is_empty() {
        return refuse("ERR producer ID must be non-empty");
    }
    if name.is_empty() {
        return refuse("ERR idempotent ID must be non-empty");
    }

    let now_ms = expiry_clock_ms(ctx);
    let retention = retention(ctx);
    // A command from the AOF or the primary may name a deleted entry: its idempotent id still matters, as the
    // producer may retry.
    let needs_entry = !ctx.replays_records();
    let db = ctx.keyspace.db(ctx.db);
    let mut found = db.edit(&key).ok_or(CmdError::NoSuchKey)?;
    let stream = stream_mut(&mut found)?;
    if needs_entry && !stream.contains(entry) {
        return Err(CmdError::Conflict("ERR No such message in stream"));
    }

    let producers = stream.producers_mut(retention);
    match producers.find(producer, name, now_ms) {
        Some(recorded) if recorded == entry => {}
        Some(_) if needs_entry => {
            return Err(CmdError::Conflict(
                "ERR IID already exists for this producer with a different stream ID",
            ));
        }
        _ => {
            producers.remember(producer, name, entry, now_ms);
            db.note_idempotent_ids(&key);
            db.count_change(key.bytes);
            ctx.propagate_optional(&[b"XIDMPRECORD", key.bytes, producer, name, args.get(4)]);
        }
    }
    ctx.reply.ok();
    Ok(())
}

/// The time by which idempotent ids expire: the first unix millisecond that is not over yet.
pub(super) fn expiry_clock_ms(ctx: &Ctx<'_>) -> u64 {
    ctx.keyspace.last_past_ms() + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id_of(argv: &[&str]) -> [u8; 16] {
        derived_id(argv.iter().map(|arg| arg.as_bytes()))
    }

    /// The ids are from payloads of Redis 8.8.0.
    #[test]
    fn a_derived_id_is_that_of_redis() {
        for (fields, id) in [
            (&["f", "v"][..], 0x6e95729e_e727f081_4aedffba_55730079_u128),
            (&["f", "v", "g", "w"], 0x845d0993_5adce8c4_9c7b2395_50de2bcd),
            (&["ab", "c"], 0x16a40e6f_34744cb4_db57cd2b_7d195a72),
            (&["f", "v", "f", "v"], 0x9a79073b_2d2a35cb_a229f103_f1b26a64),
        ] {
            assert_eq!(id_of(fields), id.to_be_bytes(), "{fields:?}");
        }
    }

    #[test]
    fn a_derived_id_depends_on_the_pairs_and_not_on_their_order() {
        let id = id_of(&["x", "1", "y", "2"]);
        assert_eq!(id, id_of(&["y", "2", "x", "1"]));
        for other in [
            &["x", "2", "y", "1"][..],
            &["x", "1", "y", "2", "y", "2"],
            &["x", "1"],
            &["x1", "", "y", "2"],
        ] {
            assert_ne!(id, id_of(other), "{other:?}");
        }
    }
}
