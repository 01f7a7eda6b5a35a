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

/// The program that the arguments of a container ask for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Wanted {
    /// The server or a sentinel, with these arguments. The first one is the name of the program.
    Server(Vec<OsString>),
    /// Another program with its arguments.
    Other(Vec<OsString>),
}

/// Whether the program runs as the container image's entry point: its name ends in `dovetail-entrypoint`.
pub(crate) fn is_entrypoint(program: &OsStr) -> bool {
    program.as_bytes().ends_with(b"dovetail-entrypoint")
}

/// Decides which program the container's `arguments` ask for. They do not include the name of this program.
pub(crate) fn wanted(arguments: Vec<OsString>) -> Wanted {
    let with_name = |name: &str, rest: &[OsString]| {
        let words = [&[OsString::from(name)], rest].concat();
        Wanted::Server(words)
    };
    let Some((first, rest)) = arguments.split_first() else {
        return with_name("dovetail-server", &[]);
    };
    let name = Path::new(first).file_name().unwrap_or_default();
    match (first.as_bytes(), name.as_bytes()) {
        ([b'-', ..], _) => with_name("dovetail-server", &arguments),
        (_, name) if name.ends_with(b".conf") => with_name("dovetail-server", &arguments),
        (_, b"dovetail-server" | b"redis-server" | b"valkey-server") => {
            with_name("dovetail-server", rest)
        }
        (_, b"dovetail-sentinel" | b"redis-sentinel" | b"valkey-sentinel") => {
            with_name("dovetail-sentinel", rest)
        }
        _ => Wanted::Other(arguments),
    }
}

/// Replaces this process by another program.
///
/// # Errors
/// When there is no such program. It does not return otherwise.
pub(crate) fn run_other(words: &[OsString]) -> Result<()> {
    let (program, arguments) = words.split_first().context("no program is named")?;
    let error = Command::new(program).args(arguments).exec();
    Err(error).with_context(|| program.to_string_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<OsString> {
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
            assert_eq!(
                wanted(words(given)),
                Wanted::Server(words(started)),
                "{given}"
            );
        }
    }

    #[test]
    fn another_program_runs_instead_of_the_server() {
        let asked = words("dovetail-check /data/dump.rdb");
        assert_eq!(wanted(asked.clone()), Wanted::Other(asked));
    }
}
