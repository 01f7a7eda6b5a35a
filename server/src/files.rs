//! `--list-files`: the paths that a configuration names. The image's entry script gives these to the server's user, and
//! leaves all others alone.

use crate::backends::Backends;
use crate::config_file;
use crate::invocation::Invocation;
use crate::sentinel;
use anyhow::{Result, bail};
use dovetail_config::Config;
use std::path::PathBuf;

/// The directives that name a file to which a server or a sentinel may write.
const PROCESS_FILES: [&str; 3] = ["logfile", "pidfile", "unixsocket"];

/// These count even while persistence is off, because clients can save, or turn the AOF on.
const DATA_FILES: [&str; 3] = ["dbfilename", "appendfilename", "appenddirname"];

/// Directives that name a path, each with the directive that turns its use on. As long as that has its default, the path
/// may belong to another program. That includes a folder `backups` which the operator has not chosen.
const OPTIONAL_FILES: [(&str, &str); 5] = [
    ("cluster-config-file", "cluster-enabled"),
    ("quorum-config-file", "replication-mode"),
    ("history-dir", "history-retention"),
    ("tiered-dir", "tiered-store"),
    ("hotbackup-dir", "hotbackup-dir"),
];

const CERTIFICATES: [&str; 5] = [
    "tls-cert-file",
    "tls-key-file",
    "tls-client-cert-file",
    "tls-client-key-file",
    "tls-ca-cert-file",
];

/// One line for each absolute path: `write PATH`, or `read PATH` for a file that the operator provides.
pub(crate) fn list(server: &Invocation, backends: &Backends) -> Result<String> {
    let loaded = match server {
        Invocation::Server(sources) => config_file::load(sources, backends)?,
        Invocation::Sentinel(sources) => sentinel::load(sources, backends)?.0,
        _ => bail!("--list-files takes only the arguments of a server"),
    };
    let value = |directive| value_of(&loaded.config, directive);

    let mut written = Vec::new();
    if matches!(server, Invocation::Server(_)) {
        let defaults = Config::default();
        let is_on = |switch| value(switch) != value_of(&defaults, switch);
        let optional = OPTIONAL_FILES.iter().filter(|(_, switch)| is_on(switch));
        written.extend(DATA_FILES);
        written.extend(optional.map(|(path, _)| path));
    }
    written.extend(PROCESS_FILES);

    let mut read = vec!["aclfile"];
    if value("tls-port") != "0" || value("tls-replication") == "yes" {
        read.extend(CERTIFICATES);
    }

    let dir = PathBuf::from(value("dir"));
    let paths_of = |directives: Vec<&'static str>| {
        let names = directives.into_iter().map(value);
        Vec::from_iter(names.filter(|name| !name.is_empty()).map(PathBuf::from))
    };
    let lines = |access: &str, paths: &[PathBuf]| -> String {
        let line = |path| format!("{access} {}\n", dir.join(path).display());
        paths.iter().map(line).collect::<Vec<_>>().concat()
    };
    Ok([
        lines("write", &paths_of(written)),
        lines("read", &loaded.files_read),
        lines("read", &paths_of(read)),
    ]
    .concat())
}

fn value_of(config: &Config, directive: &str) -> String {
    let found = config.get(&[directive.as_bytes()]);
    let value = found.first().map_or(&[][..], |(_, value)| value);
    String::from_utf8_lossy(value).into_owned()
}
