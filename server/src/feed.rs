//! `dovetail-server --feed`: prints the changes in a replication log as lines of JSON.

use crate::backends::Backends;
use crate::command_line::feed::Arguments;
use crate::replication_log::BrokerKind;
use anyhow::Result;
use clap::Parser as _;
use std::ffi::OsString;
use std::process::ExitCode;

/// Prints the feed until something fails. `args` are the arguments from `--feed` on.
pub(crate) fn run(args: Vec<OsString>, backends: &Backends) -> Result<ExitCode> {
    let arguments = Arguments::parse_from(args);
    let kind = BrokerKind::of(&arguments.address);
    let built_in: &[(BrokerKind, Print)] = &[
        #[cfg(feature = "jetstream")]
        (
            BrokerKind::JetStream,
            print::<dovetail_jetstream::JetStream>,
        ),
        #[cfg(feature = "kafka")]
        (BrokerKind::Kafka, print::<dovetail_kafka::Kafka>),
    ];
    kind.choose(built_in)?(arguments, backends)
}

type Print = fn(Arguments, &Backends) -> Result<ExitCode>;

#[cfg(any(feature = "jetstream", feature = "kafka"))]
fn print<B: dovetail_log::Broker>(arguments: Arguments, backends: &Backends) -> Result<ExitCode> {
    use anyhow::Context as _;
    use dovetail_command::CommandTable;
    use dovetail_commands::FAMILIES;
    use dovetail_core::commands::SERVER_FAMILIES;
    use dovetail_log::Position;
    use dovetail_log::feed::{self, Begin, Gap, Migrations};
    use std::io::{self, Write as _};

    /// The exit code after a gap.
    const GAP_CODE: u8 = 3;

    let begin = match arguments.after {
        Some(text) => Begin::After(
            Position::parse(&text).context("--after needs the position of a line: ID:OFFSET")?,
        ),
        None => Begin::AtSnapshot(arguments.snapshot),
    };
    let migrations = if arguments.migrations {
        Migrations::Shown
    } else {
        Migrations::Hidden
    };
    let commands = CommandTable::new(SERVER_FAMILIES, FAMILIES, backends.modules());
    let Err(error) = feed::run::<B>(
        &arguments.address,
        &arguments.name,
        &begin,
        migrations,
        &commands,
        &mut io::stdout().lock(),
    );
    let gap = error.downcast::<Gap>()?;
    // If standard error is closed, the exit code still tells.
    let _ignored = writeln!(io::stderr(), "{gap}. Begin again with --snapshot");
    Ok(ExitCode::from(GAP_CODE))
}
