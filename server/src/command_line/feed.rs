//! The command line of `dovetail-server --feed`.

use clap::Parser;
use std::path::PathBuf;

const ABOUT: &str = "\
Prints each change in a replication log as a line of JSON, and waits for more

Examples:
  dovetail-server --feed nats://127.0.0.1:4222
  dovetail-server --feed nats://127.0.0.1:4222 --snapshot start.rdb";

const MORE: &str = "\
Exit status:
  1  the broker or the output failed; run again with --after and the last position you processed
  2  invalid command line
  3  the log does not contain the next changes; start over with --snapshot";

/// The options of `dovetail-server --feed`.
#[derive(Debug, Parser)]
#[command(bin_name = "dovetail-server --feed", max_term_width = 100, after_help = MORE)]
#[command(about = ABOUT)]
pub struct Arguments {
    /// Broker addresses, in the same form as the replication-log directive
    pub address: String,
    /// Name of the log, as set by replication-log-name
    #[arg(long, default_value = "dovetail")]
    pub name: String,
    /// Resume after this position [default: start at the latest snapshot in the log]
    #[arg(long, value_name = "POSITION")]
    pub after: Option<String>,
    /// Save the latest snapshot to this RDB file before printing changes
    #[arg(long, value_name = "FILE", conflicts_with = "after")]
    pub snapshot: Option<PathBuf>,
    /// Also print the keys that slot migrations add to this shard or delete from it
    #[arg(long)]
    pub migrations: bool,
}
