//! Which systems are measured: Dovetail, the null responder, and other servers ("peers").

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use dovetail_backends::sys::select;
use dovetail_config::{Config, Source, find};
use dovetail_testkit::Node;
use dovetail_testkit::process::TempDir;
use serde::{Deserialize, Serialize};

use super::peers;
use super::programs::launch;
use super::remote::{Remote, Remotes};
use crate::measure::CoreSet;
use crate::null::THREADS;
use crate::parameters::Scenario;
use crate::plugins;

/// The name of the server that this project builds.
pub(crate) const DOVETAIL: &str = "dovetail";

/// The role of a measured system in a comparison: Dovetail, an unranked reference, or another server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    /// Dovetail with the named poller, or the named backend of Dovetail.
    Dovetail(String),
    /// A reference that is shown but not ranked: the null responder with the named poller, or a reference policy.
    Null(String),
    /// Another server, such as Redis or Valkey.
    Peer,
}

impl Kind {
    pub(crate) fn is_null(&self) -> bool {
        matches!(self, Self::Null(_))
    }
}

/// A system to measure, and how to start it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct System {
    pub(crate) name: String,
    /// The name without the settings.
    pub(crate) server: String,
    pub(crate) kind: Kind,
    /// The program and its arguments, without poller and port. Empty for a system that this program does not start.
    pub(crate) command: Vec<String>,
    /// Further options, which come after those that every server gets.
    pub(super) options: Vec<String>,
    /// The way to a server that runs elsewhere.
    pub(crate) remote: Option<Remote>,
    /// Whether a local server is measured over TLS.
    pub(super) is_tls: bool,
    /// The number of primaries of a local cluster; 0 for a standalone server.
    pub(super) shards: u16,
    /// The address of a server that the user has started.
    pub(crate) running_at: Option<String>,
    /// The value of the compared parameter, such as `ack`, that this system runs with.
    pub(crate) variant: String,
    /// The compared parameters that apply to this system.
    pub(crate) settings: Scenario,
    /// Remarks on this system for the reader of the results.
    pub(crate) remarks: Vec<String>,
}

