//! The command line of `dovetail-check`.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Command, CommandFactory as _, Parser};
use dovetail_config::Config;
use dovetail_dataset::rdb::Format;
use std::path::PathBuf;

const ABOUT: &str = "Checks, repairs and converts snapshots (RDB) and append-only logs (AOF), and shows their contents";

const EXAMPLES: &str = "\
Examples:
  Verify a backup and list its largest keys:
    dovetail-check dump.rdb
  Remove the incomplete tail that a crash left in an AOF:
    dovetail-check --fix appendonlydir
  List the times and the flushes in a server's history:
    dovetail-check --restore history
  Get the data of 14:02 back, in the new directory `restored`:
    dovetail-check --restore history --to '2027-01-01 14:02' restored
  Roll an AOF back to the second before a mistake:
    dovetail-check --truncate-to-timestamp $(date -d 10:14:59 +%s) appendonlydir
  Make a copy that Redis 7.0 can load:
    dovetail-check --convert redis7 dump.rdb old.rdb
  Make a copy without the data of modules:
    dovetail-check --convert redis7 --drop-type all dump.rdb plain.rdb

Stop the server before you change its files.";

/// The text after the list of options.
const MORE: &str = "\
File types (detected from the content):
  snapshot     an RDB file of any version up to Redis 8.12 and Valkey 9.2
  log          an AOF file, with commands or with a snapshot followed by commands
  manifest     the list of a log's files, which are all checked in order
  directory    a directory that contains a manifest, such as appendonlydir
  checkpoint   a log's base file under `persistence-backend checkpoint`
  *.conf       a server's configuration, detected by its name; all refused lines are listed

Checking:
  A file counts as intact only if a server can load it. The commands in a log are therefore
  replayed, which takes as much memory as a server with the same data. Checking a snapshot takes
  enough memory for its largest value, plus up to 60 bytes per key.

  Keys and search indexes of built-in modules in an unknown format are listed, and fail the check.

Repairing:
  A crash can leave a torn tail: the last file of a log ends in the middle of a record or a
  transaction, or ends with zeros. --fix removes it. It never removes damage from a snapshot, from
  the middle of a log, or from any file of a log except the last.

  --drop-damaged cuts a log before any damaged write, so that a server starts with the earlier
  ones. It keeps the removed bytes in files whose names end with .cut-1, .cut-2 and so on.

  After a crash of a server with `disk direct`, --fix also removes the preallocated space at the end
  of the log, so that Redis and Valkey can load it.

Restoring:
  --restore reads the history-dir of a server with history-retention, or a copy of it. It changes
  nothing there, so the server can keep running. The result is a new directory for a server with
  `appendonly yes`. It has the data as they were at the end of the given second.

  A TIME is local unless it has a zone: '2027-01-01 14:02', '2027-01-01 14:02:59 +01:00', unix
  seconds, or a time from the server's log. If it cannot be restored, the error names the nearest
  time that can.

Checkpoints:
  A checkpoint's cold values are in the server's tiered-dir, so stop the server even for a check.
  The tool reads every value and page, and lists the damaged keys. --fix discards the damaged
  values and pages, and keeps the rest. Converting the log's directory makes a copy that includes
  all values.

Converting:
  --convert copies a snapshot, log or directory into one of these formats:
    redis6     Redis 5.0 and later
    redis7     Redis 7.0 and later, Valkey 7.2 and later
    redis8     Redis 7.4 and later
    redis88    Redis 8.8 and later, which support arrays
    valkey9    Valkey 9.0 and later
  The input is not changed. The output must not exist, and appears only once it is complete.
  Redis 8.8 and Valkey 9.1 store elements of a few exact lengths in a new form, which only redis88
  and valkey9 write. The report says if the data has such an element.

  If the format cannot store some of the data, such as arrays or TTLs on hash fields, the tool
  lists that data and writes nothing. --allow-loss writes the rest, and also drops a torn tail.

  A converted log holds a single snapshot. Converting a log takes as much memory as a server with
  the same data. Converting a snapshot takes only enough memory for its largest value.

  Module data is copied and listed in the report. Redis and Valkey can load the copy only if they
  have those modules. To leave a type out, pass --drop-type with any name that TYPE returns, even
  for a module that this tool does not know.

Exit status (the highest for any file):
  0  intact, repaired, truncated, restored or converted
  1  damaged, or a server would refuse it
  2  cannot be read, needs another version, cannot go back to that time, or invalid options
  3  not converted, because that would lose data and --allow-loss was not given";

