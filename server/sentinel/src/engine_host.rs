//! The `Host` for the engine that serves a sentinel's clients. Command handlers reach the `Watcher` through it.

use crate::host::SentinelHost;
use crate::watcher::Watcher;
use dovetail_base::ListenerId;
use dovetail_config::Config;
use dovetail_seam::host::{Host, HostError, ProcessStats, StopSignal};
use dovetail_seam::log_event::{LogEvent, LogField};
use std::any::Any;
use std::cell::{RefCell, RefMut};
use std::rc::Rc;

/// The watcher, shared between the `Machine` of the sentinel and its command handlers.
pub(crate) type SharedWatcher = Rc<RefCell<Watcher>>;

/// Passes the calls of the engine on to the host of the sentinel.
#[derive(Debug)]
pub(crate) struct EngineHost(pub(crate) SharedWatcher);

impl EngineHost {
    fn process(&self) -> RefMut<'_, Box<dyn SentinelHost>> {
        RefMut::map(self.0.borrow_mut(), |watcher| &mut watcher.state.host)
    }
}

/// The error for the host calls that only CONFIG makes, because a sentinel has no CONFIG.
fn no_config_command<T>() -> Result<T, HostError> {
    Err(HostError("a sentinel has no CONFIG command".to_owned()))
}

impl Host for EngineHost {
    fn sentinel(&self) -> Option<&dyn Any> {
        Some(&self.0)
    }

    fn log(&mut self, event: LogEvent, line: &str) {
        self.process().log(event, line);
    }

    fn log_with(&mut self, event: LogEvent, line: &str, fields: &[LogField<'_>]) {
        self.process().log_with(event, line, fields);
    }

    /// Returns no signals. The watcher handles them, because it must save its state before the process ends.
    fn take_signals(&mut self) -> Vec<StopSignal> {
        Vec::new()
    }

    fn process_stats(&mut self) -> ProcessStats {
        self.process().facts()
    }

    /// The engine calls this ten times a second. A sentinel has no dataset, so there is no memory to count.
    fn used_memory(&mut self) -> u64 {
        0
    }

    fn read_acl_file(&mut self, path: &[u8]) -> Result<Vec<u8>, HostError> {
        self.process().read_acl_file(path)
    }

    fn write_acl_file(&mut self, path: &[u8], text: &[u8]) -> Result<(), HostError> {
        self.process().write_acl_file(path, text)
    }

    fn draw_secret(&mut self, bytes: &mut [u8]) -> Result<(), HostError> {
        self.process().draw_secret(bytes)
    }

    // Only CONFIG, DEBUG and MEMORY call the methods below, and a sentinel has none of these commands.

    fn choose_poller(&mut self, _name: &str) -> Result<&'static str, HostError> {
        no_config_command()
    }

    fn update_listeners(&mut self, _config: &Config) -> Result<Vec<ListenerId>, HostError> {
        no_config_command()
    }

    fn reconfigure(&mut self, _config: &mut Config) -> Result<(), HostError> {
        no_config_command()
    }

    fn rewrite_config(&mut self, _edit: &mut dyn FnMut(&[u8]) -> Vec<u8>) -> Result<(), HostError> {
        no_config_command()
    }

    fn sleep(&mut self, _micros: u64) {}

    fn purge_memory(&mut self) {}

    fn allocator_report(&mut self) -> String {
        String::new()
    }

    fn crash(&mut self, _how: &str) {}
}
