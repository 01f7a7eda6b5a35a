//! Directives for logging: what the server logs, where, and in which format.

use crate::choice::{LogFormat, LogLevel, LogTimestamp, SyslogFacility, choice};
use crate::directive::group;
use crate::setting::{Kind, Text};

group! {
    /// What the server logs, where, and in which format.
    Logging at logging {
        /// How much the server logs, from most to least: `debug`, `verbose`, `notice`, `warning` or
        /// `nothing`.
        loglevel: LogLevel = LogLevel::Notice,
        "loglevel", choice::<LogLevel>(), Mutable, Live;

        /// Path of the log file, which is opened in append mode. If empty, the server logs to standard
        /// output.
        logfile: Text = Text::default(),
        "logfile", Kind::PlainText, StartOnly, Live;

        /// Format of a log line: `legacy` as in Redis, `logfmt` for key=value pairs, or `json` for one object
        /// per line. The last two include an `event` field, whose values are stable across versions.
        log_format: LogFormat = LogFormat::Legacy,
        "log-format", choice::<LogFormat>(), Mutable, Live;

        /// Format of log timestamps: `legacy`, `iso8601`, or `milliseconds` since the Unix epoch.
        log_timestamp_format: LogTimestamp = LogTimestamp::Legacy,
        "log-timestamp-format", choice::<LogTimestamp>(), Mutable, Live;

        /// Whether to keep keys and command arguments out of the log.
        hide_user_data_from_log: bool = false,
        "hide-user-data-from-log", Kind::Bool, Mutable, Live;

        /// Whether to print the startup banner even when the log is not going to a terminal.
        always_show_logo: bool = false,
        "always-show-logo", Kind::Bool, StartOnly, Live;

        /// Whether the server also sends its log to syslog, through the socket /dev/log.
        syslog_enabled: bool = false,
        "syslog-enabled", Kind::Bool, StartOnly, Live;

        /// Program name to use in syslog messages.
        syslog_ident: Text = Text::from("redis"),
        "syslog-ident", Kind::PlainText, StartOnly, Live;

        /// Syslog facility to log to.
        syslog_facility: SyslogFacility = SyslogFacility::Local0,
        "syslog-facility", choice::<SyslogFacility>(), StartOnly, Live;

        /// Whether the server logs a report when it crashes.
        crash_log_enabled: bool = true,
        "crash-log-enabled", Kind::Bool, Mutable,
        Ignored("crashes are always logged, without any client data");

        /// Whether the crash report includes a quick memory test.
        crash_memcheck_enabled: bool = true,
        "crash-memcheck-enabled", Kind::Bool, Mutable,
        Ignored("crash reports never include a memory test");
    }
}
