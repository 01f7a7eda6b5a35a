//! An exchange about an index, for a client that may use it.

use super::super::common::{check_use, no_such_index};
use super::lookup::{Lookup, Repair};
use super::part::{self, NO_INDEX, OTHER_INDEX, needs_index, set_subject};
use crate::catalog::{Catalog, SharedIndex};
use dovetail_base::Micros;
use dovetail_command::module::resumable::{SliceResult, Stop};
use dovetail_command::module::shards::{
    self, Answers, BAD_ANSWER, Exchange, NodeId, RETRY, is_error, without_errors,
};
use dovetail_command::module::{self, state};
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_resp::{Args, Reply, Value};
use std::collections::BTreeSet;

/// How long a query waits for a change of the definition that has not reached all shards yet.
const PATIENCE: Micros = Micros::from_secs(1);

/// The part of each shard in one query.
pub(in super::super) struct Round {
    exchange: Exchange,
    /// The name or alias that the client has given.
    name: Vec<u8>,
    /// Runs before the exchange, and again if a shard lacks the index.
    lookup: Option<Lookup>,
    has_copied: bool,
    /// When the query stops waiting for equal definitions, once it has met different ones.
    deadline: Option<Micros>,
    index: Option<SharedIndex>,
    missing: CmdError,
}

impl Round {
    /// A round with `only` these shards, or with all. The `argv` are a subcommand of `FT._SHARD`, a name, and
    /// arguments.
    pub(in super::super) fn new(argv: Vec<Vec<u8>>, only: Option<Vec<NodeId>>) -> Self {
        Self {
            lookup: needs_index(&argv[0]).then(|| Lookup::new(&argv[1])),
            name: argv[1].clone(),
            has_copied: false,
            deadline: None,
            index: None,
            missing: no_such_index(&argv[1]),
            exchange: part::exchange(argv).only(only),
        }
    }

    /// Continues until all shards have answered. Fails if any shard answers with an error.
    pub(in super::super) fn advance(&mut self, ctx: &mut Ctx<'_>) -> SliceResult<Answers> {
        loop {
            if let Some(lookup) = &mut self.lookup {
                let index = lookup.advance(ctx)?.ok_or_else(|| self.missing.clone())?;
                let checksum = state::<Catalog>(ctx).borrow().checksum_of(&index.borrow());
                // The shards get the real name: on a shard, an alias may lead to another index.
                set_subject(&mut self.exchange, &index.borrow().schema().name, checksum);
                self.lookup = None;
                self.index = Some(index);
            }

            let answers = self.exchange.advance(ctx)?;
            if let Some(index) = &self.index {
                // The rules of the user may have changed while the shards have worked.
                check_use(ctx, index.borrow().schema())?;
            }
            if let Some((shard, _)) = answers
                .iter()
                .find(|(_, answer)| is_error(answer, OTHER_INDEX))
            {
                return Err(self.await_equal_definitions(ctx, *shard));
            }
            if !answers.iter().any(|(_, answer)| is_error(answer, NO_INDEX)) {
                return Ok(without_errors(answers)?);
            }

            // A shard lacks the index. Copy the definition to it and ask again, but only once.
            if self.has_copied {
                return Err(self.missing.clone().into());
            }
            self.has_copied = true;
            self.lookup = Some(Lookup::on_shards(&self.name, Repair::CopyDefinition));
        }
    }

    /// Asks again soon, or fails, because `shard` has another definition.
    fn await_equal_definitions(&mut self, ctx: &mut Ctx<'_>, shard: NodeId) -> Stop {
        let now = ctx.now.monotonic;
        if now >= *self.deadline.get_or_insert(now.plus(PATIENCE)) {
            return Stop::from(format!(
                "ERR the shard {shard} has another definition of this index; repeat the FT.ALTER or FT.SYNUPDATE that it has \
                 missed, or drop the index and create it again"
            ));
        }
        self.lookup = Some(Lookup::new(&self.name));
        shards::ask(ctx, Vec::new(), RETRY).into()
    }
}

/// The answers of all shards, and the index that they are about, if any.
type Gathered = (Answers, Option<SharedIndex>);

/// Runs or continues a round of `subcommand` with the arguments of the request. `missing` replaces
/// the usual error for an index that does not exist.
pub(in super::super) fn gather(
    ctx: &mut Ctx<'_>,
    subcommand: &str,
    args: &Args<'_>,
    missing: Option<CmdError>,
) -> Result<Gathered, CmdError> {
    let mut round = module::resume(ctx).unwrap_or_else(|| {
        let head = [subcommand.as_bytes(), args.try_get(1).unwrap_or_default()];
        let argv = head.into_iter().chain(args.iter_from(args.len().min(2)));
        let round = Round::new(argv.map(Vec::from).collect(), None);
        Round {
            missing: missing.unwrap_or(round.missing),
            ..round
        }
    });
    match round.advance(ctx) {
        Ok(answers) => Ok((answers, round.index)),
        Err(stop) => stop.outcome(ctx, round),
    }
}

/// Like [`gather`], for a command whose reply is the set of all strings that the shards answer. `write` writes one
/// string.
pub(in super::super) fn reply_union(
    ctx: &mut Ctx<'_>,
    subcommand: &str,
    args: &Args<'_>,
    missing: Option<CmdError>,
    write: fn(&mut Reply<'_>, &[u8]),
) -> Outcome {
    let (answers, _) = gather(ctx, subcommand, args, missing)?;

    let mut all = BTreeSet::new();
    for (_, answer) in answers {
        let Value::Array(strings) = answer else {
            return Err(BAD_ANSWER);
        };
        for string in strings {
            let (Value::Bulk(string) | Value::Status(string)) = string else {
                return Err(BAD_ANSWER);
            };
            all.insert(string);
        }
    }

    ctx.reply.set(all.len());
    all.iter().for_each(|string| write(&mut ctx.reply, string));
    Ok(())
}
