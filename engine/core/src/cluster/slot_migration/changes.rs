//! Reads the propagated changes, and forwards to the target of each migration the changes to keys that it already has.

use super::export::Exports;
use super::jobs::fail_migration;
use super::transfer::{ChangedKey, Place};
use crate::dispatch::{flush_propagation, update_recording};
use crate::server_state::ServerState;
use dovetail_aof::{AofItem, Reader};
use dovetail_base::DbIndex;
use dovetail_base::hash_slot::slot_of;
use dovetail_base::number::parse_u64;
use dovetail_command::keys::keys_of;
use dovetail_command::spec::{KeyFlags, Traits};
use dovetail_command::{Flags, Group};
use dovetail_dataset::keyspace::Keyspace;
use dovetail_dataset::value::module::linked_keys;
use dovetail_resp::Args;

/// Parses this node's propagated changes, so that they can be forwarded to the targets of migrations.
#[derive(Debug)]
pub(super) struct ChangeFeed {
    reader: Reader,
    /// The database of the next change.
    db: DbIndex,
}

impl Default for ChangeFeed {
    fn default() -> Self {
        Self {
            reader: Reader::for_stream(0),
            db: DbIndex(0),
        }
    }
}

impl Exports {
    /// Begins to collect this node's changes, so that they can be forwarded to the targets of migrations.
    pub(super) fn begin_slot_feed(&mut self, server: &mut ServerState) {
        if server.replication.slot_feed().is_some() {
            return;
        }
        self.feed = ChangeFeed::default();
        flush_propagation(&mut server.ctx());
        server.replication.begin_slot_feed();
        update_recording(&mut server.ctx());
        // Make sure that a SELECT precedes the first change.
        server.propagation.force_select();
    }

    /// Forwards the changes made since the last call to the targets of migrations.
    pub(super) fn pass_on_slot_changes(&mut self, server: &mut ServerState) {
        let Some(changes) = server.replication.slot_feed() else {
            return;
        };
        if changes.is_empty() {
            return;
        }

        let mut feed = std::mem::take(&mut self.feed);
        feed.reader.push(changes);
        changes.clear();
        let mut failure = None;
        loop {
            match feed.reader.next_item() {
                Ok(Some(AofItem::Command { args, .. })) => {
                    if let Err(why) = self.pass_on_slot_change(server, &mut feed.db, &args) {
                        failure = Some(why.to_owned());
                    }
                }
                Ok(Some(_)) => {}
                Ok(None) => break,
                Err(error) => {
                    debug_assert!(false, "this server cannot read its own changes: {error}");
                    failure = Some(format!("a change cannot be read: {error}"));
                    break;
                }
            }
        }
        self.feed = feed;

        if let Some(why) = failure {
            // Skip the exports that have sent their last change: their targets need no more.
            for export in &self.all {
                if export.machine.sends_changes() {
                    fail_migration(server, export.name, &why);
                }
            }
        }
    }

    /// Forwards one change to the targets of the migrations that need it.
    ///
    /// # Errors
    /// If the change affects all keys (such as FLUSHALL), or its command is unknown.
    fn pass_on_slot_change(
        &mut self,
        server: &mut ServerState,
        db: &mut DbIndex,
        args: &Args<'_>,
    ) -> Result<(), &'static str> {
        let Ok(command) = server.commands.resolve_record(args) else {
            debug_assert!(false, "a change is an unknown command");
            return Err("a change has an unknown command");
        };
        let row = server.commands.row(command);
        if row.spec.traits.intersects(Traits::SELECTS_DATABASE) {
            let index = args.try_get(1).and_then(parse_u64);
            let index = index.and_then(|index| u32::try_from(index).ok());
            *db = DbIndex(index.unwrap_or(0));
            return Ok(());
        }

        let key_args = keys_of(row.spec, args).unwrap_or_default();
        let named = key_args
            .iter()
            .filter(|arg| !arg.flags.intersects(KeyFlags::NOT_KEY));
        let named = named.map(|arg| args.get(arg.index));
        // The command may also have changed the keys that are linked with those that it names.
        let linked = if self.all.iter().all(|export| export.transfer.is_complete()) {
            Vec::new()
        } else {
            keys_linked_with(&server.keyspace, *db, named.clone())
        };
        let names = named.chain(linked.iter().map(|name| &**name));
        let keys: Vec<_> = names
            .map(|name| changed_key(&server.keyspace, *db, name))
            .collect();

        let affects_all_keys =
            keys.is_empty() && matches!(row.spec.name, "flushall" | "flushdb" | "swapdb");
        if affects_all_keys && row.flags.intersects(Flags::WRITE) {
            return Err("a client has removed all keys");
        }

        // Of the commands that Redis 7.0 lacks, only those for the TTLs of hash fields are propagated without a script.
        let is_optional = row.is_newer && row.spec.group != Group::Hash;
        for export in &mut self.all {
            export.on_change(*db, &keys, args, is_optional);
        }
        Ok(())
    }
}

/// The key `name`, with the position at which the scan of an export reads it.
fn changed_key<'n>(keyspace: &Keyspace, db: DbIndex, name: &'n [u8]) -> ChangedKey<'n> {
    let key = keyspace.key(name);
    let place = Place {
        slot: key.slot(),
        db,
        cursor: key.position_in_slot(),
    };
    ChangedKey { name, place }
}

/// The keys that a write to one of the keys `names` can change too, such as the destination of a time series. Only
/// those in the same hash slot are returned.
fn keys_linked_with<'n>(
    keyspace: &Keyspace,
    db: DbIndex,
    names: impl Iterator<Item = &'n [u8]>,
) -> Vec<Box<[u8]>> {
    let store = keyspace.peek_db(db).store();
    let mut all = Vec::new();
    for key in names.map(|name| keyspace.key(name)) {
        let linked = store.find(key.hash, key.bytes).map(linked_keys);
        let linked = linked.into_iter().flatten();
        all.extend(linked.filter(|name| slot_of(name) == key.slot()));
    }
    all
}

/// Stops collecting changes when no slots leave this node any more.
pub(super) fn end_slot_feed(server: &mut ServerState) {
    if server.replication.end_slot_feed() {
        update_recording(&mut server.ctx());
    }
}
