//! The program `dovetail-server` with the client of a broker, under another name. Only tests need it.

#![forbid(unsafe_code)]

#[path = "main.rs"]
mod server;

use std::process::ExitCode;

fn main() -> ExitCode {
    server::main()
}
