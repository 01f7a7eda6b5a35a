//! Directives that exist only in configuration files and on the command line, such as `include`.

use crate::directive::group;
use crate::error::ConfigError;
use crate::modules::refuse_unknown_module;
use crate::setting::{Kind, Line, Setting, Source, Text};

/// All lines of one directive; each line is its arguments without the name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Declarations(pub Vec<Vec<Text>>);

impl Setting for Declarations {
    fn parse(&self, kind: &Kind, argv: &[&[u8]], source: Source) -> Result<Self, ConfigError> {
        let mut lines = self.clone();
        lines.update(kind, argv, source)?;
        Ok(lines)
    }

    fn update(&mut self, kind: &Kind, argv: &[&[u8]], _: Source) -> Result<(), ConfigError> {
        if argv.is_empty() {
            return Err(ConfigError::BadDirective);
        }
        if let Kind::Checked { check, .. } = kind {
            check(argv[0])?;
        }
        let line = argv.iter().map(|arg| Text::from(*arg)).collect();
        self.0.push(line);
        Ok(())
    }

    fn render(&self, _: &Kind) -> Vec<u8> {
        Vec::new()
    }

    /// None: CONFIG REWRITE keeps the lines of the old file.
    fn lines(&self, _: &Kind, _: &Self) -> Vec<Line> {
        Vec::new()
    }
}

/// A `rename-command` line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rename {
    /// The old name of the command.
    pub from: String,
    /// The new name; empty disables the command.
    pub to: String,
}

/// The renamed commands, in the order of their lines.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Renames(pub Vec<Rename>);

impl Renames {
    /// Whether a command has the name `name` after all renames. `known` says whether a command has that name before
    /// the first rename.
    #[must_use]
    pub fn is_taken(&self, name: &[u8], known: bool) -> bool {
        self.0.iter().fold(known, |taken, rename| {
            let is = |text: &String| text.as_bytes().eq_ignore_ascii_case(name);
            is(&rename.to) || taken && !is(&rename.from)
        })
    }
}

impl Setting for Renames {
    fn parse(&self, _: &Kind, argv: &[&[u8]], _: Source) -> Result<Self, ConfigError> {
        let [from, to] = argv else {
            return Err(ConfigError::BadDirective);
        };
        let mut renames = self.0.clone();
        let text = |arg: &[u8]| String::from_utf8_lossy(arg).into_owned();
        renames.push(Rename {
            from: text(from),
            to: text(to),
        });
        Ok(Self(renames))
    }

    fn render(&self, _: &Kind) -> Vec<u8> {
        Vec::new()
    }

    fn lines(&self, _: &Kind, _: &Self) -> Vec<Line> {
        Vec::new()
    }
}

fn refuse_sentinel(_: &[u8]) -> Result<(), ConfigError> {
    Err(ConfigError::Invalid(
        "sentinel directive while not in sentinel mode",
    ))
}

const ANY_ARGUMENTS: Kind = Kind::Checked {
    shape: "words",
    check: |_| Ok(()),
};

const NO_PRELOAD: &str = "Dovetail loads data only from `dir`. Copy the snapshot or the AOF there, and remove this \
    line.";
const NO_SECOND_CERTIFICATE: &str = "Dovetail supports only one server certificate. Set tls-cert-file to one that \
    all clients accept, and remove this line.";
const NO_PEER_NAME: &str = "Dovetail can only check a certificate against the host that it connects to. Use \
    tls-check-hostnames yes instead.";

group! {
    /// Lines of configuration files that perform an action instead of setting a value.
    Startup at startup {
        /// Includes another configuration file at this point. The name can be a glob pattern. Later lines
        /// override the included settings.
        include: Declarations = Declarations::default(),
        "include", Kind::Checked { shape: "file name or pattern", check: |_| Ok(()) },
        StartOnly, Live, FileOnly;

        /// Specifies a module that Redis or Valkey would load. JSON, Bloom, time series and search are built
        /// into Dovetail, and the arguments for those modules are mapped to the `bf-*`, `cf-*`, `ts-*` and
        /// `search-*` directives. Other modules that ship with Redis 8, Redis Stack or the Valkey bundle are
        /// skipped with a log message. Any other module prevents startup.
        loadmodule: Declarations = Declarations::default(),
        "loadmodule", Kind::Checked { shape: "file name and arguments", check: refuse_unknown_module },
        StartOnly, Live, FileOnly;

        /// Directives for modules that ship with Redis 8, Redis Stack or the Valkey bundle. `*` matches the
        /// rest of the name.
        of_modules: Declarations = Declarations::default(),
        "search-*" | "search.*" | "vset-*" | "json.*" | "redisgears_2.*", ANY_ARGUMENTS,
        StartOnly, Ignored("search, JSON and vector sets are built in and have no such setting, and RedisGears is not supported"), FileOnly;

        /// Configures Sentinel. Allowed only in a Sentinel configuration file.
        sentinel: Declarations = Declarations::default(),
        "sentinel", Kind::Checked { shape: "words", check: refuse_sentinel },
        StartOnly, Live, FileOnly;

        /// Obsolete directives from older Redis versions, which Redis or Valkey also ignore.
        obsolete: Declarations = Declarations::default(),
        "list-max-ziplist-entries" | "list-max-ziplist-value" | "lua-replicate-commands" | "events-per-io-thread", ANY_ARGUMENTS,
        StartOnly, Ignored("these obsolete directives are accepted for compatibility only"), FileOnly;

        /// Directives from newer versions of Redis and Valkey. They tune features that Dovetail implements
        /// differently, or apply only to commands that Dovetail does not have.
        foreign: Declarations = Declarations::default(),
        "off-cpu-tracking" | "hash-min-template-entries" | "hash-max-template-entries" | "maxmemory-scripts"
            | "priority-subnets" | "priority-preemptive-poll-interval-us" | "backupdirname" | "backup-sealed-ttl"
            | "hash-rdb-load-*" | "bitmap-default-roaring" | "repl-compression" | "repl-throttling-*" | "forkless-*", ANY_ARGUMENTS,
        StartOnly, Ignored("Dovetail does not need these directives"), FileOnly;

        /// As in Redis 8.12, `yes` keeps a cluster node from starting without `tls-cluster yes`.
        cluster_bus_port_protected_mode: bool = false,
        "cluster-bus-port-protected-mode", Kind::Bool, StartOnly, Live, Hidden;

        /// In Redis 8.10, a file to load at startup. Only an empty value is accepted.
        preload_file: Text = Text::default(),
        "preload-file", Kind::Text, StartOnly, Missing(NO_PRELOAD), Hidden;

        /// In Valkey 9.2, a second certificate. Only an empty value is accepted.
        tls_alt_cert_file: Text = Text::default(),
        "tls-alt-cert-file" | "tls-alt-key-file", Kind::Text, StartOnly, Missing(NO_SECOND_CERTIFICATE), Hidden;

        /// In Redis 8.10, the name expected in other servers' certificates. Only an empty value is accepted.
        tls_expected_peer_name: Text = Text::default(),
        "tls-expected-peer-name", Kind::Text, StartOnly, Missing(NO_PEER_NAME), Hidden;
    }
}
