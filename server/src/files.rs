//! `--list-files`: the paths that a configuration names. The image's entry script gives these to the server's user, and
//! leaves all others alone.

use crate::backends::Backends;
use crate::config_file;
use crate::invocation::Invocation;
use crate::sentinel;
use anyhow::{Result, bail};
use dovetail_config::Config;
use dovetail_seam::persistence::own_aof_folder;
use std::path::PathBuf;

/// The directives that name a file to which a server or a sentinel may write.
const PROCESS_FILES: [&str; 3] = ["logfile", "pidfile", "unixsocket"];

/// These count even while persistence is off, because clients can save, or turn the AOF on.
const DATA_FILES: [&str; 3] = ["dbfilename", "appendfilename", "appenddirname"];

/// The paths of features: the directive that turns one on, the directive with the path, and a suffix. While the switch has
/// its default, the path may belong to another program.
const OPTIONAL_FILES: [(&str, &str, &str); 6] = [
    ("cluster-enabled", "cluster-config-file", ""),
    ("cluster-enabled", "cluster-config-file", ".journal"),
    ("replication-mode", "quorum-config-file", ""),
    ("replication-mode", "quorum-config-file", ".synced"),
    ("history-retention", "history-dir", ""),
    ("tiered-store", "tiered-dir", ""),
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
        written.extend(DATA_FILES.map(value));
        let defaults = Config::default();
        if value("dbfilename") != value_of(&defaults, "dbfilename") {
            written.push(own_aof_folder(&value("dbfilename")));
        }
        for (switch, path, suffix) in OPTIONAL_FILES {
            if value(switch) != value_of(&defaults, switch) {
                written.push(value(path) + suffix);
            }
        }
    }
    written.extend(PROCESS_FILES.map(value));

    let mut read = vec![value("aclfile")];
    if value("tls-port") != "0" || value("tls-replication") == "yes" {
        read.extend(CERTIFICATES.map(value));
    }

    let dir = PathBuf::from(value("dir"));
    let paths_of = |names: Vec<String>| {
        let names = names.into_iter().filter(|name| !name.is_empty());
        Vec::from_iter(names.map(PathBuf::from))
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
