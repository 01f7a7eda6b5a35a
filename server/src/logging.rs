//! The server's log: one line per event, in the configured format, for events at `loglevel` or above.
//!
//! Shape: each line is written with one system call, so that lines of several processes in one file do not mix.
//! Nothing is buffered. Messages quote clients and other servers, so this module escapes their control characters.
//! Not here: the report after a panic, which must work without the log (`panic.rs`).

mod user_data;

use crate::lock;
use crate::syslog::Syslog;
use dovetail_backends::disk::disk_call;
use dovetail_backends::sys::clock::{self, LocalTime};
use dovetail_config::text::on_one_line;
use dovetail_config::{Config, LogFormat, LogTimestamp};
use dovetail_seam::log_event::{self, LogEvent, LogField, LogLevel, LogValue};
use serde_core::Serializer as _;
use serde_json::json;
use std::borrow::Cow;
use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, Write as _};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

pub(crate) fn month_name(time: &LocalTime) -> &'static str {
    const MONTHS: [&str; 12] = [
        "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
    ];
    MONTHS[usize::from(time.month.clamp(1, 12)) - 1]
}

/// The role of the process. Lines in the format of Redis show it as a letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// The process is still reading its configuration.
    Starting,
    Primary,
    Replica,
    Sentinel,
}

impl Role {
    const fn letter(self) -> char {
        match self {
            Self::Starting => 'C',
            Self::Primary => 'M',
            Self::Replica => 'S',
            Self::Sentinel => 'X',
        }
    }

    /// The name of the role in the logfmt and JSON formats.
    const fn name(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Primary => "primary",
            Self::Replica => "replica",
            Self::Sentinel => "sentinel",
        }
    }
}

/// The data for one line of the server's log, before it is formatted.
#[derive(Clone, Copy, Debug)]
struct Entry<'a> {
    pid: u32,
    role: Role,
    event: LogEvent,
    unix_ms: u64,
    local: LocalTime,
    text: &'a str,
    fields: &'a [LogField<'a>],
}

/// The settings of the log that may change while the process runs. All threads share them.
#[derive(Clone, Copy, Debug)]
struct Present {
    level: dovetail_config::LogLevel,
    format: LogFormat,
    timestamp: LogTimestamp,
    hides_user_data: bool,
    role: Role,
}

impl Present {
    fn of(config: &Config, role: Role) -> Self {
        Self {
            level: config.logging.loglevel,
            format: config.logging.log_format,
            timestamp: config.logging.log_timestamp_format,
            hides_user_data: config.logging.hide_user_data_from_log,
            role,
        }
    }
}

/// A handle to the server's log. All clones share the file and the settings, and hold their locks only briefly.
#[derive(Clone, Debug)]
pub(crate) struct Log {
    /// Path from the directive `logfile`; `None` is standard output.
    path: Option<PathBuf>,
    /// Whether standard error takes the place of standard output.
    uses_stderr: bool,
    /// The open file. All threads share it, so that no thread keeps a deleted file open.
    file: Arc<Mutex<Option<Arc<LogFile>>>>,
    /// Syslog, which gets all lines, too.
    syslog: Option<Arc<Syslog>>,
    present: Arc<Mutex<Present>>,
}

#[derive(Debug)]
struct LogFile {
    file: File,
    id: FileId,
}

/// Identifies a file, whatever its name is.
#[derive(Debug, PartialEq, Eq)]
struct FileId {
    device: u64,
    inode: u64,
}

impl LogFile {
    fn open(path: &Path) -> io::Result<Self> {
        let file = open_for_append(path)?;
        let id = file_id(&file.metadata()?);
        Ok(Self { file, id })
    }

    /// Whether `path` still names this open file. It does not after log rotation has renamed or deleted the file.
    fn is_at(&self, path: &Path) -> bool {
        std::fs::metadata(path).is_ok_and(|found| file_id(&found) == self.id)
    }
}

fn file_id(about: &Metadata) -> FileId {
    FileId {
        device: about.dev(),
        inode: about.ino(),
    }
}

