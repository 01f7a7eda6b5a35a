//! HOTBACKUP: makes a directory of hard links from which a server can start.
//!
//! Shape: the command blocks its client. At the end of an iteration in which no base file is being installed, the cold store lists the files
//! of its checkpoint, and the persistence backend links them together with the AOF in the background.
//! A running AOF rewrite goes on, but none starts while a backup is pending: writes would wait for the backup's job.
//! Not here: which files may be linked (`dovetail_seam::backup`).

use super::set_aside::on_aof_linked;
use super::state::{PersistenceState, folder};
use crate::ctx::ServerCtx;
use crate::dispatch::flush_propagation;
use crate::server_state::ServerState;
use crate::stats::reply_with_error;
use dovetail_base::ConnId;
use dovetail_command::{CmdError, Outcome, refuse};
use dovetail_config::Config;
use dovetail_dataset::keyspace::Keyspace;
use dovetail_resp::Args;
use dovetail_seam::backup::{BackupFile, BackupPart, BackupRequest, BackupSizes, Contents};
use dovetail_seam::error::SeamError;
use dovetail_seam::log_event;
use std::path::PathBuf;
use std::task::Poll;

const NAME_BYTES_MAX: usize = 128;
/// The subdirectory of a backup that has the cold values. It is the default of `tiered-dir`.
pub(super) const COLD_FOLDER: &str = "tiered";
/// An empty file that marks [`COLD_FOLDER`] as a part of a backup.
const COLD_MARKER: &str = "from-backup";

/// A backup that has not ended yet.
#[derive(Debug)]
pub(super) struct PendingBackup {
    /// The client that has sent HOTBACKUP. `None` if the dataset is being set aside.
    conn: Option<ConnId>,
    parent: PathBuf,
    name: String,
    has_begun: bool,
}

impl PendingBackup {
    /// A backup whose result goes to `set_aside`.
    pub(super) const fn to_set_aside(parent: PathBuf, name: String) -> Self {
        Self {
            conn: None,
            parent,
            name,
            has_begun: false,
        }
    }
}

/// `HOTBACKUP name`: replies with the path of the backup once it is durable.
pub(super) fn hotbackup(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let Some(name) = args.iter_from(1).next().and_then(parse_name) else {
        return refuse(
            "ERR The name of a backup must have 1 to 128 letters, digits, '-', '_' or '.', and must not start with '.'",
        );
    };
    if !ctx.server.persistence.keeps_aof() {
        return refuse("ERR HOTBACKUP needs an AOF. Set appendonly yes, or use BGSAVE");
    }
    if !ctx.may_block() {
        return refuse("ERR HOTBACKUP cannot run inside a transaction or script");
    }
    let replication = &ctx.server.replication;
    if replication.is_replica() && replication.stored_position().is_none() {
        return refuse("NOMASTERLINK This replica has not received the data of its primary yet");
    }
    if ctx.server.persistence.backup.is_some() {
        return refuse("ERR Another backup is in progress");
    }

    ctx.server.clients.block(ctx.conn);
    ctx.server.effects.recheck_client();
    ctx.server.persistence.backup = Some(PendingBackup {
        conn: Some(ctx.conn),
        parent: folder(ctx.config).join(ctx.config.persistence.hotbackup_dir.to_string()),
        name: name.to_owned(),
        has_begun: false,
    });
    Ok(())
}

/// Accepts only a single, visible path component, so that a client cannot write outside `hotbackup-dir`.
fn parse_name(name: &[u8]) -> Option<&str> {
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.".contains(byte);
    let is_valid = (1..=NAME_BYTES_MAX).contains(&name.len())
        && !name.starts_with(b".")
        && name.iter().all(is_allowed);
    str::from_utf8(name).ok().filter(|_| is_valid)
}

/// Begins the pending backup, or answers its client if it has ended.
#[inline]
pub(crate) fn continue_backup(server: &mut ServerState) {
    if server.persistence.backup.is_some()
        && let Poll::Ready(result) = advance(server)
        && let Some(backup) = server.persistence.backup.take()
    {
        match backup.conn {
            Some(conn) => report(server, conn, &backup, result),
            None => on_aof_linked(server, &backup.name, result.map(drop)),
        }
    }
}

#[cold]
fn advance(server: &mut ServerState) -> Poll<Result<BackupSizes, SeamError>> {
    if server.persistence.is_backup_due() {
        begin(&mut server.ctx())?;
    }

    let PersistenceState { backup, store, .. } = &server.persistence;
    if !backup.as_ref().is_some_and(|backup| backup.has_begun) {
        return Poll::Pending;
    }
    let Some(result) = store.with_backups(|backups| backups.poll_backup()) else {
        return Poll::Ready(Err(SeamError::invalid(
            "persistence was reconfigured during the backup. Remove the backup's directory and try again",
        )));
    };
    result
}

