//! The program `dovetail-simulator`.

#![forbid(unsafe_code)]

use dovetail_simulator::CountingAllocator;
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

pub(crate) fn main() -> ExitCode {
    dovetail_simulator::main(std::env::args_os())
}
