//! Ends a forked child before its copy-on-write exhausts the memory, also while the event loop is inside one long command.
//!
//! Invariant: no signal goes to a process ID that has been reaped, because another process may have it by then.

use crate::memory_gauge::MemoryGauge;
use crate::sys::{cpus, process};
use dovetail_seam::host::{Claim, Headroom};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// What the thread of a guard may do with the child.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Watch {
    MayKill,
    HasKilled(Headroom),
    Released,
}

#[derive(Debug)]
struct Shared {
    watch: Mutex<Watch>,
    released: Condvar,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Watch> {
        self.watch.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A thread that watches the free memory for one child. It ends when this value is dropped.
#[derive(Debug)]
pub(super) struct Guard(Arc<Shared>);

impl Guard {
    /// Watches the child `pid` of a process that may use `limit` bytes. `None` if threads have run out.
    pub(super) fn start(pid: u32, mut gauge: MemoryGauge, limit: u64) -> Option<Self> {
        let shared = Arc::new(Shared {
            watch: Mutex::new(Watch::MayKill),
            released: Condvar::new(),
        });
        let guard = Self(Arc::clone(&shared));

        let work = move || {
            let mut headroom = gauge.for_child(limit);
            while headroom.spare(Claim::Save) > 0 {
                let time = Duration::from_micros(headroom.lifetime().0);
                let is_watched = |watch: &mut Watch| *watch == Watch::MayKill;
                let waited = shared
                    .released
                    .wait_timeout_while(shared.lock(), time, is_watched);
                if !waited.is_ok_and(|(_, wait)| wait.timed_out()) {
                    return;
                }
                headroom = gauge.for_child(limit);
            }

            let mut watch = shared.lock();
            if *watch == Watch::MayKill && process::kill(pid).is_ok() {
                process::release_memory_of(pid);
                *watch = Watch::HasKilled(headroom);
            }
        };
        cpus::spawn_background("child-guard", Box::new(work)).ok()?;
        Some(guard)
    }

    /// Runs `reap`, which returns the end of the child if it has ended, without racing against the thread.
    pub(super) fn reap<T>(&self, reap: impl FnOnce() -> Option<T>) -> Option<T> {
        let mut watch = self.0.lock();
        let end = reap()?;
        if *watch == Watch::MayKill {
            *watch = Watch::Released;
        }
        Some(end)
    }

    /// The figures for which the thread has killed the child, if it has.
    pub(super) fn shortage(&self) -> Option<Headroom> {
        match *self.0.lock() {
            Watch::HasKilled(headroom) => Some(headroom),
            Watch::MayKill | Watch::Released => None,
        }
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        *self.0.lock() = Watch::Released;
        self.0.released.notify_one();
    }
}