impl Log {
    /// Opens the log that `config` describes. A relative path refers to the present working directory.
    pub(crate) fn open(config: &Config) -> io::Result<Self> {
        let name = &config.logging.logfile;
        let path = if name.is_empty() {
            None
        } else {
            Some(std::path::absolute(name.to_text())?)
        };
        let file = path.as_deref().map(LogFile::open).transpose()?;
        Ok(Self {
            path,
            uses_stderr: false,
            file: Arc::new(Mutex::new(file.map(Arc::new))),
            syslog: Syslog::open(config)?.map(Arc::new),
            present: Arc::new(Mutex::new(Present::of(config, Role::Starting))),
        })
    }

    /// Keeps the lines away from standard output: without a file, they go to standard error.
    pub(crate) const fn use_stderr(&mut self) {
        self.uses_stderr = true;
    }

    /// Applies the level and format of `config`. The file stays the same.
    pub(crate) fn apply(&self, config: &Config) {
        let mut present = lock(&self.present);
        *present = Present::of(config, present.role);
    }

    pub(crate) fn set_role(&self, role: Role) {
        lock(&self.present).role = role;
    }

    /// Path of the log file; `None` for standard output.
    pub(crate) fn path(&self) -> Option<&Path> {
        self.path.as_deref()
    }

    /// Whether `log-format` is `legacy`. Only then may the logo be printed: it would break parsers of other formats.
    pub(crate) fn is_classic(&self) -> bool {
        lock(&self.present).format == LogFormat::Legacy
    }

    /// Calls `work` with the descriptor of the log file; `None` for standard output.
    pub(crate) fn with_file<T>(&self, work: impl FnOnce(Option<BorrowedFd<'_>>) -> T) -> T {
        let open = lock(&self.file).clone();
        work(open.as_ref().map(|open| open.file.as_fd()))
    }

    pub(crate) fn reopen(&self) {
        let Some(path) = &self.path else { return };
        match LogFile::open(path) {
            Ok(file) => *lock(&self.file) = Some(Arc::new(file)),
            Err(error) => {
                let line = format!("Can't reopen the log file: {error}");
                self.line(log_event::LOG_FILE_FAILED, &line);
            }
        }
    }

    /// Writes a line, if its level is high enough.
    pub(crate) fn line(&self, event: LogEvent, text: &str) {
        self.line_with(event, text, &[]);
    }

    /// Writes a line with values that structured formats show as separate fields.
    pub(crate) fn line_with(&self, event: LogEvent, text: &str, fields: &[LogField<'_>]) {
        let present = *lock(&self.present);
        if !event.level.is_logged_at(present.level) {
            return;
        }

        let text = without_echoed_arguments(text);
        let text = text.as_ref();
        let hidden = present
            .hides_user_data
            .then(|| user_data::hide(event, text));
        let text = hidden.as_deref().unwrap_or(text);

        let now = clock::now();
        let entry = Entry {
            pid: std::process::id(),
            role: present.role,
            event,
            unix_ms: now.unix_ms(),
            local: clock::local_time(now.unix_secs()),
            text,
            fields,
        };
        let line = render(&entry, present.format, present.timestamp);
        disk_call(|| self.write(&line));
        if let Some(syslog) = &self.syslog {
            syslog.send(event.level, &entry.local, &on_one_line(text));
        }
    }

    /// Writes `text` without a prefix, at the level `notice`.
    pub(crate) fn raw(&self, text: &str) {
        let level = lock(&self.present).level;
        if LogLevel::Notice.is_logged_at(level) {
            disk_call(|| self.write(text));
        }
    }

    /// Opens a new file if log rotation has renamed or deleted the open one, which usually happens without a signal.
    /// If the new file cannot be opened, lines go to the old one.
    pub(crate) fn follow_rotation(&self) {
        let open = lock(&self.file).clone();
        if let (Some(open), Some(path)) = (open, &self.path)
            && !open.is_at(path)
            && let Ok(new) = LogFile::open(path)
        {
            *lock(&self.file) = Some(Arc::new(new));
        }
    }

    /// Writes text and ignores errors: a full disk or a closed pipe must not stop the server.
    fn write(&self, text: &str) {
        self.follow_rotation();
        let open = lock(&self.file).clone();
        let _ignored = match open {
            Some(open) => (&open.file).write_all(text.as_bytes()),
            None if self.uses_stderr => io::stderr().write_all(text.as_bytes()),
            None => write_out(text),
        };
    }
}

/// Cuts a message before the arguments that another server has repeated in an `unknown command` error. If that server has
/// renamed AUTH, they are this server's password.
fn without_echoed_arguments(text: &str) -> Cow<'_, str> {
    match text.split_once(", with args beginning with:") {
        Some((before, _)) => Cow::Owned(format!("{before} ...")),
        None => Cow::Borrowed(text),
    }
}

fn write_out(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes())?;
    out.flush()
}

