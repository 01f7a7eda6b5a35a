//! Which systems are measured: Dovetail and the null responder with each poller, and other servers
//! ("peers").

use std::path::PathBuf;

use anyhow::{Context as _, Result, bail};
use serde::{Deserialize, Serialize};

use super::peers;
use super::variants::{Variants, combine};
use crate::own;

/// The type of a system.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    /// Dovetail with the named poller.
    Dovetail(String),
    /// The null responder with the named poller.
    Null(String),
    /// Another server, such as Redis or Valkey.
    Peer,
}

/// A system to measure, and how to start it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct System {
    /// The name in tables.
    pub(crate) name: String,
    /// The type.
    pub(crate) kind: Kind,
    /// Program and arguments, without the port.
    pub(crate) words: Vec<String>,
    /// Further options, which come after those that every server gets.
    pub(crate) options: Vec<String>,
}

/// The user's choice of systems.
#[derive(Clone, Debug)]
pub(crate) struct Selection {
    /// The path of Dovetail's server, if it is not next to this program.
    pub(crate) server: Option<PathBuf>,
    /// Names of pollers; empty for all that work on this machine.
    pub(crate) pollers: Vec<String>,
    /// Directives whose values are measured as systems of their own.
    pub(crate) variants: Vec<Variants>,
    /// Further servers, each as `name=COMMAND`.
    pub(crate) peers: Vec<String>,
    /// Prefixes of the names to measure; empty for all.
    pub(crate) only: Vec<String>,
    /// Whether the null responder is measured.
    pub(crate) null_responder: NullResponderUse,
}

/// Whether the null responder is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NullResponderUse {
    /// It is measured once per poller.
    Measured,
    /// It is not measured.
    Omitted,
}

impl System {
    /// The command that starts the system on `port`, with `options` at the end. If the command
    /// contains `{port}`, only that is replaced. Otherwise the options of `redis-server` are
    /// appended: port, address, and no persistence. Of an option that is given twice, the last
    /// value counts.
    pub(crate) fn command(&self, port: u16, options: &[String]) -> Vec<String> {
        let port = port.to_string();
        let mut words: Vec<String> = self
            .words
            .iter()
            .map(|word| word.replace("{port}", &port))
            .collect();
        if words != self.words {
            words.extend(self.options.iter().chain(options).cloned());
            return words;
        }
        words.extend(["--port".to_owned(), port]);
        let more: &[&str] = match &self.kind {
            Kind::Null(_) => &[],
            Kind::Dovetail(_) => &["--bind", "127.0.0.1", "--save", ""],
            Kind::Peer => &["--bind", "127.0.0.1", "--save", "", "--appendonly", "no"],
        };
        words.extend(more.iter().map(|&word| word.to_owned()));
        words.extend(self.options.iter().chain(options).cloned());
        words
    }
}

impl Selection {
    /// The systems to measure: Dovetail first, then other servers, then the null responder.
    ///
    /// # Errors
    /// If a server or poller that the user named does not exist, or nothing is left to measure.
    pub(crate) fn systems(&self) -> Result<Vec<System>> {
        let pollers = self.usable_pollers()?;
        let mut systems = Vec::new();
        if let Some(program) = self.find_server()? {
            let servers = pollers.iter().map(|poller| {
                let mut server = dovetail(&program, poller);
                if pollers.len() == 1 && !self.variants.is_empty() {
                    // The variants make the names different.
                    "dovetail".clone_into(&mut server.name);
                }
                server
            });
            systems.extend(servers);
        }
        systems.extend(peers::installed());
        for text in &self.peers {
            let peer = peers::parse(text)?;
            systems.retain(|system: &System| system.name != peer.name);
            systems.push(peer);
        }
        if self.null_responder == NullResponderUse::Measured {
            let program = std::env::current_exe().context("finding this program")?;
            let program = program.display().to_string();
            systems.extend(pollers.iter().map(|poller| null(&program, poller)));
        }
        systems = combine(systems, &self.variants);
        for only in &self.only {
            if !systems.iter().any(|system| system.name.starts_with(only)) {
                let known: Vec<&str> = systems.iter().map(|one| one.name.as_str()).collect();
                bail!(
                    "no server's name begins with '{only}'; there are {}",
                    known.join(", ")
                );
            }
        }
        if !self.only.is_empty() {
            systems.retain(|system| self.only.iter().any(|only| system.name.starts_with(only)));
        }
        if systems.is_empty() {
            bail!("nothing to measure: no server was found");
        }
        Ok(systems)
    }

