//! One directory of `tests/server/stored`: how it is created, copied and opened.
//!
//! These are the lines of its `contents.txt`:
//!
//! | line | meaning |
//! | --- | --- |
//! | `@option NAME VALUE` | the server starts with this directive |
//! | `@config FILE` | it starts with this configuration file |
//! | `@sentinel` | it is a sentinel |
//! | `@ports OWN OTHERS...` | the words that stand for ports. A copy gets reserved ones instead, so that it reaches no other server |
//! | `@restore SECOND` | `dovetail-check` first restores this second from the history |
//! | `> QUERY` | see [`ask`]. The next line has the reply |

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dovetail_base::crc64::checksum;
use dovetail_tests::durable::Findings;
use dovetail_tests::process::{ReservedPort, TempDir};
use dovetail_tests::programs::run_any;
use dovetail_tests::setup::{checker, subject};
use dovetail_tests::{Launch, SOURCES, Server, until};

use super::query::ask;
use super::writer::Stored;

/// The contents of files, by their paths below one directory.
pub(super) type Files = BTreeMap<PathBuf, Vec<u8>>;

/// All files below `root`, except for the server's output.
pub(super) fn read_files(root: &Path) -> Result<Files> {
    let mut files = Files::new();
    let mut folders = vec![root.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).with_context(|| folder.display().to_string())? {
            let path = entry?.path();
            if path.is_dir() {
                folders.push(path);
            } else if !path.ends_with("stdout.log") {
                files.insert(path.strip_prefix(root)?.to_owned(), fs::read(&path)?);
            }
        }
    }
    Ok(files)
}

pub(super) fn write_files(root: &Path, files: &Files) -> Result<()> {
    for (name, bytes) in files {
        let path = root.join(name);
        fs::create_dir_all(path.parent().context("a directory")?)?;
        fs::write(path, bytes)?;
    }
    Ok(())
}

#[derive(Debug)]
pub(super) struct Fixture {
    pub(super) version: String,
    pub(super) case: String,
}

impl Fixture {
    pub(super) fn of(version: &str, case: &str) -> Self {
        Self {
            version: version.to_owned(),
            case: case.to_owned(),
        }
    }

    pub(super) fn all() -> Result<Vec<Self>> {
        let mut all = Vec::new();
        for version in fs::read_dir(Path::new(SOURCES).join("server/stored"))? {
            let version = version?;
            for case in fs::read_dir(version.path())? {
                all.push(Self {
                    version: version.file_name().display().to_string(),
                    case: case?.file_name().display().to_string(),
                });
            }
        }
        Ok(all)
    }

    fn path(&self) -> PathBuf {
        [SOURCES, "server/stored", &self.version, &self.case]
            .iter()
            .collect()
    }

    pub(super) fn create(&self, stored: &Stored) -> Result<()> {
        let path = self.path();
        ensure!(!path.exists(), "{} is recorded already", path.display());
        write_files(&path.join("data"), &stored.files)?;
        Ok(fs::write(path.join("contents.txt"), &stored.contents)?)
    }

    /// Copies the files into a temporary directory.
    pub(super) fn copy(&self) -> Result<Copied> {
        let contents = fs::read_to_string(self.path().join("contents.txt"))?;
        let mut ports = Vec::new();
        for old in settings(&contents, "@ports").flat_map(str::split_whitespace) {
            ports.push((old.to_owned(), ReservedPort::new()?));
        }

        let mut files = read_files(&self.path().join("data"))?;
        for (name, bytes) in &mut files {
            if name.extension().is_some_and(|it| it == "conf") {
                *bytes = file_with_ports(str::from_utf8(bytes)?, &ports)?.into_bytes();
            }
        }
        let dir = TempDir::new()?;
        write_files(dir.path(), &files)?;

        let contents = with_ports(&contents, &ports);
        let ports = ports.into_iter().map(|(_, port)| port).collect();
        Ok(Copied {
            dir,
            contents,
            ports,
        })
    }
}

/// What follows `name` in each line of `contents` that begins with it.
fn settings<'c>(contents: &'c str, name: &'c str) -> impl Iterator<Item = &'c str> {
    contents
        .lines()
        .filter_map(move |line| Some(line.strip_prefix(name)?.trim_start()))
}

/// Replaces each word of `text` that is an old port by the new one.
fn with_ports(text: &str, ports: &[(String, ReservedPort)]) -> String {
    let is_separator = |letter: char| !letter.is_ascii_alphanumeric();
    let replace = |piece: &str| {
        let word = piece.trim_end_matches(is_separator);
        match ports.iter().find(|(old, _)| old == word) {
            Some((_, new)) => piece.replace(word, &new.number().to_string()),
            None => piece.to_owned(),
        }
    };
    text.split_inclusive(is_separator).map(replace).collect()
}

