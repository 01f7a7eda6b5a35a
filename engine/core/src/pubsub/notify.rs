//! Passes keyspace events on to clients, modules, the AOF and the replicas (`signalModifiedKey`, `notifyKeyspaceEvent` in Redis).

use super::deliver::publish_event;
use crate::ctx::ServerCtx;
use crate::tracking::{announce_change, announce_replaced};
use crate::transaction::fail_watch;
use dovetail_base::DbIndex;
use dovetail_command::propagation::RemovalCommand;
use dovetail_dataset::keyspace::{Change, EventClasses, ExpiredElements, KeyEvent};
use dovetail_dataset::value::Kind;

/// Passes on what has happened to keys: fails the transactions of clients that WATCH them, propagates a DEL
/// for each key that the server itself removed, publishes keyspace notifications, tells clients whose cached keys
/// are not valid any more, and tells the states of modules.
#[cold]
pub(crate) fn pass_on_changes(ctx: &mut ServerCtx<'_>) {
    let mut replaced = Vec::new();
    for change in ctx.keyspace.take_changes() {
        match change {
            Change::Watched(conn) => fail_watch(ctx, conn),
            Change::Event(event) => {
                if event.is_removal() {
                    record_removal(ctx, &event);
                    // Invalidate the key in client-side caches. `None`: no client has made the
                    // change.
                    announce_change(ctx, event.db, &event.key, None);
                }
                publish_event(ctx, &event);
            }
            Change::ElementsExpired(removed) => {
                record_expired_elements(ctx, &removed);
                announce_change(ctx, removed.db, &removed.key, None);
            }
            // The server has removed the key while emptying its hash slot.
            Change::Dropped((db, key)) => record_dropped(ctx, db, &key),
            Change::Changed((db, key)) => {
                announce_change(ctx, db, &key, Some(ctx.conn));
            }
            Change::Replaced(db) => replaced.push(db),
            Change::Followed(key) => {
                for state in ctx.modules.iter() {
                    let mut state = state.borrow_mut();
                    if state.follows_keys() {
                        state.key_changed(ctx.keyspace, &key);
                    }
                }
            }
        }
    }

    if !replaced.is_empty() {
        announce_replaced(ctx, &replaced);
    }
}

/// Records that the server itself has removed a key.
fn record_removal(ctx: &mut ServerCtx<'_>, event: &KeyEvent) {
    if ctx.propagation.is_recording() {
        let memory = &ctx.config.memory;
        let by = RemovalCommand::of(if event.class == EventClasses::EVICTED {
            memory.lazyfree_lazy_eviction
        } else {
            memory.lazyfree_lazy_expire
        });
        ctx.propagation.record_removal(event.db, &event.key, by);
    }
}

/// Propagates to the AOF and the replicas that the server has deleted a key while emptying its hash slot.
fn record_dropped(ctx: &mut ServerCtx<'_>, db: DbIndex, key: &[u8]) {
    if ctx.propagation.is_recording() {
        let is_lazy = ctx.config.memory.lazyfree_lazy_server_del;
        let by = RemovalCommand::of(is_lazy);
        ctx.propagation.record_removal(db, key, by);
    }
}

/// Propagates the removal of expired elements to the AOF and the replicas.
fn record_expired_elements(ctx: &mut ServerCtx<'_>, removed: &ExpiredElements) {
    if !ctx.propagation.is_recording() {
        return;
    }
    let propagation = &mut *ctx.propagation;
    if removed.elements.is_empty() {
        let by = RemovalCommand::of(ctx.config.memory.lazyfree_lazy_expire);
        propagation.record_removal(removed.db, &removed.key, by);
        return;
    }
    let name: &[u8] = match removed.kind {
        Kind::Hash => b"HDEL",
        _ => b"SREM",
    };
    let elements = removed.elements.iter().map(|element| &**element);
    let argv: Vec<&[u8]> = [name, &removed.key].into_iter().chain(elements).collect();
    propagation.record_for_key(removed.db, &removed.key, &argv);
}
