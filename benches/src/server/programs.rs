//! Runs other programs, and pins processes to CPU cores with `taskset`, if it is installed.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Result, ensure};
use dovetail_backends::sys::IS_PORTABLE;
use dovetail_testkit::Launch;

use crate::measure::Process;
use crate::parameters::choice;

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
fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|directory| directory.join(program).is_file())
}

/// The CPU cores to which the servers and the load generator are pinned; `None` leaves the choice to the kernel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pinning {
    pub(crate) server: Option<usize>,
    pub(crate) client: Option<usize>,
}

choice! {
    /// Whether the servers and the load generator are pinned to cores.
    pub(crate) enum Cores {
        Separate = "separate",
        Shared = "shared",
        Free = "free",
    }
}

impl Pinning {
    /// Chooses the cores that the user did not give, according to the parameter `cores`. `separate` puts the servers on
    /// core 0 and the generator on core 1, if there are two. `shared` puts both on one core, and `free` pins
    /// nothing.
    pub(crate) fn completed(self, cores: Cores) -> Result<Self> {
        if IS_PORTABLE || !is_installed("taskset") {
            let is_asked = self != Self::default() || cores == Cores::Shared;
            ensure!(!is_asked, "pinning needs Linux and the program taskset");
            return Ok(self);
        }

        let online = std::thread::available_parallelism().map_or(1, usize::from);
        let shared = self.server.or(self.client).or(Some(0));
        Ok(match cores {
            Cores::Shared => Self {
                server: shared,
                client: shared,
            },
            Cores::Separate if online >= 2 => Self {
                server: self.server.or(Some(0)),
                client: self.client.or(Some(1)),
            },
            Cores::Separate | Cores::Free => self,
        })
    }

    /// Runs `work` with this thread, and the threads that it starts, on the generator's core.
    pub(crate) fn on_client_core<T>(self, work: impl FnOnce() -> T) -> Result<T> {
        let Some(core) = self.client else {
            return Ok(work());
        };
        let own = Process::current();
        let run_on = |cores: &str| {
            let is_pinned = succeeds(&["taskset", "-c", "-p", cores, &own.0.to_string()]);
            ensure!(is_pinned, "cannot run on core {cores}");
            Ok(())
        };
        let before = own.fields_of("status")?;
        run_on(&core.to_string())?;
        let result = work();
        run_on(before.field("Cpus_allowed_list").unwrap_or_default())?;
        Ok(result)
    }

    /// Whether the load generator and the servers are pinned to the same core.
    pub(crate) fn is_shared(&self) -> bool {
        self.server.is_some() && self.server == self.client
    }
}

/// The launch of a server's program, without arguments.
pub(super) fn launch(program: &str, core: Option<usize>) -> Launch {
    Launch::bare(program.as_ref())
        .through(server_prefix(core))
        .with_timeout(SYNC_TIMEOUT)
}

/// The prefix for a server's command line. It pins the server to a core, and lets the kernel kill the server when
/// this program dies.
fn server_prefix(core: Option<usize>) -> Vec<String> {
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
    fn server_is_pinned_to_the_shared_core() {
        assert!(server_prefix(Some(3)).join(" ").ends_with("taskset -c 3"));
        assert!(
            !Pinning::default()
                .completed(Cores::Free)
                .unwrap()
                .is_shared()
        );
        let shared = Pinning::default().completed(Cores::Shared);
        assert!(!is_installed("taskset") || shared.unwrap().is_shared());
    }

    #[test]
    fn programs_are_looked_up_in_path() {
        assert!(is_installed("sh"));
        assert!(!is_installed("no-such-program-anywhere"));
    }
}
