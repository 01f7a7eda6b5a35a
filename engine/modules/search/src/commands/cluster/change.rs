//! Changes definitions, aliases, synonyms and dictionaries on all shards.
//!
//! The coordinator first copies what the command names to shards that lack it. Then it makes the change itself, which
//! checks the arguments and the user's ACL rules, and then it has the others make it. Each shard checks the user's ACL
//! rules against its own definitions, and propagates its own change.

use super::super::common::SINCE;
use super::super::define;
use super::lookup::{Lookup, Repair};
use crate::catalog::{Catalog, SharedIndex};
use crate::schema::Schema;
use dovetail_base::{DbIndex, Micros};
use dovetail_command::module::resumable::{SliceResult, Stop};
use dovetail_command::module::shards::{
    self, BAD_ANSWER, INTERNAL, aside, is_error, on_behalf, reachable, run_for_node,
};
use dovetail_command::module::{self, state};
use dovetail_command::rows::GROW;
use dovetail_command::{CmdError, CommandId, Ctx, Flags, Group, Options, Outcome, Spec};
use dovetail_resp::{Args, ReplyBuf, Value, ValueReader};

/// The rows of the commands. There are two, because only a change that adds something is refused when memory is full.
pub(in super::super) const SPECS: &[Spec] =
    &[row("ft._shardadd", GROW), row("ft._sharddel", Flags::WRITE)];

const fn row(name: &'static str, flags: Flags) -> Spec {
    Spec::new(name, -3, |ctx, args| run_for_node(ctx, args, change_here))
        .of(Group::Search, SINCE, "That of the command")
        .flags(flags)
        .categories(INTERNAL)
        .doc(
            "[FOR rules] command name [argument ...]",
            "Internal: changes a definition of search on one node of a cluster.",
        )
}

/// Runs the command whose name is the argument at `first`, on this shard alone.
fn change_here(ctx: &mut Ctx<'_>, args: &Args<'_>, first: usize) -> Outcome {
    let args = &args.nested(first).ok_or(CmdError::Syntax)?;
    let commands = ctx.commands;
    let outer = ctx.command;
    let inner = commands.find_full(args.get(0)).filter(|&command| {
        commands.row(command).spec.accepts(args) && carrier(ctx, command) == ctx.command_name()
    });

    ctx.command = inner.ok_or(CmdError::Syntax)?;
    let outcome = if ctx.user().is_none_or(|user| user.may_run(ctx.command)) {
        refuse_rival(ctx, args).and_then(|()| define::apply(ctx, args))
    } else {
        Err(CmdError::fixed("NOPERM User may not run this command"))
    };
    ctx.command = outer;
    outcome
}

/// Refuses to create an index if another definition has got its name meanwhile. The usual error would tell the
/// coordinator that this shard has made the change before.
fn refuse_rival(ctx: &Ctx<'_>, args: &Args<'_>) -> Outcome {
    let catalog = state::<Catalog>(ctx);
    let catalog = catalog.borrow();
    let name = args.get(1);
    let is_taken = ctx.command_name().contains("create") && catalog.has_index(name);
    if !is_taken {
        return Ok(());
    }
    let Some(index) = catalog.resolve(name) else {
        return Ok(());
    };

    let schema = Schema::parse(name, &mut Options::from(args, 2), &catalog.members);
    let checksum = schema.map_err(CmdError::text)?.checksum(&catalog.members);
    if checksum != catalog.checksum_of(&index.borrow()) {
        return Err(CmdError::fixed(
            "ERR it has another definition under this name; drop the index first",
        ));
    }
    Ok(())
}