fn begin(ctx: &mut ServerCtx<'_>) -> Result<(), SeamError> {
    if ctx.server.persistence.is_loading() {
        return Err(SeamError::invalid("the dataset is being loaded"));
    }
    flush_propagation(ctx);

    let persistence = &mut *ctx.server.persistence;
    let cold = persistence.cold_files(ctx.keyspace)?;
    let Some(backup) = &mut persistence.backup else {
        return Ok(());
    };
    backup.has_begun = true;
    let request = BackupRequest {
        parent: backup.parent.clone(),
        name: backup.name.clone(),
        cold,
        is_recorded: backup.conn.is_some(),
    };

    let store = &persistence.store;
    let Some(begun) = store.with_backups(|backups| backups.begin_backup(ctx.now, request)) else {
        return Err(SeamError::unsupported(format!(
            "persistence-backend {} makes no hot backups. Use BGSAVE",
            store.name()
        )));
    };
    begun?;

    // The AOF may continue in a new file, and each file begins with a SELECT.
    ctx.propagation.force_select();
    Ok(())
}

/// Logs the result of a backup, and gives it to the client.
#[cold]
fn report(
    server: &mut ServerState,
    conn: ConnId,
    backup: &PendingBackup,
    result: Result<BackupSizes, SeamError>,
) {
    let path = backup.parent.join(&backup.name).display().to_string();
    let (event, line) = match &result {
        Ok(sizes) => (
            log_event::BACKUP_ENDED,
            format!(
                "Backup {path} is complete: {} files, {} bytes linked, {} bytes copied",
                sizes.files, sizes.linked_bytes, sizes.copied_bytes
            ),
        ),
        Err(why) => (log_event::BACKUP_FAILED, format!("Backup failed: {why}")),
    };
    server.host.log(event, &line);

    if server.clients.conn_to_write_to(conn).is_some() {
        server.as_client(conn, |dispatcher| match result {
            Ok(_) => dispatcher.ctx.reply.bulk(path.as_bytes()),
            Err(_) => reply_with_error(&mut dispatcher.ctx, &CmdError::text(format!("ERR {line}"))),
        });
    }
    server.clients.unblock(conn);
}

impl PersistenceState {
    /// The client that waits for HOTBACKUP.
    pub(crate) fn backup_client(&self) -> Option<ConnId> {
        self.backup.as_ref()?.conn
    }

    /// Whether a backup waits to begin, and can begin now.
    #[inline]
    pub(crate) fn is_backup_due(&self) -> bool {
        let Some(backup) = &self.backup else {
            return false;
        };
        !backup.has_begun && !self.is_installing()
    }

    /// Whether a saved file is being installed. Meanwhile, it is not known which checkpoint the AOF begins with.
    pub(super) fn is_installing(&self) -> bool {
        self.running_save()
            .is_some_and(|save| save.written_at.is_some())
    }

    /// The cold store's share of a backup. `None` without tiering.
    pub(super) fn cold_files(&self, keyspace: &Keyspace) -> Result<Option<BackupPart>, SeamError> {
        let Some(tier) = keyspace.tier() else {
            return Ok(None);
        };

        let mut files = vec![BackupFile {
            name: COLD_MARKER.to_owned(),
            contents: Contents::Bytes(Vec::new()),
        }];
        // Any other base file contains the cold values itself.
        let needs_store = self.checkpoint.may_be_loaded();
        if needs_store && let Some(checkpoints) = tier.store().checkpoints() {
            files.extend(checkpoints.held_files()?);
        }

        let name = COLD_FOLDER.to_owned();
        Ok(Some(BackupPart { name, files }))
    }

    /// Refuses to start from a backup with a store other than the backup's own. That would usually be the store of the
    /// original server, and the start would delete all of its newer values.
    pub(super) fn check_store_of_backup(&self, config: &Config) -> Result<(), SeamError> {
        let own = folder(config).join(COLD_FOLDER);
        if folder(config).join(config.tiered.dir.to_string()) == own {
            return Ok(());
        }

        let names = self.disk.borrow_mut().file_names(&own).unwrap_or_default();
        if !names.iter().any(|name| name == COLD_MARKER) {
            return Ok(());
        }
        Err(SeamError::invalid(format!(
            "dir is a backup whose cold values are in {}, but tiered-dir is {}. Start with `tiered-dir {COLD_FOLDER}`, or \
             move that directory to tiered-dir",
            own.display(),
            config.tiered.dir
        )))
    }
}
