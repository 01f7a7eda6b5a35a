//! The documentation of commands: HELP, COMMAND DOCS and the command reference in docs/reference/commands.md.
//!
//! Source: redis.io/commands/command-docs for the structure of the replies.

mod kinds;
pub mod syntax;

use super::table::Row;
use super::{CommandId, CommandTable, Ctx};
use crate::CommandInfo;
use dovetail_resp::Reply;
use syntax::Argument;

/// Replies to `container HELP` with the syntax and summary of each subcommand.
pub fn help(ctx: &mut Ctx<'_>, container: &str) {
    // Do not look the container up by name: `rename-command` may have changed the name.
    let Some(id) = ctx.commands.row(ctx.command).container else {
        ctx.reply.array(0);
        return;
    };
    let row = ctx.commands.row(id);
    debug_assert_eq!(&*row.full_name, container, "HELP explains another command");

    let upper = row.current_name.to_uppercase();
    let mut lines = vec![format!(
        "{upper} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"
    )];
    for sub in &row.subcommands {
        let spec = ctx.commands.row(*sub).spec;
        let call = format!("{} {}", spec.name.to_uppercase(), spec.syntax);
        lines.push(call.trim_end().to_owned());
        lines.push(format!("    {}", spec.summary));
    }

    ctx.reply.array(lines.len());
    for line in &lines {
        ctx.reply.simple(line);
    }
}

/// Parses the arguments of a command for COMMAND DOCS. Each key argument gets the index of its key specification.
///
/// # Errors
/// If the syntax text of the command cannot be parsed, with the reason.
pub fn arguments_of(spec: &CommandInfo) -> Result<Vec<Argument>, &'static str> {
    let mut arguments = syntax::parse(spec.syntax)?;
    let real = spec.keys.iter().filter(|keys| keys.are_real()).count();
    let mut next = 0;
    for argument in &mut arguments {
        annotate(argument, spec, real, &mut next);
    }
    Ok(arguments)
}

/// Sets the type of an argument and of its inner arguments, and the number of the key specification for
/// keys.
fn annotate(argument: &mut Argument, spec: &CommandInfo, keys: usize, next: &mut usize) {
    if argument.kind == syntax::Kind::Unknown {
        argument.kind = kinds::of(&argument.name, spec);
        if argument.kind == syntax::Kind::Key && keys == 0 {
            argument.kind = syntax::Kind::String;
        }
        if argument.kind == syntax::Kind::Key {
            argument.key_spec = Some((*next).min(keys - 1));
            *next += 1;
            debug_assert!(
                argument.key_spec < Some(spec.keys.len()),
                "COMMAND DOCS names a key specification that {} does not have",
                spec.name
            );
        }
    }
    for inner in &mut argument.arguments {
        annotate(inner, spec, keys, next);
    }
}

/// Writes the reply of COMMAND DOCS: a map from names to documentation.
pub fn write_all(reply: &mut Reply<'_>, commands: &CommandTable, ids: &[CommandId]) {
    reply.map(ids.len());
    for id in ids {
        write_one(reply, commands, *id);
    }
}

/// Writes the name of one command, and the map with its documentation.
fn write_one(reply: &mut Reply<'_>, commands: &CommandTable, id: CommandId) {
    let row = commands.row(id);
    let spec = row.spec;
    let flags = doc_flags(spec);
    let arguments = arguments_of(spec).unwrap_or_default();
    reply.bulk(row.full_name.as_bytes());

    reply.map(command_field_count(row, &flags, &arguments));
    write_text(reply, "summary", spec.summary);
    write_text(reply, "since", spec.since);
    write_text(reply, "group", spec.group.name());
    write_text(reply, "complexity", spec.cost);

    if let Some(module) = row.module {
        write_text(reply, "module", module.name);
    }
    if !flags.is_empty() {
        write_set(reply.field("doc_flags"), &flags);
    }
    if let Some((since, instead)) = spec.deprecated {
        write_text(reply, "deprecated_since", since);
        write_text(reply, "replaced_by", instead);
    }
    if !spec.history.is_empty() {
        reply.field("history").set(spec.history.len());
        for (version, change) in spec.history {
            reply.bulks([version, change]);
        }
    }
    if !arguments.is_empty() {
        write_arguments(reply.field("arguments"), &arguments);
    }
    if !row.subcommands.is_empty() {
        write_all(reply.field("subcommands"), commands, &row.subcommands);
    }
}

