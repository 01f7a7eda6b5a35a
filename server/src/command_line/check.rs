//! The command line of `dovetail-check`.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Command, CommandFactory as _, Parser};
use dovetail_config::Config;
use dovetail_dataset::rdb::Format;
use std::path::PathBuf;

/// The text after the list of options.
const MORE: &str = "\
The type of FILE is detected from its content:
  a snapshot         an RDB file, of any version up to Redis 8.12 and Valkey 9.2
  a log              an AOF file: commands, or a snapshot followed by commands
  a manifest         the list of the files of a log: all of them are checked, in order
  a folder           such as appendonlydir: the manifest in it is checked
  a checkpoint       the base of a log under `persistence-backend checkpoint`, or a resume file

A file is intact only if a server loads it. So the commands of a log are also run, which needs as
much memory as a server with these data. A snapshot needs memory for its largest value, and up to
60 bytes for each key.

A crash can leave a torn tail: the last file of a log ends within a record or a transaction, or
with zeros. --fix removes the torn tail. Other damage is never removed: damage in the middle of a
log, in a snapshot, or in a file that is not the last of its log. Stop the server before you change
its files.

The cold values of a checkpoint are in the server's tiered-dir. Each value and each page is read, and
each damaged key is named; the server must be stopped for that. --fix gives up the damaged values
and pages, and keeps all others. It removes a resume file instead, which loses nothing. --convert
of the folder makes a copy that has all values.

--convert makes a copy for another server, also an older one, of a snapshot, a log or a folder:
  dovetail-check --convert redis7 dump.rdb old.rdb
  redis6     Redis 5.0 and later
  redis7     Redis 7.0 and later, Valkey 7.2 and later
  redis8     Redis 7.4 and later
  redis88    Redis 8.8 and later, which have arrays
  valkey9    Valkey 9.0 and later
The first file stays as it is. The second must not exist; it appears when it is complete. If the
server cannot store a part of the data, such as arrays or expiry times of hash fields, nothing is
written and the parts are named: --allow-loss writes the rest. It also leaves out the torn tail of a log. A log
becomes a snapshot in the layout of a log; this needs as much memory as a server with these data. A
snapshot needs memory for its largest value only.

The data of modules are copied, and the report names them: Redis and Valkey load the copy only if
they have these modules. --drop-type leaves them out:
  dovetail-check --convert redis7 --drop-type all dump.rdb plain.rdb
It takes any name that TYPE replies, also that of a module which this program does not know:
  dovetail-check --convert valkey9 --drop-type array dump.rdb valkey.rdb

Exit status, the highest of all files:
  0  intact (with --fix or --truncate-to-timestamp: after the change), or converted
  1  damaged, or refused by a server
  2  cannot be read, needs another version, could not be cut at the timestamp, or the command line
     is wrong
  3  not converted, because --allow-loss is missing";

/// Checks whether snapshots (RDB) and append-only logs (AOF) are intact, and shows what they contain.
#[derive(Debug, Parser)]
#[command(name = "dovetail-check", version, max_term_width = 100, after_help = MORE)]
#[command(after_long_help = MORE)]
pub struct Arguments {
    /// Snapshot, log, manifest, or folder with a manifest
    #[arg(required = true, value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Number of largest keys to show
    #[arg(long, value_name = "N", default_value_t = 10)]
    pub top: usize,
    /// Remove the torn tail of a log, and the damaged cold values of a checkpoint, after asking
    #[arg(long, conflicts_with = "truncate_to_timestamp")]
    pub fix: bool,
    /// Remove all commands of a log after this time, after asking; needs timestamps (#TS:) in the log
    #[arg(long, value_name = "UNIX_SECS")]
    pub truncate_to_timestamp: Option<i64>,
    /// Do not ask; if the damage is probably more than a torn tail, nothing is removed
    #[arg(short, long)]
    pub yes: bool,
    /// Write a copy of the first FILE as the second, for this server or a newer one
    #[arg(
        long,
        value_name = "FORMAT",
        value_parser = format_parser(),
        conflicts_with_all = ["fix", "truncate_to_timestamp", "json"]
    )]
    pub convert: Option<Format>,
    /// Convert even if some of the data must be left out
    #[arg(long, requires = "convert")]
    pub allow_loss: bool,
    /// Leave out the keys and other data of this type, such as array or ReJSON-RL, or of `all` modules; may be repeated
    #[arg(long, value_name = "TYPE", requires = "convert")]
    pub drop_type: Vec<String>,
    /// Print JSON; questions go to standard error
    #[arg(long)]
    pub json: bool,
    /// Longest allowed argument of a command in a log; use the value from the server's configuration
    #[arg(long, value_name = "BYTES", default_value_t = ARG_BYTES)]
    pub proto_max_bulk_len: u64,
    /// Number of databases; use the value from the server's configuration
    #[arg(long, value_name = "N", default_value_t = Config::default().limits.databases)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..), conflicts_with = "convert")]
    pub databases: u32,
    /// Directory with the cold values of a checkpoint [default: `tiered` in the server's dir]
    #[arg(long, value_name = "DIR")]
    pub tiered_dir: Option<PathBuf>,
    /// Check only the format of a log, with little memory; a server may still refuse its commands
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
        let parsed = parse(&["a", "b", "--top", "0", "--fix", "-y"]).unwrap();
        assert_eq!((parsed.files.len(), parsed.top), (2, 0));
        assert!(parsed.fix && parsed.yes && !parsed.json);
    }

    #[test]
    fn help_documents_the_exit_codes() {
        let help = Arguments::command().render_help().to_string();
        for line in ["0  intact", "1  damaged", "2  cannot be read"] {
            assert!(help.contains(line), "{help}");
        }
    }
}
