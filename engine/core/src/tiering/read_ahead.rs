//! Fetches the cold values of propagated changes before they run: those of a primary, of the AOF, or of a slot import.
//!
//! Shape: the changes run in windows. The reads for all changes of a window start together, and the changes wait for
//! them while clients are served. A value that is still cold when its change runs is read at once, like that of a
//! script. So reading ahead only saves time, and no result depends on it.

use super::fetch::each_cold;
use super::pages;
use crate::ctx::ServerCtx;
use dovetail_aof::Reader;
use dovetail_command::options::db_index;
use dovetail_command::spec::Traits;
use dovetail_dataset::keyspace::Keyspace;
use dovetail_dataset::keyspace::cold::{Share, Tier};
use dovetail_seam::cold::{Handle, Refusal};
use std::ops::Range;
use std::rc::Rc;

/// A window ends after the change with which it has this many cold values, or with the value that exceeds a [`Share`].
const READS_PER_WINDOW: usize = 128;
/// A window has at most this many arguments, so that their keys are still in the CPU cache when they run.
const ARGS_PER_WINDOW: usize = 2048;

/// Reads ahead in one stream of changes.
#[derive(Debug, Default)]
pub(crate) struct ReadAhead {
    /// The offsets of the changes whose reads have been started.
    window: Range<u64>,
    /// The reads for the window that may still be running.
    reads: Vec<Handle>,
    /// Set if the changes wait because memory is full and the disk is behind.
    waits_for_room: bool,
    pins: Option<Pins>,
}

/// Keeps the values of a window hot until it is dropped. The policy might spill them first, because no command has
/// used them for a long time.
#[derive(Debug)]
struct Pins {
    tier: Rc<Tier>,
    hashes: Vec<u64>,
}

impl Drop for Pins {
    fn drop(&mut self) {
        for hash in &self.hashes {
            self.tier.unpin(*hash);
        }
    }
}

impl ReadAhead {
    /// Whether the next change of `reader` must wait for the store. Call it before each change.
    #[inline]
    pub(crate) fn must_wait(&mut self, ctx: &mut ServerCtx<'_>, reader: &Reader) -> bool {
        ctx.keyspace.tier().is_some() && self.must_wait_for_store(ctx, reader)
    }

    #[inline(never)]
    fn must_wait_for_store(&mut self, ctx: &mut ServerCtx<'_>, reader: &Reader) -> bool {
        self.waits_for_room = is_store_behind(ctx);
        if !self.window.contains(&reader.offset()) {
            self.pins = None;
            if !self.waits_for_room {
                self.start_window(ctx, reader);
            }
        }

        if let Some(tier) = ctx.keyspace.tier() {
            self.reads.retain(|handle| tier.is_reading(*handle));
        }
        self.has_stopped()
    }

    /// Starts to read the cold values for the next changes of `reader`, and pins their keys so that
    /// they are not spilled again. The window is the range of the input that this covers.
    fn start_window(&mut self, ctx: &mut ServerCtx<'_>, reader: &Reader) {
        let Some(tier) = ctx.keyspace.tier().filter(|tier| tier.sizes().values > 0) else {
            return;
        };
        let tier = &Rc::clone(tier);
        let mut share = Share::default();
        let mut has_room = true;
        let mut db = ctx.db;
        let mut hashes = Vec::new();

        // The closure returns whether the window takes another change. Invalid changes are skipped here,
        // and reported when they run.
        let end = reader.peek_commands(ARGS_PER_WINDOW, &mut |args| {
            let Ok(command) = ctx.commands.resolve_record(args) else {
                return true;
            };
            let spec = ctx.commands.row(command).spec;
            if !spec.accepts(args) {
                return true;
            }

            if spec.traits.intersects(Traits::SELECTS_DATABASE) {
                db = db_index(ctx, args.get(1)).unwrap_or(db);
            }

            each_cold(ctx, db, command, args, &mut |_, key, handle| {
                if has_room && (tier.start_fetch(db, handle) || !self.reads.contains(&handle)) {
                    self.reads.push(handle);
                    tier.pin(key.hash);
                    hashes.push(key.hash);
                    has_room = share.try_add(tier, handle);
                }
            });
            let page_fetch = pages::read_ahead(ctx, tier, db, command, args);
            self.reads.extend(page_fetch.reads);
            has_room && self.reads.len() < READS_PER_WINDOW
        });

        let tier = Rc::clone(tier);
        self.pins = Some(Pins { tier, hashes });
        self.window = reader.offset()..end;
    }

    /// Whether the last call of [`Self::must_wait`] has returned true.
    pub(crate) fn has_stopped(&self) -> bool {
        self.waits_for_room || !self.reads.is_empty()
    }

    /// Whether the changes have stopped, and the store has not done its work yet. It wakes the event loop then.
    pub(crate) fn is_waiting(&self, keyspace: &Keyspace) -> bool {
        let is_reading = |handle| keyspace.tier().is_some_and(|tier| tier.is_reading(handle));
        (self.waits_for_room && is_store_busy(keyspace))
            || self.reads.iter().copied().any(is_reading)
    }
}

/// Whether there is a store for cold values, and it takes none now.
pub(crate) fn is_store_refusing(keyspace: &Keyspace) -> bool {
    keyspace.tier().is_some_and(|tier| tier.refusal().is_some())
}

/// Whether there is a store for cold values, and it must write those that it has before it takes more.
fn is_store_busy(keyspace: &Keyspace) -> bool {
    let tier = keyspace.tier();
    tier.is_some_and(|tier| tier.refusal() == Some(Refusal::Busy))
}

/// Whether memory is over its limit, and no value can be spilled before the disk has caught up.
pub(crate) fn is_store_behind(ctx: &mut ServerCtx<'_>) -> bool {
    is_store_busy(ctx.keyspace) && ctx.excess_memory() > 0
}