/// The name of the internal command with which `command` is sent to other shards.
fn carrier(ctx: &Ctx<'_>, command: CommandId) -> &'static str {
    let grows = ctx.commands.row(command).flags.intersects(Flags::DENYOOM);
    let (add, delete) = (&SPECS[0], &SPECS[1]);
    if grows {
        add.info.name
    } else {
        delete.info.name
    }
}

/// The handler of all commands that [`define::apply`] knows.
pub(in super::super) fn change(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let mut change = match ctx
        .server
        .is_cluster_node()
        .then(|| module::resume(ctx))
        .flatten()
    {
        Some(change) => change,
        None if shards::is_spread(ctx) => Change::begin(ctx, args)?,
        None => return define::apply(ctx, args),
    };
    let result = change.advance(ctx, args);
    result.or_else(|stop| stop.outcome(ctx, change))
}

/// A change that has begun.
struct Change {
    /// One for each index or alias that the command names. They run from the last to the first.
    lookups: Vec<Lookup>,
    /// The index that the first name stands for, on any shard.
    index: Option<SharedIndex>,
    /// This node's own reply to the command, kept while it waits for the other shards. `None` until they are asked.
    own: Option<Value>,
}

impl Change {
    /// Prepares the lookups of the indexes and aliases that the command names.
    fn begin(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Result<Self, CmdError> {
        if !reachable(ctx)?.iter().any(|shard| shard.is_myself) {
            return Err(CmdError::fixed(
                "ERR this node has no slots; send changes of indexes to a primary that has some",
            ));
        }

        let command = ctx.command_name();
        let removes = command.contains("drop") || command.contains("aliasdel");
        let name_count = match command {
            _ if command.contains("dict") => 0,
            _ if command.contains("alias") => args.len() - 1,
            _ => 1,
        };
        let repair = if removes {
            Repair::Nothing
        } else {
            Repair::CopyDefinition
        };
        let names = args.iter_from(1).take(name_count);
        Ok(Self {
            lookups: names.map(|name| Lookup::on_shards(name, repair)).collect(),
            index: None,
            own: None,
        })
    }

    /// Finishes the lookups, makes the change on this shard, and sends it to the others. When they
    /// have answered, the next call replies.
    fn advance(&mut self, ctx: &mut Ctx<'_>, args: &Args<'_>) -> SliceResult {
        // `own` is this node's reply. It is set only once the other shards have been asked.
        if let Some(own) = self.own.take() {
            return Ok(conclude(ctx, own)?);
        }

        while let Some(lookup) = self.lookups.last_mut() {
            self.index = lookup.advance(ctx)?;
            self.lookups.pop();
        }

        let others = reachable(ctx)?.into_iter().filter(|shard| !shard.is_myself);
        let subject = self.subject(ctx, args);
        let mut reply = ReplyBuf::new();
        let changes = ctx.keyspace.change_count();
        // Apply the change here, but capture its reply: the client's depends on all shards.
        let own = match aside(ctx, &mut reply, |ctx| define::apply(ctx, args)) {
            Err(CmdError::Waits) => return Err(Stop::Waits),
            Ok(()) => {
                let mut reader = ValueReader::new(usize::MAX);
                reader.push(&reply.to_vec());
                reader.pull().ok().flatten().ok_or(BAD_ANSWER)?
            }
            Err(error) => Value::Error(error.line().into_owned()),
        };

        let has_changed = ctx.keyspace.change_count() != changes;
        // If nothing has changed here, the others are asked only if they may have missed this
        // command earlier, and never after an ACL refusal.
        if !has_changed && (is_error(&own, "NOPERM") || !self.may_be_repeated(ctx)) {
            return Ok(write(ctx, own)?);
        }

        self.own = Some(own);
        // Wrap the command in an internal one that carries the client's ACL rules. Indexes exist
        // only in database 0.
        let mut argv = on_behalf(ctx, carrier(ctx, ctx.command), DbIndex(0));
        argv.extend([ctx.command_name().into(), subject]);
        argv.extend(args.iter_from(2).map(Vec::from));
        let requests = others.map(|shard| (shard.id, argv.clone())).collect();
        // The request runs again as soon as all have answered, with no further delay.
        Err(shards::ask(ctx, requests, Micros(0)).into())
    }

    /// The first argument for the other shards. An index gets its real name: on a shard, an alias may lead to another one.
    fn subject(&self, ctx: &Ctx<'_>, args: &Args<'_>) -> Vec<u8> {
        let is = |kind| ctx.command_name().contains(kind);
        let own = state::<Catalog>(ctx).borrow().resolve(args.get(1));
        match own.as_ref().or(self.index.as_ref()) {
            Some(index) if is("alter") || is("drop") || is("synupdate") => {
                index.borrow().schema().name.clone()
            }
            _ => args.get(1).to_vec(),
        }
    }

    /// Whether to send a command to the other shards although it has changed nothing here, because they may have missed
    /// it earlier. Commands that add an index or an alias need not be sent: the lookup has copied these.
    fn may_be_repeated(&self, ctx: &Ctx<'_>) -> bool {
        let is = |kind| ctx.command_name().contains(kind);
        is("dict") || (is("alter") || is("drop") || is("aliasdel")) && self.index.is_some()
    }
}

/// Replies when all shards have answered. The command succeeds if one shard has made the change, and each other one has
/// made it too or had it before. `best` begins as the answer of this node.
fn conclude(ctx: &mut Ctx<'_>, mut best: Value) -> Outcome {
    let own = best.clone();
    for (id, answer) in shards::take_answers(ctx) {
        let why = match (answer, &best) {
            (Ok(answer), _) if answer == own => continue,
            (Ok(Value::Error(line)), _) if define::AlreadyApplied::from_reply(&line).is_some() => {
                continue;
            }
            (Ok(Value::Error(line)), _) => String::from_utf8_lossy(&line).into_owned(),
            (Ok(Value::Integer(count)), Value::Integer(most)) if count < *most => continue,
            (Ok(answer), _) => {
                best = answer;
                continue;
            }
            (Err(why), _) => why,
        };
        return Err(CmdError::text(format!(
            "ERR the shard {id} has not confirmed the change; repeat the command to complete it: {why}"
        )));
    }
    write(ctx, best)
}

/// Replies as a shard has answered.
fn write(ctx: &mut Ctx<'_>, answer: Value) -> Outcome {
    match answer {
        Value::Error(line) => return Err(CmdError::Bytes(line.into())),
        Value::Integer(count) => ctx.reply.integer(count),
        _ => ctx.reply.ok(),
    }
    Ok(())
}
