//! Propagation: encodes each change of the dataset as commands that replay it, for the AOF and for replicas.
//!
//! Shape: records (RESP arrays of bulk strings) one after the other, with a `SELECT` where the database changes. All
//! records of one request form a unit: several records are enclosed in `MULTI` and `EXEC`, a single record is not.
//! Invariants: 1. the same records always produce the same dataset, independent of clock and random numbers; 2. a
//! command that changed nothing is not propagated, except for FLUSHALL and FLUSHDB; 3. a unit is only flushed when it
//! is complete; 4. records use only commands and options of Redis 7.0, because any kind of server may replay them.
//! Only the TTLs of hash fields, and the types that it lacks, need their own commands. Other newer commands go into
//! optional records, which older servers skip. These follow the `EXEC` of their unit where that gives the same result.
//!
//! Offsets count the bytes that replicas get. Where a script sends different records to the append-only file
//! ([`ChangeTargets`]), an `AofEdit` holds the difference.

use crate::key_commands::write_key;
use crate::unsynced::UnsyncedKeys;
use dovetail_aof::unit::with_optional_last;
use dovetail_aof::write;
use dovetail_base::DbIndex;
use dovetail_dataset::keyspace::Entry;
use dovetail_resp::{Args, LARGE_ARG_BYTES};
use dovetail_seam::replication::ChangeTargets;
use std::borrow::Cow;
use std::ops::Range;

/// An open unit: the records of a request, transaction or script that is still running.
#[derive(Clone, Copy, Debug)]
struct Unit {
    /// Position of its first byte in `bytes`.
    start: usize,
    /// How many records it has so far.
    records: usize,
    /// Nested units that have not ended yet, for example a script in a transaction.
    depth: usize,
    /// The database that was selected when the unit began.
    db: Option<DbIndex>,
    /// Whether it may have optional records.
    may_have_optional: bool,
}

/// The command that is propagated to remove a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemovalCommand {
    /// DEL frees the value at once.
    Del,
    /// UNLINK frees it in the background.
    Unlink,
}

impl RemovalCommand {
    /// UNLINK if `is_lazy`, else DEL. `is_lazy` is the `lazyfree-lazy-*` directive for this kind of removal.
    #[must_use]
    pub const fn of(is_lazy: bool) -> Self {
        if is_lazy { Self::Unlink } else { Self::Del }
    }

    /// The name of the command.
    #[must_use]
    pub const fn name(self) -> &'static [u8] {
        match self {
            Self::Del => b"DEL",
            Self::Unlink => b"UNLINK",
        }
    }
}

/// A range of the propagated bytes that only replicas get, and the bytes that the append-only file gets instead.
#[derive(Debug)]
struct AofEdit {
    range: Range<usize>,
    replacement: Vec<u8>,
}

/// A large argument of the running command that belongs into its replacement, and is not copied there.
#[derive(Clone, Copy, Debug)]
struct Gap {
    /// Where it belongs in the replacement.
    position: usize,
    /// Its index among the arguments.
    arg: usize,
}

/// The changes of an iteration.
#[derive(Clone, Copy, Debug)]
pub struct ChangeBatch<'a> {
    /// Complete commands and complete transactions in the Redis protocol, in the order of execution. There is
    /// a `SELECT` where the database changes. [`dovetail_aof::Reader`] reads them. Only [`Propagation::flush_command`]
    /// splits a command.
    pub bytes: &'a [u8],
    /// The offset after the last byte.
    pub end_offset: u64,
    /// The database that is selected at the end.
    pub db: DbIndex,
}

