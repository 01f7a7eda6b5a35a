//! The command line of `dovetail-server`. Each directive of the configuration is an option.

use crate::{Backends, cold};
use anyhow::{Result, bail};
use clap::builder::{PossibleValuesParser, ValueParser};
use clap::{Arg, ArgAction, Command, ValueHint};
use dovetail_backends::compression::HAS_ZSTD;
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
    "value-compression",
    "tiering",
    "dir",
    "save",
    "snapshot-method",
    "appendonly",
    "replicaof",
    "cluster-enabled",
    "loglevel",
    "logfile",
    "poller",
    "io-threads",
    "daemonize",
];

const ABOUT: &str = "Dovetail, a Redis-compatible in-memory database";

const TRAITS: &str = "\
Choose a backend for each trait. All names are listed below, and `INFO backends` shows those in use:
  Poller           --poller epoll
  Persistence      --persistence-backend rdb
  EvictionPolicy   --maxmemory 1gb --maxmemory-policy allkeys-sieve
  ReplicationLink  --replication-log kafka://HOST:9092 (needs the Cargo feature kafka)";

const EXAMPLES: &str = "\
Examples:
  Start with the defaults, on port 6379 of this machine only:
    dovetail-server
  Use a configuration file, and override one directive:
    dovetail-server /etc/dovetail/dovetail.conf --loglevel verbose
  Run a 1 GB cache on another port:
    dovetail-server --port 7777 --maxmemory 1gb --maxmemory-policy allkeys-lru
  Run a server for tests, on a free port:
    dovetail-server --test-server
  Run a sentinel:
    dovetail-server sentinel.conf --sentinel
  Read the configuration from standard input:
    echo 'port 7777' | dovetail-server -";

const USAGE: &str = "\
dovetail-server [FILE] [--DIRECTIVE VALUE...]... [-]
       dovetail-server FILE --sentinel
       dovetail-server --test-server [FILE] [--sentinel] [--DIRECTIVE VALUE...]...
       dovetail-server --check-ready | --check-alive [FILE] [--DIRECTIVE VALUE...]...
       dovetail-server --list-files [FILE] [--DIRECTIVE VALUE...]...
       dovetail-server --version | --help [DIRECTIVE]";

const MORE: &str = "\
Every configuration directive also works as an option, and --help DIRECTIVE describes it. For the full list, see \
docs/reference/config.md or the manual page dovetail-server(1). Options override FILE, and later options override earlier ones. You can pass a directive and \
its values as one argument, as in '--save 60 1'.

Other users of the machine can read a command line, so put passwords into FILE or the environment. Each secret \
directive has a variable, such as DOVETAIL_REQUIREPASS or DOVETAIL_CDC_URL. It overrides FILE, but not the options.

By default, the server saves a snapshot to dump.rdb in its working directory at shutdown. It also saves after an \
hour if there was at least one change, after 5 minutes if there were 100, and after a minute if there were 10000.

The exit status is 0 after a clean shutdown and 1 after an error.";

/// A value of a directive that this build refuses, because it lacks a cargo feature.
struct LeftOut {
    directive: &'static str,
    value: &'static str,
    feature: &'static str,
}

/// The options of `dovetail-server`, with the built-in backends of all cargo features.
#[must_use]
pub fn command() -> Command {
    command_with(&Backends::default().default_config(), &[])
}

/// The text of `--help`, for a server that has these `backends`.
pub(crate) fn help(backends: &Backends) -> String {
    let mut command = command_with(&backends.default_config(), &left_out(backends));
    command.render_help().to_string()
}

