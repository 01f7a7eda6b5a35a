//! Whether the program runs in a container, and which process is the container's server.
//!
//! The image says so in the environment, which reaches the server however it is started.

use crate::invocation::{self, Invocation};
use crate::secrets;
use dovetail_backends::sys::interfaces;
use dovetail_config::Config;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::Path;
use std::{env, fs};

/// Whether the defaults and rules for containers apply.
pub(crate) fn is_inside() -> bool {
    env::var_os("DOVETAIL_CONTAINER").is_some_and(|value| value == "yes")
}

/// The configuration of this process before it has read any line.
pub(crate) fn default_config() -> Config {
    if is_inside() {
        Config::in_container(interfaces::subnets())
    } else {
        Config::default()
    }
}

/// The command line of the container's first server or sentinel. It need not be process 1: a shell or an init process may
/// have started it. `None` outside a container.
pub(crate) fn find_server() -> Option<Invocation> {
    if !is_inside() {
        return None;
    }

    let entries = fs::read_dir("/proc").ok()?;
    let mut pids: Vec<u32> = entries
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
        .collect();
    pids.sort_unstable();

    // With a shared PID namespace, the list also has the processes of other containers.
    let own_groups = fs::read("/proc/self/cgroup").ok();
    pids.into_iter()
        .filter(|pid| fs::read(format!("/proc/{pid}/cgroup")).ok() == own_groups)
        .find_map(server_with_pid)
}

fn server_with_pid(pid: u32) -> Option<Invocation> {
    let command_line = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let words = command_line.strip_suffix(b"\0")?.split(|byte| *byte == 0);
    let mut args = Vec::from_iter(words.map(|word| OsString::from_vec(word.to_vec())));

    // The name has to do: in a container, not even root may see which file another user's process runs.
    let name = Path::new(args.first()?).file_name()?;
    if name != "dovetail-server" && name != "dovetail-sentinel" {
        return None;
    }

    secrets::restore_arguments_of(pid, &mut args);
    let invocation = invocation::parse(args).ok()?;
    matches!(invocation, Invocation::Server(_) | Invocation::Sentinel(_)).then_some(invocation)
}
