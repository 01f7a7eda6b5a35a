//! The environments in which `poller!` runs a case, as a server would run the poller `P`.

use crate::pollers::encrypted::{ThreadedTlsSockets, TlsSockets};
use crate::pollers::environment::{KernelSockets, ThreadedSockets};
use crate::rules::POLLER;
use dovetail_backends::poller::Standard;
use dovetail_backends::poller::threads::Threads;
use dovetail_backends::poller::tls::Tls;
use std::panic::resume_unwind;
use std::thread;

pub type Alone<P> = KernelSockets<P>;
pub type WithTls<P> = TlsSockets<Tls<P>>;
pub type WithThreads<P> = ThreadedSockets<Threads<P>>;
pub type WithBoth<P> = ThreadedTlsSockets<Threads<Tls<P>>>;
/// The other poller of a switch.
pub type BuiltIn = KernelSockets<Standard>;

/// Runs a case in one of several environments. A failure shows the name of its thread, so that includes `environment`.
pub fn check(environment: &str, rules: &'static [u32], case: fn()) {
    let name = format!(
        "{}, {environment}",
        thread::current().name().unwrap_or("case")
    );
    let running = thread::Builder::new()
        .name(name)
        .spawn(move || POLLER.check(rules, case));
    if let Err(panic) = running.unwrap().join() {
        resume_unwind(panic);
    }
}
