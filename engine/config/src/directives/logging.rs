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

        /// File to which the server appends its log. If empty, it logs to standard output.
        logfile: Text = Text::default(),
        "logfile", Kind::PlainText, StartOnly, Live;

        /// Format of a log line: `legacy` as in Redis, `logfmt` for key=value pairs, or `json` for one object
        /// per line. The last two include an `event` field, whose values are stable across versions.
        log_format: LogFormat = LogFormat::Legacy,
        "log-format", choice::<LogFormat>(), Mutable, Live;

        /// Format of the time in a log line: `legacy`, `iso8601`, or `milliseconds` since 1970.
        log_timestamp_format: LogTimestamp = LogTimestamp::Legacy,
        "log-timestamp-format", choice::<LogTimestamp>(), Mutable, Live;

        /// Whether the log leaves out the keys and arguments of clients.
        hide_user_data_from_log: bool = false,
        "hide-user-data-from-log", Kind::Bool, Mutable, Live;

        /// Whether the server logs its startup banner even if the log does not go to a terminal.
        always_show_logo: bool = false,
        "always-show-logo", Kind::Bool, StartOnly, Live;

        /// Whether the server also sends its log to syslog, through the socket /dev/log.
        syslog_enabled: bool = false,
        "syslog-enabled", Kind::Bool, StartOnly, Live;

        /// The program name of the server in syslog.
        syslog_ident: Text = Text::from("redis"),
        "syslog-ident", Kind::PlainText, StartOnly, Live;

        /// The syslog facility that the server uses.
        syslog_facility: SyslogFacility = SyslogFacility::Local0,
        "syslog-facility", choice::<SyslogFacility>(), StartOnly, Live;

        /// Whether the server logs a report when it crashes.
        crash_log_enabled: bool = true,
        "crash-log-enabled", Kind::Bool, Mutable,
        Later("a crash is always logged, without data of clients");

        /// Whether the crash report includes a quick memory test.
        crash_memcheck_enabled: bool = true,
        "crash-memcheck-enabled", Kind::Bool, Mutable,
        Later("the report of a crash has no memory test");
    }
}
