//! Directives for the process: its directory, start, shutdown and system settings.

use super::COUNT;
use crate::choice::{OomScoreAdj, Supervision, choice};
use crate::directive::group;
use crate::error::ConfigError;
use crate::lists::{ClaimedVersion, OomScores, ShutdownOptions};
use crate::parameters::BackendParameters;
use crate::setting::{Kind, Text};

const WRONG_TITLE: ConfigError =
    ConfigError::Syntax("template format is invalid or contains unknown variables");

/// Variables that a process title may name.
const TITLE_VARIABLES: [&[u8]; 7] = [
    b"title",
    b"listen-addr",
    b"server-mode",
    b"port",
    b"tls-port",
    b"unixsocket",
    b"config-file",
];

/// Refuses a process title that uses an unknown `{name}`, or that has nothing but `{title}`.
fn check_title(template: &[u8]) -> Result<(), ConfigError> {
    let mut rest = template;
    let mut has_content = false;

    while let Some((&byte, following)) = rest.split_first() {
        rest = following;
        if byte != b'{' {
            has_content = true;
        } else if following.first() == Some(&b'{') {
            // `{{` is a literal brace.
            rest = &following[1..];
            has_content = true;
        } else {
            let end = following.iter().position(|byte| *byte == b'}');
            let (name, after) = following.split_at(end.ok_or(WRONG_TITLE)?);
            if !TITLE_VARIABLES.contains(&name) {
                return Err(WRONG_TITLE);
            }
            has_content |= name != b"title";
            rest = &after[1..];
        }
    }

    if has_content {
        Ok(())
    } else {
        Err(WRONG_TITLE)
    }
}

/// Accepts only the locales that order text by its bytes.
fn check_locale(name: &[u8]) -> Result<(), ConfigError> {
    match name {
        b"" | b"C" | b"POSIX" | b"C.UTF-8" | b"C.utf8" => Ok(()),
        _ => Err(ConfigError::Missing(
            "Dovetail always compares strings byte by byte, both in SORT and in scripts. Remove this setting, or set \
             it to C.",
        )),
    }
}

