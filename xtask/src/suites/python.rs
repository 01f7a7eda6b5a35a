//! `cargo x python`: tests the Python package from its sources, with the programs of the optimized build.

use std::env;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use crate::install::programs::renew;
use crate::install::setup::{self, npm_install, pip_install};
use crate::suites::containers;
use crate::workspace::{Workspace, program, run_visibly};

/// The folder of the package, relative to the root.
pub(crate) const PACKAGE: &str = "server/python";

/// What the tests import, then the packages that those need.
const LIBRARIES: &[&str] = &[
    "freezegun==1.5.5",
    "hiredis==3.5.0",
    "limits==5.8.0",
    "pyfakefs==6.3.2",
    "pytest==9.2.0",
    "pytest-xdist==3.9.0",
    "redis==8.2.1",
    "rq==3.1.0",
    "time-machine==3.6.0",
    // The packages that they need.
    "click==8.5.1",
    "croniter==8.0.1",
    "deprecated==3.0.1",
    "execnet==2.1.2",
    "iniconfig==2.3.1",
    "packaging==26.4",
    "pluggy==1.7.0",
    "pygments==3.0.0",
    "python-dateutil==4.0.0",
    "typing-extensions==4.16.0",
    "tzdata==2026.6",
    "wrapt==2.5.2",
];

/// The checkers of types and style, then the packages that they need.
const LINTERS: &[&str] = &[
    "mypy==2.5.0",
    "ruff==0.17.9",
    // The packages that they need.
    "ast-serialize==0.13.1",
    "librt==0.17.0",
    "mypy-extensions==1.2.0",
    "pathspec==1.1.1",
    "typing-extensions==4.16.0",
];

/// What the example for Node imports. The date pins the packages that they need.
const NODE: &[&str] = &["--before=2027-01-10", "bullmq@6.9.14", "ioredis@6.2.0"];

/// Checks the package's style and types, and runs its tests with the programs in `programs`.
pub(crate) fn test(workspace: &Workspace, programs: Option<PathBuf>) -> Result<()> {
    let programs = programs.unwrap_or_else(|| workspace.target.join("ci"));
    let programs = std::path::absolute(programs)?;
    for name in ["dovetail-server", "dovetail-simulator"] {
        ensure!(
            programs.join(name).is_file(),
            "{} has no {name}: run `cargo x test --only python`, which builds it",
            programs.display()
        );
    }

    let package = workspace.root.join(PACKAGE);
    let libraries = libraries(workspace)?;
    let linters = linters(workspace)?;
    let node = installed(workspace, "python-node", NODE, npm_install)?;

    let path = env::join_paths([&package, &libraries, &linters])?;
    let python = |arguments: &str| {
        let mut command = program("python3", arguments);
        command.current_dir(&package).env("PYTHONPATH", &path);
        command.env("PYTHONPYCACHEPREFIX", workspace.target.join("pycache"));
        // With that prefix and nothing in it, each Python process would compile the standard library again.
        command.env_remove("PYTHONDONTWRITEBYTECODE");
        command
    };

    // The suite `containers` runs rarely, so its code is checked here too.
    for folder in [PACKAGE, containers::FOLDER] {
        let cache = workspace.target.join("mypy").join(folder);
        let folder = workspace.root.join(folder);
        for arguments in ["format --no-cache --check", "check --no-cache"] {
            run_visibly(program(linters.join("bin/ruff"), arguments).current_dir(&folder))?;
        }
        run_visibly(
            python("-m mypy --cache-dir")
                .arg(cache)
                .current_dir(&folder),
        )?;
    }

    // The package is not installed, so pytest cannot find the plugin by itself.
    let mut pytest = python("-m pytest --quiet --numprocesses 3");
    pytest.env(
        "PYTEST_PLUGINS",
        "dovetail_db.pytest_plugin,dovetail_db.simulator_plugin",
    );
    pytest.env("DOVETAIL_BIN_DIR", programs);
    run_visibly(pytest.env("NODE_PATH", node.join("node_modules")))
}

/// Installs what the tests import, and returns the folder for `PYTHONPATH`.
pub(crate) fn libraries(workspace: &Workspace) -> Result<PathBuf> {
    installed(workspace, "python-tests", LIBRARIES, pip_install)
}

/// Installs ruff and mypy, and returns the folder for `PYTHONPATH`.
pub(crate) fn linters(workspace: &Workspace) -> Result<PathBuf> {
    installed(workspace, "python-linters", LINTERS, pip_install)
}

/// Returns the folder `name` with these packages. Installs them unless the folder has been made from the same list.
pub(crate) fn installed(
    workspace: &Workspace,
    name: &str,
    packages: &[&str],
    install: fn(&Path, &[&str]) -> Result<()>,
) -> Result<PathBuf> {
    let folder = setup::folder(workspace).join(name);
    renew(&folder, packages, "", install)?;
    Ok(folder)
}
