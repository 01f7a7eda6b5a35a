//! Lets another thread see that the event loop is blocked in a disk call, and not in a slow command (decision 0038).
//!
//! Invariant: while it serves, the event loop accesses files inside [`disk_call`].

use crate::sys::clock;
use dovetail_base::Micros;
use std::cell::OnceCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

thread_local! {
    /// Set only on the event loop of a member. No other thread reads a clock for its calls.
    static WATCH: OnceCell<DiskWatch> = const { OnceCell::new() };
}

/// When the running disk call of one thread began, or [`Micros::NEVER`] between calls.
#[derive(Clone, Debug)]
pub(crate) struct DiskWatch(Arc<AtomicU64>);

impl DiskWatch {
    /// Watches the calling thread from now on.
    pub(crate) fn of_this_thread() -> Self {
        let idle = || Self(Arc::new(AtomicU64::new(Micros::NEVER.0)));
        WATCH.with(|watch| watch.get_or_init(idle).clone())
    }

    /// For how long the running call has lasted at `now`. 0 if there is none.
    pub(crate) fn blocked_for(&self, now: Micros) -> Micros {
        now.minus(Micros(self.0.load(Ordering::Relaxed)))
    }
}

/// Runs `call`, which waits for a disk. It must be a step that a healthy disk ends quickly, and not a whole snapshot.
pub fn disk_call<T>(call: impl FnOnce() -> T) -> T {
    let Ok(Some(DiskWatch(began))) = WATCH.try_with(|watch| watch.get().cloned()) else {
        return call();
    };

    let outer = began.swap(clock::monotonic().0, Ordering::Relaxed);
    let result = call();
    began.store(outer, Ordering::Relaxed);
    result
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::run_at;
    use std::path::Path;

    #[test]
    fn only_a_running_call_of_the_watched_thread_counts() {
        let watch = DiskWatch::of_this_thread();
        let is_blocked = || watch.blocked_for(clock::monotonic().plus(Micros(1))) > Micros(0);

        assert_eq!(run_at(Path::new("file"), || Ok(is_blocked())), Ok(true));
        assert!(!is_blocked());

        disk_call(|| {
            disk_call(|| ());
            assert!(is_blocked());
        });
        std::thread::scope(|scope| {
            scope.spawn(|| assert!(!disk_call(is_blocked)));
        });
    }
}
