//! Changes definitions, aliases, synonyms and dictionaries on all shards.
//!
//! The coordinator first copies what the command names to shards that lack it. Then it makes the change itself, which
//! checks the words and the user's rights, and then it has the others make it. Each shard propagates its own change.

use super::super::common::{self, SINCE};
use super::super::define;
use super::super::turns::{Stop, Turn};
use super::exchange::{BAD_ANSWER, aside, reachable};
use super::lookup::Lookup;
use super::part::{INTERNAL, refuse_all_but_nodes};
use crate::catalog::SharedIndex;
use dovetail_base::Micros;
use dovetail_context::module::{self, shards};
use dovetail_context::rows::GROW;
use dovetail_context::{CmdError, CommandId, Ctx, Flags, Group, Outcome, Spec};
use dovetail_resp::{Args, OwnedArgs, ReplyBuf, Value, ValueReader};

/// The rows of the commands. There are two, because only a change that adds something is refused when memory is full.
pub(in super::super) const SPECS: &[Spec] =
    &[row("ft._shardadd", GROW), row("ft._sharddel", Flags::WRITE)];

const fn row(name: &'static str, flags: Flags) -> Spec {
    Spec::new(name, -3, change_here)
        .of(Group::Search, SINCE, "That of the command")
        .flags(flags)
        .categories(INTERNAL)
        .doc(
            "command name [argument ...]",
            "Internal: changes a definition of search on one node of a cluster.",
        )
}

/// Runs the command that the words name, on this shard alone.
fn change_here(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    refuse_all_but_nodes(ctx)?;
    let words = OwnedArgs::from_words(&args.iter_from(1).collect::<Vec<_>>());
    let (commands, outer) = (ctx.commands, ctx.command);
    let inner = commands.find_full(args.get(1)).filter(|&it| {
        commands.row(it).spec.accepts(&words.args()) && carrier(ctx, it) == ctx.command_name()
    });
    ctx.command = inner.ok_or(CmdError::Syntax)?;
    let outcome = match ctx.user().is_none_or(|it| it.may_run(ctx.command)) {
        true => define::apply(ctx, &words.args()),
        false => Err(CmdError::fixed("NOPERM User may not run this command")),
    };
    ctx.command = outer;
    outcome
}

/// The name of the internal command with which `command` is sent to other shards.
fn carrier(ctx: &Ctx<'_>, command: CommandId) -> &'static str {
    let grows = ctx.commands.row(command).flags.intersects(Flags::DENYOOM);
    SPECS[usize::from(!grows)].name
}

/// The handler of all commands that [`define::apply`] knows.
pub(in super::super) fn change(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let mut change = match ctx.cluster.is_some().then(|| module::resume(ctx)).flatten() {
        Some(change) => change,
        None if super::is_spread(ctx) => Change::begin(ctx, args)?,
        None => return define::apply(ctx, args),
    };
    let turn = change.advance(ctx, args);
    turn.or_else(|stop| stop.outcome(ctx, change))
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
    fn begin(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Result<Self, CmdError> {
        if !reachable(ctx)?.iter().any(|it| it.is_myself) {
            return Err(CmdError::fixed(
                "ERR this node has no slots; send changes of indexes to a primary that has some",
            ));
        }
        let command = ctx.command_name();
        let removes = command.contains("drop") || command.contains("aliasdel");
        let names = match command {
            _ if command.contains("dict") => 0,
            _ if command.contains("alias") => args.len() - 1,
            _ => 1,
        };
        let names = args.iter_from(1).take(names);
        Ok(Self {
            lookups: names.map(|it| Lookup::on_shards(it, !removes)).collect(),
            index: None,
            own: None,
        })
    }

    fn advance(&mut self, ctx: &mut Ctx<'_>, args: &Args<'_>) -> Turn {
        if let Some(own) = self.own.take() {
            return Ok(conclude(ctx, own)?);
        }
        while let Some(lookup) = self.lookups.last_mut() {
            self.index = lookup.advance(ctx)?;
            self.lookups.pop();
        }
        let others = reachable(ctx)?.into_iter().filter(|it| !it.is_myself);
        let (mut reply, changes) = (ReplyBuf::new(), ctx.keyspace.change_count());
        let own = match aside(ctx, &mut reply, |ctx| define::apply(ctx, args)) {
            // `apply` has asked for the next slice already.
            Ok(()) if reply.is_empty() => return Err(Stop::Waits),
            Ok(()) => {
                let mut reader = ValueReader::new(usize::MAX);
                reader.push(&reply.to_vec());
                reader.pull().ok().flatten().ok_or(BAD_ANSWER)?
            }
            Err(error) => Value::Error(error.line().into_owned()),
        };
        let has_changed = ctx.keyspace.change_count() != changes;
        if !has_changed && !self.may_be_repeated(ctx) {
            return Ok(write(ctx, own)?);
        }
        self.own = Some(own);
        let head = [carrier(ctx, ctx.command), ctx.command_name()].map(str::as_bytes);
        let words = head.into_iter().chain(args.iter_from(1));
        let words: Vec<_> = words.map(Vec::from).collect();
        let requests = others.map(|it| (it.id, words.clone())).collect();
        shards::ask(ctx, requests, Micros(0));
        Err(Stop::Waits)
    }

    /// Whether to send a command to the other shards although it has changed nothing here, because they may have missed
    /// it earlier. Commands that add an index or an alias need not be sent: the lookup has copied these. The command
    /// may have ended here before it checked the user's rights, so they are checked now.
    fn may_be_repeated(&self, ctx: &Ctx<'_>) -> bool {
        let is = |kind| ctx.command_name().contains(kind);
        let may_use = |index: &SharedIndex| {
            common::check_rights(ctx, index.borrow().schema(), is("drop")).is_ok()
        };
        is("dict")
            || (is("alter") || is("drop") || is("aliasdel"))
                && self.index.as_ref().is_some_and(may_use)
    }
}

/// Replies when all shards have answered. The command succeeds if one shard has made the change, and each other one has
/// made it too or had it before. `best` begins as the answer of this node.
fn conclude(ctx: &mut Ctx<'_>, mut best: Value) -> Outcome {
    let own = best.clone();
    for (id, answer) in shards::take_answers(ctx) {
        let why = match (answer, &best) {
            (Ok(answer), _) if answer == own => continue,
            (Ok(Value::Error(line)), _) if define::says_unchanged(&line) => continue,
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