pub(crate) fn open_for_append(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).open(path)
}

/// Formats `entry` as one line of the log, with its line break.
fn render(entry: &Entry<'_>, format: LogFormat, timestamp: LogTimestamp) -> String {
    let time = time_text(entry, timestamp);
    let pid = entry.pid;
    let role = entry.role;
    let event = entry.event;
    let text = entry.text;
    let name = event.name;
    let level = event.level.name();

    match format {
        LogFormat::Legacy => {
            let symbol = level_symbol(event.level);
            let text = on_one_line(text);
            format!("{pid}:{} {time} {symbol} {text}\n", role.letter())
        }
        LogFormat::Logfmt => format!(
            "pid={pid} role={} timestamp=\"{time}\" level={level} event={name} message=\"{}\"{}\n",
            role.name(),
            logfmt_text(text),
            logfmt_fields(entry.fields)
        ),
        LogFormat::Json => json_line(entry, &time),
    }
}

fn logfmt_fields(fields: &[LogField<'_>]) -> String {
    let shown = fields.iter().map(|(name, value)| match value {
        LogValue::Number(number) => format!(" {name}={number}"),
        LogValue::Text(text) => format!(" {name}=\"{}\"", logfmt_text(text)),
    });
    shown.collect()
}

fn json_line(entry: &Entry<'_>, time: &str) -> String {
    let common = [
        ("pid", json!(entry.pid)),
        ("role", json!(entry.role.name())),
        ("timestamp", json!(time)),
        ("level", json!(entry.event.level.name())),
        ("event", json!(entry.event.name)),
        ("message", json!(entry.text)),
    ];
    let own = entry.fields.iter().map(|(name, value)| match value {
        LogValue::Number(number) => (*name, json!(number)),
        LogValue::Text(text) => (*name, json!(text)),
    });

    // An object of `serde_json` would sort the fields, and people read these lines too.
    let mut line = Vec::new();
    serde_json::Serializer::new(&mut line)
        .collect_map(common.into_iter().chain(own))
        .expect("writing to memory cannot fail");
    line.push(b'\n');
    String::from_utf8(line).expect("JSON is UTF-8")
}

const fn level_symbol(level: LogLevel) -> char {
    match level {
        LogLevel::Debug => '.',
        LogLevel::Verbose => '-',
        LogLevel::Notice => '*',
        LogLevel::Warning => '#',
    }
}

fn time_text(entry: &Entry<'_>, timestamp: LogTimestamp) -> String {
    let local = &entry.local;
    let time = format!("{}.{:03}", local.time_of_day(), entry.unix_ms % 1000);
    match timestamp {
        LogTimestamp::Legacy => format!(
            "{:02} {} {} {time}",
            local.day,
            month_name(local),
            local.year
        ),
        LogTimestamp::Iso8601 => format!("{}T{time}{}", local.date(), local.zone()),
        LogTimestamp::Milliseconds => entry.unix_ms.to_string(),
    }
}

/// Prepares `text` for a quoted logfmt value. The format has no escapes, so quotes and control characters are
/// replaced.
fn logfmt_text(text: &str) -> String {
    text.chars()
        .map(|c| match c {
            '"' => '\'',
            c if c.is_control() => ' ',
            c => c,
        })
        .collect()
}

/// A time for tests.
#[cfg(test)]
pub(crate) const EXAMPLE_TIME: LocalTime = LocalTime {
    year: 2026,
    month: 11,
    day: 2,
    hour: 15,
    minute: 4,
    second: 5,
    offset_secs: -12_600,
};

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(text: &str) -> Entry<'_> {
        let local = EXAMPLE_TIME;
        let unix_ms = 1_793_644_445_007;
        Entry {
            pid: 77,
            role: Role::Primary,
            event: log_event::READY,
            unix_ms,
            local,
            text,
            fields: &[],
        }
    }

    fn rendered(text: &str, format: LogFormat, timestamp: LogTimestamp) -> String {
        render(&entry(text), format, timestamp)
    }

    #[test]
    fn redis_format_has_pid_role_time_level_and_text() {
        let line = rendered("a \"b\"", LogFormat::Legacy, LogTimestamp::Legacy);
        assert_eq!(line, "77:M 02 Nov 2026 15:04:05.007 * a \"b\"\n");
        let line = rendered("x", LogFormat::Legacy, LogTimestamp::Iso8601);
        assert_eq!(line, "77:M 2026-11-02T15:04:05.007-03:30 * x\n");
        let line = rendered("x", LogFormat::Legacy, LogTimestamp::Milliseconds);
        assert_eq!(line, "77:M 1793644445007 * x\n");
    }

    #[test]
    fn redis_format_escapes_control_characters() {
        let line = rendered("a\r\nb\u{1b}", LogFormat::Legacy, LogTimestamp::Legacy);
        assert!(line.ends_with(" * a\\r\\nb\\u{1b}\n"), "{line}");
    }

    #[test]
    fn every_format_shows_the_role() {
        for (role, letter, name) in [
            (Role::Primary, 'M', "primary"),
            (Role::Replica, 'S', "replica"),
            (Role::Sentinel, 'X', "sentinel"),
        ] {
            let entry = Entry { role, ..entry("x") };
            let line = |format| render(&entry, format, LogTimestamp::Legacy);
            assert!(line(LogFormat::Legacy).starts_with(&format!("77:{letter} ")));
            assert!(line(LogFormat::Logfmt).contains(&format!(" role={name} ")));
            assert!(line(LogFormat::Json).contains(&format!(",\"role\":\"{name}\",")));
        }
    }

    #[test]
    fn lines_of_another_thread_show_the_present_role_and_level() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log");
        let mut config = Config::default();
        config.logging.logfile = path.to_string_lossy().as_ref().into();
        let log = Log::open(&config).unwrap();
        let of_thread = log.clone();
        log.set_role(Role::Replica);
        of_thread.line(log_event::READY, "first");
        config.logging.loglevel = dovetail_config::LogLevel::Warning;
        log.apply(&config);
        of_thread.line(log_event::READY, "second");
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(
            text.starts_with(&format!("{}:S ", std::process::id())),
            "{text}"
        );
        assert!(text.ends_with(" * first\n"), "{text}");
    }

    #[test]
    fn logfmt_message_stays_in_one_value() {
        let line = rendered("a \"b\"\nc", LogFormat::Logfmt, LogTimestamp::Legacy);
        assert_eq!(
            line,
            "pid=77 role=primary timestamp=\"02 Nov 2026 15:04:05.007\" level=notice \
             event=ready message=\"a 'b' c\"\n"
        );
    }

    #[test]
    fn json_escapes_quotes_backslashes_and_control_characters() {
        let line = rendered(
            "a \"b\"\\\n\u{1}",
            LogFormat::Json,
            LogTimestamp::Milliseconds,
        );
        assert_eq!(
            line,
            "{\"pid\":77,\"role\":\"primary\",\"timestamp\":\"1793644445007\",\
             \"level\":\"notice\",\"event\":\"ready\",\"message\":\"a \\\"b\\\"\\\\\\n\\u0001\"}\n"
        );
    }

    #[test]
    fn values_of_a_line_are_members_of_their_own() {
        let fields = [
            ("client", LogValue::Text("a \"b\"")),
            ("millis", LogValue::Number(7)),
        ];
        let entry = Entry {
            fields: &fields,
            ..entry("x")
        };
        let line = |format| render(&entry, format, LogTimestamp::Legacy);
        assert!(line(LogFormat::Legacy).ends_with(" * x\n"));
        let logfmt = line(LogFormat::Logfmt);
        assert!(logfmt.ends_with(" message=\"x\" client=\"a 'b'\" millis=7\n"));
        let json = line(LogFormat::Json);
        let end = r#","event":"ready","message":"x","client":"a \"b\"","millis":7}"#;
        assert!(json.trim_end().ends_with(end), "{json}");
    }
}
