//! `cargo x advised-applications`: compares the predictions of `advise` with what real cache libraries recompute.

use anyhow::Result;

use crate::install::setup::{self, pip_install};
use crate::suites::python::installed;
use crate::workspace::{Workspace, apt_install, program, run_visibly};

const DEBIAN_PACKAGES: &[&str] = &[
    "php-cli",
    "php-illuminate-cache",
    "php-illuminate-redis",
    "php-redis",
    "ruby-activesupport",
    "ruby-connection-pool",
    "ruby-redis",
];
const PYTHON_PACKAGES: &[&str] = &[
    "Django==6.1.4",
    "django-cacheops==7.2",
    "dogpile.cache==1.5.0",
    "redis==8.2.1",
];

/// Runs the comparison on Dovetail and on Redis, which `advise` observes in different ways.
pub(crate) fn test(workspace: &Workspace) -> Result<()> {
    apt_install(DEBIAN_PACKAGES)?;
    let libraries = installed(
        workspace,
        "advised-applications",
        PYTHON_PACKAGES,
        pip_install,
    )?;

    let programs = workspace.target.join("ci");
    let redis = setup::folder(workspace).join("redis88/bin/redis-server");
    for server in [programs.join("dovetail-server"), redis] {
        let mut python = program("python3", "-B");
        python.arg(
            workspace
                .root
                .join("tests/ecosystem/advised_applications/compare.py"),
        );
        python.arg(programs.join("dovetail-bench")).arg(server);
        run_visibly(python.env("PYTHONPATH", &libraries))?;
    }
    Ok(())
}
