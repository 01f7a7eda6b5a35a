//! Streams: adding, trimming and deleting entries, and setting the last id.

use super::idempotent::{Origin, expiry_clock_ms, is_addition};
use super::pages;
use super::removal::{MISSING, Removed};
use super::trim::{References, TrimOptions, Trimmed};
use super::{INVALID_ID, find, id, node_limits, reply_id, row, stream_mut, stream_of};
use dovetail_command::collections::notify_write;
use dovetail_command::options::{is, parse_positive};
use dovetail_command::rows::{DELETE, FAST_GROW, FAST_WRITE, UPDATE, VARIES};
use dovetail_command::{CmdError, Ctx, Flags, Keys, Options, Outcome, Spec, refuse};
use dovetail_dataset::keyspace::{EventClasses, Stored};
use dovetail_dataset::rdb::ListpackForm;
use dovetail_dataset::value::stream::{Stream, StreamId};
use dovetail_dataset::value::{TAG_STREAM, Value};
use dovetail_memory::{Lookup, NewBody};
use dovetail_resp::Args;
use std::ops::Range;

pub(crate) const SPECS: &[Spec] = &[
    row("xadd", -5, "5.0.0", FAST_GROW, xadd)
        .pages(pages::added)
        .cost("O(1) to add an entry, O(N) to trim N entries")
        .keys(&[Keys::first(UPDATE)])
        .tips(VARIES)
        .doc(
            "key [NOMKSTREAM] [<KEEPREF|DELREF|ACKED>] [<IDMPAUTO pid|IDMP pid iid>] \
             [<MAXLEN|MINID> [<=|~>] threshold \
             [LIMIT count]] <*|id> field value [field value ...]",
            "Adds an entry to a stream.",
        )
        .history(&[
            ("6.2.0", "`NOMKSTREAM`, `MINID` and `LIMIT`."),
            ("7.0.0", "Ids such as `5-*`."),
            ("8.2.0", "`KEEPREF`, `DELREF` and `ACKED`."),
            ("8.6.0", "`IDMP` and `IDMPAUTO`."),
        ]),
    row("xtrim", -4, "5.0.0", Flags::WRITE, xtrim)
        .pages(pages::trimmed)
        .cost("O(N) where N is the number of removed entries")
        .keys(&[Keys::first(DELETE)])
        .tips(VARIES)
        .doc(
            "key <MAXLEN|MINID> [<=|~>] threshold [LIMIT count] [<KEEPREF|DELREF|ACKED>]",
            "Removes the oldest entries of a stream.",
        )
        .history(&[
            ("6.2.0", "`MINID` and `LIMIT`."),
            ("8.2.0", "`KEEPREF`, `DELREF` and `ACKED`."),
        ]),
    row("xdel", -3, "5.0.0", FAST_WRITE, xdel)
        .pages(pages::named)
        .cost("O(1) for each entry")
        .keys(&[Keys::first(DELETE)])
        .doc("key id [id ...]", "Deletes entries of a stream."),
    row("xdelex", -5, "8.2.0", FAST_WRITE, xdelex)
        .pages(pages::named)
        .cost("O(G) for each entry, where G is the number of groups")
        .keys(&[Keys::first(DELETE)])
        .doc(
            "key [<KEEPREF|DELREF|ACKED>] IDS numids id [id ...]",
            "Deletes entries of a stream, and decides what happens to references of groups.",
        ),
    row("xsetid", -3, "5.0.0", FAST_GROW, xsetid)
        .pages(pages::last)
        .keys(&[Keys::first(UPDATE)])
        .doc(
            "key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id]",
            "Sets the last id of a stream. Replicas and the log need it.",
        )
        .history(&[("7.0.0", "`ENTRIESADDED` and `MAXDELETEDID`.")]),
];

/// The id that XADD asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NewId {
    /// `*`: the present time.
    Auto,
    /// `ms-*`: the next sequence number in this millisecond.
    AutoSeq(u64),
    Given(StreamId),
}

const TOO_SMALL: CmdError = CmdError::Conflict(
    "ERR The ID specified in XADD is equal or smaller than the target stream top item",
);

impl NewId {
    fn parse(arg: &[u8]) -> Result<Self, CmdError> {
        if arg == b"*" {
            return Ok(Self::Auto);
        }
        if let Some(ms) = arg.strip_suffix(b"-*") {
            let id = StreamId::parse(ms, 0).filter(|_| !ms.contains(&b'-'));
            return Ok(Self::AutoSeq(id.ok_or(INVALID_ID)?.ms));
        }
        StreamId::parse(arg, 0).map(Self::Given).ok_or(INVALID_ID)
    }