/// Like [`with_ports`], but keeps the checksum right with which the first line of `quorum.conf` ends.
fn file_with_ports(text: &str, ports: &[(String, ReservedPort)]) -> Result<String> {
    let Some((head, rest)) = text.split_once(" checksum ") else {
        return Ok(with_ports(text, ports));
    };
    let (old_sum, tail) = rest.split_once('\n').context("a first line")?;
    let sum_with = |tail: &str| format!("{:016x}", checksum(format!("{head}\n{tail}").as_bytes()));
    ensure!(sum_with(tail) == old_sum, "the checksum of {text}");

    let tail = with_ports(tail, ports);
    Ok(format!("{head} checksum {}\n{tail}", sum_with(&tail)))
}

/// A temporary copy of a [`Fixture`].
#[derive(Debug)]
pub(super) struct Copied {
    pub(super) dir: TempDir,
    contents: String,
    ports: Vec<ReservedPort>,
}

impl Copied {
    /// Runs `dovetail-check` in the directory. Returns its output, and whether it has succeeded.
    pub(super) fn check(&self, args: &[&str]) -> Result<(String, bool)> {
        let mut command = Command::new(checker()?);
        run_any(command.args(args).current_dir(self.dir.path()), b"")
    }

    /// The server under test, with the recorded options.
    pub(super) fn launch(&self) -> Result<Launch> {
        launch_with(&subject()?, &self.contents)
    }

    /// Has `dovetail-check` read the files, starts a server on them, and compares its replies with the recorded ones.
    pub(super) fn open(mut self) -> Result<()> {
        let second = settings(&self.contents, "@restore").next();
        if let Some(second) = second {
            let (said, is_done) =
                self.check(&["--restore", "history", "--to", second, "restored"])?;
            ensure!(is_done, "{said}");
            let restored = TempDir::new()?;
            write_files(
                restored.path(),
                &read_files(&self.dir.path().join("restored"))?,
            )?;
            self.dir = restored;
        }
        for name in ["dump.rdb", "appendonlydir"] {
            if self.dir.path().join(name).exists() {
                let (said, is_intact) = self.check(&[name])?;
                ensure!(is_intact, "{said}");
            }
        }

        if self.ports.is_empty() {
            self.ports.push(ReservedPort::new()?);
        }
        let mut server = self.launch()?.spawn_in(self.dir, self.ports[0].number())?;
        await_start(&mut server, &self.contents)?;
        compare(&server, &self.contents).with_context(|| server.log())
    }
}

/// The `program` with the settings in `contents`. The environment of the test run adds none, because the files decide them.
pub(super) fn launch_with(program: &Path, contents: &str) -> Result<Launch> {
    let mut launch = Launch::bare(program).option("bind", "127.0.0.1");
    for option in settings(contents, "@option") {
        let (name, value) = option.split_once(' ').context("a name and a value")?;
        launch = launch.option(name, value);
    }
    if let Some(file) = settings(contents, "@config").next() {
        launch = launch.reuse(file);
    }
    if is_sentinel(contents) {
        launch = launch.flag("sentinel");
    }
    Ok(launch)
}

fn is_sentinel(contents: &str) -> bool {
    settings(contents, "@sentinel").next().is_some()
}

/// Waits until a server with the settings in `contents` answers.
pub(super) fn await_start(server: &mut Server, contents: &str) -> Result<()> {
    if !is_sentinel(contents) {
        return server.wait_ready();
    }
    until("the sentinel listens", || {
        server.assert_alive()?;
        Ok(server.client().ok().map(drop))
    })
}

fn compare(server: &Server, contents: &str) -> Result<()> {
    let mut client = server.client_resp3()?;
    let mut findings = Findings::default();
    let mut lines = contents
        .lines()
        .skip_while(|line| line.starts_with('@'))
        .peekable();
    ensure!(lines.peek().is_some(), "nothing is recorded");

    while let Some(line) = lines.next() {
        let query = line.strip_prefix("> ").context("a query")?;
        let recorded = lines.next().context("a reply")?;
        let reply = ask(&mut client, query).with_context(|| query.to_owned())?;
        let same = (reply == recorded).then_some(());
        findings.row(
            query,
            same.with_context(|| format!("{reply}\n  not {recorded}")),
        );
    }
    findings.verdict()
}
