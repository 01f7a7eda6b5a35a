//! The setup of a test case: the server under test and the poller that it uses.

use std::env;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use anyhow::{Context, Result, bail};
use dovetail_backends::poller::{self, STANDARD};

use crate::process::is_dovetail;
use crate::process::{Launch, Server};

pub use dovetail_test_depth::{by_depth, cases_by_depth, is_long};

/// All pollers, oldest first.
pub const POLLERS: [&str; 4] = ["select", "poll", "epoll", "io_uring"];

/// The pollers that work on this machine. Many containers forbid `io_uring`.
#[must_use]
pub fn usable_pollers() -> Vec<&'static str> {
    static USABLE: LazyLock<Vec<&str>> = LazyLock::new(|| {
        let is_usable = |name: &&str| poller::choose(poller::POLLERS, name).is_ok();
        POLLERS.into_iter().filter(is_usable).collect()
    });
    USABLE.clone()
}

/// The server under test and its poller.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The server's program.
    pub program: PathBuf,
    /// The poller; `None` if the subject is a redis-server, which has no such option.
    pub poller: Option<&'static str>,
}

impl Setup {
    /// The subject over `poller`; `None` when `DOVETAIL_POLLERS` leaves that poller out. In a portable build, `poll`
    /// stands in for `epoll`, which most tests ask for.
    ///
    /// # Errors
    /// When the subject is missing, or `DOVETAIL_POLLERS` contains an unknown name.
    pub fn new(poller: &'static str) -> Result<Option<Self>> {
        let program = subject()?;
        if let Some(chosen) = chosen()?
            && !chosen.iter().any(|name| name == poller)
        {
            return Ok(None);
        }
        if is_dovetail(&program) {
            return Ok(Some(Self {
                program,
                poller: Some(if poller == "epoll" { STANDARD } else { poller }),
            }));
        }
        let stand_in = (poller == "epoll").then_some(Self {
            program,
            poller: None,
        });
        Ok(stand_in)
    }

    /// A launch of the subject with the options that every test needs.
    #[must_use]
    pub fn launch(&self) -> Launch {
        let launch = Launch::new(&self.program);
        match self.poller {
            Some(poller) => launch.option("poller", poller),
            None => launch,
        }
    }

    /// Starts the subject with those options.
    ///
    /// # Errors
    /// When it does not start.
    pub fn start(&self) -> Result<Server> {
        self.launch().start()
    }

    /// Whether the subject is Dovetail, and not a redis-server that stands in for it.
    #[must_use]
    pub fn is_dovetail(&self) -> bool {
        self.poller.is_some()
    }

    /// The name of the poller, or `stand-in` for a redis-server.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.poller.unwrap_or("stand-in")
    }
}

/// The server under test: the program named by `DOVETAIL_SERVER`, or else the one that cargo has built for this test.
///
/// # Errors
/// When it does not exist.
pub fn subject() -> Result<PathBuf> {
    let path = match env::var_os("DOVETAIL_SERVER") {
        Some(path) => PathBuf::from(path),
        None => profile_folder()?.join("dovetail-server"),
    };
    if !path.is_file() {
        bail!("the server under test {} is not a file", path.display());
    }
    Ok(path)
}

/// The program named by `DOVETAIL_SERVER`, or else the release build, for suites that measure the server.
///
/// # Errors
/// When it does not exist.
pub fn release_subject() -> Result<PathBuf> {
    if env::var_os("DOVETAIL_SERVER").is_some() {
        return subject();
    }

    let release = profile_folder()?.with_file_name("release/dovetail-server");
    if !release.is_file() {
        bail!("run `cargo build --release` first");
    }
    Ok(release)
}

/// The folder with the programs that cargo has built, such as `target/debug`. Test programs are below its `build`.
fn profile_folder() -> Result<PathBuf> {
    let program = env::current_exe()?;
    let build = program.ancestors().find(|path| path.ends_with("build"));
    let folder = build.and_then(Path::parent);
    Ok(folder.context("cargo did not build this test")?.to_owned())
}

/// The folder into which `cargo x setup` installs Redis and client libraries: `DOVETAIL_CLIENTS`, or else
/// `target/clients`.
///
/// # Errors
/// When the folder of this program is unknown.
pub fn installed() -> Result<PathBuf> {
    match env::var_os("DOVETAIL_CLIENTS") {
        Some(folder) => Ok(PathBuf::from(folder)),
        None => Ok(profile_folder()?.with_file_name("clients")),
    }
}

/// The program `dovetail-check`: the one named by `DOVETAIL_CHECK`, or else the one beside the server under test.
///
/// # Errors
/// When it does not exist.
pub fn checker() -> Result<PathBuf> {
    let path = match env::var_os("DOVETAIL_CHECK") {
        Some(path) => PathBuf::from(path),
        None => subject()?.with_file_name("dovetail-check"),
    };
    if !path.is_file() {
        bail!(
            "{} is not a file: build the package dovetail-server, or set DOVETAIL_CHECK",
            path.display()
        );
    }
    Ok(path)
}

/// A test failure that is printed as one line, without a backtrace.
pub struct ShortError(String);

impl std::fmt::Debug for ShortError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<anyhow::Error> for ShortError {
    fn from(error: anyhow::Error) -> Self {
        Self(format!("{error:#}"))
    }
}

/// Runs a case with one poller. An error names the poller.
///
/// # Errors
/// Those of the case.
pub fn run(
    poller: &'static str,
    case: impl FnOnce(&Setup) -> Result<()>,
) -> std::result::Result<(), ShortError> {
    match Setup::new(poller)? {
        Some(setup) => run_on(&setup, case),
        None => Ok(()),
    }
}

/// Runs a case with this setup. An error names the poller.
///
/// # Errors
/// Those of the case.
pub fn run_on(
    setup: &Setup,
    case: impl FnOnce(&Setup) -> Result<()>,
) -> std::result::Result<(), ShortError> {
    Ok(case(setup).with_context(|| format!("over {}", setup.name()))?)
}

fn chosen() -> Result<Option<Vec<String>>> {
    let Ok(list) = env::var("DOVETAIL_POLLERS") else {
        return Ok(None);
    };
    let names: Vec<String> = list.split(',').map(|name| name.trim().to_owned()).collect();
    for name in &names {
        if !POLLERS.contains(&name.as_str()) {
            bail!(
                "DOVETAIL_POLLERS contains {name:?}; the pollers are {}",
                POLLERS.join(", ")
            );
        }
    }
    Ok(Some(names))
}

/// Makes one test per poller of each function `fn(&Setup) -> anyhow::Result<()>` of the module. Plain `cargo test` runs
/// the one over epoll, unless the name has an `#[ignore = "needs ..."]` before it.
#[macro_export]
macro_rules! each_poller {
    ($($(#[$needs:meta])? $case:ident),+ $(,)?) => {
        $crate::each_poller!(@on on_epoll "epoll" $($(#[$needs])? $case),+);
        $crate::each_poller!(@on on_select "select" $(#[ignore = "needs a full run"] $case),+);
        $crate::each_poller!(@on on_poll "poll" $(#[ignore = "needs a full run"] $case),+);
        $crate::each_poller!(@on on_io_uring "io_uring" $(#[ignore = "needs io_uring"] $case),+);
    };
    (@on $module:ident $poller:literal $($(#[$needs:meta])? $case:ident),+) => {
        mod $module {
            $(
                #[test]
                $(#[$needs])?
                fn $case() -> Result<(), $crate::setup::ShortError> {
                    $crate::setup::run($poller, super::$case)
                }
            )+
        }
    };
}
