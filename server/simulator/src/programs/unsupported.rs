//! The directives that a simulated server refuses, because they would have no effect.

use dovetail_config::{Config, Directive, Mutability};
use dovetail_resp::split_args;

/// Their names, without aliases. A `*` stands for the rest of a name.
const UNSUPPORTED: &[&str] = &[
    // The simulator chooses the addresses, and has no options for sockets and for waiting on them.
    "port",
    "bind",
    "bind-source-addr",
    "cluster-port",
    "metrics-*",
    "quorum-discovery-port",
    "unixsocket*",
    "tls-*",
    "tcp-*",
    "max-new-*",
    "poller",
    "busy-poll-us",
    "io-uring-*",
    // It also chooses the files that it reads or writes itself.
    "dir",
    "include",
    "aclfile",
    "cluster-config-file",
    "quorum-config-file",
    // The log is the timeline.
    "logfile",
    "log-format",
    "log-timestamp-format",
    "always-show-logo",
    "syslog-*",
    // The simulation controls the clock and the faults.
    "enable-test-commands",
    // There is no operating system.
    "pidfile",
    "daemonize",
    "supervised",
    "shutdown-on-*",
    "set-proc-title",
    "proc-title-template",
    "oom-score-adj*",
    "disable-thp",
    "server-cpulist",
    "bio-cpulist",
    "aof-rewrite-cpulist",
    "bgsave-cpulist",
    "rdb-key-save-delay",
    // There is no cold store and no broker.
    "tiering",
    "tiered-*",
    "cdc-*",
    "replication-log*",
    "replication-link",
];

fn is_unsupported(directive: &Directive) -> bool {
    UNSUPPORTED
        .iter()
        .any(|pattern| match pattern.strip_suffix('*') {
            Some(prefix) => directive.name.starts_with(prefix),
            None => directive.name == *pattern,
        })
}

/// Refuses a line of a configuration file that names such a directive.
pub(super) fn check_line(line: &str) -> Result<(), String> {
    // The parser of the configuration reports unbalanced quotes.
    let words = split_args::split(line.trim().as_bytes()).unwrap_or_default();
    match words.first().and_then(|name| dovetail_config::find(name)) {
        Some((name, directive)) if is_unsupported(directive) => Err(format!(
            "a simulated server does not support the directive {name}"
        )),
        _ => Ok(()),
    }
}

/// Refuses a configuration in which CONFIG SET has changed such a directive.
pub(super) fn check_values(config: &Config) -> Result<(), &'static str> {
    let mut default = Config::default();
    // The default of `bind` depends on other directives. A change fails anyway, when the engine asks for new listeners.
    default.network.bind.clone_from(&config.network.bind);

    let mut mutable = dovetail_config::all().filter(|row| row.mutability == Mutability::Mutable);
    if mutable.any(|row| is_unsupported(row) && !row.has_same_value(config, &default)) {
        return Err("a simulated server does not support this directive");
    }
    Ok(())
}
