//! The persistence modes: snapshots only, or snapshots and an append-only log (AOF).
//!
//! | mode | writes | base file of the log |
//! | --- | --- | --- |
//! | `rdb` | snapshots | |
//! | `aof` | snapshots on request, and the log | commands |
//! | `hybrid` | the same | an RDB snapshot |
//!
//! Shape: all file access goes through handles of the engine's [`Disk`](dovetail_seam::disk::Disk), which
//! tests replace. Names and contents of the files: `aof`, `docs/formats/aof.md`.

mod background_save;
mod files;
mod folder;
mod jobs;
mod log;
mod rdb;

use dovetail_seam::persistence::{Format, PersistenceEntry, Settings, SharedDisk};
use files::Files;

/// All persistence modes.
pub static PERSISTENCE_MODES: &[PersistenceEntry] = &[
    PersistenceEntry {
        name: rdb::NAME,
        open: |disk, settings| {
            let files = Files::new(disk.borrow().new_handle());
            Box::new(rdb::Rdb::new(files, settings))
        },
    },
    PersistenceEntry {
        name: log::name(Format::Commands),
        open: |disk, settings| open_log(&disk, settings, Format::Commands),
    },
    PersistenceEntry {
        name: log::name(Format::Rdb),
        open: |disk, settings| open_log(&disk, settings, Format::Rdb),
    },
];

/// Opens an AOF mode. Its base files have `base_format` until the settings change.
fn open_log(
    disk: &SharedDisk,
    settings: &Settings,
    base_format: Format,
) -> Box<dyn dovetail_seam::persistence::Persistence> {
    let settings = Settings {
        base_format,
        ..settings.clone()
    };
    let files = Files::new(disk.borrow().new_handle());
    Box::new(log::Log::new(files, settings))
}
