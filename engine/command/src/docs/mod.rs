//! The documentation of commands: HELP, COMMAND DOCS and the command reference in docs/commands.md.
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
    let arguments = arguments_of(spec).unwrap_or_default();
    let mut doc_flags = Vec::new();
    doc_flags.extend(spec.deprecated.map(|_| "deprecated"));
    doc_flags.extend(spec.internal.then_some("syscmd"));

    // The map has four fixed fields, and one more for each `true` here. `deprecated` appears twice,
    // because it adds `deprecated_since` and `replaced_by`.
    let has_optional_field = [
        row.module.is_some(),
        !doc_flags.is_empty(),
        spec.deprecated.is_some(),
        spec.deprecated.is_some(),
        !spec.history.is_empty(),
        !arguments.is_empty(),
        !row.subcommands.is_empty(),
    ];
    reply.bulk(row.full_name.as_bytes());
    reply.map(
        4 + has_optional_field
            .iter()
            .filter(|is_present| **is_present)
            .count(),
    );
    field(reply, "summary", spec.summary);
    field(reply, "since", spec.since);
    field(reply, "group", spec.group.name());
    field(reply, "complexity", spec.cost);

    if let Some(module) = row.module {
        field(reply, "module", module.name);
    }
    if !doc_flags.is_empty() {
        write_set(reply.field("doc_flags"), &doc_flags);
    }
    if let Some((since, instead)) = spec.deprecated {
        field(reply, "deprecated_since", since);
        field(reply, "replaced_by", instead);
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

fn field(reply: &mut Reply<'_>, name: &str, value: &str) {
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

    let has_optional_field = [
        is_leaf,
        argument.key_spec.is_some(),
        argument.token.is_some(),
        !flags.is_empty(),
        !argument.arguments.is_empty(),
    ];
    reply.map(
        2 + has_optional_field
            .iter()
            .filter(|is_present| **is_present)
            .count(),
    );
    field(reply, "name", &argument.name);
    field(reply, "type", argument.kind.name());

    if is_leaf {
        field(reply, "display_text", &argument.name);
    }
    if let Some(index) = argument.key_spec {
        reply.field("key_spec_index").count(index);
    }
    if let Some(token) = &argument.token {
        field(reply, "token", token);
    }
    if !flags.is_empty() {
        write_set(reply.field("flags"), &flags);
    }
    if !argument.arguments.is_empty() {
        write_arguments(reply.field("arguments"), &argument.arguments);
    }
}

const MARKDOWN_HEAD: &str = "\
# Commands

Generated by `cargo x docs` from the table in `engine/commands/src`.

*Since* is the Redis version that introduced the command, *cost* its time complexity.
";

/// The text of docs/commands.md: a section per group, a line per command.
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

/// The row of a command in the table of docs/commands.md.
fn markdown_line(row: &Row) -> String {
    let spec = row.spec;
    let call = format!(
        "{} {}",
        row.full_name.to_uppercase().replace('|', " "),
        spec.syntax
    );
    let instead = spec.deprecated.map_or(String::new(), |(since, instead)| {
        format!(" Deprecated since {since}; instead: {instead}.")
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
