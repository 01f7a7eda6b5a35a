//! The configuration of a test server: the options that `--test-server` stands for, its ports and its folder.

use super::folder::{self, Folder};
use super::harmless::{OWN_FILE, keep_harmless};
use crate::config_file::Loaded;
use crate::invocation::Sources;
use crate::listeners::Reserved;
use crate::lock;
use anyhow::{Context as _, Result, ensure};
use dovetail_base::ListenerPurpose;
use dovetail_config::{Config, Text};
use serde_json::json;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Write as _};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::Mutex;

/// The options of every test server and test sentinel.
const COMMON: &[&str] = &["--bind 127.0.0.1", "--loglevel warning"];
/// The further options of a server with data.
const WITH_DATA: &[&str] = &[
    "--save \"\"",
    "--repl-diskless-sync-delay 0",
    "--enable-test-commands yes",
    "--enable-debug-command yes",
];
/// The further options of a server with a private folder. None of its files is worth waiting for at the end.
const WITHOUT_DIR: &[&str] = &[
    "--shutdown-on-sigterm nosave now force",
    "--shutdown-on-sigint nosave now force",
];

/// What kind of program is under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Server,
    Sentinel,
}

/// The resources of a test server. Dropping the value removes the private folder.
#[derive(Debug)]
pub(crate) struct Launch {
    kind: Kind,
    /// `None` if the option `--dir` names a folder.
    folder: Option<Folder>,
    /// The lock on the folder that `--dir` names, if a killed test server has left that folder.
    inherited_folder: Mutex<Option<File>>,
    /// The sockets on free ports, until the listeners take them.
    reserved: Mutex<Vec<Reserved>>,
}

impl Launch {
    /// Reserves ports and a folder, and puts the options of a test server before those of `sources`. Only the
    /// harmless directives of its files will then be loaded.
    pub(crate) fn prepare(sources: &mut Sources, kind: Kind) -> Result<Self> {
        sources.is_test_server = true;
        let has_dir = sources.options.iter().any(|option| is_dir_option(option));
        let folder = (!has_dir).then(Folder::create).transpose();
        let folder = folder.context("Can't create a temporary folder")?;

        let mut options = COMMON.to_vec();
        let clients = Reserved::on_free_port(ListenerPurpose::Clients)?;
        let port = format!("--port {}", clients.port());
        options.push(&port);

        // Only the loaded configuration tells whether the bus is needed, and loading needs its port.
        let bus = Reserved::on_free_port(ListenerPurpose::ClusterBus)?;
        let bus_port = format!("--cluster-port {}", bus.port());
        if kind == Kind::Server {
            options.push(&bus_port);
            options.extend(WITH_DATA);
            options.extend(if has_dir { &[] } else { WITHOUT_DIR });
        }

        let options = options.iter().map(|option| option.as_bytes().to_vec());
        sources.options.splice(..0, options);
        Ok(Self {
            kind,
            folder,
            inherited_folder: Mutex::new(None),
            reserved: Mutex::new(vec![clients, bus]),
        })
    }

    /// Completes the configuration that was loaded from the prepared sources.
    pub(crate) fn complete(&self, loaded: &mut Loaded) -> Result<()> {
        let config = &mut loaded.config;
        ensure!(
            !config.process.daemonize,
            "A test server ends with its parent, so it cannot use daemonize"
        );

        if let [clients, bus] = &lock(&self.reserved)[..] {
            if config.network.port == 0 {
                config.network.port = clients.port();
            }
            if !config.cluster.cluster_enabled && config.cluster.cluster_port == bus.port() {
                config.cluster.cluster_port = 0;
            }
        }

        let text = |path: &Path| Text::from(path.as_os_str().as_bytes());
        if let Some(folder) = self.folder() {
            config.process.dir = text(folder);
            let nodes = folder.join(config.cluster.cluster_config_file.to_text());
            config.cluster.cluster_config_file = text(&nodes);
        }
        let dir = Path::new(OsStr::from_bytes(config.process.dir.as_bytes()));
        if self.folder.is_none() {
            *lock(&self.inherited_folder) = folder::protect(dir);
        }

        // CONFIG REWRITE changes the configuration file, and a sentinel saves its state there. So they get a copy.
        let copy = dir.join(OWN_FILE);
        let lines = match &loaded.file {
            None if self.kind == Kind::Server => return Ok(()),
            None => Vec::new(),
            Some(own) if own.ends_with(OWN_FILE) => std::fs::read(own)?,
            Some(other) => keep_harmless(&std::fs::read(other)?, &mut Vec::new()),
        };
        // The copy has production's passwords, and other users may be able to enter the folder that `--dir` names.
        let mut options = File::options();
        options.write(true).create(true).truncate(true).mode(0o600);
        options.open(&copy)?.write_all(&lines)?;
        loaded.file = Some(copy);
        Ok(())
    }

    /// The private folder.
    pub(crate) fn folder(&self) -> Option<&Path> {
        self.folder.as_ref().map(Folder::path)
    }

    /// Takes the sockets on free ports. The listeners close those that the configuration does not use.
    pub(crate) fn take_reserved(&self) -> Vec<Reserved> {
        std::mem::take(&mut lock(&self.reserved))
    }
}

fn is_dir_option(option: &[u8]) -> bool {
    let mut words = option.split(u8::is_ascii_whitespace);
    let name = words.next().unwrap_or_default();
    name.eq_ignore_ascii_case(b"--dir")
}

/// The address at which a client on this machine reaches the first of a server's `listeners`.
pub(crate) fn local_address(listeners: &[SocketAddr]) -> Result<SocketAddr> {
    let first = listeners.first();
    let mut address = *first.context("A test server needs an address in bind")?;
    if address.ip().is_unspecified() {
        address.set_ip(match address {
            SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        });
    }
    Ok(address)
}

/// The line of JSON that tells the parent process where the server is.
#[derive(Debug)]
pub(crate) struct ReadyLine(String);

impl ReadyLine {
    pub(crate) fn new(config: &Config, listeners: &[SocketAddr]) -> Result<Self> {
        let address = local_address(listeners)?;
        let is_cluster = config.cluster.cluster_enabled;
        let cluster_port = config.bus_port().ok().filter(|_| is_cluster);

        let line = json!({
            "url": format!("redis://{address}"),
            "host": address.ip().to_string(),
            "port": address.port(),
            "cluster_port": cluster_port,
            "pid": std::process::id(),
            "dir": config.process.dir.to_text(),
            "version": env!("CARGO_PKG_VERSION"),
        });
        Ok(Self(line.to_string()))
    }

    pub(crate) fn print(self) {
        // If the parent has closed the pipe, it does not want to know.
        let _ignored = writeln!(io::stdout(), "{}", self.0);
    }
}
