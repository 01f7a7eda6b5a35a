//! The entry point of the container image. It takes the arguments that the official image of Redis takes.
//!
//! | arguments | what starts |
//! | --- | --- |
//! | none, directives, or a file `*.conf` | the server with these arguments |
//! | `redis-server` or `dovetail-server`, and arguments | the same |
//! | `redis-sentinel` or `dovetail-sentinel`, and arguments | a sentinel |
//! | another program, such as `dovetail-check` | that program |

use anyhow::{Context as _, Result};
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

/// Whether the program runs as the container image's entry point: its name ends in `dovetail-entrypoint`.
pub(crate) fn is_entrypoint(program: &OsStr) -> bool {
    program.as_bytes().ends_with(b"dovetail-entrypoint")
}

/// Returns the name and the arguments of the server or sentinel that the container's `arguments` ask for, or `None` if
/// they ask for another program. `arguments` do not include the name of this program.
pub(crate) fn wanted(arguments: &[OsString]) -> Option<(&'static str, &[OsString])> {
    const SERVER: &str = "dovetail-server";
    let Some((first, rest)) = arguments.split_first() else {
        return Some((SERVER, arguments));
    };
    match Path::new(first).file_name().unwrap_or_default().as_bytes() {
        name if first.as_bytes().starts_with(b"-") || name.ends_with(b".conf") => {
            Some((SERVER, arguments))
        }
        b"dovetail-server" | b"redis-server" | b"valkey-server" => Some((SERVER, rest)),
        b"dovetail-sentinel" | b"redis-sentinel" | b"valkey-sentinel" => {
            Some(("dovetail-sentinel", rest))
        }
        _ => None,
    }
}

/// Replaces this process by another program. Returns only if that fails.
pub(crate) fn run_other(args: &[OsString]) -> Result<()> {
    let (program, arguments) = args.split_first().context("no program is named")?;
    let error = Command::new(program).args(arguments).exec();
    Err(error).with_context(|| program.to_string_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args(text: &str) -> Vec<OsString> {
        text.split_whitespace().map(OsString::from).collect()
    }

    #[test]
    fn directives_files_and_names_of_servers_start_the_server() {
        for (given, started) in [
            ("", "dovetail-server"),
            ("--port 7000", "dovetail-server --port 7000"),
            (
                "/etc/redis.conf --port 1",
                "dovetail-server /etc/redis.conf --port 1",
            ),
            ("redis-server --save 60", "dovetail-server --save 60"),
            ("/usr/bin/dovetail-server -", "dovetail-server -"),
            (
                "redis-sentinel /data/a.conf",
                "dovetail-sentinel /data/a.conf",
            ),
        ] {
            let (program, rest) = started.split_once(' ').unwrap_or((started, ""));
            let arguments = args(given);
            let rest = args(rest);
            assert_eq!(wanted(&arguments), Some((program, &rest[..])), "{given}");
        }
    }

    #[test]
    fn another_program_runs_instead_of_the_server() {
        let asked = args("dovetail-check /data/dump.rdb");
        assert_eq!(wanted(&asked), None);
    }
}
