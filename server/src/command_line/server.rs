//! The command line of `dovetail-server`. Each directive of the configuration is an option.

use crate::Backends;
use clap::builder::{PossibleValuesParser, ValueParser};
use clap::{Arg, ArgAction, Command, ValueHint};
use dovetail_config::{Config, Directive, Effect, Kind, Visibility};

/// The directives that `--help` shows. The manual page has all of them.
const COMMON: &[&str] = &[
    "port",
    "bind",
    "unixsocket",
    "requirepass",
    "maxclients",
    "maxmemory",
    "maxmemory-policy",
    "dir",
    "save",
    "appendonly",
    "replicaof",
    "cluster-enabled",
    "loglevel",
    "logfile",
    "poller",
    "daemonize",
];

const USAGE: &str = "\
dovetail-server [FILE] [--DIRECTIVE VALUE...]... [-]
  dovetail-server FILE --sentinel
  dovetail-server --check-ready | --check-alive [FILE] [--DIRECTIVE VALUE...]...
  dovetail-server --feed ADDRESS [--name NAME] [--after POSITION | --snapshot FILE]
  dovetail-server --version | --help";

const MORE: &str = "\
Every directive of the configuration file is an option, also those that are not listed here: see the manual page \
dovetail-server(1), or docs/config.md. Options override FILE and earlier options. Name and values may be one \
argument: '--save 60 1'. With the argument -, the server reads more configuration from standard input.

Examples:
  dovetail-server
  dovetail-server /etc/dovetail/dovetail.conf --loglevel verbose
  dovetail-server --port 7777 --maxmemory 1gb --maxmemory-policy allkeys-lru
  dovetail-server sentinel.conf --sentinel
  echo 'port 7777' | dovetail-server -

Without FILE the defaults apply: port 6379 on the loopback addresses. Snapshots are saved to dump.rdb in the \
working directory: after an hour with a change, 5 minutes with 100 or one minute with 10000 changes, and at \
shutdown. The exit status is 0 after an orderly shutdown and 1 after an error.";

/// The options of `dovetail-server`, with the built-in backends.
#[must_use]
pub fn command() -> Command {
    command_with(&Backends::default())
}

/// The options of a server that has these `backends`.
pub(crate) fn command_with(backends: &Backends) -> Command {
    let config = backends.default_config();
    let rows = dovetail_config::all().filter(|row| {
        let is_here = matches!(row.effect, Effect::Live) && row.visibility != Visibility::Hidden;
        // The lines `sentinel ...` of a file are no option, but there is a flag with this name.
        is_here && row.name != "sentinel"
    });
    let flag = |name: &'static str, help: &'static str| {
        let flag = Arg::new(name).long(name).action(ArgAction::SetTrue);
        flag.help(help)
    };

    Command::new("dovetail-server")
        .about("Dovetail, an in-memory database that speaks the protocol of Redis")
        .version(env!("CARGO_PKG_VERSION"))
        .disable_help_flag(true)
        .disable_version_flag(true)
        .max_term_width(100)
        .override_usage(USAGE)
        .after_help(format!("{}\n{MORE}", backend_list(&config)))
        .arg(
            Arg::new("file")
                .value_name("FILE")
                .value_hint(ValueHint::FilePath)
                .help("Configuration file, with one directive per line"),
        )
        .arg(flag(
            "sentinel",
            "Run as a sentinel: monitor the primaries listed in FILE, and promote a replica when one fails. Saves \
             its state in FILE; the default port is 26379. Not needed if the program's name ends in `sentinel`",
        ))
        .arg(flag(
            "check-ready",
            "Ask the server with this configuration if it is ready, and exit: 0 if it serves its data, else 1. \
             Without FILE and directives, ask the server that is the container's PID 1",
        ))
        .arg(flag(
            "check-alive",
            "The same, but a server that still loads its data is fine too",
        ))
        .arg(flag("version", "Print the version and exit").short('v'))
        .arg(flag("help", "Print this help and exit").short('h'))
        .next_help_heading("Directives")
        .args(rows.map(|row| option(row, &config)))
}

/// The names of the backends, by the directive that selects them.
fn backend_list(config: &Config) -> String {
    let lines = dovetail_config::all().filter_map(|row| {
        let Kind::Backend(selector) = row.kind else {
            return None;
        };
        let names = config.backend_names(selector).join(", ");
        Some(format!("  --{}: {names}\n", row.name))
    });
    format!("Backends:\n{}", lines.collect::<String>())
}

/// The option for a directive.
fn option(row: &'static Directive, config: &Config) -> Arg {
    let text = row.summary();
    let first = text.split_inclusive(". ").next().unwrap_or(&text);
    let short = first.trim_end().trim_end_matches('.').to_owned();
    let default = row.value(config);
    let default = match String::from_utf8_lossy(&default) {
        value if value.is_empty() => String::new(),
        value => format!(" [default: {value}]"),
    };
    let many = if row.kind.takes_many() { "..." } else { "" };

    Arg::new(row.name)
        .long(row.name)
        .aliases(row.aliases.iter().copied())
        .action(ArgAction::Append)
        .value_name("VALUE")
        .value_parser(values(&row.kind, config))
        .value_hint(hint(row.name))
        .hide_possible_values(true)
        .hide_short_help(!COMMON.contains(&row.name))
        .help(format!("{short}{default}"))
        .long_help(format!(
            "{text} Value: {}{many}.{default}",
            row.syntax(config)
        ))
}

/// The values that a shell can suggest.
fn values(kind: &Kind, config: &Config) -> ValueParser {
    match kind {
        Kind::Bool => PossibleValuesParser::new(["yes", "no"]).into(),
        Kind::Choice(words) | Kind::Choices(words) => {
            PossibleValuesParser::new(words.iter().copied()).into()
        }
        Kind::Backend(selector) => {
            // clap takes only static names, and the definition is made once.
            let names = config.backend_names(*selector).iter();
            PossibleValuesParser::new(names.map(|name| &*name.clone().leak())).into()
        }
        _ => ValueParser::string(),
    }
}

/// Whether the value is a path, which a shell can complete.
fn hint(name: &str) -> ValueHint {
    let is_file = ["file", "unixsocket", "include"]
        .iter()
        .any(|end| name.ends_with(end));
    match name {
        "dir" | "tls-ca-cert-dir" => ValueHint::DirPath,
        _ if is_file => ValueHint::FilePath,
        _ => ValueHint::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn definition_is_valid_and_has_every_common_directive() {
        let command = command();
        for name in COMMON {
            let known = command.get_arguments().any(|arg| arg.get_id() == name);
            assert!(known, "{name} is no directive that works");
        }
        command.debug_assert();
    }

    #[test]
    fn help_lists_a_backend_of_another_crate() {
        let mine = dovetail_seam::cold::ColdStoreEntry::new(
            "mine",
            dovetail_backends::cold::COLD_STORES[0].open,
        );
        let backends = Backends::default().with_cold_store(mine).unwrap();
        let help = command_with(&backends).render_help().to_string();
        let line = help.lines().find(|line| line.contains("--tiered-store:"));
        assert!(line.is_some_and(|line| line.ends_with(", mine")), "{help}");
    }

    #[test]
    fn help_shows_common_directives_only() {
        let help = command().render_help().to_string();
        assert!(help.contains("--maxmemory-policy <VALUE>"), "{help}");
        assert!(!help.contains("--hash-max-listpack-entries"), "{help}");
        let longest = help.lines().map(str::len).max();
        assert!(longest <= Some(100), "{help}");
    }
}
