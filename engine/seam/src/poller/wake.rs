//! The handle with which other threads end a wait.

use std::fmt;

/// Wakes the event loop from another thread.
///
/// ```
/// use dovetail_seam::poller::Wake;
/// use std::sync::atomic::{AtomicBool, Ordering};
///
/// /// For a simulated event loop, which looks at the flag instead of waiting.
/// struct Flag(AtomicBool);
///
/// impl Wake for Flag {
///     fn wake(&self) {
///         self.0.store(true, Ordering::Release);
///     }
/// }
///
/// let flag = Flag(AtomicBool::new(false));
/// std::thread::scope(|scope| drop(scope.spawn(|| flag.wake())));
/// assert!(flag.0.load(Ordering::Acquire));
/// ```
pub trait Wake: Send + Sync {
    /// Causes an [`Event::Woken`](super::Event::Woken). Several calls may cause one event only.
    fn wake(&self);

    /// The descriptor of an eventfd that the kernel may signal instead, if there is one. That causes an iteration of the
    /// event loop, but no event. The descriptor is open as long as this value exists.
    fn eventfd(&self) -> Option<i32> {
        None
    }
}

impl fmt::Debug for dyn Wake {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Wake")
    }
}
