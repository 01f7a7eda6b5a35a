//! The program `dovetail-simulator`.

#![forbid(unsafe_code)]

use dovetail_simulator::CountingAllocator;
use std::os::unix::process::parent_id;
use std::process::{self, ExitCode};
use std::thread;
use std::time::Duration;

const PARENT_CHECK_PERIOD: Duration = Duration::from_millis(200);

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

pub(crate) fn main() -> ExitCode {
    exit_with_parent();
    dovetail_simulator::main(std::env::args_os())
}

/// The end of the input ends the program too, but only between requests, and one request can compute for minutes.
fn exit_with_parent() {
    let parent = parent_id();
    thread::spawn(move || {
        while parent_id() == parent {
            thread::sleep(PARENT_CHECK_PERIOD);
        }
        process::exit(0);
    });
}
