//! Keeps passwords out of the command line, which every user of the machine can read.
//!
//! A secret directive can come from an environment variable instead, which only the process's own user can read.
//! Most servers overwrite their command line with a title. The server of a container cannot, because the health check
//! needs its arguments, so it moves them into the environment.

use crate::container;
use crate::invocation::{Invocation, Sources};
use crate::logging::Log;
use crate::test_server::harmless::is_harmless;
use dovetail_config::{Config, Kind, invisible, text};
use dovetail_seam::log_event;
use std::ffi::{OsStr, OsString};
use std::io::Write as _;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::{env, fs, io};

/// The variable in which a container's server keeps its arguments, quoted as in a configuration file.
const HIDDEN_ARGUMENTS: &str = "DOVETAIL_HIDDEN_ARGUMENTS";

/// Adds the secret directives from variables such as `DOVETAIL_REQUIREPASS`. They override the configuration file,
/// and the options override them. Neither an empty variable nor an empty `--requirepass` removes a password.
pub(crate) fn add_from_environment(sources: &mut Sources) {
    let mut options = Vec::new();
    for row in dovetail_config::all().filter(|row| matches!(row.kind, Kind::Secret)) {
        let variable = format!("DOVETAIL_{}", row.name.replace('-', "_"));
        if let Some(value) = env::var_os(variable.to_ascii_uppercase())
            && !value.is_empty()
        {
            // The tests may run where production's variables are set, such as in its container.
            if sources.is_test_server && !is_harmless(row) {
                let warning = format!(
                    "WARNING: A test server ignores the variable for {}",
                    row.name
                );
                // If standard error is closed, there is no other place to report to.
                let _ignored = writeln!(io::stderr(), "{warning}");
                continue;
            }
            options.push(format!("--{}", row.name).into_bytes());
            let value = value.into_vec();
            options.push(value.clone());
            sources.secrets.push((row.name, value.into()));
        }
    }

    // A Compose file passes `--requirepass ""` if a variable is unset, which would open the server.
    let mut given = std::mem::take(&mut sources.options).into_iter().peekable();
    while let Some(option) = given.next() {
        let is_password = option.eq_ignore_ascii_case(b"--requirepass");
        if !is_password || given.next_if(Vec::is_empty).is_none() {
            options.push(option);
        }
    }
    sources.options = options;
}

/// Warns of each secret that begins or ends with an invisible character, as one from `echo` or from a file does. Removing
/// the character would lock out the clients that read the same secret.
pub(crate) fn warn_of_invisible_ends(config: &Config, log: &Log) {
    for row in dovetail_config::all().filter(|row| matches!(row.kind, Kind::Secret)) {
        let value = row.value(config);
        let value = String::from_utf8_lossy(&value);
        let ends = [
            ("begins", value.chars().next()),
            ("ends", value.chars().next_back()),
        ];
        for (place, char) in ends {
            if let Some(name) = char.and_then(invisible::name_of) {
                let line = format!(
                    "WARNING: the value of {} {place} with {name}, which counts as a part of it. If that is \
                     a mistake, create the secret again, for example with printf instead of echo",
                    row.name
                );
                log.line(log_event::SECRET_HAS_INVISIBLE_END, &line);
            }
        }
    }
}

/// If this is a container and `args` have a secret, executes the program again with the arguments in the environment.
/// Returns if there is no need for that.
///
/// # Errors
/// When the program cannot be executed again.
pub(crate) fn hide_arguments(args: &[OsString], invocation: &Invocation) -> io::Result<()> {
    let (Invocation::Server(sources) | Invocation::Sentinel(sources)) = invocation else {
        return Ok(());
    };
    // The arguments differ if they are hidden already, or if a program that embeds the server has made them up.
    let is_command_line = env::args_os().eq(args.iter().cloned());
    if !container::is_inside() || !is_command_line || !has_secret(sources) {
        return Ok(());
    }

    let quoted = args[1..]
        .iter()
        .map(|arg| text::quote(arg.as_encoded_bytes()));
    let hidden = OsString::from_vec(quoted.collect::<Vec<_>>().join(&b' '));
    let mut command = Command::new(env::current_exe()?);
    Err(command.arg0(&args[0]).env(HIDDEN_ARGUMENTS, hidden).exec())
}

fn has_secret(sources: &Sources) -> bool {
    let mut names = sources.options.iter().filter_map(|option| {
        // An option may have its values in the same argument.
        let mut words = option.strip_prefix(b"--")?.split(u8::is_ascii_whitespace);
        dovetail_config::find(words.next()?)
    });
    names.any(|(_, row)| row.may_hold_secret())
}

/// Completes the command line of this process with the arguments that [`hide_arguments`] has hidden.
pub(crate) fn restore_own_arguments(args: &mut Vec<OsString>) {
    if container::is_inside()
        && let Some(hidden) = env::var_os(HIDDEN_ARGUMENTS)
    {
        restore(args, &hidden);
    }
}

/// Like [`restore_own_arguments`], for a health check that has read the command line of the process `pid`.
pub(crate) fn restore_arguments_of(pid: u32, args: &mut Vec<OsString>) {
    let environment = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
    let prefix = format!("{HIDDEN_ARGUMENTS}=");
    let mut variables = environment.split(|byte| *byte == 0);
    if let Some(hidden) = variables.find_map(|variable| variable.strip_prefix(prefix.as_bytes())) {
        restore(args, &OsString::from_vec(hidden.to_vec()));
    }
}

fn restore(args: &mut Vec<OsString>, hidden: &OsStr) {
    // After DEBUG RESTART, the variable is still set, but the command line has the arguments too.
    if args.len() == 1 {
        let words = text::split(hidden.as_encoded_bytes()).unwrap_or_default();
        args.extend(words.into_iter().map(OsString::from_vec));
    }
}
