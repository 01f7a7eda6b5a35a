//! COMMAND: descriptions of all commands, for clients and their libraries.

use crate::rows::{ANY_STATE, UNORDERED, help};
use dovetail_base::glob::{self, CaseFold};
use dovetail_context::keys::{KeyWord, keys_of, legacy_range, resolved_flags};
use dovetail_context::options::is;
use dovetail_context::spec::{Begin, Categories, Find, Handler};
use dovetail_context::table::Row;
use dovetail_context::{
    CmdError, CommandId, CommandTable, Ctx, Flags, Group, KeyFlags, Keys, Outcome, Spec, docs,
};
use dovetail_resp::{Args, OwnedArgs, Reply};

const PER_ARGUMENT: &str = "O(N) where N is the number of arguments";
const PER_COMMAND: &str = "O(N) where N is the number of commands";

const fn sub(name: &'static str, arity: i16, run: Handler, cost: &'static str) -> Spec {
    Spec::new(name, arity, run)
        .of(Group::Server, "7.0.0", cost)
        .flags(ANY_STATE)
        .categories(Categories::CONNECTION)
}

pub(crate) const SPECS: &[Spec] = &[Spec::new("command", -1, command)
    .of(Group::Server, "2.8.13", PER_COMMAND)
    .flags(ANY_STATE)
    .categories(Categories::CONNECTION)
    .tips(UNORDERED)
    .doc("", "Describes all commands.")
    .subcommands(&[
        sub("count", 2, count, "O(1)")
            .of(Group::Server, "2.8.13", "O(1)")
            .doc("", "Counts the commands."),
        sub("docs", -2, command_docs, PER_COMMAND)
            .tips(UNORDERED)
            .doc(
                "[command-name [command-name ...]]",
                "Returns the documentation of commands.",
            ),
        sub("getkeys", -3, getkeys, PER_ARGUMENT)
            .of(Group::Server, "2.8.13", PER_ARGUMENT)
            .doc(
                "command [arg [arg ...]]",
                "Returns the arguments of a request that are keys.",
            ),
        sub("getkeysandflags", -3, getkeysandflags, PER_ARGUMENT).doc(
            "command [arg [arg ...]]",
            "Returns the arguments of a request that are keys, and how they are used.",
        ),
        help(Group::Server, "5.0.0").categories(Categories::CONNECTION),
        sub("info", -2, info, PER_COMMAND)
            .of(Group::Server, "2.8.13", PER_COMMAND)
            .tips(UNORDERED)
            .history(&[("7.0.0", "All commands without a name.")])
            .doc("[command-name [command-name ...]]", "Describes commands."),
        sub("list", -2, list, PER_COMMAND).tips(UNORDERED).doc(
            "[FILTERBY <MODULE module-name | ACLCAT category | PATTERN pattern>]",
            "Lists the names of commands.",
        ),
    ])];

fn command(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    describe_all(ctx);
    Ok(())
}

fn count(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    ctx.reply.count(ctx.commands.top_level().count());
    Ok(())
}

/// Replies: a map from names to documentation; unknown names are left out.
fn command_docs(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let commands = ctx.commands;
    let rows: Vec<CommandId> = if args.len() == 2 {
        commands.top_level().map(|(id, _)| id).collect()
    } else {
        args.iter_from(2)
            .filter_map(|name| commands.find_full(name))
            .collect()
    };
    docs::write_all(&mut ctx.reply, commands, &rows);
    Ok(())
}

fn getkeys(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let request = request(args);
    let (_, keys) = keys(ctx.commands, &request.args())?;
    let words = keys.iter().map(|key| request.args().get(key.index));
    ctx.reply.bulks(words);
    Ok(())
}

fn getkeysandflags(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let request = request(args);
    let request = request.args();
    let (spec, keys) = keys(ctx.commands, &request)?;
    ctx.reply.array(keys.len());
    for key in keys {
        ctx.reply.array(2);
        ctx.reply.bulk(request.get(key.index));
        write_key_flags(&mut ctx.reply, resolved_flags(spec, key.flags, &request));
    }
    Ok(())
}

/// Replies: an array of descriptions, with null for unknown names.
fn info(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if args.len() == 2 {
        describe_all(ctx);
        return Ok(());
    }
    ctx.reply.array(args.len() - 2);
    for name in args.iter_from(2) {
        match ctx.commands.find_full(name) {
            Some(id) => describe(&mut ctx.reply, ctx.commands, id),
            None => ctx.reply.null(),
        }
    }
    Ok(())
}

fn list(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let commands = ctx.commands;
    let wanted: Filter<'_> = match args.len() {
        2 => Box::new(|_| true),
        5 if is(args.get(2), "filterby") => filter(args.get(3), args.get(4))?,
        _ => return Err(CmdError::Syntax),
    };
    let names: Vec<&str> = commands
        .rows()
        .filter(|(_, row)| !row.current_name.is_empty() && wanted(row))
        .map(|(_, row)| &*row.full_name)
        .collect();
    ctx.reply.bulks(names);
    Ok(())
}

/// The FILTERBY option of COMMAND LIST: returns true for the commands to list.
type Filter<'w> = Box<dyn Fn(&Row) -> bool + 'w>;

