//! COMMAND: descriptions of all commands, for clients and their libraries.

use super::row;
use crate::ctx::{ServerCtx, ServerHandler, ServerSpec, help};
use dovetail_base::glob::{self, CaseFold};
use dovetail_command::keys::{KeyArg, keys_of, legacy_range, resolved_flags};
use dovetail_command::options::{choice, is};
use dovetail_command::rows::{ANY_STATE, UNORDERED};
use dovetail_command::spec::{Begin, Categories, Find};
use dovetail_command::table::Row;
use dovetail_command::{
    CmdError, CommandId, CommandInfo, CommandTable, Flags, Group, Keys, Outcome, docs, refuse,
};
use dovetail_resp::{Args, OwnedArgs, Protocol, Reply, ReplyBuf};

const PER_ARGUMENT: &str = "O(N) where N is the number of arguments";
const PER_COMMAND: &str = "O(N) where N is the number of commands";

const fn sub(name: &'static str, arity: i16, cost: &'static str, run: ServerHandler) -> ServerSpec {
    row(name, arity, "7.0.0", ANY_STATE, run)
        .cost(cost)
        .categories(Categories::CONNECTION)
}

pub(crate) const SPECS: &[ServerSpec] = &[row("command", -1, "2.8.13", ANY_STATE, info)
    .cost(PER_COMMAND)
    .categories(Categories::CONNECTION)
    .tips(UNORDERED)
    .doc("", "Describes all commands.")
    .subcommands(&[
        sub("count", 2, "O(1)", count)
            .since("2.8.13")
            .doc("", "Counts the commands."),
        sub("docs", -2, PER_COMMAND, command_docs)
            .tips(UNORDERED)
            .doc(
                "[command-name [command-name ...]]",
                "Returns the documentation of commands.",
            ),
        sub("getkeys", -3, PER_ARGUMENT, getkeys)
            .since("2.8.13")
            .doc(
                "command [arg [arg ...]]",
                "Returns the arguments of a request that are keys.",
            ),
        sub("getkeysandflags", -3, PER_ARGUMENT, getkeysandflags).doc(
            "command [arg [arg ...]]",
            "Returns the arguments of a request that are keys, and how they are used.",
        ),
        help(Group::Server, "5.0.0").categories(Categories::CONNECTION),
        sub("info", -2, PER_COMMAND, info)
            .since("2.8.13")
            .tips(UNORDERED)
            .history(&[("7.0.0", "All commands without a name.")])
            .doc("[command-name [command-name ...]]", "Describes commands."),
        sub("list", -2, PER_COMMAND, list).tips(UNORDERED).doc(
            "[FILTERBY <MODULE module-name | ACLCAT category | PATTERN pattern>]",
            "Lists the names of commands.",
        ),
    ])];

fn count(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    ctx.reply.count(ctx.commands.top_level().count());
    Ok(())
}

/// Replies: a map from names to documentation; unknown names are left out.
fn command_docs(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let commands = ctx.commands;
    let rows: Vec<CommandId> = if args.len() == 2 {
        commands.top_level().map(|(id, _)| id).collect()
    } else {
        let find = |name| commands.find_full(name);
        args.iter_from(2).filter_map(find).collect()
    };
    check_budget_for_descriptions(ctx, args, &rows)?;
    docs::write_all(&mut ctx.reply, commands, &rows);
    Ok(())
}

/// Checks that the command may describe `rows` with their subcommands. It may always describe as many as the table has.
fn check_budget_for_descriptions(
    ctx: &ServerCtx<'_>,
    args: &Args<'_>,
    rows: &[CommandId],
) -> Outcome {
    /// The steps for the description or the documentation of one command.
    const ROW_STEPS: usize = 500;
    let with_subcommands = |id: &CommandId| 1 + ctx.commands.row(*id).subcommands.len();
    let described: usize = rows.iter().map(with_subcommands).sum();
    let repeated = described.saturating_sub(ctx.commands.rows().count());
    ctx.check_budget(args, (repeated * ROW_STEPS) as u64, 0)
}

fn getkeys(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let request = request(args);
    let (_, keys) = keys(ctx.commands, &request.args())?;
    let key_names = keys.iter().map(|key| request.args().get(key.index));
    ctx.reply.bulks(key_names);
    Ok(())
}

