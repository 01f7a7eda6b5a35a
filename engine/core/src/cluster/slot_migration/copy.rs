//! Queues the keys of the migrating slots for the target, a time slice in each iteration.

use super::export::Export;
use super::paged_key::{Output, PagedKey};
use super::transfer::{KeyPart, Place, Transfer, TransferAction};
use crate::client::WritePause;
use crate::server_state::{ServerState, TimeSlice};
use crate::stats::Job;
use crate::tiering::fetch_soon;
use dovetail_aof::write;
use dovetail_base::DbIndex;
use dovetail_cluster::migration::Failure;
use dovetail_cluster::migration::export::Event;
use dovetail_command::CmdError;
use dovetail_command::key_commands::{StringBatch, write_key_part};
use dovetail_dataset::keyspace::cold::paged_value;
use dovetail_dataset::keyspace::{Entry, Keyspace};
use dovetail_dataset::value::module::linked_keys;
use dovetail_dataset::value::table::Presize;
use dovetail_dataset::value::write_position::PartStart;
use dovetail_dataset::value::{Value, object_in_memory};

/// The smallest budget for the bytes of keys that are added to the queue at a time.
const KEY_BUDGET_MIN: usize = 64 << 10;
/// The largest such budget on a quiet server.
const QUIET_KEY_BUDGET_MAX: usize = 256 << 10;
/// The largest one on a busy server. The changes of clients wait behind these bytes.
const KEY_BUDGET_MAX: usize = 4 << 20;
/// How many keys of a slot an export scans at a time.
const KEYS_PER_STEP: usize = 64;
/// While an export waits for a cold value, it fetches those of about so many further keys.
const KEYS_AHEAD: usize = 128;
/// It looks for them in at most so many steps of the scan.
const STEPS_AHEAD: usize = 1024;
/// A hash or set with fewer elements has too few pages for their order to matter.
const PRESIZED_ELEMENTS_MIN: usize = 256;

impl Export {
    const fn output(&mut self) -> Output<'_> {
        Output::new(&mut self.queue, &mut self.presize)
    }

    /// Prepares to announce the value of `entry` with PRESIZE, if it is a hash or set that moves to disk in pages. The target
    /// and its replicas can then fill these pages one after the other.
    fn plan_presize(&mut self, keyspace: &Keyspace, entry: Entry<'_>) {
        self.presize = None;
        if let Some(tier) = keyspace.tier()
            && let Some(value @ (Value::Hash(table) | Value::Set(table))) = object_in_memory(entry)
            && table.len() >= PRESIZED_ELEMENTS_MIN
            && tier.moves_in_pages(value)
        {
            self.presize = Some(Presize::of(table));
        }
    }

    /// Serializes a key into the queue, stopping when the queue has `limit` bytes. The rest of a large key follows
    /// later.
    fn add_key(&mut self, db: DbIndex, entry: Entry<'_>, mut from: PartStart, limit: usize) {
        self.select(db);
        if from == PartStart::BEGINNING && self.presize.is_some() {
            // The target expects the order of pages, even though none is cold here.
            from = PagedKey::START;
        }
        if !linked_keys(entry).is_empty() {
            self.transfer.note_linked(entry.key());
        }
        while let Some(next) = write_key_part(&mut self.output(), entry, from) {
            if self.queue.len() >= limit {
                let key = (db, entry.key().to_vec());
                self.transfer.continue_later(key, next);
                return;
            }
            from = next;
        }
    }

    /// Queues the next part of `entry`, if that has or had cold pages. Returns false for any other key.
    fn add_paged(
        &mut self,
        keyspace: &Keyspace,
        db: DbIndex,
        entry: Entry<'_>,
        from: PartStart,
    ) -> Result<bool, CmdError> {
        let is_first_part = from == PartStart::BEGINNING;
        if is_first_part {
            self.paged = PagedKey::of(keyspace, entry);
        } else {
            self.select(db);
        }
        let Some(paged) = &mut self.paged else {
            return Ok(false);
        };

        let next = if is_first_part {
            // The first pages must be read before anything can be queued.
            Some(PagedKey::START)
        } else {
            let output = Output::new(&mut self.queue, &mut self.presize);
            paged.add_part(output, from)?
        };
        if let Some(next) = next {
            self.transfer
                .continue_later((db, entry.key().to_vec()), next);
        }
        Ok(true)
    }

    /// Whether the next key waits for a cold value or page.
    pub(super) fn waits_for_store(&self) -> bool {
        self.value.is_awaited() || self.paged.as_ref().is_some_and(PagedKey::is_awaited)
    }

    /// How many bytes of keys may be added to the queue now. The budget grows with the queued changes, so that the
    /// copy finishes even if clients write a lot.
    fn key_budget(&self, server: &ServerState) -> usize {
        let quiet = (self.queue.len() / 2).clamp(KEY_BUDGET_MIN, QUIET_KEY_BUDGET_MAX);
        server.budget.batch_bytes(quiet, KEY_BUDGET_MAX)
    }
}