fn filter<'w>(by: &[u8], what: &'w [u8]) -> Result<Filter<'w>, CmdError> {
    Ok(match by {
        by if is(by, "module") => Box::new(|row| {
            row.module
                .is_some_and(|module| what.eq_ignore_ascii_case(module.name.as_bytes()))
        }),
        by if is(by, "pattern") => {
            Box::new(|row| glob::matches(what, row.full_name.as_bytes(), CaseFold::Insensitive))
        }
        by if is(by, "aclcat") => {
            let mut names = Categories::NAMES.iter();
            let category = names
                .find(|(_, name)| is(what, name))
                .map(|(category, _)| *category);
            Box::new(move |row| {
                category.is_some_and(|category| row.spec.all_categories().intersects(category))
            })
        }
        _ => return Err(CmdError::Syntax),
    })
}

/// Copies the command that COMMAND GETKEYS is asked about: the words from index 2 on.
fn request(args: &Args<'_>) -> OwnedArgs {
    let words: Vec<&[u8]> = args.iter_from(2).collect();
    debug_assert!(!words.is_empty(), "the arity demands a command name");
    OwnedArgs::from_words(&words)
}

/// For COMMAND GETKEYS: returns the specification of the command in `request`, and its key arguments.
fn keys(
    commands: &CommandTable,
    request: &Args<'_>,
) -> Result<(&'static Spec, Vec<KeyWord>), CmdError> {
    let unknown = |_| CmdError::fixed("ERR Invalid command specified");
    let row = commands.row(commands.resolve(request).map_err(unknown)?);
    let spec = row.spec;
    if spec
        .keys
        .iter()
        .all(|keys| keys.flags.intersects(KeyFlags::NOT_KEY))
    {
        return Err(CmdError::fixed("ERR The command has no key arguments"));
    }
    if !spec.accepts(request) {
        return Err(CmdError::fixed(
            "ERR Invalid number of arguments specified for command",
        ));
    }
    let keys = keys_of(spec, request).unwrap_or_default();
    debug_assert!(
        keys.iter().all(|key| key.index < request.len()),
        "a key of {} is no word of the request",
        spec.name
    );
    if keys.is_empty() && !spec.flags.intersects(Flags::NO_MANDATORY_KEYS) {
        return Err(CmdError::fixed(
            "ERR Invalid arguments specified for command",
        ));
    }
    Ok((spec, keys))
}

fn describe_all(ctx: &mut Ctx<'_>) {
    let commands = ctx.commands;
    ctx.reply.array(commands.top_level().count());
    for (id, _) in commands.top_level() {
        describe(&mut ctx.reply, commands, id);
    }
}

/// Writes the ten fields that COMMAND returns for a command.
fn describe(reply: &mut Reply<'_>, commands: &CommandTable, id: CommandId) {
    let row = commands.row(id);
    let spec = row.spec;
    reply.array(10);
    reply.bulk(row.full_name.as_bytes());
    reply.integer(i64::from(spec.arity));
    let flags = row.flags.without(Flags::MAY_REPLICATE).names();
    write_words(reply, flags.chain(row.module.map(|_| "module")), "");
    let (first, last, step) = legacy_range(spec).unwrap_or_default();
    reply.integer(first);
    reply.integer(last);
    reply.integer(step);
    write_words(reply, spec.all_categories().names(), "@");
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

fn write_words<'n>(reply: &mut Reply<'_>, names: impl Iterator<Item = &'n str>, sign: &str) {
    let names: Vec<&str> = names.collect();
    reply.set(names.len());
    for name in names {
        reply.simple(&format!("{sign}{name}"));
    }
}

fn write_key_flags(reply: &mut Reply<'_>, flags: KeyFlags) {
    write_words(reply, flags.names(), "");
}

/// Writes one key specification.
fn describe_keys(reply: &mut Reply<'_>, keys: &Keys) {
    reply.map(if keys.notes.is_empty() { 3 } else { 4 });
    if !keys.notes.is_empty() {
        reply.field("notes").bulk(keys.notes.as_bytes());
    }
    reply.bulk(b"flags");
    write_key_flags(reply, keys.flags);
    reply.bulk(b"begin_search");
    match keys.begin {
        Begin::Index(index) => write_method(reply, "index", &[("index", i64::from(index))]),
        Begin::Keyword(word, from) => {
            head_of_method(reply, "keyword", 2);
            reply.field("keyword").bulk(word.as_bytes());
            reply.field("startfrom").integer(i64::from(from));
        }
        Begin::HiddenKeyword(..) | Begin::Unknown => write_method(reply, "unknown", &[]),
    }
    reply.bulk(b"find_keys");
    let is_untold = matches!(keys.begin, Begin::HiddenKeyword(..));
    match keys.find {
        _ if is_untold => write_method(reply, "unknown", &[]),
        Find::Range { last, step, limit } => {
            let range = [
                ("lastkey", last.into()),
                ("keystep", step.into()),
                ("limit", limit.into()),
            ];
            write_method(reply, "range", &range);
        }
        Find::KeyNum { count, first, step } => {
            let numbers = [
                ("keynumidx", count.into()),
                ("firstkey", first.into()),
                ("keystep", step.into()),
            ];
            write_method(reply, "keynum", &numbers);
        }
        Find::Unknown => write_method(reply, "unknown", &[]),
    }
}

fn head_of_method(reply: &mut Reply<'_>, kind: &str, fields: usize) {
    reply.map(2);
    reply.field("type").bulk(kind.as_bytes());
    reply.field("spec").map(fields);
}

fn write_method(reply: &mut Reply<'_>, kind: &str, fields: &[(&str, i64)]) {
    head_of_method(reply, kind, fields.len());
    for (name, value) in fields {
        reply.field(name).integer(*value);
    }
}
