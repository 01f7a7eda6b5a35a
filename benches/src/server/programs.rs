//! Runs other programs, and starts servers on their CPU cores.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use dovetail_testkit::Launch;

use crate::measure::CoreSet;

/// How long replicas may take to get the dataset or to catch up.
pub(crate) const SYNC_TIMEOUT: Duration = Duration::from_secs(300);

/// A process that is killed on drop.
#[derive(Debug)]
pub(crate) struct Running(pub(crate) Child);

impl Drop for Running {
    fn drop(&mut self) {
        // Both calls fail only if the process has already exited.
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

/// A program with its arguments, without any input or output.
pub(crate) fn silent(args: &[impl AsRef<std::ffi::OsStr>]) -> Command {
    let mut command = Command::new(&args[0]);
    command.args(&args[1..]).stdin(Stdio::null());
    command.stdout(Stdio::null()).stderr(Stdio::null());
    command
}

/// Runs a program with its arguments, without any output. Returns whether it has succeeded.
pub(crate) fn succeeds(args: &[&str]) -> bool {
    silent(args).status().is_ok_and(|status| status.success())
}

/// Whether a program is found in `PATH`.
pub(super) fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|directory| directory.join(program).is_file())
}

/// The launch of a server's program, without arguments.
pub(super) fn launch(program: &str, core: Option<CoreSet>) -> Launch {
    Launch::bare(program.as_ref())
        .through(server_prefix(core))
        .with_timeout(SYNC_TIMEOUT)
}

/// The prefix for a server's command line. It pins the server to a core, and lets the kernel kill the server when
/// this program dies.
fn server_prefix(core: Option<CoreSet>) -> Vec<String> {
    let mut prefix = Vec::new();
    if is_installed("setpriv") {
        prefix.extend(["setpriv", "--pdeathsig", "KILL"].map(str::to_owned));
    }
    if let Some(core) = core {
        prefix.extend(["taskset".to_owned(), "-c".to_owned(), core.to_string()]);
    }
    prefix
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_is_pinned_to_its_cores() {
        let prefix = server_prefix("3-4".parse().ok());
        assert!(prefix.join(" ").ends_with("taskset -c 3-4"));
    }

    #[test]
    fn programs_are_looked_up_in_path() {
        assert!(is_installed("sh"));
        assert!(!is_installed("no-such-program-anywhere"));
    }
}
