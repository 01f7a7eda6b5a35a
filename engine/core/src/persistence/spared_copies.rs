//! Finds the copies of the data that an erasure spares, so that the log can name them.
//!
//! They exist to undo a mistake, and the deletion may be one. So only an operator removes them.

use super::copies::IGNORED;
use super::state::{PersistenceState, aof_folder, folder};
use dovetail_config::Config;
use std::path::{Path, PathBuf};

/// In the name of a file with bytes that were cut off the AOF, this follows the name of their file.
const CUT_OFF: &str = ".cut-";

impl PersistenceState {
    /// The copies that were set aside, ignored at a start or cut off the AOF, and the hot backups. Not the history.
    pub(super) fn spared_copies(&self, config: &Config) -> Vec<PathBuf> {
        let settings = &config.persistence;
        let dir = folder(config);
        let mut copies = self.all_set_aside(config);

        let ignored = [
            &settings.dbfilename,
            &settings.appenddirname,
            &settings.appendfilename,
        ];
        let ignored = ignored.map(|name| format!("{name}{IGNORED}"));
        let is_ignored = |name: &str| ignored.iter().any(|start| name.starts_with(start));
        copies.extend(self.entries(&dir, &is_ignored));

        let aof_folder = aof_folder(config);
        let prefix = settings.appendfilename.to_text();
        let is_cut_off = |name: &str| name.starts_with(&prefix) && name.contains(CUT_OFF);
        copies.extend(self.entries(&aof_folder, &is_cut_off));

        let backups = dir.join(settings.hotbackup_dir.to_string());
        if !self.entries(&backups, &|_| true).is_empty() {
            copies.push(backups);
        }
        copies
    }

    /// The paths of the `wanted` files and directories in `dir`, sorted. Empty if it cannot be read.
    fn entries(&self, dir: &Path, wanted: &dyn Fn(&str) -> bool) -> Vec<PathBuf> {
        let mut disk = self.disk.borrow_mut();
        let mut names = disk.file_names(dir).unwrap_or_default();
        names.extend(disk.folder_names(dir).unwrap_or_default());
        names.retain(|name| wanted(name));
        names.sort();
        names.iter().map(|name| dir.join(name)).collect()
    }
}