    /// Computes the id of the new entry, which must be greater than `last`, the last id of the stream.
    fn after(self, last: StreamId, now_ms: u64) -> Result<StreamId, CmdError> {
        let next = last.next().ok_or(CmdError::Conflict(
            "ERR The stream has exhausted the last possible ID, unable to add more items",
        ))?;
        let id = match self {
            Self::Auto if now_ms > last.ms => StreamId { ms: now_ms, seq: 0 },
            Self::Auto => next,
            Self::AutoSeq(ms) if ms == last.ms => next,
            Self::AutoSeq(ms) => StreamId { ms, seq: 0 },
            Self::Given(id) => id,
        };
        let is_in_time = !matches!(self, Self::AutoSeq(ms) if ms != id.ms);
        (id > last && is_in_time).then_some(id).ok_or(TOO_SMALL)
    }
}

/// Propagates XADD with the entry's actual id, an exact trim threshold, and no other options.
/// `first_field` is the index of the argument where the fields begin.
fn record(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    id: StreamId,
    first_field: usize,
    trimmed: Option<&Trimmed>,
    origin: Option<&Origin<'_>>,
) {
    let key = args.get(1);
    let id = id.text();
    let threshold = trimmed.and_then(Trimmed::threshold);
    let mut argv: Vec<&[u8]> = vec![b"XADD", key];
    if let Some((name, value)) = &threshold {
        argv.extend([name, b"=".as_slice(), value]);
    }
    argv.push(id.as_bytes());
    argv.extend(args.iter_from(first_field));
    ctx.propagation.replace_with(&argv);

    if let Some(trimmed) = trimmed {
        trimmed.removed.record(ctx, key);
    }
    if let Some(origin) = origin {
        // Older servers do not know this command, so it goes out in a form that they skip.
        let producer = origin.producer;
        let id = id.as_bytes();
        ctx.propagate_optional(&[b"XIDMPRECORD", key, producer, &origin.id, id]);
    }
}

/// `XADD key [NOMKSTREAM] [trimming and IDMP options] <* | id> field value [field value ...]`.
/// Replies: the id of the new entry; null if the stream does not exist and NOMKSTREAM is given.
fn xadd(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let options = TrimOptions::parse(args)?;
    let id_index = options.end;
    let first_field = id_index + 1;
    let no_fields = || CmdError::Arity("xadd".into());
    let new_id = NewId::parse(args.try_get(id_index).ok_or_else(no_fields)?)?;
    // `origin` is the option IDMP or IDMPAUTO: a producer and an id by which retries are detected.
    // In a replayed command, the entry id `*` marks such a retry, which adds nothing.
    if options.origin.is_some() && !is_addition(ctx, new_id == NewId::Auto)? {
        ctx.reply.null();
        return Ok(());
    }

    let trim = options.trim(ctx)?;
    check_entry(new_id, args.len() - first_field)?;

    let origin = options.origin.map(|argv| argv.read(ctx, args, first_field));
    let key = ctx.key(args.get(1));
    let limits = node_limits(ctx);
    let now_ms = ctx.now.unix_ms();
    let expiry_ms = expiry_clock_ms(ctx);
    let db = ctx.keyspace.db(ctx.db);
    let (mut entry, stored) = match db.entry(&key) {
        Lookup::Occupied(entry) => (entry, Stored::Replaced),
        Lookup::Vacant(_) if options.needs_stream => {
            ctx.reply.null();
            return Ok(());
        }
        Lookup::Vacant(vacant) => {
            // Check the id first, so that an error leaves no empty stream.
            new_id.after(StreamId::MIN, now_ms)?;
            let stream = NewBody::Object(Box::new(Value::Stream(Box::default())));
            (vacant.insert(TAG_STREAM, stream, None), Stored::Created)
        }
    };

    let stream = stream_mut(&mut entry)?;
    if new_id == NewId::Auto
        && let Some(origin) = &origin
        && let Some(earlier_id) = origin.find_duplicate(stream, expiry_ms)
    {
        reply_id(&mut ctx.reply, earlier_id);
        return Ok(());
    }

    let id = new_id.after(stream.last_id(), now_ms)?;
    stream.append(id, args.iter_from(first_field), limits);
    if let Some(origin) = &origin {
        origin.remember(stream, id, expiry_ms);
    }
    let trimmed = trim.map(|trim| trim.run(stream));
    if origin.is_some() {
        db.note_idempotent_ids(&key);
    }
    db.changed(key.bytes);
    db.describe_change(&key, |edits, entry| {
        edits.appended(id, args.iter_from(first_field));
        if let Some(trimmed) = &trimmed {
            trimmed.describe(edits, entry);
        }
    });

    let mut texts = args.iter_from(first_field);
    if texts.any(|text| ListpackForm::matters_for(text.len())) {
        ctx.keyspace.depends_on_listpack_form = true;
    }

    // Without options and with an explicit id, the request is propagated as it is.
    let has_options = id_index > 2;
    let needs_rewrite = has_options || !matches!(new_id, NewId::Given(_));
    if needs_rewrite && ctx.propagation.is_recording() {
        record(
            ctx,
            args,
            id,
            first_field,
            trimmed.as_ref(),
            origin.as_ref(),
        );
    }

    reply_id(&mut ctx.reply, id);
    if !ctx.keyspace.notifies().is_empty() {
        notify_write(ctx, &key, stored, EventClasses::STREAM, "xadd");
        if trimmed.is_some_and(|trimmed| trimmed.count > 0) {
            ctx.notify(EventClasses::STREAM, "xtrim", key.bytes);
        }
    }
    Ok(())
}

