//! Commands about the sentinel process: COMMAND, ROLE, PUBLISH and SHUTDOWN.

use super::rights::rows;
use super::table::{COMMANDS, Command};
use super::{Call, CommandResult, ErrorReply, find};
use crate::hello::HELLO_CHANNEL;
use crate::watcher::Watcher;
use dovetail_seam::log_event::{self, LogLevel};

/// The command with this name.
fn known(name: &[u8]) -> Option<&'static Command> {
    find(COMMANDS, name).map(|(command, _)| command)
}

/// COMMAND [INFO [name ...]]
pub(super) fn command_info(_: &mut Watcher, call: &mut Call<'_>) -> CommandResult {
    let names: Vec<&[u8]> = call.args.iter_from(2).collect();
    let named: Vec<Option<&Command>> = match names.is_empty() {
        true => COMMANDS.iter().map(Some).collect(),
        false => names.into_iter().map(known).collect(),
    };
    let reply = &mut call.reply;
    reply.array(named.len());
    for command in named {
        let Some(command) = command else {
            reply.null_array();
            continue;
        };
        reply.array(7);
        reply.bulk(command.name.as_bytes());
        reply.integer(command.arity);
        reply.set(0);
        for _ in 0..3 {
            reply.integer(0);
        }
        let categories: Vec<&str> = command.categories.names().collect();
        reply.set(categories.len());
        for category in categories {
            reply.simple(&format!("@{category}"));
        }
    }
    Ok(())
}

/// COMMAND COUNT
pub(super) fn command_count(_: &mut Watcher, call: &mut Call<'_>) -> CommandResult {
    call.reply.count(COMMANDS.len());
    Ok(())
}

/// COMMAND LIST
pub(super) fn command_list(_: &mut Watcher, call: &mut Call<'_>) -> CommandResult {
    let rows = rows();
    call.reply.array(rows.len());
    for row in rows {
        call.reply.bulk(row.full_name.as_bytes());
    }
    Ok(())
}

/// COMMAND DOCS [name ...]
pub(super) fn command_docs(_: &mut Watcher, call: &mut Call<'_>) -> CommandResult {
    let names: Vec<&[u8]> = call.args.iter_from(2).collect();
    let found: Vec<&Command> = match names.is_empty() {
        true => COMMANDS.iter().collect(),
        false => names.into_iter().filter_map(known).collect(),
    };
    let reply = &mut call.reply;
    reply.map(found.len());
    for command in found {
        reply.bulk(command.name.as_bytes());
        reply.map(1);
        reply.bulk(b"summary");
        reply.bulk(command.summary.as_bytes());
    }
    Ok(())
}

/// ROLE
pub(super) fn role(watcher: &mut Watcher, call: &mut Call<'_>) -> CommandResult {
    call.reply.array(2);
    call.reply.bulk(b"sentinel");
    call.reply.array(watcher.watches().len());
    for watch in watcher.watches() {
        call.reply.bulk(watch.group().name().as_bytes());
    }
    Ok(())
}

/// PUBLISH __sentinel__:hello hello
pub(super) fn publish(watcher: &mut Watcher, call: &mut Call<'_>) -> CommandResult {
    if call.args.get(1) != HELLO_CHANNEL {
        let line = "Only HELLO messages are accepted by Sentinel instances.";
        return Err(ErrorReply::new(line));
    }
    watcher.on_hello(call.args.get(2));
    call.reply.integer(1);
    Ok(())
}

/// SHUTDOWN [NOSAVE | SAVE] [NOW] [FORCE]
pub(super) fn shutdown(watcher: &mut Watcher, call: &mut Call<'_>) -> CommandResult {
    let known: [&[u8]; 4] = [b"nosave", b"save", b"now", b"force"];
    let mut words = call.args.iter_from(1);
    if !words.all(|word| known.contains(&word.to_ascii_lowercase().as_slice())) {
        return Err(ErrorReply::new("syntax error"));
    }
    let event = log_event::STOP_REQUESTED.at(LogLevel::Notice);
    watcher.world.host.log(event, "A client has sent SHUTDOWN");
    watcher.shut_down();
    Ok(())
}

/// The subcommand HELP of any command.
pub(super) fn help(_: &mut Watcher, call: &mut Call<'_>) -> CommandResult {
    let container = find(COMMANDS, call.args.get(0));
    let (container, _) = container.ok_or_else(|| ErrorReply::new("unknown command"))?;
    let name = container.name.to_ascii_uppercase();
    let mut lines = vec![format!(
        "{name} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"
    )];
    for command in container.subcommands {
        let (arguments, rest) = command.summary.split_once('\n').unwrap_or_default();
        let name = command.name.to_ascii_uppercase();
        lines.push(format!("{name} {arguments}").trim_end().to_owned());
        lines.extend(rest.lines().map(|line| format!("    {line}")));
    }
    call.reply.array(lines.len());
    for line in &lines {
        call.reply.simple(line);
    }
    Ok(())
}
