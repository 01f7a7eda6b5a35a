//! Opens the store for cold values that `tiered-store` names, and describes it in the server's log.

use anyhow::{Result, anyhow};
use dovetail_backends::cold::{COLD_STORES, Compressed};
use dovetail_backends::sys::{IS_PORTABLE, NEEDS_LINUX};
use dovetail_config::{BackendName, Config};
use dovetail_seam::cold::{ColdSettings, ColdStore, ColdStoreEntry};
use dovetail_seam::log_event::{self, LogEvent};
use dovetail_seam::poller::Wake;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

/// The stores that need a library. Each is built only with the feature of its name.
pub(crate) const OPTIONAL: [&str; 1] = ["redb"];

/// The stores that this program was built with.
pub(crate) static STORES: LazyLock<Vec<ColdStoreEntry>> = LazyLock::new(|| {
    let tables = [
        COLD_STORES,
        #[cfg(feature = "redb")]
        dovetail_embedded_stores::STORES,
    ];
    tables.concat()
});

/// `tiered-dir`, in `dir` if it is relative. A program that embeds the server has a working directory of its own.
fn folder(config: &Config) -> PathBuf {
    let dir = Path::new(OsStr::from_bytes(config.process.dir.as_bytes()));
    dir.join(config.tiered.dir.to_string())
}

/// Opens the configured store among `stores`, and wraps it for compression; `None` for
/// `tiered-store none`. The store wakes the event loop with `wake`, and may use as many file
/// descriptors as `descriptors` says.
pub(crate) fn open(
    config: &Config,
    stores: &[ColdStoreEntry],
    wake: Arc<dyn Wake>,
    descriptors: usize,
) -> Result<Option<Box<dyn ColdStore>>> {
    let name = config.tiered.store.as_str();
    if name == BackendName::NONE {
        return Ok(None);
    }
    let Some(entry) = stores.iter().find(|entry| entry.name == name) else {
        // The directive takes only the registered stores, and the optional ones.
        return Err(anyhow!(
            "tiered-store {name} needs a library that this program was built without: \
             build it with `cargo build --release --features {name}`"
        ));
    };

    let folder = std::path::absolute(folder(config))
        .map_err(|why| anyhow!("tiered-dir '{}': {why}", config.tiered.dir))?;
    let settings = ColdSettings {
        folder,
        wake,
        descriptors,
        parameters: entry.tunable().values(config),
    };
    let inner = (entry.open)(settings)
        .map_err(|why| why.wrap(format!("Can't open the store for cold values: {why}")))?;

    let mut store = Compressed::new(inner);
    store
        .set_compression(config.tiered.compression)
        .map_err(|why| anyhow!("tiered-compression {why}"))?;
    Ok(Some(Box::new(store)))
}

/// The startup lines for the server's log about the store for cold values; none if it has no files.
pub(crate) fn report(config: &Config) -> Vec<(LogEvent, String)> {
    let store = config.tiered.store.as_str();
    let folder = std::fs::canonicalize(folder(config));
    let (Ok(folder), false) = (folder, matches!(store, "none" | "memory")) else {
        return Vec::new();
    };

    let path = folder.display();
    let note = format!(
        "When memory is full, cold values go to the store {store} in {path}. Its files survive a crash only with \
         persistence-backend checkpoint"
    );

    let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let mut lines = vec![(log_event::TIERED_NOTE, note)];
    if IS_PORTABLE {
        let line =
            format!("Cold values go through the page cache, without direct I/O: {NEEDS_LINUX}");
        lines.push((log_event::TIERED_NOTE, line));
    }
    if let Some(drawback) = drawback(&mounts, &folder) {
        let line =
            format!("WARNING: tiered-dir {path} {drawback}. Choose a directory on a local SSD");
        lines.push((log_event::TIERED_DIR_UNSUITED, line));
    }
    lines
}

/// Says why the file system of `folder` does not suit cold values. `mounts` is the text of `/proc/self/mounts`.
fn drawback(mounts: &str, folder: &Path) -> Option<String> {
    let around = mounts.lines().filter_map(|line| {
        let mut words = line.split(' ').skip(1);
        let place = words.next()?.replace("\\040", " ");
        let kind = words.next()?;
        folder.starts_with(&place).then_some((place.len(), kind))
    });
    // Of several mounts at one place, this takes the last, which hides the others.
    let (_, kind) = around.max_by_key(|(len, _)| *len)?;
    match kind {
        "tmpfs" | "ramfs" => Some(format!(
            "is in memory ({kind}), so cold values still use memory"
        )),
        "nfs" | "nfs4" | "cifs" | "smb3" | "ceph" | "9p" => Some(format!(
            "is on a network file system ({kind}), so each read of a cold value waits for the network"
        )),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_backends::sys::eventfd::Waker;

    #[test]
    fn a_store_that_was_not_built_names_its_feature() {
        for name in OPTIONAL {
            let mut config = Config::default();
            config.tiered.store = name.into();
            let wake = Arc::new(Waker::new().unwrap());
            let error = open(&config, COLD_STORES, wake, 100).unwrap_err();
            let advice = format!("build it with `cargo build --release --features {name}`");
            assert!(error.to_string().ends_with(&advice), "{error}");
        }
    }

    #[test]
    fn the_innermost_mount_decides_whether_a_folder_is_unsuited() {
        let mounts = "/dev/a / ext4 rw 0 0\ntmpfs /run tmpfs rw 0 0\n/dev/b /run/ssd xfs rw 0 0\n\
                      host:/x /far\\040away nfs4 rw 0 0\n";
        let of = |folder| drawback(mounts, Path::new(folder));
        assert!(of("/run/tiered").unwrap().contains("(tmpfs)"));
        assert!(of("/far away/tiered").unwrap().contains("(nfs4)"));
        assert_eq!((of("/run/ssd/tiered"), of("/running")), (None, None));
    }
}
