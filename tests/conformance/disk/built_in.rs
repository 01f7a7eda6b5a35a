//! The disks of Dovetail, and the simulated one.

use super::{Fixture, TestFolder, WakeCounter, cases};
use dovetail_backends::disk::{DIRECT, DISKS, SYSTEM};
use dovetail_backends::sys::file::is_ext4_or_xfs;
use dovetail_seam::disk::{Disk, DiskEntry};
use dovetail_tests::sim::SimDisk;
use std::path::Path;
use std::sync::Arc;

crate::disk! {
    system: SYSTEM;
    #[ignore = "needs io_uring and direct I/O"]
    direct: direct_where_it_starts();
}

/// The temporary folder of this machine may be on any file system.
pub(crate) fn direct_where_it_starts() -> DiskEntry {
    if is_ext4_or_xfs(&std::env::temp_dir()) {
        DIRECT
    } else {
        SYSTEM
    }
}

#[test]
fn no_disk_is_left_out() {
    assert!(DISKS.iter().map(|disk| disk.name).eq(["system", "direct"]));
}

/// A folder on the simulated disk. Most writes accept only a part of the bytes.
struct SimulatedFolder(SimDisk, Arc<WakeCounter>);

impl SimulatedFolder {
    fn new(name: &str) -> Self {
        let seed = name.bytes().fold(7, |sum: u64, byte| {
            sum.wrapping_mul(31).wrapping_add(u64::from(byte))
        });
        let (disk, wakes) = (SimDisk::new(seed), WakeCounter::new());
        disk.set_short_writes(180);
        disk.set_wake(Arc::<WakeCounter>::clone(&wakes));
        Self(disk, wakes)
    }
}

impl TestFolder for SimulatedFolder {
    fn disk(&mut self) -> &mut dyn Disk {
        &mut self.0
    }

    fn folder(&self) -> &Path {
        Path::new(SimDisk::HOME)
    }

    fn wakes(&self) -> Arc<WakeCounter> {
        Arc::clone(&self.1)
    }

    fn advance_background(&mut self) {
        self.0.tick();
    }

    fn reopen(&mut self) {
        self.0.crash_process();
    }
}

mod simulated {
    use super::*;

    macro_rules! tests {
        ($($case:ident $rules:tt,)*) => { $(
            #[test]
            fn $case() {
                crate::rules::DISK.check(&$rules, || {
                    let folder_on_disk = SimulatedFolder::new(stringify!($case));
                    cases::$case(&mut Fixture { folder_on_disk });
                });
            }
        )* };
    }

    crate::with_disk_cases!(tests!());
}
