//! The command line of `dovetail-server --feed`.

use clap::Parser;
use std::path::PathBuf;

const MORE: &str = "\
Exit status:
  1  the broker or the output has failed: run it again, after the last position that you have processed
  2  the command line is wrong
  3  the log does not have the next changes: begin again with --snapshot";

/// Prints the changes in a replication log as lines of JSON, and waits for more.
#[derive(Debug, Parser)]
#[command(bin_name = "dovetail-server --feed", max_term_width = 100, after_help = MORE)]
pub struct Arguments {
    /// The brokers, as in replication-log
    pub address: String,
    /// The name of the log, as in replication-log-name
    #[arg(long, default_value = "dovetail")]
    pub name: String,
    /// Go on after the line that has this position. Without it, the feed begins at the last snapshot in the log
    #[arg(long, value_name = "POSITION")]
    pub after: Option<String>,
    /// First save that snapshot as an RDB file
    #[arg(long, value_name = "FILE", conflicts_with = "after")]
    pub snapshot: Option<PathBuf>,
}