fn getkeysandflags(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let request = request(args);
    let request = request.args();
    let (spec, keys) = keys(ctx.commands, &request)?;
    ctx.reply.array(keys.len());
    for key in keys {
        ctx.reply.array(2);
        ctx.reply.bulk(request.get(key.index));
        let flags = resolved_flags(spec, key.flags, &request);
        write_names(&mut ctx.reply, names(flags));
    }
    Ok(())
}

/// Runs COMMAND and COMMAND INFO. Replies with an array of descriptions, with null for unknown
/// names. Without names, it describes all commands.
fn info(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    if args.len() <= 2 {
        let (commands, protocol) = (ctx.commands, ctx.reply.protocol);
        let all = commands.description(protocol, || describe_all(commands, protocol));
        ctx.reply.raw(all);
        return Ok(());
    }

    let found: Vec<_> = args
        .iter_from(2)
        .map(|name| ctx.commands.find_full(name))
        .collect();
    // A request may repeat names, so check that the descriptions fit into its work budget.
    let existing: Vec<_> = found.iter().flatten().copied().collect();
    check_budget_for_descriptions(ctx, args, &existing)?;

    ctx.reply.array(found.len());
    for id in found {
        match id {
            Some(id) => describe(&mut ctx.reply, ctx.commands, id),
            None => ctx.reply.null(),
        }
    }
    Ok(())
}

fn describe_all(commands: &CommandTable, protocol: Protocol) -> Vec<u8> {
    let buf = &mut ReplyBuf::new();
    let mut reply = Reply { buf, protocol };
    reply.array(commands.top_level().count());
    for (id, _) in commands.top_level() {
        describe(&mut reply, commands, id);
    }
    buf.to_vec()
}

/// COMMAND LIST [FILTERBY MODULE name | ACLCAT category | PATTERN pattern]: lists command names.
fn list(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let filter_value = args.try_get(4).unwrap_or_default();
    let is_wanted: Filter = match args.len() {
        2 => |_, _| true,
        5 if is(args.get(2), "filterby") => choice(args.get(3), FILTERS).ok_or(CmdError::Syntax)?,
        _ => return Err(CmdError::Syntax),
    };

    // The names of commands are short, so a pattern is read a few times for each.
    let row_count = ctx.commands.rows().count();
    ctx.check_budget(args, (row_count * filter_value.len()) as u64 * 4, 0)?;

    let rows = ctx.commands.rows().map(|(_, row)| row);
    let rows = rows.filter(|row| !row.current_name.is_empty() && is_wanted(row, filter_value));
    let names: Vec<&str> = rows.map(|row| &*row.full_name).collect();
    ctx.reply.bulks(names);
    Ok(())
}

/// Whether COMMAND LIST shows a command, given the value of the option FILTERBY.
type Filter = fn(&Row, &[u8]) -> bool;

const FILTERS: &[(&str, Filter)] = &[
    ("module", |row, name| {
        row.module.is_some_and(|module| is(name, module.name))
    }),
    ("pattern", |row, pattern| {
        glob::matches(pattern, row.full_name.as_bytes(), CaseFold::Insensitive)
    }),
    ("aclcat", |row, name| {
        row.spec
            .all_categories()
            .iter_names()
            .any(|(category, _)| is(name, category))
    }),
];

/// Copies the command that COMMAND GETKEYS is asked about: the arguments from index 2 on.
fn request(args: &Args<'_>) -> OwnedArgs {
    let argv: Vec<&[u8]> = args.iter_from(2).collect();
    debug_assert!(!argv.is_empty(), "the arity demands a command name");
    OwnedArgs::from_argv(&argv)
}

/// For COMMAND GETKEYS: returns the specification of the command in `request`, and its key arguments.
fn keys(
    commands: &CommandTable,
    request: &Args<'_>,
) -> Result<(&'static CommandInfo, Vec<KeyArg>), CmdError> {
    let unknown = |_| CmdError::fixed("ERR Invalid command specified");
    let row = commands.row(commands.resolve(request).map_err(unknown)?);
    let spec = row.spec;

    if !spec.keys.iter().any(Keys::are_real) {
        return refuse("ERR The command has no key arguments");
    }
    if !spec.accepts(request) {
        return refuse("ERR Invalid number of arguments specified for command");
    }

    let keys = keys_of(spec, request).unwrap_or_default();
    debug_assert!(
        keys.iter().all(|key| key.index < request.len()),
        "a key of {} is no word of the request",
        spec.name
    );
    if keys.is_empty() && !spec.flags.intersects(Flags::NO_MANDATORY_KEYS) {
        return refuse("ERR Invalid arguments specified for command");
    }
    Ok((spec, keys))
}