/// Propagated changes that have not been flushed yet, in order.
#[derive(Debug, Default)]
pub struct Propagation {
    is_recording: bool,
    bytes: Vec<u8>,
    /// Offset of the first of `bytes`, counted since the server started.
    start_offset: u64,
    /// Offset where the last flushed record ends.
    last_record_end: u64,
    /// The database of the last `SELECT`; `None`: the next record needs a `SELECT`.
    db: Option<DbIndex>,
    unit: Option<Unit>,
    /// The targets of the next commands: the append-only file, the replicas, or both. Both always
    /// get the DEL of an expired or evicted key, because no other record would remove that key.
    pub targets: ChangeTargets,
    /// The ranges where the append-only file gets different bytes than the replicas, in order.
    aof_edits: Vec<AofEdit>,
    /// Whether any script since the start has withheld a change from the AOF or from the replicas.
    has_diverged: bool,
    /// Whether a script has withheld a change from the AOF, and the AOF does not say so yet.
    has_withheld: bool,
    /// The encoded commands that are propagated instead of the running command.
    replacement: Vec<u8>,
    replacement_records: usize,
    gap: Option<Gap>,
    /// If set, the running command is propagated to these targets (AOF, replicas) even if it changes nothing.
    forced: Option<ChangeTargets>,
    /// The keys whose records are not durable yet. `None` unless reads have to wait for such records.
    unsynced: Option<Box<UnsyncedKeys>>,
}

impl Propagation {
    /// Whether changes are propagated. If not, callers must not add records.
    #[must_use]
    #[inline]
    pub const fn is_recording(&self) -> bool {
        self.is_recording
    }

    /// Switches propagation on or off. The first record after a switch selects its database.
    pub fn set_recording(&mut self, is_on: bool) {
        if self.is_recording != is_on {
            self.is_recording = is_on;
            // Drop the open unit: it began or ended while propagation was off, so it is incomplete.
            self.unit = None;
            self.clear();
            self.force_select();
        }
    }

    /// Makes the next record begin with a `SELECT`. Needed when a replica or a new AOF file starts at this offset
    /// and lacks the earlier records.
    pub fn force_select(&mut self) {
        self.db = None;
    }

