//! Remembers which primary a replica has followed last, so that it gives its data back to no other server.
//!
//! Shape: the address is kept in memory. If that primary takes data back, it is also kept in the file `<dbfilename>.primary`.
//! The file describes this server, so it is no part of a backup.
//! Not here: cluster nodes, and servers whose writes are confirmed. Their node IDs and histories say more.

use super::lost_data::confirms_writes;
use super::primary_state::Upstream;
use crate::ctx::ServerCtx;
use crate::persistence::{folder, read_text, remove_file, replace_text};
use dovetail_config::Config;
use dovetail_seam::log_event;
use dovetail_seam::persistence::unfinished_stem;
use std::path::PathBuf;

/// Where the data of this server come from.
#[derive(Debug, Default)]
pub(crate) struct Origin {
    /// The host and port of the primary with which this server has synced last. `None` after a promotion.
    address: Option<String>,
    /// What the file says. `None` if there is no file.
    stored: Option<String>,
}

impl Origin {
    /// Whether the data come from the address of `primary`.
    pub(super) fn is_from(&self, primary: &Upstream) -> bool {
        self.address == Some(address_of(primary))
    }
}

fn address_of(primary: &Upstream) -> String {
    let host = primary.host.to_text().to_ascii_lowercase();
    format!("{host} {}", primary.port)
}

/// Reads the file at the start.
pub(in crate::replication) fn load_origin(ctx: &mut ServerCtx<'_>) {
    let disk = ctx.server.persistence.disk();
    let text = read_text(&mut *disk.borrow_mut(), &path(ctx.config));
    let stored = text.ok().map(|text| text.trim().to_owned());
    let address = stored.clone();
    ctx.server.replication.origin = Origin { address, stored };
}

/// Notes that this replica has synced with its primary.
pub(super) fn note_synced(ctx: &mut ServerCtx<'_>) {
    let Some(primary) = ctx.server.replication.primary() else {
        return;
    };
    let address = address_of(primary);
    let needs_file = primary.takes_data_back
        && ctx.server.cluster.is_none()
        && !confirms_writes(ctx.server.replication)
        && ctx.server.persistence.has_files(ctx.config);

    store(ctx, needs_file.then(|| address.clone()));
    ctx.server.replication.origin.address = Some(address);
}

/// Notes that this server was promoted, so that its data are no longer those of its former primary.
pub(in crate::replication) fn forget_origin(ctx: &mut ServerCtx<'_>) {
    store(ctx, None);
    ctx.server.replication.origin.address = None;
}

/// Writes `address` to the file, or removes the file.
fn store(ctx: &mut ServerCtx<'_>, address: Option<String>) {
    if ctx.server.replication.origin.stored == address {
        return;
    }

    let disk = ctx.server.persistence.disk();
    let disk = &mut *disk.borrow_mut();
    let path = path(ctx.config);
    let written = match &address {
        Some(address) => replace_text(disk, &path, &format!("{address}\n")),
        None => remove_file(disk, &path),
    };

    match written {
        Ok(()) => ctx.server.replication.origin.stored = address,
        Err(error) => {
            let line = format!("Can't record which primary this server has followed: {error}");
            ctx.host.log(log_event::SAVE_FAILED, &line);
        }
    }
}

fn path(config: &Config) -> PathBuf {
    let snapshot = config.persistence.dbfilename.to_text();
    folder(config).join(format!("{}.primary", unfinished_stem(&snapshot)))
}
