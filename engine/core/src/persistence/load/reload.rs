//! DEBUG RELOAD and DEBUG LOADAOF: the dataset is loaded again, at once.

use super::end::{end_loading, fail_loading, record_expired};
use super::source::FileSource;
use super::{LoadReason, Loader, Loading, flush_all, load_slice, new_loading, open_part};
use crate::blocking::announce_own_changes;
use crate::client::Clients;
use crate::ctx::ServerCtx;
use crate::memory::free_all_now;
use crate::persistence::PersistenceState;
use crate::persistence::aof::flush_aof;
use crate::persistence::bgsave::save_context;
use crate::server_state::ServerState;
use crate::stats::reply_with_error;
use dovetail_aof::names::BaseFormat;
use dovetail_command::{CmdError, Outcome, refuse};
use dovetail_seam::persistence::StoredFile;

/// The source from which the dataset is reloaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reload {
    /// DEBUG RELOAD: a snapshot that is saved first.
    NewSnapshot,
    /// DEBUG RELOAD NOSAVE: the stored snapshot.
    StoredSnapshot,
    /// DEBUG LOADAOF.
    Aof,
}

/// Blocks the client until the dataset is loaded again, at the end of this iteration.
pub(crate) fn request_reload(ctx: &mut ServerCtx<'_>, reload: Reload) -> Outcome {
    if ctx.server.persistence.load.requested_reload.is_some() || !ctx.may_block() {
        return refuse(
            "ERR the dataset cannot be reloaded inside a transaction or script, or twice at once",
        );
    }
    ctx.server.clients.block(ctx.conn);
    ctx.server.effects.recheck_client();
    ctx.server.persistence.load.requested_reload = Some((reload, ctx.conn));
    Ok(())
}

impl Loader {
    /// Runs DEBUG RELOAD or DEBUG LOADAOF at the end of the iteration, and replies.
    pub(crate) fn run_requested_reload(&self, server: &mut ServerState) {
        if !may_reload(&server.persistence, &server.clients) {
            return;
        }
        let Some((reload, conn)) = server.persistence.load.requested_reload.take() else {
            return;
        };

        announce_own_changes(server);
        flush_aof(server);
        let done = self.try_reload(server, reload);
        if server.shutdown.failure().is_some() {
            return;
        }

        if server.clients.conn_to_write_to(conn).is_some() {
            server.as_client(conn, |dispatcher| match done {
                Ok(()) => dispatcher.ctx.reply.ok(),
                Err(why) => {
                    reply_with_error(&mut dispatcher.ctx, &CmdError::text(format!("ERR {why}")))
                }
            });
        }
        server.clients.unblock(conn);
    }

    /// Loads the whole dataset again, at once. The changes are not propagated: they were propagated when they first ran.
    fn try_reload(&self, server: &mut ServerState, reload: Reload) -> Result<(), String> {
        if self.loading.is_some() {
            return Err("the dataset of the master is being loaded".to_owned());
        }

        if reload == Reload::NewSnapshot {
            let mut ctx = server.ctx();
            let (persistence, mut context) = save_context(&mut ctx);
            // A child that is saving a snapshot would write to the same file as the reload.
            persistence.kill_snapshot(&mut context);
            persistence.save_blocking(&mut context)?;
        }

        let parts = if reload == Reload::Aof {
            reloadable_aof_files(server)?
        } else {
            server.persistence.snapshot_part(&server.config)?
        };

        flush_all(server);
        // All clients wait anyway, and the old dataset should not be in memory beside the new one.
        free_all_now(&mut server.keyspace, &mut *server.host);
        let is_recording = server.propagation.is_recording();
        server.set_recording(false);

        let mut loading = new_loading(server, parts, LoadReason::Reload);
        if let Err(why) = load_at_once(server, &mut loading) {
            fail_loading(&mut server.shutdown, &why);
            return Err(why);
        }

        end_loading(server, &loading);
        server
            .persistence
            .mark_saved(server.keyspace.change_count());
        server.set_recording(is_recording);
        record_expired(
            &mut server.propagation,
            &server.config,
            &loading.expired_names,
        );
        Ok(())
    }
}

/// The files of the AOF. Fails if they begin with a checkpoint.
fn reloadable_aof_files(server: &mut ServerState) -> Result<Vec<StoredFile>, String> {
    let stored = server.persistence.stored_aof(&server.config);
    let files = stored.map_err(|error| error.to_string())?.files;
    if let Some(first) = files.first() {
        let format = FileSource::open(server.persistence.disk(), &first.path)?.format()?;
        if format == BaseFormat::Checkpoint {
            return Err(
                "the AOF begins with a checkpoint, which only a restart can load".to_owned(),
            );
        }
    }
    Ok(files)
}

/// Loads all files of `loading` without returning to the event loop.
fn load_at_once(server: &mut ServerState, loading: &mut Loading) -> Result<(), String> {
    if loading.parts.is_empty() {
        return Ok(());
    }

    open_part(server, loading)?;
    loop {
        let is_done = load_slice(server, loading);
        if let Some(tier) = server.keyspace.tier() {
            tier.tick(server.now.monotonic);
            if !tier.wait_until_ready() {
                // The running save keeps the former values in the store, and makes no progress before this load ends.
                super::cancel_obsolete_save(server);
            }
        }
        if is_done? {
            return Ok(());
        }
    }
}

/// Whether DEBUG RELOAD or DEBUG LOADAOF waits to be run, and may run now.
pub(super) fn may_reload(persistence: &PersistenceState, clients: &Clients) -> bool {
    persistence.load.requested_reload.is_some() && !clients.are_writes_paused()
}
