//! Small C libraries that a server preloads, to imitate another kernel or a slow disk.

use std::fs;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::process::{Launch, TempDir};

const FILE_NAME: &str = "preload.so";

/// A shared library. Its file is removed when this value is dropped, which does not affect a running server.
#[derive(Debug)]
pub struct Library(TempDir);

impl Library {
    /// Compiles `source` with one macro, whose `definition` has the form `NAME=value`.
    ///
    /// # Errors
    /// When the C compiler is missing or fails.
    pub fn build(source: &str, definition: &str) -> Result<Self> {
        let folder = TempDir::new()?;
        fs::write(folder.path().join("preload.c"), source)?;

        let status = Command::new("cc")
            .args(["-shared", "-fPIC", "-D", definition])
            .args(["-o", FILE_NAME, "preload.c", "-ldl"])
            .current_dir(folder.path())
            .status()
            .context("running cc")?;
        ensure!(status.success(), "cc has failed: {status}");
        Ok(Self(folder))
    }

    /// Makes the server of `launch` load this library before all others.
    #[must_use]
    pub fn preload(&self, launch: Launch) -> Launch {
        let path = self.0.path().join(FILE_NAME);
        launch.env("LD_PRELOAD", &path.to_string_lossy())
    }
}
