//! Fetches source packages from the Debian mirror that this machine uses, without changing its apt configuration.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::install::setup::start_afresh;
use crate::workspace::{output_of, program, remove_folder};

/// A source package of Debian. Only the upstream archive is used, without Debian's patches.
pub(super) struct Source {
    /// The code name of the Debian release that has this version.
    release: &'static str,
    name: &'static str,
    /// The upstream version.
    version: &'static str,
}

impl Source {
    pub(super) const fn new(
        release: &'static str,
        name: &'static str,
        version: &'static str,
    ) -> Self {
        Self {
            release,
            name,
            version,
        }
    }

    /// Unpacks the archive in `folder`. Downloads it first, unless `cache` has it.
    pub(super) fn unpack(&self, cache: &Path, folder: &Path) -> Result<()> {
        let archive = cache.join(format!("{}_{}.orig.tar", self.name, self.version));
        if !archive.is_file() {
            let context = || format!("cannot download {} {}", self.name, self.version);
            self.download(&archive).with_context(context)?;
        }

        output_of(program("tar", "-xf").arg(archive).current_dir(folder)).map(drop)
    }

    /// Saves the upstream archive as `archive`, however it is compressed.
    fn download(&self, archive: &Path) -> Result<()> {
        println!("downloading {} {}", self.name, self.version);
        let folder = archive.with_file_name("apt");
        start_afresh(&folder)?;
        fs::create_dir_all(folder.join("lists/partial"))?;

        let keyring = "signed-by=/usr/share/keyrings/debian-archive-keyring.gpg";
        let entry = format!("deb-src [{keyring}] {} {} main\n", mirror()?, self.release);
        fs::write(folder.join("sources.list"), entry)?;
        output_of(private_apt(&folder).arg("update"))?;
        output_of(private_apt(&folder).args(["source", "--download-only", self.name]))?;

        // The name of the download is that of `archive`, followed by the extension of its compression.
        let files = fs::read_dir(&folder)?.flatten();
        let mut paths = files.map(|file| file.path());
        let is_wanted = |path: &PathBuf| path.file_stem() == archive.file_name();
        let downloaded = paths.find(is_wanted);
        let downloaded =
            downloaded.with_context(|| format!("{} has another version", self.release))?;
        fs::rename(downloaded, archive)?;
        remove_folder(&folder)
    }
}

/// The address from which this machine gets the packages of Debian 12.
fn mirror() -> Result<String> {
    let mut apt = program("apt-get", "indextargets --format $(REPO_URI)");
    let addresses = output_of(apt.args(["Origin: Debian", "Codename: bookworm"]))?;
    let first = addresses.lines().next().map(str::to_owned);
    first.context("apt knows no Debian mirror: run `apt-get update`")
}

/// An `apt-get` that has its list of sources, its indexes and its downloads in `folder`.
fn private_apt(folder: &Path) -> Command {
    let mut apt = program(
        "apt-get",
        "-qq -oDir::Etc::SourceParts=- -oDir::Cache::pkgcache= -oDir::Cache::srcpkgcache=",
    );
    let path = folder.display();
    apt.arg(format!("-oDir::Etc::SourceList={path}/sources.list"));
    apt.arg(format!("-oDir::State::Lists={path}/lists"));
    apt.current_dir(folder);
    apt
}
