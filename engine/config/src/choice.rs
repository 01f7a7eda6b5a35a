//! Directive values that are one of a fixed list of keywords.

use super::error::ConfigError;
use super::setting::{Kind, Setting, Source, single};

/// An enum for the value of a directive, in which each variant is written as a fixed keyword.
///
/// ```
/// use dovetail_config::{AppendFsync, Choice};
///
/// assert_eq!(AppendFsync::from_keyword(b"ALWAYS"), Some(AppendFsync::Always));
/// assert!(AppendFsync::KEYWORDS.contains(&"everysec"));
/// ```
pub trait Choice: Copy + PartialEq + 'static {
    /// The keywords, in the order in which Redis lists them in errors.
    const KEYWORDS: &'static [&'static str];
    /// The value of each keyword, in the same order.
    const VALUES: &'static [Self];

    /// The value that `keyword` names, ignoring case.
    #[must_use]
    fn from_keyword(keyword: &[u8]) -> Option<Self> {
        Some(Self::VALUES[position_of(keyword, Self::KEYWORDS)?])
    }
}

#[inline(never)]
fn position_of(keyword: &[u8], keywords: &[&str]) -> Option<usize> {
    let is_keyword = |known: &&str| known.as_bytes().eq_ignore_ascii_case(keyword);
    keywords.iter().position(is_keyword)
}

/// The [`Kind`] of a directive whose value is a `T`.
pub(super) const fn choice<T: Choice>() -> Kind {
    Kind::Choice(T::KEYWORDS)
}

