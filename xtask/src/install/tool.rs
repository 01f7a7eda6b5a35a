//! Installs pinned programs from conda-forge into `target/tools`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::install::setup::conda_install;
use crate::workspace::{Workspace, is_installed, version_of};

/// A program from conda-forge, whose package has the same name.
pub(crate) struct Tool {
    pub(crate) name: &'static str,
    pub(crate) version: &'static str,
}

impl Tool {
    /// Returns the pinned version, and installs it if necessary. Without micromamba, any version in `PATH` will do.
    pub(crate) fn find(&self, workspace: &Workspace) -> Result<PathBuf> {
        let Self { name, version } = self;
        let is_pinned = |path: &Path| version_of(path).is_ok_and(|says| names(&says, version));

        let folder = workspace.target.join("tools").join(name);
        let installed = folder.join("bin").join(name);
        if is_pinned(&installed) {
            return Ok(installed);
        }

        let in_path = PathBuf::from(name);
        if is_pinned(&in_path) || (is_installed(name) && !is_installed("micromamba")) {
            return Ok(in_path);
        }

        println!("installing {name} {version}");
        conda_install(&folder, &format!("{name}={version}")).with_context(|| {
            format!("{name} is missing: install `micromamba`, or put {name} {version} in `PATH`")
        })?;
        Ok(installed)
    }
}

/// Whether the output of `--version` has exactly this version.
fn names(output: &str, version: &str) -> bool {
    let mut words = output.split_whitespace();
    words.any(|word| word.trim_start_matches('v') == version)
}

#[cfg(test)]
mod tests {
    use super::names;

    #[test]
    fn a_version_is_a_whole_word_anywhere_in_the_output() {
        assert!(names("mdbook v0.5.2", "0.5.2"));
        assert!(names("1.7.12\nbuilt with go1.25.7", "1.7.12"));
        assert!(!names("mdbook v10.5.2", "0.5.2"));
    }
}
