//! The `Host` for the engine that serves a sentinel's clients. Command handlers reach the `Monitor` through it.

use crate::host::SentinelHost;
use crate::monitor::Monitor;
use dovetail_seam::host::{
    AllocatorHost, ConfigHost, ForkHost, HostError, LogHost, NetworkHost, ProcessHost, ProcessStats,
};
use dovetail_seam::log_event::{LogEvent, LogField};
use std::any::Any;
use std::cell::{RefCell, RefMut};
use std::rc::Rc;

/// The monitor, shared between the `Machine` of the sentinel and its command handlers.
pub(crate) type SharedMonitor = Rc<RefCell<Monitor>>;

/// Passes the calls of the engine on to the host of the sentinel.
#[derive(Debug)]
pub(crate) struct EngineHost(pub(crate) SharedMonitor);

impl EngineHost {
    fn process(&self) -> RefMut<'_, Box<dyn SentinelHost>> {
        RefMut::map(self.0.borrow_mut(), |monitor| &mut monitor.state.host)
    }
}

impl LogHost for EngineHost {
    fn log(&mut self, event: LogEvent, line: &str) {
        self.process().log(event, line);
    }

    fn log_with(&mut self, event: LogEvent, line: &str, fields: &[LogField<'_>]) {
        self.process().log_with(event, line, fields);
    }
}

/// The engine gets no signals. The monitor handles them, because it must save its state before the process ends.
impl ProcessHost for EngineHost {
    fn sentinel(&self) -> Option<&dyn Any> {
        Some(&self.0)
    }

    fn process_stats(&mut self) -> ProcessStats {
        self.process().process_stats()
    }

    fn secure_random(&mut self, bytes: &mut [u8]) -> Result<(), HostError> {
        self.process().secure_random(bytes)
    }
}

impl AllocatorHost for EngineHost {}

impl ForkHost for EngineHost {}

impl NetworkHost for EngineHost {}

impl ConfigHost for EngineHost {
    fn read_acl_file(&mut self, path: &[u8]) -> Result<Vec<u8>, HostError> {
        self.process().read_acl_file(path)
    }

    fn write_acl_file(&mut self, path: &[u8], text: &[u8]) -> Result<(), HostError> {
        self.process().write_acl_file(path, text)
    }
}