    /// The memory of the buffers for propagated changes, in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        let unsynced = self.unsynced().map_or(0, UnsyncedKeys::memory);
        self.bytes.capacity() + self.replacement.capacity() + unsynced
    }

    /// The keys whose records are not durable yet, if they are tracked.
    #[must_use]
    #[inline]
    pub fn unsynced(&self) -> Option<&UnsyncedKeys> {
        self.unsynced.as_deref()
    }

    /// Like [`Self::unsynced`]. The caller of [`Self::end_command`] must note the command there.
    #[inline]
    pub fn unsynced_mut(&mut self) -> Option<&mut UnsyncedKeys> {
        self.unsynced.as_deref_mut()
    }

    /// Starts or continues to track unsynced keys. All records before the offset `durable` are durable.
    pub fn track_unsynced(&mut self, durable: u64) {
        let end = self.last_record_end();
        let unsynced = self
            .unsynced
            .get_or_insert_with(|| Box::new(UnsyncedKeys::new()));

        // The changes of an open unit, such as a suspended script, are not before `end`.
        if self.unit.is_none() {
            unsynced.place_changes(end);
        }
        unsynced.set_durable(durable);
    }

    /// Makes all keys count as unsynced until the records so far are durable.
    pub fn note_all_keys_unsynced(&mut self) {
        if let Some(unsynced) = &mut self.unsynced {
            unsynced.note_all_keys();
        }
    }

    /// Stops tracking unsynced keys.
    #[inline]
    pub fn stop_tracking_unsynced(&mut self) {
        self.unsynced = None;
    }

    /// Frees the room that large commands have needed, but keeps `needed` bytes.
    pub fn trim(&mut self, needed: usize) {
        self.bytes.shrink_to(needed.max(KEPT_BYTES));
        self.replacement.shrink_to(needed.max(KEPT_BYTES));
        self.aof_edits.shrink_to_fit();
    }

    /// The offset where the next record will begin.
    #[must_use]
    pub fn end_offset(&self) -> u64 {
        self.start_offset + self.bytes.len() as u64
    }

    /// The offset where the last complete unit ends. It is lower than [`Self::end_offset`] after
    /// [`Self::skip_bytes`], and while a slow script is suspended.
    #[must_use]
    #[inline]
    pub fn last_record_end(&self) -> u64 {
        match self.complete_units().len() {
            0 => self.last_record_end,
            bytes => self.start_offset + bytes as u64,
        }
    }

    /// The offset of the first propagated byte that has not been flushed yet.
    #[must_use]
    pub const fn start_offset(&self) -> u64 {
        self.start_offset
    }

    /// The records of all complete units since the last [`Self::clear`].
    #[must_use]
    #[inline]
    pub fn complete_units(&self) -> &[u8] {
        &self.bytes[..self.unit.map_or(self.bytes.len(), |unit| unit.start)]
    }

    /// Discards the records of all complete units, after they were flushed. An open unit stays.
    pub fn clear(&mut self) {
        let complete_bytes = self.complete_units().len();
        let end_offset = self.end_offset();
        self.start_offset += complete_bytes as u64;
        if complete_bytes > 0 {
            self.last_record_end = self.start_offset;
        }

        if let Some(unit) = &mut self.unit {
            self.bytes.drain(..complete_bytes);
            unit.start = 0;
            self.aof_edits
                .retain(|edit| edit.range.start >= complete_bytes);
            for edit in &mut self.aof_edits {
                edit.range.start -= complete_bytes;
                edit.range.end -= complete_bytes;
            }
        } else {
            self.aof_edits.clear();
            self.bytes.clear();
            self.bytes.shrink_to(BUSY_BYTES);
        }

        debug_assert_eq!(
            self.end_offset(),
            end_offset,
            "the offsets of later records would change"
        );
    }

    /// The complete units, as replicas get them. `db` is the database that their stream has selected.
    #[must_use]
    #[inline]
    pub fn complete_batch(&self, db: DbIndex) -> ChangeBatch<'_> {
        let bytes = self.complete_units();
        ChangeBatch {
            bytes,
            end_offset: self.start_offset + bytes.len() as u64,
            db: self.unit.map_or(self.db, |unit| unit.db).unwrap_or(db),
        }
    }

    /// The ranges of [`Self::complete_units`] that only replicas get, each with the records that the AOF gets instead.
    pub fn aof_edits(&self) -> impl Iterator<Item = (Range<usize>, &[u8])> {
        let end = self.complete_units().len();
        let edits = self.aof_edits.iter();
        edits
            .take_while(move |edit| edit.range.end <= end)
            .map(|edit| (edit.range.clone(), edit.replacement.as_slice()))
    }

    /// Returns the bytes for the AOF: the `complete` units, with the edits that scripts have asked for.
    #[must_use]
    pub fn for_aof<'a>(&self, complete: &'a [u8]) -> Cow<'a, [u8]> {
        if self.aof_edits.is_empty() {
            return Cow::Borrowed(complete);
        }

        let mut edited = Vec::new();
        let mut from = 0;
        for (range, replacement) in self.aof_edits() {
            edited.extend_from_slice(&complete[from..range.start]);
            edited.extend_from_slice(replacement);
            from = range.end;
        }
        edited.extend_from_slice(&complete[from..]);
        Cow::Owned(edited)
    }

    /// Advances the offset by `bytes` that are in the replication stream but not in the append-only file, such as a
    /// PING. All complete units must be flushed first. The offsets of an open unit shift by `bytes`.
    pub fn skip_bytes(&mut self, bytes: usize) {
        debug_assert!(
            self.complete_units().is_empty(),
            "offsets of records do not change"
        );
        self.start_offset += bytes as u64;
    }

    /// Whether an open unit has records.
    #[must_use]
    pub fn has_open_records(&self) -> bool {
        self.unit.is_some_and(|unit| unit.records > 0)
    }

    /// Begins a unit: a group of records that is replayed atomically.
    #[inline]
    pub fn begin_unit(&mut self) {
        if !self.is_recording {
            return;
        }
        match &mut self.unit {
            Some(unit) => unit.depth += 1,
            None => {
                self.unit = Some(Unit {
                    start: self.bytes.len(),
                    records: 0,
                    depth: 0,
                    db: self.db,
                    may_have_optional: false,
                });
            }
        }
    }

    /// Ends the unit that began last.
    #[inline]
    pub fn end_unit(&mut self) {
        match &mut self.unit {
            Some(unit) if unit.depth > 0 => unit.depth -= 1,
            Some(unit) => {
                let unit = *unit;
                debug_assert!(
                    unit.records == 0 || unit.start < self.bytes.len(),
                    "a unit of {} records has no bytes",
                    unit.records
                );
                self.unit = None;
                if unit.records > 1 {
                    self.enclose(unit);
                }
            }
            None => {}
        }
    }

    /// Encloses the records of the `unit` that has just ended in MULTI and EXEC.
    fn enclose(&mut self, unit: Unit) {
        let start = unit.start;
        // Edits refer to records by their positions, so those must keep their order.
        let last_edit = self.aof_edits.last();
        if unit.may_have_optional
            && last_edit.is_none_or(|edit| edit.range.start < start)
            && let Some(records) = with_optional_last(&self.bytes[start..])
        {
            self.bytes.truncate(start);
            self.bytes.extend_from_slice(&records);
            return;
        }

        let mut begin = Vec::new();
        write::multi(&mut begin);
        let inside = self.aof_edits.iter_mut();
        for edit in inside.filter(|edit| edit.range.start >= start) {
            edit.range.start += begin.len();
            edit.range.end += begin.len();
        }
        self.bytes.splice(start..start, begin);
        write::exec(&mut self.bytes);
    }

    /// Ends a unit without enclosing it in MULTI and EXEC. The unit must hold only removals of expired keys, such as
    /// those that SCAN triggers: they need not be replayed atomically.
    pub fn end_unit_of_removals(&mut self) {
        if let Some(unit) = &mut self.unit
            && unit.depth == 0
        {
            unit.records = unit.records.min(1);
        }
        self.end_unit();
    }

    /// Propagates `argv` instead of the running command, if the command changes the dataset. Several
    /// calls make several records, in order.
    pub fn replace_with(&mut self, argv: &[&[u8]]) {
        debug_assert!(!argv.is_empty(), "a record needs the name of a command");
        write::command(&mut self.replacement, argv);
        self.replacement_records += 1;
    }

    /// Like [`Self::replace_with`], where `argv[at]` is the argument with the index `arg` of the running command. That saves a copy
    /// if it is large.
    pub fn replace_keeping(&mut self, argv: &[&[u8]], at: usize, arg: usize) {
        if argv[at].len() < LARGE_ARG_BYTES || self.gap.is_some() {
            return self.replace_with(argv);
        }

        write::header(&mut self.replacement, argv.len());
        for (index, word) in argv.iter().enumerate() {
            if index == at {
                write::bulk_header(&mut self.replacement, word.len());
                let position = self.replacement.len();
                self.gap = Some(Gap { position, arg });
                self.replacement.extend_from_slice(b"\r\n");
            } else {
                write::bulk(&mut self.replacement, word);
            }
        }
        self.replacement_records += 1;
    }

    /// Like [`Self::replace_with`], but servers that do not know the command skip it; see [`write::optional`].
    /// `argv` are the name, the key and the arguments.
    pub fn replace_with_optional(&mut self, argv: &[&[u8]]) {
        write::optional(&mut self.replacement, argv);
        self.replacement_records += 1;
        self.expect_optional();
    }

    const fn expect_optional(&mut self) {
        if let Some(unit) = &mut self.unit {
            unit.may_have_optional = true;
        }
    }

    /// Propagates a DEL of `key` and the commands that recreate its value, instead of the running command.
    pub fn replace_with_value(&mut self, key: &[u8], entry: Option<Entry<'_>>) {
        self.replace_with(&[b"DEL", key]);
        if let Some(entry) = entry {
            // This may write several records. Counting them as one does no harm.
            write_key(&mut self.replacement, entry);
            self.replacement_records += 1;
            self.expect_optional();
        }
    }

    /// Whether the running command is propagated as the client sent it, not replaced by other commands.
    #[must_use]
    pub const fn is_as_sent(&self) -> bool {
        self.replacement_records == 0
    }

    /// Propagates the running command even if it changes nothing here, because it may change a replica's or the
    /// AOF's data.
    pub const fn force(&mut self) {
        self.forced = Some(self.targets);
    }

    /// Propagates `argv` to the replicas, but not to the AOF, instead of the running command, even if no data
    /// change.
    pub fn force_for_replicas(&mut self, argv: &[&[u8]]) {
        if self.is_recording {
            self.replace_with(argv);
            self.forced = Some(ChangeTargets {
                log: false,
                replicas: true,
            });
        }
    }

    /// Omits the running command from the records, because all its changes are propagated already.
    pub const fn leave_out(&mut self) {
        self.forced = Some(ChangeTargets {
            log: false,
            replicas: false,
        });
    }

    /// Whether the running command is propagated even if it changes nothing.
    #[must_use]
    pub const fn is_forced(&self) -> bool {
        self.forced.is_some()
    }

    /// Propagates the running command under `name`, because a server that replays it may not know the name that the
    /// client used.
    pub fn rename_command(&mut self, name: &str, args: &Args<'_>) {
        let argv: Vec<&[u8]> = std::iter::once(name.as_bytes())
            .chain(args.iter_from(1))
            .collect();
        self.replace_with(&argv);
    }

    /// The bytes with which the running command `args` is propagated.
    #[must_use]
    pub fn command_bytes(&self, args: &Args<'_>) -> usize {
        if self.replacement_records == 0 {
            args.wire_bytes()
        } else {
            self.replacement.len() + self.gap.map_or(0, |gap| args.get(gap.arg).len())
        }
    }

    /// Resets the state that belongs to one command. Call it before each command.
    #[inline]
    pub fn begin_command(&mut self) {
        self.replacement.clear();
        self.replacement_records = 0;
        self.gap = None;
        self.forced = None;
    }

    /// Propagates the finished command (`args`, or the commands that replace it) if `is_needed` says that it must be
    /// propagated.
    #[inline]
    pub fn end_command(&mut self, db: DbIndex, args: &Args<'_>, is_needed: bool) {
        let is_plain = self.forced.is_none() && self.replacement_records == 0;
        if !is_plain || self.targets != ChangeTargets::ALL {
            self.end_special_command(db, args, is_needed);
        } else if is_needed {
            self.select(db);
            write::request(&mut self.bytes, args);
            self.count(1);
        }
    }

    /// Whether the finished command `args` is large, and is propagated as the only record of its unit, to all targets.
    #[must_use]
    #[inline]
    pub fn is_large_and_alone(&self, args: &Args<'_>) -> bool {
        args.extent() >= LARGE_ARG_BYTES
            && self
                .unit
                .is_some_and(|unit| unit.depth == 0 && unit.records == 0)
            && self.replacement_records <= 1
            && self.forced.is_none()
            && self.targets == ChangeTargets::ALL
            && self.aof_edits.is_empty()
            && !self.has_withheld
    }

    /// Like [`Self::end_command`] followed by a flush, for a command that [`Self::is_large_and_alone`]. Its large arguments are not
    /// buffered, so `send` gets the changes in parts that end anywhere. The last part completes the command.
    pub fn flush_command(
        &mut self,
        db: DbIndex,
        args: &Args<'_>,
        send: &mut dyn FnMut(ChangeBatch<'_>),
    ) {
        debug_assert!(
            self.is_large_and_alone(args),
            "a unit would be flushed before it is complete"
        );
        self.select(db);

        let mut flush = |buffered: &mut Vec<u8>, unbuffered: &[u8]| {
            for bytes in [buffered.as_slice(), unbuffered] {
                self.start_offset += bytes.len() as u64;
                send(ChangeBatch {
                    bytes,
                    end_offset: self.start_offset,
                    db,
                });
            }
            buffered.clear();
        };
        if self.replacement_records == 0 {
            write::header(&mut self.bytes, args.len());
            for arg in args.iter_from(0) {
                if arg.len() < LARGE_ARG_BYTES {
                    write::bulk(&mut self.bytes, arg);
                } else {
                    write::bulk_header(&mut self.bytes, arg.len());
                    flush(&mut self.bytes, arg);
                    self.bytes.extend_from_slice(b"\r\n");
                }
            }
        }
        let (before, after) = self
            .replacement
            .split_at(self.gap.map_or(0, |gap| gap.position));
        if let Some(gap) = self.gap {
            self.bytes.extend_from_slice(before);
            flush(&mut self.bytes, args.get(gap.arg));
        }
        flush(&mut self.bytes, after);

        // The caller still ends the unit, which is now empty and begins after the command.
        self.last_record_end = self.start_offset;
        self.unit = None;
        self.clear();
        self.begin_unit();
        self.begin_command();
    }

    /// Propagates a finished command that is forced, is replaced by other records, or goes only to the AOF or to
    /// replicas.
    fn end_special_command(&mut self, db: DbIndex, args: &Args<'_>, is_needed: bool) {
        let targets = self.forced.unwrap_or(self.targets);
        debug_assert_eq!(
            self.replacement_records == 0,
            self.replacement.is_empty(),
            "the number of records differs from what was written"
        );

        self.has_withheld |= is_needed && !self.targets.log;
        if is_needed && (targets.log || targets.replicas) {
            self.select(db);
            let start = self.bytes.len();
            if self.replacement_records == 0 {
                write::request(&mut self.bytes, args);
            } else if let Some(gap) = self.gap {
                let (before, after) = self.replacement.split_at(gap.position);
                for part in [before, args.get(gap.arg), after] {
                    self.bytes.extend_from_slice(part);
                }
            } else {
                self.bytes.append(&mut self.replacement);
            }
            if targets != ChangeTargets::ALL {
                self.limit_record(start, targets);
            }
            self.count(self.replacement_records.max(1));
        }

        self.begin_command();
    }

    /// Restricts the records from position `start` on to `targets`: only the AOF, or only the replicas.
    #[cold]
    fn limit_record(&mut self, start: usize, targets: ChangeTargets) {
        debug_assert!(
            self.aof_edits
                .last()
                .is_none_or(|edit| edit.range.end <= start),
            "the log would get a part of an older record"
        );

        let replacement = if targets.log {
            let records = self.bytes.split_off(start);
            // Delayed replies wait for an offset, and offsets count only the bytes for replicas. So send the
            // replicas a PING, which gives this AOF-only change an offset.
            write::command(&mut self.bytes, [b"PING"]);
            records
        } else {
            Vec::new()
        };

        let range = start..self.bytes.len();
        self.aof_edits.push(AofEdit { range, replacement });
        self.has_diverged = true;
    }

    /// Whether a script has used `redis.set_repl` to withhold a change, so that the AOF and the replicas may differ.
    #[must_use]
    pub const fn has_diverged(&self) -> bool {
        self.has_diverged
    }

    /// Whether a script has withheld a change from the AOF since the last call.
    #[inline]
    pub fn take_withheld(&mut self) -> bool {
        std::mem::take(&mut self.has_withheld)
    }

    /// Propagates the removal of a key that the server itself removed: it expired or was evicted.
    pub fn record_removal(&mut self, db: DbIndex, key: &[u8], by: RemovalCommand) {
        self.record_for_key(db, key, &[by.name(), key]);
    }

    /// Like [`Self::record`], for a command that changes only `key`.
    pub fn record_for_key(&mut self, db: DbIndex, key: &[u8], argv: &[&[u8]]) {
        if let Some(unsynced) = &mut self.unsynced {
            unsynced.note_key(key);
        }
        self.append_record(db, argv);
    }

    /// Propagates the command `argv` for a change that the server made on its own, without a request.
    pub fn record(&mut self, db: DbIndex, argv: &[&[u8]]) {
        self.note_all_keys_unsynced();
        self.append_record(db, argv);
    }

    fn append_record(&mut self, db: DbIndex, argv: &[&[u8]]) {
        debug_assert!(
            self.is_recording,
            "a removal is recorded although nothing reads it"
        );
        self.select(db);
        write::command(&mut self.bytes, argv);
        self.count(1);
    }

    /// Propagates the command `argv`, which changes no key, after the complete units. The offsets of an open unit shift
    /// by its length.
    pub fn record_between_units(&mut self, argv: &[&[u8]]) {
        if !self.is_recording {
            return;
        }

        let insert_at = self.complete_units().len();
        let end = self.bytes.len();
        // Append the command, and rotate it in front of the open unit.
        write::command(&mut self.bytes, argv);
        let len = self.bytes.len() - end;
        self.bytes[insert_at..].rotate_right(len);

        if let Some(unit) = &mut self.unit {
            unit.start += len;
        }
        let later = self.aof_edits.iter_mut();
        for edit in later.filter(|edit| edit.range.start >= insert_at) {
            edit.range = edit.range.start + len..edit.range.end + len;
        }
    }

    /// Asserts what must be true between two iterations, unless a script is suspended.
    ///
    /// # Panics
    /// When an invariant is broken.
    pub fn check(&self) {
        assert!(
            self.unit.is_none(),
            "a unit has no end: the changes after it would reach neither the log nor the replicas"
        );
        assert!(
            self.last_record_end <= self.start_offset,
            "the last flushed record ends at {}, after the start of the next one at {}",
            self.last_record_end,
            self.start_offset
        );
        assert!(
            self.is_recording || self.bytes.is_empty(),
            "changes were recorded although nothing reads them"
        );
        assert!(
            self.aof_edits.is_empty() || !self.bytes.is_empty(),
            "the log would lack a part of the next records"
        );
        assert_eq!(
            self.targets,
            ChangeTargets::ALL,
            "a script has ended, but still decides who gets the changes"
        );
        assert!(
            !self.is_recording || self.replacement.is_empty(),
            "the next command would be recorded as another one"
        );
    }

    #[inline]
    fn count(&mut self, records: usize) {
        if let Some(unit) = &mut self.unit {
            unit.records += records;
        }
    }

    #[inline]
    fn select(&mut self, db: DbIndex) {
        if self.db != Some(db) {
            self.db = Some(db);
            write::select(&mut self.bytes, db.0);
        }
    }
}

