//! Restates keys for a replica that repairs them: the primary puts their present values into the replication stream.
//!
//! Shape: the replica asks with `REPLCONF RESTATE name [RESTATE name ...]`. Each answer is a `PING`, whose argument has the
//! name and the commands that restore its keys. Its position in the stream says which changes the values include. All other
//! servers ignore it, so a repair never changes their data. `WITH` in place of a later `RESTATE` asks that no change
//! comes between that name and the one before it.

use super::keys::REQUEST_NAMES_MAX;
use crate::ctx::ServerCtx;
use crate::replication::has_arg;
use crate::replication::primary::replicas::{Replica, Stage};
use crate::server_state::ServerState;
use dovetail_aof::{AofItem, Reader, write};
use dovetail_base::DbIndex;
use dovetail_base::number::Digits;
use dovetail_command::cold::with_value;
use dovetail_command::options::db_indexes;
use dovetail_command::{Outcome, refuse};
use dovetail_dataset::keyspace::cold::{PageFetch, ReadMode, TieredKeyspace};
use dovetail_dataset::keyspace::{Key, Keyspace};
use dovetail_dataset::rdb::Compression;
use dovetail_dataset::rdb::dump::dump;
use dovetail_dataset::value::{Value, object_in_memory};
use dovetail_resp::{Args, OwnedArgs};

/// The beginning of the argument of a `PING` that restates a name.
const PREFIX: &[u8] = b"restated:";
/// The largest value that is restated. All clients wait while it is serialized.
const VALUE_BYTES_MAX: u64 = 32 << 20;
/// About this many bytes are restated in one iteration.
const SLICE_BYTES: u64 = 1 << 20;
/// Names that belong together extend a slice up to this size.
const GROUP_BYTES_MAX: u64 = VALUE_BYTES_MAX;
/// All clients wait for the read of a cold value, so it counts as this many more bytes.
const COLD_READ_BYTES: u64 = 16 << 10;
/// A replica gets answers only while it lacks less of the stream than this.
const LAG_BYTES_MAX: u64 = 4 << 20;

/// Whether changes may come between the restatement of a name and that of the name before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::replication) enum Grouping {
    Separate,
    Together,
}

impl Grouping {
    /// The word before the name in a request.
    const fn word(self) -> &'static [u8] {
        match self {
            Self::Separate => b"RESTATE",
            Self::Together => b"WITH",
        }
    }

    fn of(word: &[u8]) -> Self {
        if word.eq_ignore_ascii_case(Self::Together.word()) {
            Self::Together
        } else {
            Self::Separate
        }
    }

    /// The size from which a slice leaves the name to the next one.
    const fn slice_bytes(self) -> u64 {
        match self {
            Self::Separate => SLICE_BYTES,
            Self::Together => GROUP_BYTES_MAX,
        }
    }
}

/// The answer of the primary for one name.
#[derive(Debug)]
pub(super) struct Restatement {
    pub(super) name: Box<[u8]>,
    /// The commands that restore the keys and then select the database of the stream, or why there are none.
    restoring: Result<Vec<OwnedArgs>, String>,
}

impl Restatement {
    /// The text of the restatement in the command `args`, if it is one.
    #[inline]
    pub(super) fn text_of<'a>(args: &Args<'a>) -> Option<&'a [u8]> {
        if !has_arg(args, 0, b"ping") {
            return None;
        }
        args.try_get(1)?.strip_prefix(PREFIX)
    }

    /// Parses `KEY name [refusal]`, and the commands after it.
    pub(super) fn parse(text: &[u8]) -> Option<Self> {
        let mut reader = Reader::for_stream(0).with_arg_limit(u64::MAX);
        reader.push(text);
        let mut commands = Vec::new();
        while let Some(item) = reader.next_item().ok()? {
            if let AofItem::Command { args, .. } = item {
                commands.push(OwnedArgs::copy_of(&args));
            }
        }

        let head = commands.first()?.args();
        let name = head.try_get(1)?.into();
        let restoring = match head.try_get(2) {
            Some(why) => Err(String::from_utf8_lossy(why).into_owned()),
            None => Ok(commands.split_off(1)),
        };
        Some(Self { name, restoring })
    }

    /// The commands that give the name its values in `keyspace`, and remove it from all other databases.
    ///
    /// # Errors
    /// Why the primary has refused.
    pub(super) fn commands(self, keyspace: &Keyspace) -> Result<Vec<OwnedArgs>, String> {
        let mut commands = Vec::new();
        for db in databases_with(keyspace, &keyspace.key(&self.name)) {
            let db = Digits::of_u64(db.0.into());
            commands.push(OwnedArgs::from_argv(&[b"SELECT", db.as_bytes()]));
            commands.push(OwnedArgs::from_argv(&[b"UNLINK", &self.name]));
        }

        commands.append(&mut self.restoring?);
        Ok(commands)
    }
}

/// The databases that store `key`, even if it has expired.
fn databases_with(keyspace: &Keyspace, key: &Key<'_>) -> Vec<DbIndex> {
    let has_key = |db: &DbIndex| {
        let store = keyspace.peek_db(*db).store();
        store.find(key.hash, key.bytes).is_some()
    };
    db_indexes(keyspace).filter(has_key).collect()
}

/// Writes the request for `names`.
pub(super) fn write_request(out: &mut Vec<u8>, names: &[&[u8]], grouping: Grouping) {
    write::header(out, 1 + 2 * names.len());
    write::bulk(out, b"REPLCONF");
    for (index, name) in names.iter().enumerate() {
        let grouping = if index == 0 {
            Grouping::Separate
        } else {
            grouping
        };
        write::bulk(out, grouping.word());
        write::bulk(out, name);
    }
}

