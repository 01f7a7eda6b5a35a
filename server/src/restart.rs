//! Starts the program again in the same process, for DEBUG RESTART and DEBUG CRASH-AND-RECOVER.

use dovetail_base::Micros;
use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

/// The environment variable that tells the restarted program how many milliseconds to wait before it listens.
const PAUSE: &str = "DOVETAIL_RESTART_PAUSE_MS";

/// Waits for the pause that DEBUG RESTART has asked for, if this start is such a restart.
pub(crate) fn pause() {
    let millis = std::env::var(PAUSE).ok().and_then(|text| text.parse().ok());
    if let Some(millis) = millis {
        std::thread::sleep(Duration::from_millis(millis));
    }
}

/// The program, arguments and working directory with which this process was started, kept for DEBUG RESTART.
#[derive(Clone, Debug)]
pub(crate) struct Invoked {
    program: PathBuf,
    /// The name by which the program was called, and its arguments.
    args: Vec<OsString>,
    /// The working directory, to which relative paths refer. The directive `dir` changes it.
    folder: PathBuf,
}

impl Invoked {
    /// Records how the program was started. Call this before the working directory changes. `None` if the start
    /// cannot be repeated, because standard input can be read only once.
    pub(crate) fn with(args: &[OsString]) -> Option<Self> {
        if args.iter().skip(1).any(|arg| arg == "-") {
            return None;
        }
        Some(Self {
            program: std::env::current_exe().ok()?,
            args: args.to_vec(),
            folder: std::env::current_dir().ok()?,
        })
    }

    /// Checks that the program's executable still exists.
    pub(crate) fn check(&self) -> io::Result<()> {
        std::fs::metadata(&self.program).map(drop)
    }

    /// Executes the program again in this process, which closes all files and connections. The new program waits for
    /// `pause` first. Returns only on failure.
    pub(crate) fn run_again(&self, pause: Micros) -> io::Error {
        let mut command = Command::new(&self.program);
        match pause.as_millis() {
            0 => command.env_remove(PAUSE),
            millis => command.env(PAUSE, millis.to_string()),
        };
        if let Some((name, arguments)) = self.args.split_first() {
            command.arg0(name).args(arguments);
        }
        command.current_dir(&self.folder).exec()
    }
}
