//! DEBUG RELOAD and DEBUG LOADAOF: the dataset is loaded again, at once.

use super::end::{end_loading, fail_loading, record_expired};
use super::{LoadReason, Loader, flush_all, load_slice, new_loading, open_part};
use crate::durability::write_log;
use crate::monitoring::reply_with_error;
use crate::run::announce_own_changes;
use crate::world::{Shutdown, World};
use dovetail_base::ConnId;
use dovetail_context::CmdError;
use dovetail_context::ctx::Reload;

impl Loader {
    /// Runs DEBUG RELOAD or DEBUG LOADAOF at the end of the turn, and replies. Returns the client, whose next requests may run.
    pub(crate) fn run_requested_reload(&self, world: &mut World) -> Option<ConnId> {
        if !may_reload(world) {
            return None;
        }
        let (reload, conn) = world.orders.reload.take()?;
        announce_own_changes(world);
        write_log(world);
        let done = self.try_reload(world, reload);
        if matches!(world.orders.shutdown, Shutdown::Failed(_)) {
            return None;
        }
        if world.clients.conn_to_write_to(conn).is_some() {
            world.as_client(conn, |runner| match done {
                Ok(()) => runner.ctx.reply.ok(),
                Err(why) => {
                    reply_with_error(&mut runner.ctx, &CmdError::text(format!("ERR {why}")))
                }
            });
        }
        world.clients.unblock(conn, world.now.monotonic);
        Some(conn)
    }

    /// Loads the whole dataset again, at once. The changes are not recorded: they were recorded when they first ran.
    fn try_reload(&self, world: &mut World, reload: Reload) -> Result<(), String> {
        if self.loading.is_some() {
            return Err("the dataset of the master is being loaded".to_owned());
        }
        if reload.save_first {
            let mut ctx = world.ctx();
            let (persist, mut context) = ctx.save_context();
            // A child that is saving a snapshot would write to the same file as the reload.
            persist.kill_snapshot(&mut context);
            persist.save_blocking(&mut context)?;
        }
        let parts = if reload.from_log {
            let stored = world.persist.stored_log(&world.config);
            stored.map_err(|error| error.to_string())?.files
        } else {
            world.persist.snapshot_part(&world.config)?
        };
        flush_all(world);
        let is_recording = world.propagation.is_recording();
        world.set_recording(false);
        let mut loading = new_loading(world, parts, LoadReason::Reload);
        if !loading.parts.is_empty() {
            let mut done = open_part(world, &mut loading).map(|()| false);
            while done == Ok(false) {
                done = load_slice(world, &mut loading);
                if let Some(tier) = world.keyspace.tier() {
                    tier.turn(world.now.monotonic);
                    if !tier.wait_until_ready() {
                        // The running save keeps the former values in the store, and gets no turn before this load ends.
                        super::cancel_obsolete_save(world);
                    }
                }
            }
            if let Err(why) = done {
                fail_loading(world, &why);
                return Err(why);
            }
        }
        end_loading(world, &loading);
        world.persist.mark_saved(world.keyspace.change_count());
        world.set_recording(is_recording);
        record_expired(world, &loading.expired_names);
        Ok(())
    }
}

/// Whether DEBUG RELOAD or DEBUG LOADAOF waits to be run, and may run now.
pub(super) fn may_reload(world: &World) -> bool {
    world.orders.reload.is_some() && !world.clients.are_writes_paused()
}
