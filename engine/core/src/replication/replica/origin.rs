//! Remembers where a server's data come from: the primary that it has followed last, or its own promotion.
//!
//! Shape: [`Origin`] is kept in memory, and in the file `<dbfilename>.primary` if it matters after a restart. That is the case
//! after a promotion, and if the primary takes data back. The file describes this server, so it is no part of a backup.
//! Not here: cluster nodes, and servers whose writes are confirmed. Their node IDs and histories say more.

use super::lost_data::confirms_writes;
use super::primary_state::Primary;
use crate::ctx::ServerCtx;
use crate::persistence::{folder, read_text, remove_file, replace_text};
use dovetail_config::Config;
use dovetail_seam::log_event;
use dovetail_seam::persistence::unfinished_stem;
use std::path::PathBuf;

/// The text of the file for [`Origin::Promotion`].
const PROMOTED: &str = "promoted";

/// Where the data of this server come from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Origin {
    #[default]
    Unknown,
    /// It has synced with the primary at this host and port.
    Primary(String),
    /// It was promoted, and nobody has given it another role since.
    Promotion,
}

impl Origin {
    fn of(primary: &Primary) -> Self {
        let host = primary.host.to_text().to_ascii_lowercase();
        Self::Primary(format!("{host} {}", primary.port))
    }
}

/// The origin of the data, and what the file says about it.
#[derive(Debug, Default)]
pub(crate) struct OriginRecord {
    present: Origin,
    /// `Unknown` if there is no file.
    stored: Origin,
}

impl OriginRecord {
    /// Whether the data come from the address of `primary`.
    pub(super) fn is_from(&self, primary: &Primary) -> bool {
        self.present == Origin::of(primary)
    }

    pub(super) fn is_promotion(&self) -> bool {
        self.present == Origin::Promotion
    }
}

/// Reads the file at the start.
pub(in crate::replication) fn load_origin(ctx: &mut ServerCtx<'_>) {
    let disk = ctx.server.persistence.disk();
    let text = read_text(&mut *disk.borrow_mut(), &path(ctx.config));
    let stored = match text.as_deref().map(str::trim) {
        Ok(PROMOTED) => Origin::Promotion,
        Ok(address) => Origin::Primary(address.to_owned()),
        Err(_) => Origin::Unknown,
    };

    let present = stored.clone();
    ctx.server.replication.origin = OriginRecord { present, stored };
}

/// Notes that this replica has synced with its primary.
pub(super) fn note_synced(ctx: &mut ServerCtx<'_>) {
    if let Some(primary) = ctx.server.replication.primary() {
        let is_stored = primary.takes_data_back;
        set(ctx, Origin::of(primary), is_stored);
    }
}

pub(in crate::replication) fn note_promotion(ctx: &mut ServerCtx<'_>) {
    // The role of a cluster node is never outdated.
    if ctx.server.cluster.is_none() {
        let is_stored = true;
        set(ctx, Origin::Promotion, is_stored);
    }
}

/// Notes that the role of this server is not the one from before its promotion, if there was one.
pub(in crate::replication) fn forget_promotion(ctx: &mut ServerCtx<'_>) {
    if ctx.server.replication.origin.is_promotion() {
        let is_stored = false;
        set(ctx, Origin::Unknown, is_stored);
    }
}

/// Changes the origin. The file gets it if it `is_stored`, and is otherwise removed.
fn set(ctx: &mut ServerCtx<'_>, origin: Origin, is_stored: bool) {
    let is_needed = ctx.server.cluster.is_none() && !confirms_writes(ctx.server.replication);
    let outlives_restart = ctx.server.persistence.has_files(ctx.config);
    let wanted = if is_stored && is_needed && outlives_restart {
        origin.clone()
    } else {
        Origin::Unknown
    };
    ctx.server.replication.origin.present = origin;
    if ctx.server.replication.origin.stored == wanted {
        return;
    }

    let disk = ctx.server.persistence.disk();
    let disk = &mut *disk.borrow_mut();
    let path = path(ctx.config);
    let written = match &wanted {
        Origin::Unknown => remove_file(disk, &path),
        Origin::Primary(address) => replace_text(disk, &path, &format!("{address}\n")),
        Origin::Promotion => replace_text(disk, &path, &format!("{PROMOTED}\n")),
    };

    match written {
        Ok(()) => ctx.server.replication.origin.stored = wanted,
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
