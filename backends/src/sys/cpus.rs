//! CPU affinity of each part of the server. Only Linux has it.
//!
//! Shape: threads and child processes inherit the CPUs of the thread that starts them. So the I/O threads
//! run on the CPUs of the event loop. A background thread switches to its own CPUs when it starts.

use super::alloc::Account;
use super::{os, process};
use dovetail_seam::poller::SystemError;
use std::sync::OnceLock;
use std::thread::{Builder, JoinHandle};

/// The number of CPUs that fit into a set of the kernel.
const CPUS_MAX: usize = 1024;

/// A group of threads or child processes that can be pinned to its own CPUs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The event loop and the I/O threads.
    Server,
    /// Threads that work in the background.
    Background,
    /// Child processes that write snapshots.
    Save,
    /// Child processes that rewrite the append-only file.
    Rewrite,
}

/// CPUs by number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CpuSet(Vec<usize>);

impl CpuSet {
    /// Reads a list such as `0,2-5,8-15:2`: numbers, ranges, and ranges with a step.
    #[must_use]
    pub fn parse(list: &str) -> Option<Self> {
        let mut all = Vec::new();
        for item in list.split(',') {
            let (range, step) = item.split_once(':').unwrap_or((item, "1"));
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let (first, last): (usize, usize) =
                (first.trim().parse().ok()?, last.trim().parse().ok()?);
            let step = step.trim().parse().ok().filter(|step| *step > 0)?;
            if first > last || last >= CPUS_MAX {
                return None;
            }
            all.extend((first..=last).step_by(step));
        }
        Some(Self(all))
    }

    /// The CPUs that the calling thread may use.
    fn of_this_thread() -> Result<Self, SystemError> {
        os::process::affinity().map(Self)
    }

    /// Lets the calling thread use these CPUs only.
    fn enter(&self) -> Result<(), SystemError> {
        os::process::set_affinity(&self.0)
    }
}

/// The number of CPUs that the calling thread can run on, if the system tells.
///
/// `/proc/self/status` would not do: some kernels also list the empty slots of a virtual machine there.
pub(crate) fn usable_count() -> Option<u64> {
    let cpus = CpuSet::of_this_thread().ok()?.0;
    (!cpus.is_empty()).then_some(cpus.len() as u64)
}

/// The CPU sets of background threads, saves and rewrites, in that order. Unset if nothing is pinned.
static OTHERS: OnceLock<[CpuSet; 3]> = OnceLock::new();

/// Pins each `Part` of this process to its set of CPUs. A part without a set keeps the CPUs of the
/// calling thread. The calling thread itself is pinned as [`Part::Server`].
///
/// # Errors
/// When the system allows none of the CPUs in a set. Then nothing has changed.
pub fn assign(sets: &[(Part, CpuSet)]) -> Result<(), (Part, SystemError)> {
    let before = CpuSet::of_this_thread().map_err(|error| (Part::Server, error))?;
    let of = |part| {
        let given = sets.iter().find(|(other, _)| *other == part);
        given.map_or(&before, |(_, set)| set)
    };
    for (part, set) in sets {
        if let Err(error) = set.enter() {
            // Restore the previous CPUs. That should not fail: they were in use a moment ago.
            let _ignored = before.enter();
            return Err((*part, error));
        }
    }
    let others = [Part::Background, Part::Save, Part::Rewrite].map(|part| of(part).clone());
    OTHERS.get_or_init(|| others);
    of(Part::Server)
        .enter()
        .map_err(|error| (Part::Server, error))
}

/// Restricts the calling thread, which has just started, to the CPUs of `part`.
pub fn enter(part: Part) {
    if part == Part::Background {
        // Undo the scheduling policy inherited from `set_patient`: clients may be waiting for this work.
        process::set_patient(false);
    }
    let Some([background, save, rewrite]) = OTHERS.get() else {
        return;
    };
    let set = match part {
        Part::Server => return,
        Part::Background => background,
        Part::Save => save,
        Part::Rewrite => rewrite,
    };
    // `assign` has checked this set. If the system has withdrawn it since, the thread just runs on other CPUs.
    let _ignored = set.enter();
}

/// Starts a thread that runs on the CPUs of [`Part::Background`]. Its memory is charged to the [`Account`] of
/// the calling thread.
///
/// # Errors
/// When threads have run out.
pub fn spawn_background(
    name: &str,
    work: Box<dyn FnOnce() + Send>,
) -> std::io::Result<JoinHandle<()>> {
    let account = Account::current();
    Builder::new().name(name.to_owned()).spawn(move || {
        let _entered = account.enter();
        enter(Part::Background);
        work();
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_have_numbers_ranges_and_steps() {
        let parse = |list| CpuSet::parse(list).map(|set| set.0);
        assert_eq!(parse("3"), Some(vec![3]));
        assert_eq!(parse("0,2-4,8-13:2"), Some(vec![0, 2, 3, 4, 8, 10, 12]));
        for wrong in ["", "a", "4-2", "1-", "0-4:0", "1024", "-1", "0 1"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    #[cfg(not(portable))]
    fn thread_uses_the_cpus_that_it_enters() {
        // A thread of its own, because the others must keep theirs.
        let thread = std::thread::spawn(|| {
            let all = CpuSet::of_this_thread().unwrap();
            let last = CpuSet(all.0.last().copied().into_iter().collect());
            last.enter().unwrap();
            assert_eq!(CpuSet::of_this_thread().unwrap(), last);
            assert!(CpuSet(Vec::new()).enter().is_err(), "no CPU is left");
            assert_eq!(CpuSet::of_this_thread().unwrap(), last);
        });
        thread.join().unwrap();
    }
}