/// The text of `--help NAME`.
///
/// # Errors
/// When `name` is neither a directive nor a flag.
pub(crate) fn help_on(name: &str, backends: &Backends) -> Result<String> {
    let config = backends.default_config();
    let command = command_with(&config, &[]);
    let mut flags = command
        .get_arguments()
        .filter(|arg| !arg.get_action().takes_values());
    if flags.any(|flag| flag.get_id() == name) {
        // The general help says all that there is about a flag, and has examples.
        return Ok(help(backends));
    }

    let Some((_, row)) = dovetail_config::find(name.as_bytes()) else {
        let suggestion = dovetail_config::suggestion_for(name.as_bytes());
        let advice = suggestion
            .as_deref()
            .unwrap_or("docs/reference/config.md lists them all.");
        let shown = dovetail_config::text::first_words(name, 1);
        bail!("There is no directive '{shown}'. {advice}");
    };

    let mut left_out = left_out(backends);
    left_out.retain(|missing| missing.directive == row.name);
    Ok(dovetail_config::render_help(row, &config) + &left_out_list(&left_out))
}

/// The options of a server whose default configuration is `config`.
fn command_with(config: &Config, left_out: &[LeftOut]) -> Command {
    let rows = dovetail_config::all().filter(|row| {
        let is_here = matches!(row.effect, Effect::Live) && row.visibility != Visibility::Hidden;
        // The flag with this name describes the directive `sentinel` too.
        is_here && row.name != "sentinel"
    });
    let flag = |name: &'static str, help: &'static str| {
        let flag = Arg::new(name).long(name).action(ArgAction::SetTrue);
        flag.help(help)
    };

    Command::new("dovetail-server")
        .about(ABOUT)
        // The manual page shows the long description, and `--help` follows the template.
        .long_about(format!("{ABOUT}\n\n{TRAITS}\n\n{EXAMPLES}"))
        .help_template(format!(
            "{ABOUT}\n\n{{usage-heading}} {{usage}}\n\n{TRAITS}\n\n{EXAMPLES}\n\n{{all-args}}{{after-help}}"
        ))
        .version(env!("CARGO_PKG_VERSION"))
        .disable_help_flag(true)
        .disable_version_flag(true)
        .max_term_width(100)
        .override_usage(USAGE)
        .after_help(format!("{}{}\n{MORE}", backend_list(config, left_out), left_out_list(left_out)))
        .arg(
            Arg::new("file")
                .value_name("FILE")
                .value_hint(ValueHint::FilePath)
                .help("Configuration file, with one directive per line"),
        )
        .arg(flag(
            "sentinel",
            "Run as a sentinel, which monitors the primaries listed in FILE and promotes a replica when one fails. It \
             saves its state in FILE and listens on port 26379 by default. Implied if the program's name ends in \
             `sentinel`. With values, as in `--sentinel monitor NAME IP PORT QUORUM`, it is also a directive",
        ))
        .arg(flag(
            "test-server",
            "Run a server for tests. It listens on a free port, prints its URL as a line of JSON when it is ready, leaves \
             no files, takes only harmless directives from FILE, and exits with its parent. TEST.CLOCK, TEST.FAULT and TEST.RESET control it",
        ))
        .arg(flag(
            "check-ready",
            "Check a running server, and exit with 0 if it is serving data or 1 if not. FILE and the directives \
             identify the server. Without them, check the container's server",
        ))
        .arg(flag(
            "check-alive",
            "Like --check-ready, but also succeed if the server is still loading its data",
        ))
        .arg(flag(
            "list-files",
            "Print the files and folders that the configuration names, each after the word `read` or `write`, and exit",
        ))
        .arg(flag("version", "Print the version and exit").short('v'))
        .arg(flag("help", "Print this help, or that of the directive that follows, and exit").short('h'))
        .next_help_heading("Directives")
        .args(rows.map(|row| option(row, config)))
}

/// The optional backends that this build does not have.
fn left_out(backends: &Backends) -> Vec<LeftOut> {
    let mut missing = Vec::new();
    let mut add = |directive, value, feature| {
        missing.push(LeftOut {
            directive,
            value,
            feature,
        })
    };

    if !HAS_ZSTD {
        add("value-compression", "zstd", "zstd");
        add("tiered-compression", "zstd", "zstd");
    }
    for name in cold::OPTIONAL {
        if !backends
            .cold_stores()
            .iter()
            .any(|store| store.name == name)
        {
            add("tiered-store", name, name);
        }
    }
    for directive in ["replication-log", "cdc-url"] {
        if !cfg!(feature = "kafka") {
            add(directive, "kafka://...", "kafka");
        }
        if !cfg!(feature = "jetstream") {
            add(directive, "nats://...", "jetstream");
        }
    }
    missing
}