/// Queues more keys if the poller has sent most of its data. Tells the machine when no key remains.
///
/// # Errors
/// When a cold value cannot be read.
pub(super) fn copy_keys(server: &mut ServerState, export: &mut Export) -> Result<(), Failure> {
    let now = server.now;
    // The export rests between time slices, to leave time for clients.
    let is_resting = !export.transfer.is_complete() && !export.pace.is_due(now);
    if !export.has_room(server) || is_resting {
        return Ok(());
    }

    let limit = export.queue.len() + export.key_budget(server);
    let mut slice = TimeSlice::begin(server, Job::SlotExport);
    // `is_hot` is false while the value of the next key is being read from the cold store.
    let mut is_hot = hold_next_value(&mut server.keyspace, export)?;
    while is_hot && export.queue.len() < limit {
        match export.transfer.next_step() {
            TransferAction::Nothing => break,
            TransferAction::Read(place) => copy_keys_at(&server.keyspace, export, place, limit),
            TransferAction::Send(part) => copy_key_part(&server.keyspace, export, part, limit)?,
        }
        is_hot = hold_next_value(&mut server.keyspace, export)?;
        if !slice.goes_on() {
            break;
        }
    }
    if export.value.is_awaited() {
        fetch_upcoming(&server.keyspace, &export.transfer);
    }

    let taken = slice.finish(server);
    if !export.transfer.is_complete() {
        export.pace.rest(now, taken);
        return Ok(());
    }

    // A replica that is taking over would not know of a grant, and may have begun its election. So the
    // export stays in the copy stage, and checks again at each tick. In later stages the takeover waits instead.
    if server.clients.has_write_pause(WritePause::Takeover) {
        return Ok(());
    }
    export.step(server, Event::KeysQueued)
}

/// Queues a key from `part` on, until the queue has `limit` bytes.
///
/// # Errors
/// When a cold page cannot be read.
fn copy_key_part(
    keyspace: &Keyspace,
    export: &mut Export,
    part: KeyPart,
    limit: usize,
) -> Result<(), String> {
    let KeyPart {
        key: (db, name),
        from,
        has_changed,
    } = part;
    let entry = keyspace.peek_db(db).peek(&keyspace.key(&name));

    // If a key expires after its first part, the target's partial copy has no TTL.
    let has_expired_midway = from != PartStart::BEGINNING && entry.is_none();
    if has_changed || has_expired_midway {
        export.select(db);
        write::command(&mut export.queue, [b"DEL".as_slice(), &name]);
    }
    let Some(entry) = entry else {
        return Ok(());
    };

    if from == PartStart::BEGINNING {
        export.plan_presize(keyspace, entry);
    }
    let is_paged = export.add_paged(keyspace, db, entry, from);
    if !is_paged.map_err(|error| line_of(&error))? {
        // A key that has changed while it was sent in parts is sent in one piece.
        let limit = if has_changed { usize::MAX } else { limit };
        export.add_key(db, entry, from, limit);
    }
    Ok(())
}

/// Keeps the value of the key that is sent next in memory. Returns false if it is still being fetched from the store.
///
/// # Errors
/// When it cannot be read.
fn hold_next_value(keyspace: &mut Keyspace, export: &mut Export) -> Result<bool, String> {
    if export.transfer.begun_slot().is_none() {
        export.paged = None;
    }
    if let Some(paged) = &mut export.paged {
        export.value.release();
        return Ok(paged.read_ahead());
    }

    let Some((db, name)) = export.transfer.next_key() else {
        export.value.release();
        return Ok(true);
    };
    let held = export.value.hold(keyspace, db, name);
    held.map_err(|error| line_of(&error))
}

/// Starts to fetch the cold values that the scan meets next. A slot may have too few keys to keep the disk busy.
fn fetch_upcoming(keyspace: &Keyspace, transfer: &Transfer) {
    let mut seen = 0;
    let places = transfer
        .upcoming(keyspace.count())
        .take(STEPS_AHEAD * keyspace.count());

    for place in places
        .filter(|place| !keyspace.peek_db(place.db).is_empty())
        .take(STEPS_AHEAD)
    {
        let db = keyspace.peek_db(place.db);
        let cursor = db.scan_slot(place.slot, place.cursor, KEYS_PER_STEP, &mut |entry| {
            seen += 1;
            if entry.is_cold() {
                fetch_soon(keyspace, place.db, entry.key());
            }
        });
        // The values of later slots would be spilled again before the rest of this one is sent.
        if cursor != 0 || seen >= KEYS_AHEAD {
            break;
        }
    }
}

fn line_of(error: &CmdError) -> String {
    String::from_utf8_lossy(&error.line()).into_owned()
}

/// Adds the next keys of a slot to the queue until it has `limit` bytes. Keys with cold values follow when these
/// have been fetched.
fn copy_keys_at(keyspace: &Keyspace, export: &mut Export, place: Place, limit: usize) {
    let db = keyspace.peek_db(place.db);
    let mut strings = StringBatch::default();
    let cursor = db.scan_slot(place.slot, place.cursor, KEYS_PER_STEP, &mut |entry| {
        let is_hot = !entry.is_cold() && paged_value(entry).is_none();
        if !is_hot || export.queue.len() + strings.bytes() >= limit {
            fetch_soon(keyspace, place.db, entry.key());
            let key = entry.key().to_vec();
            export.transfer.send_later((place.db, key));
        } else if !strings.add(entry) {
            export.plan_presize(keyspace, entry);
            export.add_key(place.db, entry, PartStart::BEGINNING, limit);
        }
    });

    if !strings.is_empty() {
        export.select(place.db);
        strings.write(&mut export.queue);
    }
    export.transfer.advance(cursor, keyspace.count());
}