/// Writes the ten fields that COMMAND returns for a command.
fn describe(reply: &mut Reply<'_>, commands: &CommandTable, id: CommandId) {
    let row = commands.row(id);
    let spec = row.spec;

    reply.array(10);
    reply.bulk(row.full_name.as_bytes());
    reply.integer(i64::from(spec.arity));
    let flags = names(row.flags.difference(Flags::MAY_REPLICATE));
    write_names(reply, flags.chain(row.module.map(|_| "module")));

    // The first key, the last key and the step; all 0 if no key has a fixed position.
    let (first, last, step) = legacy_range(spec).unwrap_or_default();
    reply.integer(first);
    reply.integer(last);
    reply.integer(step);

    write_prefixed_names(reply, "@", names(spec.all_categories()));
    reply.set(spec.tips.len());
    for tip in spec.tips {
        reply.bulk(tip.as_bytes());
    }
    reply.set(spec.keys.len());
    for keys in spec.keys {
        describe_keys(reply, keys);
    }

    match row.subcommands.len() {
        0 => reply.set(0),
        several => reply.array(several),
    }
    for sub in &row.subcommands {
        describe(reply, commands, *sub);
    }
}

/// Writes `names` as a set of simple strings.
fn write_names<'n>(reply: &mut Reply<'_>, names: impl Iterator<Item = &'n str>) {
    write_prefixed_names(reply, "", names);
}

fn write_prefixed_names<'n>(
    reply: &mut Reply<'_>,
    prefix: &str,
    names: impl Iterator<Item = &'n str>,
) {
    let names: Vec<&str> = names.collect();
    reply.set(names.len());
    for name in names {
        reply.simple(&format!("{prefix}{name}"));
    }
}

/// Writes one key specification: its flags, where the search for keys begins, and how it goes on.
fn describe_keys(reply: &mut Reply<'_>, keys: &Keys) {
    reply.map(if keys.notes.is_empty() { 3 } else { 4 });
    if !keys.notes.is_empty() {
        reply.field("notes").bulk(keys.notes.as_bytes());
    }
    write_names(reply.field("flags"), names(keys.flags));

    reply.bulk(b"begin_search");
    match keys.begin {
        Begin::Index(index) => write_search_method(reply, "index", &[("index", index.into())]),
        Begin::Keyword(keyword, from) => {
            write_search_method_header(reply, "keyword", 2);
            reply.field("keyword").bulk(keyword.as_bytes());
            reply.field("startfrom").integer(i64::from(from));
        }
        Begin::HiddenKeyword(..) | Begin::Unknown => write_search_method(reply, "unknown", &[]),
    }

    reply.bulk(b"find_keys");
    let is_hidden = matches!(keys.begin, Begin::HiddenKeyword(..));
    match keys.find {
        _ if is_hidden => write_search_method(reply, "unknown", &[]),
        Find::Range { last, step, limit } => {
            let fields = [
                ("lastkey", last.into()),
                ("keystep", step.into()),
                ("limit", limit.into()),
            ];
            write_search_method(reply, "range", &fields);
        }
        Find::KeyNum { count, first, step } => {
            let fields = [
                ("keynumidx", count.into()),
                ("firstkey", first.into()),
                ("keystep", step.into()),
            ];
            write_search_method(reply, "keynum", &fields);
        }
        Find::Unknown => write_search_method(reply, "unknown", &[]),
    }
}

/// The names of the flags that are set, in the order of their declaration.
fn names(flags: impl bitflags::Flags) -> impl Iterator<Item = &'static str> {
    flags.iter_names().map(|(name, _)| name)
}

fn write_search_method_header(reply: &mut Reply<'_>, kind: &str, field_count: usize) {
    reply.map(2);
    reply.field("type").bulk(kind.as_bytes());
    reply.field("spec").map(field_count);
}

/// Writes the value of `begin_search` or `find_keys`: its type `kind`, and its parameters, which are all numbers.
fn write_search_method(reply: &mut Reply<'_>, kind: &str, fields: &[(&str, i64)]) {
    write_search_method_header(reply, kind, fields.len());
    for (name, number) in fields {
        reply.field(name).integer(*number);
    }
}
