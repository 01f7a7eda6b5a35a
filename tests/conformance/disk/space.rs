//! Full disks: `/dev/full`, and a small file system in memory.

use crate::wait::Wait;
use dovetail_backends::disk::SystemDisk;
use dovetail_seam::disk::{Disk, Open, Sync};
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;

/// The size of the small file system: a few pages.
const SMALL_BYTES: usize = 64 * 1024;

#[test]
fn a_full_device_gives_enospc() {
    let mut disk = SystemDisk::new();
    let file = disk.open(Path::new("/dev/full"), Open::Append).unwrap();
    let error = disk.write(file, b"x").unwrap_err();
    assert_eq!((error.cause.op, error.cause.errno), ("write", libc::ENOSPC));
    assert_eq!(
        error.to_string(),
        "/dev/full: write: No space left on device"
    );
}

/// A mounted file system. It is unmounted when this value is dropped.
struct Mounted(TempDir);

impl Mounted {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let size = format!("size={SMALL_BYTES}");
        let done = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &size, "tmpfs"])
            .arg(folder.path())
            .output();
        let mounted = Self(folder);
        let done = done.unwrap();
        assert!(done.status.success(), "{done:?}");
        mounted
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        drop(Command::new("umount").arg("-l").arg(self.0.path()).status());
    }
}

#[test]
#[ignore = "needs root"]
fn with_root_a_full_file_system_accepts_what_fits_and_recovers() {
    let mounted = Mounted::new();
    let mut disk = SystemDisk::new();
    let file = disk
        .open(&mounted.0.path().join("a"), Open::Create)
        .unwrap();
    let bytes = vec![7; 2 * SMALL_BYTES];
    let mut taken = 0;
    let mut wait = Wait::until("a write fails");
    let error = loop {
        wait.step();
        match disk.write(file, &bytes[taken..]) {
            Ok(more) => taken += more,
            Err(error) => break error,
        }
    };
    assert_eq!(error.cause.errno, libc::ENOSPC);
    assert!(taken > 0 && taken <= SMALL_BYTES, "{taken} were taken");
    assert_eq!(disk.len(file), Ok(taken as u64));
    disk.truncate(file, 0).unwrap();
    assert_eq!(disk.write(file, b"again"), Ok(5));
    disk.start_sync(file, Sync::Data);
    let mut wait = Wait::until("the sync ends");
    let end = loop {
        wait.step();
        if let Some(end) = disk.take_finished_sync() {
            break end;
        }
        std::thread::yield_now();
    };
    assert_eq!(end.result, Ok(()));
}
