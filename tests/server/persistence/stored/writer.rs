//! The server that writes a new fixture: `DOVETAIL_OLD_SERVER`, or else the one under test.

use std::env;
use std::fmt::Write as _;

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{await_no_child, stop};
use dovetail_tests::process::{TempDir, free_port};
use dovetail_tests::setup::subject;
use dovetail_tests::{Client, Server};

use super::fixture::{Files, await_start, launch_with, read_files};
use super::query::ask;

const DATASET: &str = include_str!("dataset.txt");

/// A fixture that is not in `tests/server/stored` yet.
#[derive(Debug)]
pub(super) struct Stored {
    pub(super) files: Files,
    pub(super) contents: String,
}

impl Stored {
    /// Keeps only the files below `folder`, and removes `prefix` from their paths.
    pub(super) fn only(mut self, folder: &str, prefix: &str) -> Result<Self> {
        let mut files = Files::new();
        for (path, bytes) in self.files {
            if path.starts_with(folder) {
                files.insert(path.strip_prefix(prefix)?.to_owned(), bytes);
            }
        }
        self.files = files;
        Ok(self)
    }
}

/// How a server ends.
#[derive(Clone, Copy, Debug)]
pub(super) enum End {
    Stopped,
    Killed,
}

#[derive(Debug)]
pub(super) struct Writer {
    pub(super) server: Server,
    pub(super) client: Client,
    /// The lines of `contents.txt` that begin with `@`.
    settings: String,
    /// The queries that are not asked yet.
    queries: Vec<String>,
    replies: String,
}

impl Writer {
    /// Starts a server with the directives in `shared` and `own`, which commas separate. Its readers get only the shared ones.
    pub(super) fn start(shared: &str, own: &str) -> Result<Self> {
        Self::start_in(TempDir::new()?, free_port()?, &options(shared), own)
    }

    /// Like [`Self::start`], but with the `settings` of a `contents.txt`.
    pub(super) fn start_in(dir: TempDir, port: u16, settings: &str, own: &str) -> Result<Self> {
        let program =
            env::var_os("DOVETAIL_OLD_SERVER").map_or_else(subject, |it| Ok(it.into()))?;
        let launch = launch_with(&program, &format!("{settings}{}", options(own)))?;
        let mut server = launch.spawn_in(dir, port)?;
        await_start(&mut server, settings)?;
        Ok(Self {
            client: server.client_resp3()?,
            server,
            settings: settings.to_owned(),
            queries: Vec::new(),
            replies: String::new(),
        })
    }

    /// Adds a line that begins with `@` for the readers.
    pub(super) fn note(&mut self, setting: &str) {
        self.settings.extend([setting, "\n"]);
    }

    /// Sends an inline command, which must succeed.
    pub(super) fn run(&mut self, command: &str) -> Result<String> {
        let reply = ask(&mut self.client, command)?;
        ensure!(!reply.starts_with('-'), "{command:.100}: {reply}");
        Ok(reply)
    }

    /// Writes these `parts` of `dataset.txt`, which spaces separate, and notes their queries.
    pub(super) fn write(&mut self, prefix: &str, parts: &str) -> Result<()> {
        for part in parts.split(' ') {
            let (_, rest) = DATASET
                .split_once(&format!("\n# {part}\n"))
                .context("a part")?;
            for line in rest.lines().take_while(|line| !line.is_empty()) {
                let line = expand(&line.replace('%', prefix))?;
                if let Some(query) = line.strip_prefix("? ") {
                    self.query(query);
                } else if !line.starts_with("//") {
                    self.run(&line)?;
                }
            }
        }
        Ok(())
    }

    /// Notes a query, for the next [`Self::record`].
    pub(super) fn query(&mut self, query: &str) {
        self.queries.push(query.to_owned());
    }

    /// Asks the queries so far, and records their replies.
    pub(super) fn record(&mut self) -> Result<()> {
        for query in std::mem::take(&mut self.queries) {
            let reply = self.run(&query)?;
            writeln!(self.replies, "> {query}\n{reply}")?;
        }
        Ok(())
    }

    /// Replaces the base file of the AOF with `command`.
    pub(super) fn rewrite(&mut self, command: &str) -> Result<()> {
        await_no_child(&mut self.client)?;
        self.run(command)?;
        await_no_child(&mut self.client)?;
        ensure!(self.info("aof_last_bgrewrite_status")? == "ok");
        Ok(())
    }

    /// A field of `INFO`, which must exist.
    pub(super) fn info(&self, name: &str) -> Result<String> {
        Ok(self.server.client()?.info()?.text(name)?.to_owned())
    }

    /// Records the remaining queries, ends the server, and takes its files.
    pub(super) fn end(mut self, how: End) -> Result<Stored> {
        self.record()?;
        let dir = match how {
            End::Stopped => stop(self.server)?,
            End::Killed => self.server.into_dir(),
        };

        let mut files = read_files(dir.path())?;
        // It has no data, but takes megabytes.
        files.retain(|path, _| !path.ends_with("cold-log.reserve"));
        let own_path = dir.path().canonicalize()?.display().to_string();
        for (path, bytes) in &mut files {
            if path.extension().is_some_and(|it| it == "conf") {
                *bytes = str::from_utf8(bytes)?.replace(&own_path, ".").into_bytes();
            }
        }

        let contents = self.settings + &self.replies;
        Ok(Stored { files, contents })
    }
}

/// The settings for these `directives`, which commas separate.
pub(super) fn options(directives: &str) -> String {
    let directives = directives.split(", ").filter(|it| !it.is_empty());
    directives.flat_map(|it| ["@option ", it, "\n"]).collect()
}

/// Spells out each `<COUNT text>` and `<COUNT,text>` in a line of `dataset.txt`.
fn expand(line: &str) -> Result<String> {
    let Some((before, rest)) = line.split_once('<') else {
        return Ok(line.to_owned());
    };
    let (repetition, after) = rest.split_once('>').context("a closing bracket")?;
    let (count, text) = repetition.split_once([' ', ',']).context("a count")?;
    let has_spaces = repetition[count.len()..].starts_with(' ');

    let copies: Vec<String> = (1..=count.parse::<u32>()?)
        .map(|number| text.replace('$', &number.to_string()))
        .collect();
    let copies = copies.join(if has_spaces { " " } else { "" });
    Ok(format!("{before}{copies}{}", expand(after)?))
}
