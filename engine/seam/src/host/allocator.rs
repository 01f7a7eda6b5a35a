//! The allocator: used memory, `mallctl`, and the lazyfree thread.

use super::HostError;
use dovetail_memory::Heap;

/// A request of DEBUG MALLCTL or MALLCTL-STR for one named value of the allocator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AllocatorRequest {
    /// Read a number.
    Number,
    /// Set a number, and return its previous value.
    Set(i64),
    /// Read a text.
    Text,
    /// Run the allocator's action of this name, without reading or setting a value.
    Run,
}

/// The allocator's answer to an [`AllocatorRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AllocatorValue {
    /// The answer to a `Number` or `Set` request.
    Number(i64),
    /// The answer to a `Text` request.
    Text(String),
    /// The answer to a `Run` request.
    Done,
}

/// Counts and frees memory.
///
/// ```
/// use dovetail_seam::host::AllocatorHost;
///
/// /// Keeps large values until the program has time to free them.
/// #[derive(Default)]
/// struct Deferred(Vec<Box<dyn Send>>);
///
/// impl AllocatorHost for Deferred {
///     fn has_lazy_free(&self) -> bool {
///         true
///     }
///
///     fn lazy_free(&mut self, garbage: Box<dyn Send>) {
///         self.0.push(garbage);
///     }
///
///     fn lazy_free_pending(&self) -> usize {
///         self.0.len()
///     }
/// }
///
/// let mut host = Deferred::default();
/// host.lazy_free(Box::new(vec![0_u8; 1 << 20]));
/// assert_eq!(host.lazy_free_pending(), 1);
/// ```
pub trait AllocatorHost {
    /// The bytes that this engine has allocated. Much cheaper than [`super::ProcessHost::process_stats`].
    fn used_memory(&mut self) -> u64 {
        0
    }
    /// Whether [`Self::used_memory`] counts all memory of the engine. If not, the engine refuses `maxmemory`.
    fn counts_memory(&self) -> bool {
        false
    }
    /// A function that returns how much a buffer of a given capacity adds to [`Self::used_memory`].
    fn block_sizes(&self) -> fn(usize) -> usize {
        |capacity| capacity
    }
    /// The allocator, if it can tell active defrag which blocks to move. Otherwise only records and tables are moved.
    fn movable_heap(&self) -> Option<&'static dyn Heap> {
        None
    }
    /// Tells the allocator to return unused memory to the system.
    fn purge_memory(&mut self) {}
    /// Tells the allocator that a snapshot is being decoded, or no longer. A large value passes through buffers that nothing reuses.
    fn set_decoding(&mut self, _is_decoding: bool) {}
    /// The statistics of the allocator as text, for MEMORY MALLOC-STATS.
    fn malloc_stats(&mut self) -> String {
        String::new()
    }
    /// Reads or changes a metric or a setting of the allocator.
    ///
    /// # Errors
    /// When there is no such name, or it does not allow the request.
    fn mallctl(
        &mut self,
        _name: &str,
        _request: AllocatorRequest,
    ) -> Result<AllocatorValue, HostError> {
        Err(HostError::unsupported("the allocator has no settings"))
    }
    /// Whether the host has a lazyfree thread. If not, the engine frees large values itself.
    fn has_lazy_free(&self) -> bool {
        false
    }
    /// Frees a value on the background thread, or at once if there is no such thread. The thread frees values in the order
    /// of the calls, and wakes the event loop after each one: FLUSHALL waits for that. If it has freed much, it should
    /// first return that memory to the system.
    fn lazy_free(&mut self, garbage: Box<dyn Send>) {
        drop(garbage);
    }
    /// How many values the background thread has yet to free.
    fn lazy_free_pending(&self) -> usize {
        0
    }
}