/// A paragraph that says how to get each of these backends. It is empty if there are none.
fn left_out_list(left_out: &[LeftOut]) -> String {
    if left_out.is_empty() {
        return String::new();
    }

    let mut text = "\nNot in this build:\n".to_owned();
    for missing in left_out {
        let option = format!("--{} {}", missing.directive, missing.value);
        let feature = missing.feature;
        text += &format!("  {option:<30} needs `cargo build --release --features {feature}`\n");
    }
    text
}

/// The names of the backends that work, by the directive that selects them.
fn backend_list(config: &Config, left_out: &[LeftOut]) -> String {
    let lines = dovetail_config::all().filter_map(|row| {
        let Kind::Backend(selector) = row.kind else {
            return None;
        };
        let mut names = config.backend_names(selector).to_vec();
        for missing in left_out
            .iter()
            .filter(|missing| missing.directive == row.name)
        {
            names.retain(|name| name != missing.value);
        }
        Some(format!("  --{}: {}\n", row.name, names.join(", ")))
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
        let help = help(&backends);
        let line = help.lines().find(|line| line.contains("--tiered-store:"));
        assert!(line.is_some_and(|line| line.ends_with(", mine")), "{help}");
    }

    #[test]
    fn help_offers_an_optional_backend_or_says_how_to_build_it() {
        let backends = Backends::default();
        let help = help(&backends);
        for (directive, name, is_built) in [
            ("value-compression", "zstd", HAS_ZSTD),
            ("tiered-store", "redb", cfg!(feature = "redb")),
        ] {
            let start = format!("  --{directive}:");
            let offered = help.lines().find(|line| line.starts_with(&start)).unwrap();
            assert_eq!(offered.contains(name), is_built, "{offered}");

            let advice = format!("cargo build --release --features {name}");
            for text in [&help, &help_on(directive, &backends).unwrap()] {
                assert_eq!(text.contains(&advice), !is_built, "{text}");
            }
        }
    }

    #[test]
    fn help_on_a_name_says_what_this_server_does_with_it() {
        for (name, part) in [
            ("io-threads", "Default: 1\n"),
            ("SLAVEOF", "--replicaof, --slaveof\n"),
            ("tiering", "only at startup"),
            ("include", "another configuration file"),
            ("dynamic-hz", "Ignored: "),
            ("rdma-port", "does not support"),
            ("sentinel", "Run as a sentinel"),
            ("test-server", "Run a server for tests"),
        ] {
            let text = help_on(name, &Backends::default()).unwrap();
            assert!(text.contains(part), "{name}: {text}");
        }
    }

    #[test]
    fn help_on_an_unknown_name_suggests_directives() {
        for (name, directive) in [
            ("compression", "'value-compression'"),
            ("eviction", "'maxmemory-policy'"),
            ("persistence", "'persistence-backend'"),
        ] {
            let error = help_on(name, &Backends::default()).unwrap_err();
            assert!(error.to_string().contains(directive), "{error}");
        }
    }

    #[test]
    fn first_screen_has_the_usage_each_trait_and_an_example() {
        let help = help(&Backends::default());
        let screen = Vec::from_iter(help.lines().take(24)).join("\n");
        for part in ["Usage: ", TRAITS, "\n    dovetail-server\n"] {
            assert!(screen.contains(part), "{part} in {screen}");
        }
    }

    #[test]
    fn help_shows_common_directives_only() {
        let help = help(&Backends::default());
        assert!(help.contains("--maxmemory-policy <VALUE>"), "{help}");
        assert!(!help.contains("--hash-max-listpack-entries"), "{help}");
        let longest = help.lines().map(str::len).max();
        assert!(longest <= Some(100), "{help}");
    }
}