group! {
    /// The process: its directory, start, shutdown and system settings.
    Process at process {
        /// Working directory. Relative file names are resolved against it. CONFIG SET cannot change it while the
        /// AOF is on.
        dir: Text = Text::from("./"),
        "dir", Kind::PlainText, Protected(Process, Storage), Live;

        /// Whether the server runs in the background, detached from its terminal.
        daemonize: bool = false,
        "daemonize", Kind::Bool, StartOnly, Live;

        /// Path of the PID file. If empty, a PID file is written only with `daemonize yes`.
        pidfile: Text = Text::default(),
        "pidfile", Kind::Text, StartOnly, Live;

        /// The supervisor that the server notifies when it is ready: `systemd`, `upstart`, `auto` to
        /// detect it from the environment, or `no`.
        supervised: Supervision = Supervision::No,
        "supervised", choice::<Supervision>(), StartOnly, Live;

        /// The Redis version that `INFO` and `HELLO` report, and that scripts find in `redis.REDIS_VERSION`. Some
        /// clients enable features based on it. Others reject reply fields that they do not expect from that
        /// version, so the server omits newer fields.
        redis_version: ClaimedVersion = ClaimedVersion::default(),
        "redis-version",
        Kind::Checked { shape: "a version such as 8.2.0", check: |_| Ok(()) }, Mutable, Live;

        /// Maximum number of seconds to wait for replicas to catch up at shutdown. The final snapshot is
        /// saved during the wait. 0 disables waiting.
        shutdown_timeout_secs: u32 = 10,
        "shutdown-timeout", COUNT, Mutable, Live;

        /// How the server shuts down on SIGINT: `default`, or any of `save`, `nosave`, `now`, `force`, `safe`
        /// and `failover`, as in the SHUTDOWN command. With `safe`, a cluster primary keeps running if no
        /// replica can take over.
        shutdown_on_sigint: ShutdownOptions = ShutdownOptions::default(),
        "shutdown-on-sigint", Kind::Choices(ShutdownOptions::KEYWORDS), Mutable, Live;

        /// How the server shuts down on SIGTERM. Accepts the same values as `shutdown-on-sigint`.
        shutdown_on_sigterm: ShutdownOptions = ShutdownOptions::default(),
        "shutdown-on-sigterm", Kind::Choices(ShutdownOptions::KEYWORDS), Mutable, Live;

        /// Whether to set the process title shown by tools such as `ps`.
        set_proc_title: bool = true,
        "set-proc-title", Kind::Bool, StartOnly, Live;

        /// Template for the process title. The available variables are `{title}`, `{listen-addr}`,
        /// `{server-mode}`, `{port}`, `{tls-port}`, `{unixsocket}` and `{config-file}`.
        proc_title_template: Text = Text::from("{title} {listen-addr} {server-mode}"),
        "proc-title-template",
        Kind::Checked { shape: "string with variables", check: check_title }, Mutable, Live;

        /// Whether the server adjusts its OOM score, which the kernel uses to decide which process to kill
        /// when memory runs out.
        oom_score_adj: OomScoreAdj = OomScoreAdj::No,
        "oom-score-adj", choice::<OomScoreAdj>(), Mutable(Process), Live;

        /// OOM scores for a primary, a replica and a background child process, in that order.
        oom_score_adj_values: OomScores = OomScores([0, 200, 800]),
        "oom-score-adj-values", Kind::List { shape: "three integers from -2000 to 2000" },
        Mutable(Process), Live;

        /// Whether the server disables transparent huge pages for its process when the kernel's setting is
        /// `always`. When the setting is `madvise`, the server requests them for its hash table.
        disable_thp: bool = true,
        "disable-thp", Kind::Bool, StartOnly, Live;

        /// Pins the main thread and the I/O threads to these CPUs. The list can contain numbers, ranges and
        /// ranges with a step, for example `0,2-5,8-15:2`. If empty, the operating system chooses.
        server_cpulist: Text = Text::default(),
        "server-cpulist" | "server_cpulist", Kind::Text, StartOnly, Live;

        /// Pins background threads to these CPUs, in the same format as `server-cpulist`.
        bio_cpulist: Text = Text::default(),
        "bio-cpulist" | "bio_cpulist", Kind::Text, StartOnly, Live;

        /// Pins the AOF rewrite child process to these CPUs.
        aof_rewrite_cpulist: Text = Text::default(),
        "aof-rewrite-cpulist" | "aof_rewrite_cpulist", Kind::Text, StartOnly, Live;

        /// Pins the snapshot child process to these CPUs.
        bgsave_cpulist: Text = Text::default(),
        "bgsave-cpulist" | "bgsave_cpulist", Kind::Text, StartOnly, Live;

        /// Locale that SORT uses to compare text. Dovetail always compares bytes, so it accepts only locales
        /// that do the same.
        locale_collate: Text = Text::default(),
        "locale-collate", Kind::Checked { shape: "empty, C, POSIX or C.UTF-8", check: check_locale }, Mutable,
        Ignored("SORT always uses byte order, which matches these locales");

        /// Names of warnings that should not prevent startup.
        ignore_warnings: Text = Text::default(),
        "ignore-warnings", Kind::PlainText, Mutable, Ignored("warnings never prevent startup");

        /// Whether INFO and HELLO identify the server as Redis, for tools that check the name.
        extended_redis_compatibility: bool = false,
        "extended-redis-compatibility", Kind::Bool, Mutable,
        Ignored("INFO and HELLO always report a Redis version");

        /// Whether to force vector set commands to run on the main thread.
        vset_force_single_threaded_execution: bool = false,
        "vset-force-single-threaded-execution", Kind::Bool, Mutable, Ignored("vector set commands always run on the main thread");

        /// Tuning parameters for backends, such as eviction policies, for example `2q.kin=0.1 2q.kout=0.5`. An
        /// unqualified name such as `kin` applies to the backends currently in use, and is stored with their
        /// names as prefixes. CONFIG SET can change the parameters of eviction policies and persistence backends;
        /// all others need a restart. Multiple lines in a file are combined.
        backend_parameters: BackendParameters = BackendParameters::default(),
        "backend-parameters", Kind::List { shape: "name=value or backend.name=value, for each parameter" }, Mutable, Live;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_title_needs_known_variables_and_some_other_text() {
        for good in [
            "a",
            "}",
            "{{title}}",
            "{title} x",
            "{title} {port}",
            "x{title}",
        ] {
            assert_eq!(check_title(good.as_bytes()), Ok(()), "{good}");
        }
        for bad in [
            "",
            "{",
            "{}",
            "{title}",
            "{title",
            "{foo}",
            "{title} {port} {foo",
        ] {
            assert_eq!(check_title(bad.as_bytes()), Err(WRONG_TITLE), "{bad}");
        }
    }
}
