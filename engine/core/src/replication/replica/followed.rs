//! Remembers which primary a replica's data come from. A replica offers lost data only to that address.
//!
//! Shape: the address is kept in memory. It is also written to a file in `dir` if the primary takes data back, so that it
//! outlives a restart of the replica.

use super::lost_data::confirms_writes;
use super::primary_state::Primary;
use crate::persistence::{folder, read_text, replace_text};
use crate::server_state::ServerState;
use dovetail_config::Config;
use dovetail_seam::log_event;
use dovetail_seam::persistence::unfinished_stem;
use std::path::PathBuf;

/// The address of the primary that this server has followed last.
#[derive(Debug, Default)]
pub(crate) struct Followed {
    address: Option<String>,
    /// Whether the file exists, and so must be kept true.
    has_file: bool,
}

impl Followed {
    /// Reads the file, when a replica starts.
    pub(in crate::replication) fn load(server: &ServerState) -> Self {
        let disk = server.persistence.disk();
        let address = read_text(&mut *disk.borrow_mut(), &path(&server.config)).ok();
        Self {
            has_file: address.is_some(),
            address,
        }
    }

    pub(super) fn is(&self, primary: &Primary) -> bool {
        self.address.as_ref() == Some(&address_of(primary))
    }
}

/// Notes that this replica has synced with its primary.
pub(super) fn note_synced(server: &mut ServerState) {
    let replication = &server.replication;
    let Some(primary) = replication.primary() else {
        return;
    };
    // The other replicas recognize their primary by its node ID or its history.
    let wants_file = primary.takes_data_back
        && server.persistence.stores_dataset(&server.config)
        && server.cluster.is_none()
        && !confirms_writes(replication);

    let followed = &replication.followed;
    let must_write = if followed.has_file {
        !followed.is(primary)
    } else {
        wants_file
    };
    let address = address_of(primary);
    if must_write {
        store(server, &address);
    }
    server.replication.followed.address = Some(address);
}

fn store(server: &mut ServerState, address: &str) {
    let disk = server.persistence.disk();
    let stored = replace_text(&mut *disk.borrow_mut(), &path(&server.config), address);
    match stored {
        Ok(()) => server.replication.followed.has_file = true,
        Err(error) => {
            let line = format!(
                "Can't record the address of MASTER: {error}. After a restart, this replica may not give lost data back"
            );
            server.host.log(log_event::SAVE_FAILED, &line);
        }
    }
}

fn address_of(primary: &Primary) -> String {
    let host = primary.host.to_text().to_ascii_lowercase();
    format!("{host} {}\n", primary.port)
}

fn path(config: &Config) -> PathBuf {
    let snapshot = config.persistence.dbfilename.to_text();
    folder(config).join(format!("{}.primary", unfinished_stem(&snapshot)))
}