macro_rules! choices {
    ($(
        $(#[doc = $doc:literal])+
        $name:ident { $( $(#[doc = $value_doc:literal])+ $value:ident = $keyword:literal ),+ $(,)? }
    )+) => {$(
        $(#[doc = $doc])+
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $name { $( $(#[doc = $value_doc])+ $value ),+ }

        impl $name {
            /// The keyword for this value in the configuration.
            #[must_use]
            pub const fn keyword(self) -> &'static str {
                match self { $( Self::$value => $keyword ),+ }
            }
        }

        impl Choice for $name {
            const KEYWORDS: &'static [&'static str] = &[$($keyword),+];
            const VALUES: &'static [Self] = &[$(Self::$value),+];
        }

        impl Setting for $name {
            fn parse(&self, _: &Kind, keywords: &[&[u8]], _: Source) -> Result<Self, ConfigError> {
                Self::from_keyword(single(keywords)?).ok_or(ConfigError::NotOneOf(Self::KEYWORDS))
            }

            fn render(&self, _: &Kind) -> Vec<u8> {
                self.keyword().as_bytes().to_vec()
            }
        }
    )+};
}

choices! {
    /// The value of `enable-debug-command` and similar directives: which clients may use the feature.
    Permission {
        /// No client.
        No = "no",
        /// All clients.
        Yes = "yes",
        /// Only clients on the same machine.
        Local = "local",
    }
    /// The level of a message in the server's log. `loglevel` names the lowest level that the server writes.
    LogLevel {
        /// Details for debugging.
        Debug = "debug",
        /// Events that are rarely useful.
        Verbose = "verbose",
        /// Normal events that matter in production.
        Notice = "notice",
        /// Problems that need attention.
        Warning = "warning",
        /// Turns the log off.
        Nothing = "nothing",
    }
    /// The format of a log line.
    LogFormat {
        /// The format of Redis: process id, role, time, level character and text.
        Legacy = "legacy",
        /// `key=value` pairs.
        Logfmt = "logfmt",
        /// One JSON object.
        Json = "json",
    }
    /// The format of the time in a log line.
    LogTimestamp {
        /// Day, month name, year and local time.
        Legacy = "legacy",
        /// ISO 8601 with milliseconds and zone.
        Iso8601 = "iso8601",
        /// Milliseconds since 1970.
        Milliseconds = "milliseconds",
    }
    /// The syslog facility.
    SyslogFacility {
        /// user
        User = "user",
        /// local0
        Local0 = "local0",
        /// local1
        Local1 = "local1",
        /// local2
        Local2 = "local2",
        /// local3
        Local3 = "local3",
        /// local4
        Local4 = "local4",
        /// local5
        Local5 = "local5",
        /// local6
        Local6 = "local6",
        /// local7
        Local7 = "local7",
    }
    /// The supervisor that the server notifies when it is ready (`supervised`).
    Supervision {
        /// upstart: the server stops itself with SIGSTOP.
        Upstart = "upstart",
        /// systemd: the server writes to the notification socket.
        Systemd = "systemd",
        /// The supervisor that the environment variables indicate.
        Auto = "auto",
        /// None.
        No = "no",
    }
    /// The value of `appendfsync`: when the server fsyncs the append-only file to disk.
    AppendFsync {
        /// Once per second.
        EverySec = "everysec",
        /// Before the server replies to a write.
        Always = "always",
        /// Never; the operating system writes the data when it chooses to.
        No = "no",
    }
    /// The value of `sanitize-dump-payload`: which serialized values the server validates in full.
    SanitizePayload {
        /// None.
        No = "no",
        /// The server checks the values in snapshots and in RESTORE payloads.
        Yes = "yes",
        /// The server checks only the values that clients send.
        Clients = "clients",
    }
    /// The value of `rdb-format`: the format of snapshots, named after the servers that can load it.
    RdbFormat {
        /// The format of the snapshot that was loaded last if that is Valkey's, and else that of Redis 7.0.
        Auto = "auto",
        /// The format that Redis 7.0, Valkey 7.2 and newer versions load.
        Redis7 = "redis7",
        /// The format that Redis 7.4 and newer versions load.
        Redis8 = "redis8",
        /// The format that Redis 8.8 and newer versions load.
        Redis88 = "redis88",
        /// The format that Valkey 9.0 and newer versions load.
        Valkey9 = "valkey9",
    }
    /// The value of `bf-format`: the format of new Bloom filters, named after the server that can load it.
    BloomFormat {
        /// The type `MBbloom--` of Redis.
        Redis = "redis",
        /// The type `bloomfltr` of Valkey.
        Valkey = "valkey",
    }
    /// The value of `snapshot-method`: which process writes background snapshots.
    SnapshotMethod {
        /// A child process, which gets a copy of the memory.
        Fork = "fork",
        /// The server itself, in small steps between the requests of clients.
        Slices = "slices",
        /// A child process, unless a fork is unsafe, would pause clients for long, or fails.
        Auto = "auto",
    }
    /// The value of `tiered-compression`: the codec for cold values.
    Compression {
        /// Values are stored as they are.
        None = "none",
        /// LZ4, which is fast.
        Lz4 = "lz4",
        /// Zstandard, which saves more space and takes more CPU time.
        Zstd = "zstd",
    }
    /// The value of `rdb-version-check`: how the server treats a snapshot with a newer RDB version than it knows.
    RdbVersionCheck {
        /// The server refuses such snapshots.
        Strict = "strict",
        /// The server tries to load such snapshots.
        Relaxed = "relaxed",
    }
    /// The value of `repl-diskless-load`: when a replica loads its primary's snapshot without writing a file first.
    DisklessLoad {
        /// Never.
        Disabled = "disabled",
        /// When the replica has no data.
        OnEmptyDb = "on-empty-db",
        /// Always; the replica serves its old data until the snapshot is complete.
        SwapDb = "swapdb",
        /// Always; the replica deletes its old data first. If replies wait for replicas, or with a replication log, it is
        /// like `on-empty-db`.
        FlushBeforeLoad = "flush-before-load",
        /// The keyword of Redis for `flush-before-load`.
        FlushDb = "flushdb",
    }
    /// The value of `propagation-error-behavior`: how a replica reacts when a command from its primary fails.
    PropagationError {
        /// The replica logs the error. If a write has failed, it asks for a full resync, unless its data may differ.
        Ignore = "ignore",
        /// The replica shuts down. A server also shuts down if a command of its append-only file fails during
        /// loading.
        Panic = "panic",
        /// The replica shuts down.
        PanicOnReplicas = "panic-on-replicas",
    }
    /// The value of `expiry-cycle`: how the server finds expired keys that no client accesses.
    ExpiryCycle {
        /// The server uses an index of the keys, sorted by expiry time.
        Ordered = "ordered",
        /// By checking random keys.
        Sampled = "sampled",
    }
    /// The value of `oom-score-adj`: how the server sets its score for the kernel's out-of-memory killer.
    OomScoreAdj {
        /// The server does not change its score.
        No = "no",
        /// The same as `relative`.
        Yes = "yes",
        /// The server adds `oom-score-adj-values` to the score that it had at the start.
        Relative = "relative",
        /// The server sets the score to `oom-score-adj-values`.
        Absolute = "absolute",
    }
    /// The value of `acl-pubsub-default`: which pub/sub channels a new ACL user may use.
    PubsubDefault {
        /// All channels.
        AllChannels = "allchannels",
        /// No channels.
        ResetChannels = "resetchannels",
    }
    /// The value of `tls-auth-clients`: whether TLS clients must present a certificate.
    TlsAuthClients {
        /// The server does not ask for a certificate.
        No = "no",
        /// Clients must present a valid certificate.
        Yes = "yes",
        /// The server verifies a certificate if the client presents one.
        Optional = "optional",
    }
    /// The value of `tls-check-hostnames`: which names of other servers must be in their certificates.
    TlsCheckHostnames {
        /// The host names that an operator has given, if the certificate lists any.
        Auto = "auto",
        /// All host names and addresses.
        Yes = "yes",
        /// None, as in Redis.
        No = "no",
    }
    /// The value of `tls-auth-clients-user`: the field of a client's certificate that names its ACL user.
    TlsClientUser {
        /// The common name.
        CommonName = "CN",
        /// The URI.
        Uri = "URI",
        /// No field; the client authenticates as without TLS.
        Off = "off",
    }
    /// The value of `cluster-preferred-endpoint-type`: which address of a node the server reports to clients.
    EndpointType {
        /// The IP address of the node.
        Ip = "ip",
        /// The host name of the node.
        Hostname = "hostname",
        /// No address; the client continues to use the address that it is connected to.
        UnknownEndpoint = "unknown-endpoint",
    }
    /// How a time series treats a sample whose timestamp it has already (`ts-duplicate-policy`).
    DuplicatePolicy {
        /// The command fails.
        Block = "block",
        /// The old value stays.
        First = "first",
        /// The new value replaces the old one.
        Last = "last",
        /// The smaller value stays.
        Min = "min",
        /// The larger value stays.
        Max = "max",
        /// The values are added.
        Sum = "sum",
    }
    /// How a time series stores its samples (`ts-encoding`).
    ChunkEncoding {
        /// Each sample is stored as its difference from the one before.
        Compressed = "compressed",
        /// Each sample takes 16 bytes.
        Uncompressed = "uncompressed",
    }
    /// How search computes the score of a document (`search-default-scorer`).
    Scorer {
        /// BM25.
        Standard = "BM25STD",
        /// BM25, divided by the best score of the query.
        Normalized = "BM25STD.NORM",
        /// BM25, mapped into the range from 0 to 1.
        Tanh = "BM25STD.TANH",
        /// The older form of BM25, in which the length of a document does not count.
        Bm25 = "BM25",
        /// TF-IDF, divided by the count of the document's most frequent keyword.
        TfIdf = "TFIDF",
        /// TF-IDF, divided by the length of the document.
        TfIdfByLength = "TFIDF.DOCNORM",
        /// The counts of the keywords that match.
        DisMax = "DISMAX",
        /// The score that the document was given.
        DocScore = "DOCSCORE",
        /// The nearness of the payloads of the query and the document.
        Hamming = "HAMMING",
    }
    /// What a query replies when it has taken too long (`search-on-timeout`).
    OnSearchTimeout {
        /// The results so far, as in Redis. This server refuses it.
        Return = "return",
        /// An error.
        Fail = "fail",
    }
    /// The value of `cluster-config-save-behavior`: how the server writes `nodes.conf`, and reacts if that fails.
    ClusterConfigSave {
        /// The server syncs every change to disk and exits if that fails.
        Sync = "sync",
        /// The server logs a failure and continues.
        BestEffort = "best-effort",
    }
}

impl Permission {
    /// Whether this setting lets a local or remote client, as `locality` says, use the restricted feature.
    #[must_use]
    pub const fn allows(self, locality: Locality) -> bool {
        match self {
            Self::No => false,
            Self::Yes => true,
            Self::Local => matches!(locality, Locality::Local),
        }
    }
}

/// Tells local clients from remote ones, for directives such as `enable-debug-command local`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Locality {
    /// The loopback interface or a unix socket.
    Local,
    /// Anywhere else.
    Remote,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_parsed_in_any_case_and_printed_in_lower_case() {
        let kind = choice::<AppendFsync>();
        let always = AppendFsync::No
            .parse(&kind, &[b"ALWAYS"], Source::Client)
            .unwrap();
        assert_eq!(always, AppendFsync::Always);
        assert_eq!(always.render(&kind), b"always");
    }

    #[test]
    fn an_unknown_word_is_refused_with_the_list_of_allowed_words() {
        let kind = choice::<AppendFsync>();
        let error = AppendFsync::No
            .parse(&kind, &[b"x"], Source::Client)
            .unwrap_err();
        assert_eq!(
            error.to_string(),
            "argument(s) must be one of the following: everysec, always, no"
        );
    }

    #[test]
    fn local_permission_allows_only_local_clients() {
        assert!(Permission::Local.allows(Locality::Local));
        assert!(!Permission::Local.allows(Locality::Remote));
        assert!(Permission::Yes.allows(Locality::Remote));
        assert!(!Permission::No.allows(Locality::Local));
    }
}