/// Checks, repairs and converts snapshots (RDB) and append-only logs (AOF), and shows their contents.
#[derive(Debug, Parser)]
#[command(name = "dovetail-check", version, max_term_width = 100, after_help = MORE)]
// The manual page shows the long description, and `--help` follows the template.
#[command(long_about = format!("{ABOUT}\n\n{EXAMPLES}"), after_long_help = MORE)]
#[command(help_template = format!("{ABOUT}\n\n{{usage-heading}} {{usage}}\n\n{EXAMPLES}\n\n{{all-args}}{{after-help}}"))]
pub struct Arguments {
    /// Snapshot, log, manifest, directory that contains a manifest, or configuration file
    #[arg(required = true, value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Number of largest keys to show
    #[arg(long, value_name = "N", default_value_t = 10)]
    pub top: usize,
    /// Remove a log's torn tail or a checkpoint's damaged cold values; asks for confirmation
    #[arg(long, conflicts_with = "truncate_to_timestamp")]
    pub fix: bool,
    /// Move a log's first damaged write and all later ones into another file; asks for confirmation
    #[arg(long, conflicts_with_all = ["fix", "truncate_to_timestamp", "copy"])]
    pub drop_damaged: bool,
    /// Remove all commands logged after this time; asks for confirmation. The log must have been written with aof-timestamp-enabled
    #[arg(long, value_name = "UNIX_SECS")]
    pub truncate_to_timestamp: Option<i64>,
    /// Do not ask for confirmation. --fix then removes nothing if the damage looks worse than a torn tail
    #[arg(short, long)]
    pub yes: bool,
    /// Copy the first FILE to the second, in a format that this server version or a later one can load
    #[arg(
        long,
        value_name = "FORMAT",
        value_parser = format_parser(),
        group = "copy",
        conflicts_with_all = ["fix", "truncate_to_timestamp", "json"]
    )]
    pub convert: Option<Format>,
    /// List the history directory in the first FILE, or restore it into the second, a new directory
    #[arg(long, group = "copy", conflicts_with_all = ["fix", "truncate_to_timestamp", "json", "tiered_dir", "drop_type"])]
    pub restore: bool,
    /// The second to restore, or `latest`
    #[arg(long, value_name = "TIME", requires = "restore")]
    pub to: Option<String>,
    /// Use only this timeline of the history
    #[arg(long, value_name = "ID", requires = "restore")]
    #[arg(value_parser = |digits: &str| u64::from_str_radix(digits, 16))]
    pub timeline: Option<u64>,
    /// Convert even if some of the data must be left out, or restore even if cold values are damaged
    #[arg(long, requires = "copy")]
    pub allow_loss: bool,
    /// Leave out data of this type, such as array or ReJSON-RL, or `all` for all module types; can be repeated
    #[arg(long, value_name = "TYPE", requires = "convert")]
    pub drop_type: Vec<String>,
    /// Print the report as JSON; prompts go to standard error
    #[arg(long)]
    pub json: bool,
    /// Maximum size of a command argument in a log; use the value from the server's configuration
    #[arg(long, value_name = "BYTES", default_value_t = ARG_BYTES)]
    pub proto_max_bulk_len: u64,
    /// Number of databases; use the value from the server's configuration
    #[arg(long, value_name = "N", default_value_t = Config::default().limits.databases)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..), conflicts_with = "convert")]
    pub databases: u32,
    /// Directory with the cold values of a checkpoint [default: `tiered` in the server's dir]
    #[arg(long, value_name = "DIR")]
    pub tiered_dir: Option<PathBuf>,
    /// Check only the format of a log. This takes little memory, but a server might still refuse its commands
    #[arg(long, conflicts_with = "convert")]
    pub no_replay: bool,
}

/// The definition of the options.
#[must_use]
pub fn command() -> Command {
    Arguments::command()
}

/// The default of the server's directive.
const ARG_BYTES: u64 = dovetail_aof::record::ARG_BYTES_MAX;

/// The formats of `--convert`. All but the first are also values of the directive `rdb-format`.
const FORMATS: [(&str, Format); 5] = [
    ("redis6", Format::Redis6),
    ("redis7", Format::Redis7),
    ("redis8", Format::Redis8),
    ("redis88", Format::Redis88),
    ("valkey9", Format::Valkey9),
];

fn format_parser() -> impl TypedValueParser<Value = Format> {
    PossibleValuesParser::new(FORMATS.map(|(word, _)| word)).try_map(|word| {
        let found = FORMATS.iter().find(|(known, _)| *known == word);
        found.map(|(_, format)| *format).ok_or("unknown format")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn argument_definitions_are_valid() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn file_is_required_and_the_two_ways_to_cut_exclude_each_other() {
        let parse = |words: &[&str]| Arguments::try_parse_from([&["x"], words].concat());
        assert!(parse(&[]).is_err());
        assert!(parse(&["a", "--fix", "--truncate-to-timestamp", "1"]).is_err());
        assert!(parse(&["a", "b", "--to", "1"]).is_err());
        assert!(parse(&["a", "--allow-loss"]).is_err());
        let parsed = parse(&["a", "b", "--top", "0", "--fix", "-y"]).unwrap();
        assert_eq!((parsed.files.len(), parsed.top), (2, 0));
        assert!(parsed.fix && parsed.yes && !parsed.json);
    }

    #[test]
    fn help_begins_with_the_usage_and_the_examples() {
        let help = Arguments::command().render_long_help().to_string();
        let lines = Vec::from_iter(help.lines());
        assert!(lines[2].starts_with("Usage: dovetail-check"), "{help}");
        assert_eq!(lines[4], "Examples:");
    }

    #[test]
    fn help_documents_the_exit_codes() {
        let help = Arguments::command().render_help().to_string();
        for line in ["0  intact", "1  damaged", "2  cannot be read"] {
            assert!(help.contains(line), "{help}");
        }
    }
}