    fn usable_pollers(&self) -> Result<Vec<String>> {
        let known = crate::null::poller_names();
        let all = self.pollers.is_empty() || self.pollers.iter().any(|name| name == "all");
        if all {
            return Ok(known
                .into_iter()
                .filter(|name| crate::null::is_usable(name))
                .collect());
        }
        for name in &self.pollers {
            if !known.contains(name) {
                bail!("unknown poller '{name}'; known are {}", known.join(", "));
            }
        }
        Ok(self.pollers.clone())
    }

    /// The words with which Dovetail's server is called.
    fn find_server(&self) -> Result<Option<Vec<String>>> {
        if own::added().needs_server() {
            // This program has parts that the other one does not have, so it runs all of them: two programs
            // that were built differently cannot be compared.
            if self.server.is_some() {
                bail!(
                    "this program has parts of its own, so it is the server: use --peer instead of --server"
                );
            }
            let program = std::env::current_exe().context("finding this program")?;
            return Ok(Some(vec![
                program.display().to_string(),
                "serve".to_owned(),
            ]));
        }
        let program = self.find_program()?;
        Ok(program.map(|program| vec![program.display().to_string()]))
    }

    fn find_program(&self) -> Result<Option<PathBuf>> {
        if let Some(path) = &self.server {
            let path = path
                .canonicalize()
                .with_context(|| format!("{}", path.display()))?;
            return Ok(Some(path));
        }
        let beside = std::env::current_exe()?.with_file_name("dovetail-server");
        Ok(beside.is_file().then_some(beside))
    }
}

fn dovetail(program: &[String], poller: &str) -> System {
    let mut words = program.to_vec();
    words.extend(["--poller", poller].map(str::to_owned));
    System {
        name: format!("dovetail-{poller}"),
        kind: Kind::Dovetail(poller.to_owned()),
        words,
        options: Vec::new(),
    }
}

fn null(program: &str, poller: &str) -> System {
    let words = [program, "null", "--poller", poller]
        .map(str::to_owned)
        .to_vec();
    System {
        name: format!("null-{poller}"),
        kind: Kind::Null(poller.to_owned()),
        words,
        options: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_placeholder_is_replaced() {
        let peer = peers::parse("pogo=pogocache -p {port} --quiet").unwrap();
        assert_eq!(peer.command(7, &[]), ["pogocache", "-p", "7", "--quiet"]);
    }

    #[test]
    fn options_of_redis_server_are_appended() {
        let words = dovetail(&["server".to_owned()], "epoll").command(7, &[]);
        let expected = "server --poller epoll --port 7 --bind 127.0.0.1 --save ";
        assert_eq!(words.join(" "), expected);
        assert_eq!(
            null("bench", "poll").command(9, &[]).join(" "),
            "bench null --poller poll --port 9"
        );
        let peer = peers::parse("old=./redis-server --io-threads 1").unwrap();
        assert!(
            peer.command(7, &[])
                .join(" ")
                .ends_with("--save  --appendonly no")
        );
    }

    #[test]
    fn extra_options_come_last() {
        let options = ["--appendonly", "yes"].map(str::to_owned);
        for text in ["old=redis-server", "new=redis-server --port {port}"] {
            let words = peers::parse(text).unwrap().command(7, &options);
            assert_eq!(words[words.len() - 2..], options, "{text}");
        }
    }
}
