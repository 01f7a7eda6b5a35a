//! The program `dovetail-bench`.

#![forbid(unsafe_code)]

use std::process::ExitCode;

fn main() -> ExitCode {
    dovetail_bench::main_with(dovetail_bench::Backends::default())
}