/// Checks the id of a new entry, and that its `arg_count` other arguments are pairs of field and value.
#[inline]
fn check_entry(new_id: NewId, arg_count: usize) -> Outcome {
    if arg_count == 0 || !arg_count.is_multiple_of(2) {
        return Err(CmdError::Arity("xadd".into()));
    }
    if matches!(new_id, NewId::Given(StreamId::MIN)) {
        return refuse("ERR The ID specified in XADD must be greater than 0-0");
    }
    Ok(())
}

/// `XTRIM key <MAXLEN | MINID> [= | ~] threshold [option ...]`.
/// Replies: how many entries were removed.
fn xtrim(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let options = TrimOptions::parse(args)?;
    if options.end < args.len() || options.needs_stream || options.origin.is_some() {
        return Err(CmdError::Syntax);
    }
    let trim = options.trim(ctx)?.ok_or(CmdError::Syntax)?;

    let key = ctx.key(args.get(1));
    let db = ctx.keyspace.db(ctx.db);
    let Some(mut entry) = db.edit(&key) else {
        ctx.reply.integer(0);
        return Ok(());
    };

    let stream = stream_mut(&mut entry)?;
    let trimmed = trim.run(stream);
    if trimmed.count > 0 {
        db.changed_elements(key.bytes, usize::try_from(trimmed.count).unwrap_or(1));
        db.describe_change(&key, |edits, entry| trimmed.describe(edits, entry));
        if ctx.propagation.is_recording()
            && let Some((name, value)) = trimmed.threshold()
        {
            ctx.propagate_as(&[b"XTRIM", key.bytes, name, b"=", &value]);
        }
        trimmed.removed.record(ctx, key.bytes);
        ctx.notify(EventClasses::STREAM, "xtrim", key.bytes);
    }
    ctx.reply.unsigned(trimmed.count);
    Ok(())
}

/// Replies: how many entries were deleted.
fn xdel(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    if find(ctx, &key)?.is_none() {
        ctx.reply.integer(0);
        return Ok(());
    }
    let ids = ids_at(args, 2..args.len())?;
    let delete = |stream: &mut Stream| ids.iter().filter(|id| stream.delete(**id)).count();
    let deleted = super::edit(ctx, &key, delete).unwrap_or(0);
    if deleted > 0 {
        let db = ctx.keyspace.db(ctx.db);
        db.changed_elements(key.bytes, deleted);
        db.describe_change(&key, |edits, _| edits.deleted(&ids));
        ctx.notify(EventClasses::STREAM, "xdel", key.bytes);
    }
    ctx.reply.count(deleted);
    Ok(())
}

/// Parses the arguments of XDELEX and XACKDEL from index `from` on. Returns the policy (KEEPREF, DELREF or ACKED),
/// and the indexes of the ids in the request.
pub(super) fn references_and_ids(
    args: &Args<'_>,
    from: usize,
) -> Result<(References, Range<usize>), CmdError> {
    let mut options = Options::from(args, from);
    let mut references = None;
    let mut argv = None;
    while let Some(arg) = options.next() {
        match References::parse(arg) {
            Some(policy) if references.is_none() => references = Some(policy),
            None if is(arg, "ids") => argv = Some(counted_ids(&mut options, &ERRORS)?),
            _ => return Err(CmdError::Syntax),
        }
    }
    let argv = argv.ok_or(CmdError::Syntax)?;
    Ok((references.unwrap_or_default(), argv))
}

/// A command's error messages for an invalid count after IDS.
#[derive(Clone, Copy, Debug)]
pub(super) struct CountErrors {
    pub(super) not_positive: &'static str,
    pub(super) too_high: &'static str,
}

