//! The services that the process provides to the cluster bus: the server's log, DNS, and the file `nodes.conf`.

use dovetail_seam::host::{HostError, Lookup};
use dovetail_seam::log_event::LogEvent;
use std::fmt;

/// The services that the cluster bus needs from the process: logging, resolving names, and saving `nodes.conf`.
///
/// ```
/// use dovetail_cluster::ClusterHost;
/// use dovetail_seam::host::HostError;
/// use dovetail_seam::log_event::LogEvent;
///
/// /// Keeps `nodes.conf` in memory, for a simulation.
/// #[derive(Debug, Default)]
/// struct InMemory(String);
///
/// impl ClusterHost for InMemory {
///     fn log(&mut self, _: LogEvent, _line: &str) {}
///     fn save(&mut self, text: &str) -> Result<(), HostError> {
///         self.0 = text.to_owned();
///         Ok(())
///     }
/// }
///
/// // A host without a background thread saves at once.
/// let mut host = InMemory::default();
/// assert!(matches!(host.start_save("vars currentEpoch 1"), Some(Ok(()))));
/// assert_eq!(host.0, "vars currentEpoch 1");
/// ```
pub trait ClusterHost {
    /// Writes one line to the server's log.
    fn log(&mut self, event: LogEvent, line: &str);
    /// Looks up the address of a node that announces a host name. It does not wait: the bus asks again.
    fn resolve(&mut self, _name: &str, _port: u16) -> Lookup {
        Lookup::Unknown(HostError::no_process())
    }
    /// Replaces `nodes.conf` atomically. The new file is synced to disk when this returns. If a save from
    /// [`Self::start_save`] is still running, waits for it first, and discards its result.
    ///
    /// # Errors
    /// The error has the text for the server's log. The old file is unchanged.
    fn save(&mut self, text: &str) -> Result<(), HostError>;
    /// Begins to save `text` on another thread, which wakes the event loop at the end. The previous save must have
    /// ended. Once the save ends, a restart reads the new text, though `nodes.conf` may be replaced a moment later.
    /// Returns the result if the save ends at once.
    fn start_save(&mut self, text: &str) -> Option<Result<(), HostError>> {
        Some(self.save(text))
    }
    /// Returns the result of [`Self::start_save`] once, when the save has ended. Can also return an error later, if
    /// `nodes.conf` could not be replaced.
    fn finished_save(&mut self) -> Option<Result<(), HostError>> {
        None
    }
}

// With `Debug` as a supertrait, the program would contain the formatting code of all implementations.
impl fmt::Debug for dyn ClusterHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterHost").finish_non_exhaustive()
    }
}
