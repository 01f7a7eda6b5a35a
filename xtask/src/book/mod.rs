//! `cargo x book`: builds the documentation as a searchable site with mdBook, and checks its links with lychee.

mod site;

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::install::setup::start_afresh;
use crate::install::tool::Tool;
use crate::workspace::{Workspace, cargo, output_of, program};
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
    let mut notes = cargo();
    notes.args("run --quiet --package dovetail-bench -- docs --notes-page".split(' '));
    output_of(notes.current_dir(&workspace.root))?;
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
