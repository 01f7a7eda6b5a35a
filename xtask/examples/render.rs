//! Prints one of the texts that are generated from the tables of commands and directives, and from the definition
//! of the command lines. The argument is the name of the text.
#![forbid(unsafe_code)]
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a tool prints for its user"
)]

use dovetail_core::commands::SERVER_FAMILIES;
use std::process::ExitCode;

use clap::Command;
use clap_complete::Shell;
use dovetail_command::{CommandTable, docs};
use dovetail_commands::FAMILIES;
use dovetail_config as config;
use dovetail_engine::{MODULES, search};
use dovetail_seam::log_event;
use dovetail_server::{Backends, command_line};

/// The name of a text and the function that generates it.
type Text = (&'static str, fn() -> String);

const TEXTS: &[Text] = &[
    ("default-conf", || {
        config::render_default_conf(&Backends::default().default_config())
    }),
    ("config", || Backends::default().config_reference()),
    ("commands", commands),
    ("log-events", log_event::render_markdown),
    ("alerts", || dovetail_core::render_alerts(search::ALERTS)),
    ("command-names", command_names),
    ("ignored-directives", config::render_ignored),
    ("server-manual", || manual(command_line::server::command())),
    ("server-bash", || {
        completion(command_line::server::command(), Shell::Bash)
    }),
    ("server-fish", || {
        completion(command_line::server::command(), Shell::Fish)
    }),
    ("server-zsh", || {
        completion(command_line::server::command(), Shell::Zsh)
    }),
    ("check-manual", || manual(command_line::check::command())),
    ("check-bash", || {
        completion(command_line::check::command(), Shell::Bash)
    }),
    ("check-fish", || {
        completion(command_line::check::command(), Shell::Fish)
    }),
    ("check-zsh", || {
        completion(command_line::check::command(), Shell::Zsh)
    }),
];

fn main() -> ExitCode {
    let name = std::env::args().nth(1).unwrap_or_default();
    let Some((_, text)) = TEXTS.iter().find(|(known, _)| *known == name) else {
        eprintln!("there is no text with the name `{name}`");
        return ExitCode::FAILURE;
    };
    print!("{}", text());
    ExitCode::SUCCESS
}

/// The full names of all commands and subcommands, one per line.
fn command_names() -> String {
    let table = CommandTable::new(SERVER_FAMILIES, FAMILIES, MODULES);
    let names = table.rows().filter(|(_, row)| !row.spec.internal);
    names
        .map(|(_, row)| format!("{}\n", row.full_name.to_uppercase()))
        .collect()
}

/// The manual page of a program.
fn manual(command: Command) -> String {
    let mut page = Vec::new();
    let done = clap_mangen::Man::new(command).render(&mut page);
    done.map_or_else(|error| error.to_string(), |()| text_of(page))
}

/// The script with which a shell completes the arguments of a program.
fn completion(mut command: Command, shell: Shell) -> String {
    let name = command.get_name().to_owned();
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, name, &mut script);
    text_of(script)
}

fn text_of(bytes: Vec<u8>) -> String {
    String::from_utf8_lossy(&bytes).into_owned()
}

/// The command reference.
fn commands() -> String {
    docs::render_markdown(&CommandTable::new(SERVER_FAMILIES, FAMILIES, MODULES))
}