impl System {
    pub(crate) fn new<'a>(
        name: &str,
        kind: Kind,
        command: impl IntoIterator<Item = &'a str>,
    ) -> Self {
        let command = command.into_iter().map(str::to_owned).collect();
        Self {
            name: name.to_owned(),
            server: name.to_owned(),
            kind,
            command,
            options: Vec::new(),
            remote: None,
            is_tls: false,
            shards: 0,
            running_at: None,
            variant: String::new(),
            settings: Scenario::default(),
            remarks: Vec::new(),
        }
    }

    /// A backend of Dovetail that runs in this process.
    pub(crate) fn in_process(name: &str, kind: Kind, settings: Scenario) -> Self {
        let mut system = Self::new(DOVETAIL, kind, []);
        name.clone_into(&mut system.name);
        system.settings = settings;
        system
    }

    /// The null responder with a thread per connection.
    pub(crate) fn null_threads() -> Result<Self> {
        let lab = std::env::current_exe().context("finding this program")?;
        let kind = Kind::Null(THREADS.to_owned());
        let mut system = Self::new("null", kind, [&*lab.to_string_lossy(), "null"]);
        system.name = format!("null-{THREADS}");
        system.settings.push("poller", THREADS);
        Ok(system)
    }

    /// Returns a copy with `options` added to its command line. If an option is given twice, the last value counts.
    pub(crate) fn with_options(
        &self,
        options: impl IntoIterator<Item = impl Into<String>>,
    ) -> Self {
        let mut system = self.clone();
        system.options.extend(options.into_iter().map(Into::into));
        system
    }

    /// Like [`Self::with_options`], but the options that the system already has count.
    pub(crate) fn with_defaults<'a>(&self, options: impl IntoIterator<Item = &'a str>) -> Self {
        let mut system = self.clone();
        (system.options).splice(..0, options.into_iter().map(str::to_owned));
        system
    }

    /// Whether the program is Apache Kvrocks, whose options differ from those of `redis-server`.
    pub(crate) fn is_kvrocks(&self) -> bool {
        let program = self.command.first().map(Path::new);
        program.is_some_and(|path| path.ends_with("kvrocks"))
    }

    /// Whether the system has `tiered-store`, as another build of Dovetail has. A peer is started to find out; if that
    /// fails, the answer is yes, so that the measurement reports the error.
    pub(crate) fn has_tiering(&self) -> bool {
        let known = || peers::directives_among(self, &["tiered-store".to_owned()]);
        self.kind != Kind::Peer || !known().is_ok_and(|names| names.is_empty())
    }

    /// Whether the system is known to be a single process. Otherwise its CPU time may be the sum of several nodes.
    pub(crate) fn is_one_process(&self) -> bool {
        self.remote.is_none() && self.shards <= 1
    }

    /// How many threads of a local server can be busy with clients at once.
    pub(crate) fn io_threads(&self) -> usize {
        let given = self.directives().remove("io-threads");
        given
            .and_then(|count| count.parse().ok())
            .unwrap_or(1)
            .max(1)
    }

    /// Whether the system can start from a folder of files.
    pub(crate) fn takes_files(&self) -> bool {
        self.remote.is_none() && self.shards == 0 && !self.kind.is_null()
    }

    /// Fails if the system's poller cannot serve this many clients.
    pub(crate) fn ensure_room_for(&self, connections: usize) -> Result<()> {
        // Dovetail keeps some descriptors for its files.
        let (poller, reserved) = match &self.kind {
            Kind::Dovetail(poller) => (poller, 32),
            Kind::Null(poller) => (poller, 0),
            Kind::Peer => return Ok(()),
        };
        ensure!(
            poller != "select" || connections + reserved < select::LIMIT,
            "select ends at its limit of {} descriptors (FD_SETSIZE)",
            select::LIMIT
        );
        Ok(())
    }

    /// The directives that the system is started with, each with its last value. Addresses, paths and secrets are left
    /// out, because reports show the result.
    pub(crate) fn directives(&self) -> BTreeMap<String, String> {
        const PRIVATE: [&str; 11] = [
            "port",
            "members",
            "bind",
            "replicaof",
            "url",
            "dir",
            "file",
            "pass",
            "auth",
            "user",
            "token",
        ];
        let mut directives = self.all_directives();
        directives.retain(|name, _| !PRIVATE.iter().any(|ending| name.ends_with(ending)));
        directives
    }

    fn all_directives(&self) -> BTreeMap<String, String> {
        let args = match self.remote {
            Some(_) => self.options.clone(),
            None => self.command_line(),
        };

        let mut directives = BTreeMap::new();
        for words in args.chunk_by(|_, next| !next.starts_with("--")) {
            if let Some(name) = words[0].strip_prefix("--")
                && words.len() > 1
            {
                directives.insert(name.to_owned(), words[1..].join(" "));
            }
        }
        directives
    }

    /// The configuration of a Dovetail server with these options. The server itself reports those that are invalid.
    pub(crate) fn config(&self) -> Config {
        let mut config = plugins::backends().default_config();
        for (name, value) in self.all_directives() {
            if let Some((_, row)) = find(name.as_bytes()) {
                let _reported = row.set(&mut config, &[value.as_bytes()], Source::FirstLine);
            }
        }
        config
    }

    /// The system as one local process without TLS.
    pub(crate) fn plain(&self) -> Self {
        Self {
            is_tls: false,
            shards: 0,
            ..self.clone()
        }
    }

    /// Fails unless the system is one local process, which a benchmark can kill, and whose files it can read.
    pub(crate) fn ensure_killable(&self) -> Result<()> {
        ensure!(
            self.remote.is_none(),
            "this benchmark must start the server itself, so it cannot measure a remote one"
        );
        ensure!(
            self.shards == 0,
            "this benchmark controls the process of one server, so it cannot measure a cluster"
        );
        Ok(())
    }

    /// A node for the system, on which no server runs yet.
    pub(crate) fn node(&self, directory: TempDir, core: Option<CoreSet>) -> Result<Node> {
        self.ensure_killable()?;
        ensure!(!self.is_tls, "this benchmark cannot measure tls=yes");

        let command = self.command_line();
        Node::new_in(&launch(&command[0], core).args(&command[1..]), directory)
    }

    /// The command that starts the system, with `{port}` for its port. Unless the user has placed that, the options of
    /// `redis-server` are appended: port, address, and no persistence. Kvrocks gets its own, with one worker thread.
    pub(crate) fn command_line(&self) -> Vec<String> {
        const PORT: &str = "{port}";

        let mut command = self.command.clone();
        if !command.iter().any(|arg| arg.contains(PORT)) {
            let default = ["--port", PORT, "--bind", "127.0.0.1", "--save", ""];
            let more = match &self.kind {
                Kind::Null(poller) => vec!["--poller", poller, "--port", PORT],
                Kind::Dovetail(poller) => [&["--poller", poller][..], &default].concat(),
                Kind::Peer if self.is_kvrocks() => {
                    let own = ["--dir", ".", "--log-dir", "stdout", "--workers", "1"];
                    [&default[..4], &own].concat()
                }
                Kind::Peer => [&default[..], &["--appendonly", "no"]].concat(),
            };
            command.extend(more.into_iter().map(str::to_owned));
        }
        if !self.kind.is_null() {
            command.extend_from_slice(&self.options);
        }
        command
    }
}

