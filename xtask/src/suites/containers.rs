//! `cargo x containers`: tests the image on Docker, and the Helm chart on Kubernetes.

use anyhow::Result;

use crate::suites::chart;
use crate::suites::python;
use crate::workspace::{Workspace, program, require, run_visibly};

/// The folder of the suite, relative to the root.
pub(crate) const FOLDER: &str = "tests/ecosystem/containers";

/// Installs what the suite's runner needs, and runs it with `options`. Without any, it also lints the chart.
pub(crate) fn test(workspace: &Workspace, options: &[String]) -> Result<()> {
    require("debootstrap", "debootstrap")?;
    require("pgrep", "procps")?;
    if options.is_empty() {
        chart::check(workspace)?;
    }

    let mut runner = program("python3", "-B");
    runner.arg(workspace.root.join(FOLDER).join("run.py"));
    runner.env("PYTHONPATH", python::libraries(workspace)?);
    run_visibly(runner.args(options))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_image_is_built_with_the_compiler_of_the_workspace() {
        let toolchain = include_str!("../../../rust-toolchain.toml");
        let version = toolchain.split('"').nth(1).unwrap();
        let argument = format!("ARG RUST=rust:{version}-");
        assert!(include_str!("../../../Dockerfile").contains(&argument));
    }
}
