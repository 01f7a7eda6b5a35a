//! `cargo x surface`: compares the command table with the public list of Redis commands.
//!
//! Prints for each group which commands are missing, then those of later versions that are left out on purpose,
//! those that are not in the list, and those that no test of a family names. The directives that are accepted without effect follow, each
//! with the reason. This is a report, not a check: missing commands are not an error.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::docs::render;
use crate::workspace::Workspace;

/// Name, group and first version of every public command. A subcommand is written `CONTAINER|SUB`.
const PUBLIC: &str = include_str!("../../data/commands.txt");

/// The new commands of later versions, in the same form. Commands that are left out on purpose have the reason after
/// the version.
const LATER: &str = include_str!("../../data/later_commands.txt");

/// A line of the public list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Command<'a> {
    name: &'a str,
    group: &'a str,
    since: &'a str,
    /// Why the command is left out on purpose; empty if it is not.
    reason: &'a str,
}

pub(crate) fn run(workspace: &Workspace) -> Result<()> {
    let rendered = render(workspace, "command-names")?;
    let ours: BTreeSet<String> = rendered.lines().map(str::to_ascii_uppercase).collect();
    ensure!(!ours.is_empty(), "the engine's command table is empty");
    let public = [parse(PUBLIC)?, parse(LATER)?].concat();
    missing(&public, &ours);
    left_out(&public, &ours)?;
    let names = || ours.iter().map(String::as_str);
    let own = names().filter(|name| public.iter().all(|command| command.name != *name));
    let own: Vec<&str> = own.collect();
    if !own.is_empty() {
        println!("not in the public list: {}", own.join(" "));
    }
    let mut texts = String::new();
    read_tests(&workspace.root.join("tests/server/commands"), &mut texts)?;
    let words = words(&texts);
    let untested: Vec<&str> = names().filter(|name| !is_named(name, &words)).collect();
    let count = untested.len();
    let untested = untested.join(" ");
    println!("without a case in tests/server/commands ({count}): {untested}");
    let ignored = render(workspace, "ignored-directives")?;
    let count = ignored.lines().count();
    println!("\ndirectives that are accepted without effect ({count}):\n{ignored}");
    Ok(())
}

fn parse<'a>(text: &'a str) -> Result<Vec<Command<'a>>> {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let command = |line: &'a str| {
        let mut words = line.splitn(4, ' ');
        let problem = || format!("three words in `{line}`");
        let mut next = || words.next().with_context(problem);
        Ok(Command {
            name: next()?,
            group: next()?,
            since: next()?,
            reason: next().unwrap_or_default(),
        })
    };
    lines.map(command).collect()
}

fn missing(public: &[Command<'_>], ours: &BTreeSet<String>) {
    let mut groups: BTreeMap<&str, Vec<&Command<'_>>> = BTreeMap::new();
    for command in public.iter().filter(|command| command.reason.is_empty()) {
        groups.entry(command.group).or_default().push(command);
    }
    println!("{:<14}{:>6}{:>6}  missing (since)", "group", "have", "of");
    for (group, commands) in groups {
        let is_missing = |command: &&&Command<'_>| !ours.contains(command.name);
        let lack = commands.iter().filter(is_missing);
        let lack: Vec<String> = lack.map(|c| format!("{} ({})", c.name, c.since)).collect();
        let note = match group {
            "sentinel" => "in a program of its own: ",
            _ => "",
        };
        let count = commands.len();
        let have = count - lack.len();
        println!("{group:<14}{have:>6}{count:>6}  {note}{}", lack.join(" "));
    }
}

/// Prints the commands that are left out on purpose, for each reason.
fn left_out(public: &[Command<'_>], ours: &BTreeSet<String>) -> Result<()> {
    let mut reasons: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for command in public.iter().filter(|command| !command.reason.is_empty()) {
        let name = command.name;
        ensure!(
            !ours.contains(name),
            "{name} is here, but the list says that it is left out"
        );
        reasons.entry(command.reason).or_default().push(name);
    }
    println!("\nleft out on purpose:");
    for (reason, names) in reasons {
        println!("{reason}: {}", names.join(" "));
    }
    println!();
    Ok(())
}

fn read_tests(folder: &Path, texts: &mut String) -> Result<()> {
    let Ok(entries) = fs::read_dir(folder) else {
        return Ok(());
    };
    for entry in entries {
        let path = entry?.path();
        if path.is_dir() {
            read_tests(&path, texts)?;
        } else if path
            .extension()
            .is_some_and(|extension| extension == "rs" || extension == "txt")
        {
            texts.push_str(&fs::read_to_string(&path)?);
        }
    }
    Ok(())
}

/// All words in the tests, in upper case. The name of a command may contain `-` and `_`.
fn words(texts: &str) -> BTreeSet<String> {
    let is_part = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    let words = texts.split(|c| !is_part(c));
    words.map(str::to_ascii_uppercase).collect()
}

/// Whether every word of the command's name is among `words`.
fn is_named(name: &str, words: &BTreeSet<String>) -> bool {
    name.split('|').all(|part| words.contains(part))
}

#[cfg(test)]
mod tests {
    use super::{PUBLIC, is_named, parse, words};

    #[test]
    fn the_public_list_is_complete_lines() {
        let commands = parse(PUBLIC).unwrap();
        assert_eq!(commands.len(), 425);
        assert!(
            commands
                .iter()
                .any(|command| command.name == "GET" && command.group == "string")
        );
    }

    #[test]
    fn a_command_counts_as_tested_when_a_test_names_all_its_words() {
        let words = words("case(\"client no-evict on\")");
        assert!(is_named("CLIENT|NO-EVICT", &words));
        assert!(!is_named("CLIENT|KILL", &words));
    }
}