/// The buffers of an idle server keep this capacity.
const KEPT_BYTES: usize = 64 * 1024;
/// The buffer of records keeps up to this capacity until it is trimmed. Growing anew in each iteration would copy its large values
/// once more.
const BUSY_BYTES: usize = 4 << 20;

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_resp::OwnedArgs;

    fn record(changes: &mut Propagation, log: bool, replicas: bool, arg: &str) {
        changes.targets = ChangeTargets { log, replicas };
        changes.begin_command();
        let args = OwnedArgs::from_argv(&[arg.as_bytes()]);
        changes.end_command(DbIndex(0), &args.args(), true);
        changes.targets = ChangeTargets::ALL;
    }

    fn argv(records: &[u8]) -> String {
        let text = String::from_utf8(records.to_vec()).unwrap();
        let argv = text
            .split("\r\n")
            .filter(|arg| !arg.starts_with(['*', '$']));
        argv.collect::<Vec<_>>().join(" ").trim_end().to_owned()
    }

    #[test]
    fn a_command_can_be_recorded_for_the_replicas_only() {
        let mut changes = Propagation::default();
        changes.set_recording(true);
        changes.begin_command();
        changes.force_for_replicas(&[b"other"]);
        let args = OwnedArgs::from_argv(&[b"running"]);
        changes.end_command(DbIndex(0), &args.args(), changes.is_forced());
        assert_eq!(argv(changes.complete_units()), "SELECT 0 other");
        assert_eq!(argv(&changes.for_aof(changes.complete_units())), "SELECT 0");
    }

    #[test]
    fn the_log_and_the_replicas_get_different_records_at_the_same_offsets() {
        let mut changes = Propagation::default();
        changes.set_recording(true);
        record(&mut changes, true, true, "first");
        for _ in 0..2 {
            changes.begin_unit();
            record(&mut changes, false, false, "nobody");
            record(&mut changes, true, false, "log");
            record(&mut changes, true, true, "both");
            record(&mut changes, false, true, "replicas");
            changes.end_unit();
        }
        changes.begin_unit();
        record(&mut changes, true, false, "open");
        let complete = changes.complete_units();
        let unit = "MULTI PING both replicas EXEC";
        assert_eq!(argv(complete), format!("SELECT 0 first {unit} {unit}"));
        let unit = "MULTI log both EXEC";
        let logged = argv(&changes.for_aof(complete));
        assert_eq!(logged, format!("SELECT 0 first {unit} {unit}"));
        let end = changes.end_offset();
        changes.clear();
        assert_eq!(changes.end_offset(), end);
        changes.end_unit();
        let complete = changes.complete_units();
        assert_eq!(argv(complete), "PING");
        assert_eq!(argv(&changes.for_aof(complete)), "open");
    }
}