/// The number of fields in the map that [`write_one`] writes.
fn command_field_count(row: &Row, flags: &[&str], arguments: &[Argument]) -> usize {
    // Each command has `summary`, `since`, `group` and `complexity`.
    let mut count = 4;
    if row.module.is_some() {
        count += 1;
    }
    if !flags.is_empty() {
        count += 1;
    }
    if row.spec.deprecated.is_some() {
        // `deprecated_since` and `replaced_by`.
        count += 2;
    }
    if !row.spec.history.is_empty() {
        count += 1;
    }
    if !arguments.is_empty() {
        count += 1;
    }
    if !row.subcommands.is_empty() {
        count += 1;
    }
    count
}

/// The `doc_flags` of a command in COMMAND DOCS.
fn doc_flags(spec: &CommandInfo) -> Vec<&'static str> {
    let mut flags = Vec::new();
    if spec.deprecated.is_some() {
        flags.push("deprecated");
    }
    if spec.internal {
        flags.push("syscmd");
    }
    flags
}

fn write_text(reply: &mut Reply<'_>, name: &str, value: &str) {
    reply.field(name).bulk(value.as_bytes());
}

fn write_set(reply: &mut Reply<'_>, names: &[&str]) {
    reply.set(names.len());
    for name in names {
        reply.simple(name);
    }
}

fn write_arguments(reply: &mut Reply<'_>, arguments: &[Argument]) {
    reply.array(arguments.len());
    for argument in arguments {
        write_argument(reply, argument);
    }
}

/// Writes the map that describes one argument, including its inner arguments.
fn write_argument(reply: &mut Reply<'_>, argument: &Argument) {
    let flags = argument.flags();
    let is_leaf = argument.arguments.is_empty();

    // Besides `name` and `type`, each argument has either `display_text` or `arguments`.
    let mut field_count = 3;
    if argument.key_spec.is_some() {
        field_count += 1;
    }
    if argument.token.is_some() {
        field_count += 1;
    }
    if !flags.is_empty() {
        field_count += 1;
    }

    reply.map(field_count);
    write_text(reply, "name", &argument.name);
    write_text(reply, "type", argument.kind.name());

    if is_leaf {
        write_text(reply, "display_text", &argument.name);
    }
    if let Some(index) = argument.key_spec {
        reply.field("key_spec_index").count(index);
    }
    if let Some(token) = &argument.token {
        write_text(reply, "token", token);
    }
    if !flags.is_empty() {
        write_set(reply.field("flags"), &flags);
    }
    if !is_leaf {
        write_arguments(reply.field("arguments"), &argument.arguments);
    }
}

const MARKDOWN_HEAD: &str = "\
# Commands

Generated by `cargo x docs` from the table in `engine/commands/src`.

The *since* column gives the Redis version that introduced each command, and *cost* gives its time complexity.
Commands that only Dovetail has, such as `HOTBACKUP`, also report a Redis version, because clients expect one.
";

/// The text of docs/reference/commands.md: a section per group, a line per command.
#[must_use]
pub fn render_markdown(table: &CommandTable) -> String {
    let rows = table.rows().map(|(_, row)| row);
    let mut rows: Vec<&Row> = rows.filter(|row| !row.spec.internal).collect();
    rows.sort_by_key(|row| (row.spec.group.name(), &row.full_name));

    let mut text = MARKDOWN_HEAD.to_owned();
    for rows in rows.chunk_by(|one, next| one.spec.group == next.spec.group) {
        let group = rows[0].spec.group.name();
        let count = rows.len();
        text += &format!("\n## {group} ({count})\n\n| command | what it does | since | cost |\n");
        text += "| --- | --- | --- | --- |\n";
        text.extend(rows.iter().map(|row| markdown_line(row)));
    }
    text
}

/// The row of a command in the table of docs/reference/commands.md.
fn markdown_line(row: &Row) -> String {
    let spec = row.spec;
    let call = format!(
        "{} {}",
        row.full_name.to_uppercase().replace('|', " "),
        spec.syntax
    );
    let instead = spec.deprecated.map_or(String::new(), |(since, instead)| {
        format!(" Deprecated since {since} in favor of {instead}.")
    });

    let cells = [
        format!("`{}`", call.trim_end()),
        format!("{}{instead}", spec.summary),
        spec.since.to_owned(),
        spec.cost.to_owned(),
    ];
    format!(
        "| {} |\n",
        cells.map(|cell| cell.replace('|', "\\|")).join(" | ")
    )
}
