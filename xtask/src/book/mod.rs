//! `cargo x book`: builds the documentation as a searchable site with mdBook, and checks its links with lychee.

mod site;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::setup::{conda_install, start_afresh};
use crate::workspace::{Workspace, is_installed, output_of, program, version_of};
use site::Site;

const MDBOOK: Tool = Tool {
    name: "mdbook",
    version: "0.5.2",
};

const LYCHEE: Tool = Tool {
    name: "lychee",
    version: "0.23.0",
};

/// Options of `cargo x book`.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct BookArgs {
    /// Open the site in a browser.
    #[arg(long)]
    open: bool,
    /// Also check links and anchors, in the Markdown files and in the site. Links to other sites are not followed.
    #[arg(long)]
    check: bool,
}

pub(crate) fn run(workspace: &Workspace, args: BookArgs) -> Result<()> {
    let site = Site::collect(&workspace.root)?;

    let folder = workspace.target.join("book");
    start_afresh(&folder)?;
    site.write(&folder.join("src"))?;
    for name in ["book.toml", "book.css"] {
        fs::copy(workspace.root.join("docs").join(name), folder.join(name))?;
    }

    let mut mdbook = program(MDBOOK.find(workspace)?, "build");
    output_of(mdbook.arg(&folder))?;
    let html = folder.join("html");

    if args.check {
        let lychee = LYCHEE.find(workspace)?;
        check_links(&lychee, &workspace.root, site.markdown_files())
            .context("the Markdown files have broken links")?;
        check_links(&lychee, &html, [Path::new(".")]).context("the site has broken links")?;
        println!("all links and anchors are valid");
    }

    let index = html.join("index.html");
    println!("the site is at {}", index.display());
    if args.open {
        // Not `output_of`: it would wait until the browser closes its output.
        let opened = Command::new("xdg-open").arg(index).status();
        opened.context("cannot start `xdg-open`: open the file in your browser instead")?;
    }
    Ok(())
}

/// Checks the links in `inputs`, which are files or folders relative to `folder`.
fn check_links<'a>(
    lychee: &Path,
    folder: &Path,
    inputs: impl IntoIterator<Item = &'a Path>,
) -> Result<()> {
    // The site is in the target folder, which lychee would skip because git ignores it.
    let options = "--offline --include-fragments --no-ignore --no-progress";
    let mut command = program(lychee, options);
    let status = command.args(inputs).current_dir(folder).status()?;
    ensure!(status.success(), "lychee failed ({status})");
    Ok(())
}

/// A program from conda-forge, whose package has the same name.
struct Tool {
    name: &'static str,
    version: &'static str,
}

impl Tool {
    /// Returns the pinned version, and installs it if necessary. Without micromamba, any version in `PATH` will do.
    fn find(&self, workspace: &Workspace) -> Result<PathBuf> {
        let Self { name, version } = self;
        let is_pinned = |path: &Path| version_of(path).is_ok_and(|says| says.ends_with(version));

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
            format!("{name} is missing: install `micromamba`, or run `cargo install --locked {name}@{version}`")
        })?;
        Ok(installed)
    }
}