/// The programs that the user has named.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Programs {
    /// Dovetail's server [default: dovetail-server next to this program, or else this program]
    #[arg(long, value_name = "PATH")]
    pub(crate) server: Option<PathBuf>,
    /// Add a server to the comparison. Options such as `--port N --save ''` are appended unless COMMAND contains {port}
    #[arg(long = "peer", value_name = "NAME=COMMAND")]
    pub(crate) peers: Vec<String>,
    #[command(flatten)]
    pub(crate) remotes: Remotes,
}

impl Programs {
    /// The servers that `--peer` names.
    pub(crate) fn given_peers(&self) -> Result<Vec<System>> {
        self.peers.iter().map(|text| peers::parse(text)).collect()
    }

    /// The available servers: Dovetail, the other servers, and the null responder. Their names do not include a
    /// poller yet.
    pub(crate) fn find_systems(&self) -> Result<Vec<System>> {
        let lab = std::env::current_exe().context("finding this program")?;
        let beside = lab.with_file_name("dovetail-server");
        let lab = lab.to_string_lossy();
        let kind = || Kind::Dovetail(plugins::default_poller().to_owned());
        let dovetail = |command: &[&str]| System::new(DOVETAIL, kind(), command.iter().copied());

        let mut systems = Vec::new();
        if plugins::needs_server() {
            // With added backends, this program also replaces `dovetail-server` for the built-in backends, because two
            // programs that were built differently cannot be compared.
            ensure!(
                self.server.is_none(),
                "this program has plugin backends, so it is the server: use --peer instead of --server"
            );
            systems.push(dovetail(&[&lab, "serve"]));
        } else if let Some(path) = self.server.as_ref().or(beside.is_file().then_some(&beside)) {
            let name = || path.display().to_string();
            let path = path.canonicalize().with_context(name)?;
            systems.push(dovetail(&[&path.to_string_lossy()]));
        } else {
            systems.push(dovetail(&[&lab, "serve"]));
        }

        systems.extend(peers::installed());
        for peer in self
            .given_peers()?
            .into_iter()
            .chain(self.remotes.systems()?)
        {
            systems.retain(|system| system.name != peer.name);
            systems.push(peer);
        }

        let null = Kind::Null(plugins::default_poller().to_owned());
        systems.push(System::new("null", null, [&lab, "null"]));
        Ok(systems)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_with_a_place_for_the_port_gets_no_options() {
        let peer = peers::parse("pogo=pogocache -p {port} --quiet").unwrap();
        assert_eq!(
            peer.command_line(),
            ["pogocache", "-p", "{port}", "--quiet"]
        );
    }

    #[test]
    fn options_of_redis_server_are_appended() {
        for (kind, expected) in [
            (
                Kind::Dovetail("poll".to_owned()),
                "x --poller poll --port {port} --bind 127.0.0.1 --save ",
            ),
            (
                Kind::Null("poll".to_owned()),
                "x --poller poll --port {port}",
            ),
            (
                Kind::Peer,
                "x --port {port} --bind 127.0.0.1 --save  --appendonly no",
            ),
        ] {
            assert_eq!(
                System::new("x", kind, ["x"]).command_line().join(" "),
                expected
            );
        }
    }

    #[test]
    fn directives_have_their_last_values_and_no_secrets() {
        let peer = peers::parse("old=redis-server --requirepass secret").unwrap();
        let directives = peer.with_options(["--save", "1 1"]).directives();
        assert_eq!(
            format!("{directives:?}"),
            r#"{"appendonly": "no", "save": "1 1"}"#
        );
    }

    #[test]
    fn extra_options_come_last() {
        let options = ["--appendonly", "yes"];
        for text in ["old=redis-server", "new=redis-server --port {port}"] {
            let command = peers::parse(text)
                .unwrap()
                .with_options(options)
                .command_line();
            assert_eq!(command[command.len() - 2..], options, "{text}");
        }
    }
}
