//! Directives for the process: its directory, start, shutdown and system settings.

use super::COUNT;
use crate::choice::{OomScoreAdj, Supervision, choice};
use crate::directive::group;
use crate::error::ConfigError;
use crate::lists::{ClaimedVersion, OomScores, ShutdownOptions};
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
            "Dovetail compares text by its bytes, in SORT and in scripts. Leave this setting out, or set it to C.",
        )),
    }
}

group! {
    /// The process: its directory, start, shutdown and system settings.
    Process at process {
        /// Working directory. The server reads and writes files with relative names here.
        dir: Text = Text::from("./"),
        "dir", Kind::PlainText, Protected(Process, Storage), Live;

        /// Whether the server runs in the background, detached from its terminal.
        daemonize: bool = false,
        "daemonize", Kind::Bool, StartOnly, Live;

        /// File to which the server writes its process id. If empty, it writes one only with
        /// `daemonize yes`.
        pidfile: Text = Text::default(),
        "pidfile", Kind::Text, StartOnly, Live;

        /// The supervisor that the server notifies when it is ready: `systemd`, `upstart`, `auto` to
        /// detect it from the environment, or `no`.
        supervised: Supervision = Supervision::No,
        "supervised", choice::<Supervision>(), StartOnly, Live;

        /// The Redis version that `INFO` and `HELLO` report. Some clients enable features based on it. Others
        /// reject reply fields that they do not expect from that version, so the server omits newer fields.
        redis_version: ClaimedVersion = ClaimedVersion([8, 8, 0]),
        "redis-version",
        Kind::Checked { shape: "a version such as 8.2.0", check: |_| Ok(()) }, Mutable, Live;

        /// How many seconds a shutdown waits for replicas to catch up; 0 does not wait. The last snapshot is saved meanwhile.
        shutdown_timeout_secs: u32 = 10,
        "shutdown-timeout", COUNT, Mutable, Live;

        /// How the server shuts down on SIGINT: `default`, or any of `save`, `nosave`, `now`, `force`, `safe`
        /// and `failover`, as in the SHUTDOWN command. With `safe`, a cluster primary keeps running if no
        /// replica can take over.
        shutdown_on_sigint: ShutdownOptions = ShutdownOptions::default(),
        "shutdown-on-sigint", Kind::Choices(ShutdownOptions::KEYWORDS), Mutable, Live;

        /// How the server shuts down on SIGTERM; takes the same values as `shutdown-on-sigint`.
        shutdown_on_sigterm: ShutdownOptions = ShutdownOptions::default(),
        "shutdown-on-sigterm", Kind::Choices(ShutdownOptions::KEYWORDS), Mutable, Live;

        /// Whether the server changes its process title, which programs such as `ps` show.
        set_proc_title: bool = true,
        "set-proc-title", Kind::Bool, StartOnly, Live;

        /// The process title. Variables: `{title}`, `{listen-addr}`, `{server-mode}`, `{port}`,
        /// `{tls-port}`, `{unixsocket}`, `{config-file}`.
        proc_title_template: Text = Text::from("{title} {listen-addr} {server-mode}"),
        "proc-title-template",
        Kind::Checked { shape: "string with variables", check: check_title }, Mutable, Live;

        /// Whether the server adjusts its out-of-memory score, by which the kernel chooses a process to
        /// kill when memory runs out.
        oom_score_adj: OomScoreAdj = OomScoreAdj::No,
        "oom-score-adj", choice::<OomScoreAdj>(), Mutable(Process), Live;

        /// The out-of-memory scores of a primary, of a replica, and of a background child process.
        oom_score_adj_values: OomScores = OomScores([0, 200, 800]),
        "oom-score-adj-values", Kind::List { shape: "three integers from -2000 to 2000" },
        Mutable(Process), Live;

        /// Whether the server disables transparent huge pages for its process when the kernel's setting is
        /// `always`. When the setting is `madvise`, the server requests them for its hash table.
        disable_thp: bool = true,
        "disable-thp", Kind::Bool, StartOnly, Live;

        /// CPUs on which the main thread and the I/O threads may run, such as `0,2-5,8-15:2`: numbers, ranges,
        /// and ranges with a step. If empty, the system chooses.
        server_cpulist: Text = Text::default(),
        "server-cpulist" | "server_cpulist", Kind::Text, StartOnly, Live;

        /// CPUs on which background threads may run, in the same form.
        bio_cpulist: Text = Text::default(),
        "bio-cpulist" | "bio_cpulist", Kind::Text, StartOnly, Live;

        /// CPUs on which a child process that rewrites the append-only file may run.
        aof_rewrite_cpulist: Text = Text::default(),
        "aof-rewrite-cpulist" | "aof_rewrite_cpulist", Kind::Text, StartOnly, Live;

        /// CPUs on which a child process that saves a snapshot may run.
        bgsave_cpulist: Text = Text::default(),
        "bgsave-cpulist" | "bgsave_cpulist", Kind::Text, StartOnly, Live;

        /// Locale that SORT uses to compare text. Dovetail always compares bytes, so it accepts only locales
        /// that do the same.
        locale_collate: Text = Text::default(),
        "locale-collate", Kind::Checked { shape: "empty, C, POSIX or C.UTF-8", check: check_locale }, Mutable,
        Later("SORT compares bytes, as these locales do");

        /// Names of startup warnings that do not stop the server.
        ignore_warnings: Text = Text::default(),
        "ignore-warnings", Kind::PlainText, Mutable, Later("no warning stops the start");

        /// Whether INFO and HELLO call the server Redis, for tools that require this name.
        extended_redis_compatibility: bool = false,
        "extended-redis-compatibility", Kind::Bool, Mutable,
        Later("INFO and HELLO name the version of Redis anyway");

        /// Whether the commands of vector sets never use other threads.
        vset_force_single_threaded_execution: bool = false,
        "vset-force-single-threaded-execution", Kind::Bool, Mutable, Later("they never use other threads");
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