const ERRORS: CountErrors = CountErrors {
    not_positive: "ERR Number of IDs must be a positive integer",
    too_high: "ERR The `numids` parameter must match the number of arguments",
};

/// Parses the count after IDS, which that many ids must follow. Returns the indexes of the ids in the request.
pub(super) fn counted_ids(
    options: &mut Options<'_>,
    errors: &CountErrors,
) -> Result<Range<usize>, CmdError> {
    let count = options.next().and_then(parse_positive);
    let count = count.ok_or(errors.not_positive)?;
    if options.left() < count {
        return refuse(errors.too_high);
    }
    let first = options.position();
    options.skip(count);
    Ok(first..first + count)
}

/// Parses the arguments at the indexes `indexes` as stream ids.
pub(super) fn ids_at(args: &Args<'_>, indexes: Range<usize>) -> Result<Vec<StreamId>, CmdError> {
    indexes.map(|index| id(args.get(index))).collect()
}

/// Replies for each id: 1 if it was deleted, -1 if there is no such entry, 2 if a group still needs it.
fn xdelex(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    let exists = find(ctx, &key)?.is_some();
    let (references, argv) = references_and_ids(args, 2)?;

    let mut results = vec![MISSING; argv.len()];
    let mut removed = Removed::default();
    if exists {
        let ids = ids_at(args, argv)?;
        let delete = |stream: &mut Stream| {
            for (result, id) in results.iter_mut().zip(&ids) {
                *result = removed.delete_with(stream, *id, references);
            }
        };
        super::edit(ctx, &key, delete);
    }
    if !removed.has_entries() && !removed.is_empty() {
        ctx.keyspace.db(ctx.db).count_change(key.bytes);
    }
    removed.finish(ctx, &key, &results);
    Ok(())
}

/// The options of XSETID.
#[derive(Clone, Copy, Debug, Default)]
struct SetIdOptions {
    entries_added: Option<u64>,
    max_deleted_id: Option<StreamId>,
}

impl SetIdOptions {
    /// Reads the options that follow the argument `last_id`.
    fn read(args: &Args<'_>, last_id: StreamId) -> Result<Self, CmdError> {
        let mut parsed = Self::default();
        let mut options = Options::from(args, 3);
        while let Some(arg) = options.next() {
            if is(arg, "entriesadded") {
                let count = u64::try_from(options.integer()?).ok();
                parsed.entries_added = Some(count.ok_or("ERR entries_added must be positive")?);
            } else if is(arg, "maxdeletedid") {
                let max_deleted = id(options.value()?)?;
                if last_id < max_deleted {
                    return refuse(
                        "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id",
                    );
                }
                // As in Redis, 0-0 leaves the highest deleted id as it is.
                parsed.max_deleted_id = Some(max_deleted).filter(|id| *id != StreamId::MIN);
            } else {
                return Err(CmdError::Syntax);
            }
        }
        Ok(parsed)
    }
}

/// `XSETID key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id]`: sets the
/// counters of a stream, unless they would contradict its entries.
fn xsetid(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let last_id = id(args.get(2))?;
    let SetIdOptions {
        entries_added,
        mut max_deleted_id,
    } = SetIdOptions::read(args, last_id)?;

    let key = ctx.key(args.get(1));
    let is_replayed = ctx.replays_records();
    let db = ctx.keyspace.db(ctx.db);
    let mut entry = db.edit(&key).ok_or(CmdError::NoSuchKey)?;
    let stream = stream_of(entry.as_ref())?;

    if last_id < stream.max_deleted_id() {
        if !is_replayed {
            return Err(CmdError::Conflict(
                "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id",
            ));
        }
        // Redis 7.0 accepts this. Lower the highest deleted id too, as the loader of snapshots does.
        max_deleted_id = max_deleted_id.or(Some(last_id));
    }
    if last_id < stream.last_id() && stream.last_entry_id().is_some_and(|last| last_id < last) {
        return Err(CmdError::Conflict(
            "ERR The ID specified in XSETID is smaller than the target stream top item",
        ));
    }
    if entries_added.is_some_and(|added| added < stream.len()) {
        return Err(CmdError::Conflict(
            "ERR The entries_added specified in XSETID is smaller than the target stream length",
        ));
    }

    stream_mut(&mut entry)?.set_counters(last_id, entries_added, max_deleted_id);
    db.count_change(key.bytes);
    ctx.reply.ok();
    ctx.notify(EventClasses::STREAM, "xsetid", key.bytes);
    Ok(())
}
