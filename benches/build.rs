//! Compiles the commit and the optimization level into `dovetail-bench`, so that results name their code wherever it runs.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

/// `git archive` replaces this text with the commit, because `.gitattributes` says so.
const ARCHIVED: &str = "$Format:%H$";

/// The files from which the program is built, as pathspecs of git. Only they make a build dirty, so editing a document
/// or a test rebuilds nothing.
const SOURCES: [&str; 13] = [
    "Cargo.toml",
    "Cargo.lock",
    "backends",
    "benches",
    "engine",
    "server",
    "tests/support/linearizability",
    "tests/support/kit",
    ":!benches/plugins",
    ":!server/packaging",
    ":!*/examples/*",
    ":!*/tests/*",
    ":!*.md",
];

fn main() {
    println!("cargo::rerun-if-env-changed=DOVETAIL_COMMIT");
    let given = env::var("DOVETAIL_COMMIT").ok().filter(|id| !id.is_empty());
    let archived = || (!ARCHIVED.starts_with('$')).then(|| ARCHIVED.to_owned());
    if let Some(commit) = given.or_else(archived).or_else(checked_out) {
        println!("cargo::rustc-env=DOVETAIL_BUILT_FROM={commit}");
    }
    if let Ok(level) = env::var("OPT_LEVEL") {
        println!("cargo::rustc-env=DOVETAIL_OPT_LEVEL={level}");
    }
}

/// The commit of the checkout, with `-dirty` if a source differs from it. `None` without git or a repository.
fn checked_out() -> Option<String> {
    // Cargo runs this script in `benches`. A copy of the sources inside another repository must not get its commit.
    let root = Path::new("..");
    if !root.join(".git").exists() {
        return None;
    }
    let git = |args: &[&str]| {
        let mut git = Command::new("git");
        git.current_dir(root).arg("--no-optional-locks").args(args);
        let output = git.output().ok().filter(|output| output.status.success())?;
        Some(String::from_utf8(output.stdout).ok()?.trim_end().to_owned())
    };
    let commit = git(&["rev-parse", "--verify", "HEAD"])?;

    // In a worktree, `HEAD` and the branches are in different folders, so git must say where.
    let git_path = |name: &str| git(&["rev-parse", "--git-path", name]).map(|path| root.join(path));
    let mut watched: Vec<PathBuf> = vec![git_path("HEAD")?, git_path("reftable")?];
    if let Some(branch) = git(&["symbolic-ref", "--quiet", "HEAD"]) {
        // A packed branch has no file until its next commit creates one in its folder.
        let file = git_path(&branch)?;
        watched.extend(
            file.ancestors()
                .find(|path| path.exists())
                .map(Path::to_owned),
        );
    }
    let files = git(&[&["ls-files", "-z", "--"][..], &SOURCES].concat())?;
    watched.extend(files.split_terminator('\0').map(|file| root.join(file)));

    // Cargo would run the script on every build if a path did not exist.
    for path in watched.iter().filter(|path| path.exists()) {
        println!("cargo::rerun-if-changed={}", path.display());
    }

    let status = ["status", "--porcelain", "--untracked-files=no", "--"];
    let changes = git(&[&status[..], &SOURCES].concat())?;
    Some(commit + if changes.is_empty() { "" } else { "-dirty" })
}
