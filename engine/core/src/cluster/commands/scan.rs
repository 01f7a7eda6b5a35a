//! CLUSTERSCAN: a scan of the keys of all nodes, slot by slot.
//!
//! Shape: a cursor is `node-{tag}-position`. The tag hashes to the slot that comes next, so clients route the cursor
//! to the right node like a key. The position is valid only on the node that the cursor names. Any other node, such
//! as a promoted replica, scans the slot again from its start.

use super::{bus, slot};
use crate::ctx::ServerCtx;
use dovetail_base::hash_slot::{slot_of, tag_of};
use dovetail_cluster::{ClusterView, SLOTS};
use dovetail_command::options::is;
use dovetail_command::scan::{ScanCommand, ScanOptions, reply_scan_at};
use dovetail_command::{CmdError, Outcome, refuse};
use dovetail_dataset::value::type_name_of;
use dovetail_resp::Args;

/// How many characters of the server's `run_id` go into the `node` part of a CLUSTERSCAN cursor.
const NAME_LETTERS: usize = 8;

/// A parsed CLUSTERSCAN cursor: the node, the slot, and the position in the slot at which the scan continues.
struct Place<'a> {
    node: &'a str,
    slot: u16,
    position: u64,
}

impl<'a> Place<'a> {
    fn parse(arg: &'a [u8]) -> Option<Self> {
        let (node, rest) = std::str::from_utf8(arg).ok()?.split_once("-{")?;
        let (tag, position) = rest.rsplit_once("}-")?;
        let is_whole = !node.contains('-') && !tag.is_empty() && !tag.contains('}');
        let position = position.parse().ok().filter(|_| is_whole)?;
        Some(Self {
            node,
            slot: slot_of(tag.as_bytes()),
            position,
        })
    }

    fn write(&self) -> String {
        let tag = tag_of(self.slot).map(char::from);
        let tag = String::from_iter(tag);
        match self.position {
            0 => format!("0-{{{tag}}}-0"),
            position => format!("{}-{{{tag}}}-{position}", self.node),
        }
    }
}

/// The first slot from `from` on that has an owner.
fn next_slot(view: &ClusterView, from: u16) -> Option<u16> {
    (from..SLOTS).find(|slot| view.owner(*slot).is_some())
}

/// `CLUSTERSCAN cursor [MATCH pattern] [COUNT count] [TYPE type] [SLOT slot]`: replies with the next
/// cursor, "0" at the end, and an array of keys.
pub(super) fn cluster_scan(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let view = bus(ctx)?.newest_view();
    let options = ScanOptions::read(args, 2, ScanCommand::Slots)?;
    let budget = ctx.budget(args);
    let filter = options.filter(&budget);
    let scope = ctx.key_scope();
    let only_slot = options.slot.map(slot).transpose()?;

    let start = ctx.reply.position();
    // A cursor names the process that has made it, by the first letters of its run ID.
    let name = ctx
        .server
        .identity
        .run_id
        .get(..NAME_LETTERS)
        .unwrap_or("here");

    if args.get(1) == b"0" {
        // For cursor 0, return no keys, only a cursor for the first slot. The client sends that to the slot's owner.
        let slot = only_slot.or_else(|| next_slot(&view, 0)).unwrap_or(0);
        let place = Place {
            node: name,
            slot,
            position: 0,
        };
        reply_scan_at(&mut ctx.reply, start, place.write().as_bytes(), 0);
        return Ok(());
    }

    let mut place = Place::parse(args.get(1)).ok_or(CmdError::InvalidCursor)?;
    if only_slot.is_some_and(|only_slot| only_slot != place.slot) {
        return refuse("ERR Cursor slot mismatch with SLOT argument");
    }
    // A position means nothing on another node, so the slot is scanned from its start.
    if place.node != name {
        place.node = name;
        place.position = 0;
    }

    // Continue with the following slots as long as the same node serves them.
    let owner = |slot| view.owner(slot).map(|owner| owner.id);
    let first_owner = owner(place.slot);
    let db = ctx.keyspace.peek_db(ctx.db);
    let mut seen = 0;
    let mut returned = 0;
    let next_cursor = loop {
        let keys_max = usize::try_from(options.count - seen).unwrap_or(usize::MAX);
        place.position = db.scan_slot(place.slot, place.position, keys_max, &mut |entry| {
            seen += 1;
            let has_type = |kind| is(kind, type_name_of(entry).as_str());
            let is_wanted = filter.accepts(entry.key())
                && scope.shows_name(ctx.db, entry.key())
                && options.kind.is_none_or(has_type);
            // The index of the slot still lists expired keys; `peek` filters them out.
            if is_wanted && db.peek(&ctx.keyspace.key(entry.key())).is_some() {
                ctx.reply.bulk(entry.key());
                returned += 1;
            }
        });

        let is_slot_done = place.position == 0;
        if is_slot_done {
            if only_slot.is_some() {
                break None;
            }
            let Some(next) = next_slot(&view, place.slot + 1) else {
                break None;
            };
            place.slot = next;
        }
        if seen >= options.count || owner(place.slot) != first_owner {
            break Some(place.write());
        }
    };

    let cursor = next_cursor.unwrap_or_else(|| "0".to_owned());
    filter.finish()?;
    reply_scan_at(&mut ctx.reply, start, cursor.as_bytes(), returned);
    Ok(())
}