/// Handles `REPLCONF RESTATE name [RESTATE|WITH name ...]`, which has no reply.
pub(in crate::replication) fn on_restate_request(
    ctx: &mut ServerCtx<'_>,
    argv: &[&[u8]],
) -> Outcome {
    let row = ctx.server.replication.replicas.get_mut(ctx.conn);
    let Some(row) = row.filter(|row| row.ballot.is_some() && row.stage.has_offset()) else {
        return refuse("ERR Only a replica that has voted can ask for keys");
    };
    // An answer for another replica can complete a request early, so two of them may overlap.
    if row.keys_to_restate.len() + argv.len() / 2 > 2 * REQUEST_NAMES_MAX {
        return refuse("ERR Too many keys are requested");
    }

    let names = argv
        .chunks(2)
        .map(|pair| (Box::from(pair[1]), Grouping::of(pair[0])));
    row.keys_to_restate.extend(names);
    Ok(())
}

/// Restates some of the names that replicas have asked for. Returns whether more are ready. Call it when the stream has all
/// changes of the data.
#[inline]
pub(in crate::replication) fn restate_keys(server: &mut ServerState) -> bool {
    let has_asked = |row: &Replica| !row.keys_to_restate.is_empty();
    let has_requests = server.replication.replicas.iter().any(has_asked);
    has_requests && restate_slice(server)
}

#[cold]
fn restate_slice(server: &mut ServerState) -> bool {
    let replication = &mut server.replication;
    if replication.term().is_none() {
        // These replicas would wait forever. Their next handshake finds another way.
        for row in replication.replicas.iter_mut() {
            if !std::mem::take(&mut row.keys_to_restate).is_empty() {
                server.clients.close_now(row.conn);
            }
        }
        return false;
    }
    // During a failover or a shutdown, the stream must not grow.
    if replication.final_offset.is_some() {
        return false;
    }

    let end = replication.backlog.end();
    let is_ready = |row: &&mut Replica| {
        row.stage == Stage::Online && end.saturating_sub(row.sent_offset) < LAG_BYTES_MAX
    };
    let mut cost = 0;
    loop {
        let mut rows = replication.replicas.iter_mut().filter(is_ready);
        let Some(row) = rows.find(|row| !row.keys_to_restate.is_empty()) else {
            return false;
        };
        let names = &mut row.keys_to_restate;
        let Some((name, _)) = names.pop_front_if(|(_, grouping)| cost < grouping.slice_bytes())
        else {
            return true;
        };

        let mut text = PREFIX.to_vec();
        write::command(&mut text, [b"KEY".as_slice(), &name].as_slice());
        if let Err(why) = write_values(&mut server.keyspace, &name, &mut text, &mut cost) {
            text.truncate(PREFIX.len());
            write::command(&mut text, [b"KEY", &*name, why.as_bytes()].as_slice());
        }
        write::select(&mut text, replication.db.0);

        let mut ping = Vec::new();
        write::command(&mut ping, [b"PING".as_slice(), &text].as_slice());
        replication.backlog.append(&ping);
        server.propagation.skip_bytes(ping.len());
        cost += ping.len() as u64;
    }
}

/// Writes the commands that restore the keys with this `name`, and adds the reads of cold values to `cost`.
///
/// # Errors
/// Why a value cannot be restated.
fn write_values(
    keyspace: &mut Keyspace,
    name: &[u8],
    out: &mut Vec<u8>,
    cost: &mut u64,
) -> Result<(), &'static str> {
    let key = keyspace.key(name);
    for db in databases_with(keyspace, &key) {
        let cold_bytes = cold_bytes(keyspace, db, &key);
        let Some(entry) = keyspace.peek_db(db).store().find(key.hash, key.bytes) else {
            continue;
        };
        let hot_bytes = object_in_memory(entry).map_or(0, Value::estimated_memory);
        if cold_bytes + hot_bytes as u64 > VALUE_BYTES_MAX {
            return Err("a diverged key has a very large value");
        }
        if cold_bytes > 0 {
            *cost += COLD_READ_BYTES;
        }

        let payload = with_value(keyspace, entry, |entry| dump(entry, Compression::Off));
        let payload = payload.map_err(|_| "MASTER cannot read the value of a diverged key")?;
        let expire_time = Digits::of_u64(entry.expire_time().unwrap_or(0));
        let argv: &[&[u8]] = &[
            b"RESTORE",
            name,
            expire_time.as_bytes(),
            &payload,
            b"ABSTTL",
            b"REPLACE",
        ];
        write::select(out, db.0);
        write::command(out, argv);
    }
    Ok(())
}

/// How many bytes of the value of `key` only the cold store has.
fn cold_bytes(keyspace: &mut Keyspace, db: DbIndex, key: &Key<'_>) -> u64 {
    let Some(tier) = keyspace.tier().cloned() else {
        return 0;
    };
    if let Some(handle) = keyspace.peek_db(db).cold_handle(key) {
        return tier.value_bytes(handle);
    }

    let mut pages = PageFetch::new(&tier, ReadMode::Measure);
    if let Some(mut tiering) = TieredKeyspace::of(keyspace)
        && let Some(value) = tiering.paged_value(db, key)
    {
        value.page_in(&mut pages);
    }
    pages.missing_bytes
}
