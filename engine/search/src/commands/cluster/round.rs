//! An exchange about an index, for a client that may use it.

use super::super::common::no_such_index;
use super::exchange::{Answers, BAD_ANSWER, Exchange, Turn, is_error, without_errors};
use super::lookup::Lookup;
use super::part::{NO_INDEX, needs_index};
use crate::catalog::SharedIndex;
use dovetail_context::module::{self, shards::NodeId};
use dovetail_context::{CmdError, Ctx, Outcome};
use dovetail_resp::{Args, Value};
use std::collections::BTreeSet;

/// The part of each shard in one query.
pub(in super::super) struct Round {
    exchange: Exchange,
    /// The name or alias that the client has given.
    name: Vec<u8>,
    /// Runs before the exchange, and again if a shard lacks the index.
    lookup: Option<Lookup>,
    has_copied: bool,
    index: Option<SharedIndex>,
    missing: CmdError,
}

impl Round {
    /// A round with all shards. The `words` are a subcommand of `FT._SHARD`, a name, and perhaps more.
    pub(in super::super) fn new(words: Vec<Vec<u8>>) -> Self {
        Self::among(None, words)
    }

    /// A round with only these shards.
    pub(in super::super) fn to_some(ids: Vec<NodeId>, words: Vec<Vec<u8>>) -> Self {
        Self::among(Some(ids), words)
    }

    fn among(only: Option<Vec<NodeId>>, words: Vec<Vec<u8>>) -> Self {
        Self {
            lookup: needs_index(&words[0]).then(|| Lookup::new(&words[1])),
            name: words[1].clone(),
            has_copied: false,
            index: None,
            missing: no_such_index(&words[1]),
            exchange: Exchange::new(words, only),
        }
    }

    /// Continues. The error of any shard is that of the round.
    pub(in super::super) fn advance(&mut self, ctx: &mut Ctx<'_>) -> Result<Turn, CmdError> {
        loop {
            if let Some(lookup) = &mut self.lookup {
                match lookup.advance(ctx)? {
                    Turn::Pause(pause) => return Ok(Turn::Pause(pause)),
                    Turn::Done(None) => return Err(self.missing.clone()),
                    Turn::Done(Some(index)) => {
                        // An alias may lead elsewhere on a shard, even to keys that the client may not read.
                        self.exchange.set_subject(&index.borrow().schema().name);
                        (self.lookup, self.index) = (None, Some(index));
                    }
                }
            }
            let answers = match self.exchange.advance(ctx)? {
                Turn::Done(answers) => answers,
                pause @ Turn::Pause(_) => return Ok(pause),
            };
            if !answers.iter().any(|it| is_error(&it.1, NO_INDEX)) {
                return without_errors(answers).map(Turn::Done);
            }
            if std::mem::replace(&mut self.has_copied, true) {
                return Err(self.missing.clone());
            }
            self.lookup = Some(Lookup::on_shards(&self.name, true));
        }
    }
}

/// The answers of all shards, and the index that they are about, if any.
type Gathered = (Answers, Option<SharedIndex>);

/// Runs or continues a round of `subcommand` with the arguments of the request. Without a result, the handler must
/// return `Ok`. `missing` is the error for an index that does not exist.
pub(in super::super) fn gather(
    ctx: &mut Ctx<'_>,
    subcommand: &str,
    args: &Args<'_>,
    missing: Option<CmdError>,
) -> Result<Option<Gathered>, CmdError> {
    let mut round = module::resume(ctx).unwrap_or_else(|| {
        let head = [subcommand.as_bytes(), args.try_get(1).unwrap_or_default()];
        let words = head.into_iter().chain(args.iter_from(args.len().min(2)));
        let round = Round::new(words.map(Vec::from).collect());
        Round {
            missing: missing.unwrap_or(round.missing),
            ..round
        }
    });
    match round.advance(ctx)? {
        Turn::Done(answers) => Ok(Some((answers, round.index))),
        Turn::Pause(pause) => {
            pause.keep(ctx, round);
            Ok(None)
        }
    }
}

/// Like [`gather`], for a command whose reply is the set of all strings that the shards answer.
pub(in super::super) fn reply_union(
    ctx: &mut Ctx<'_>,
    subcommand: &str,
    args: &Args<'_>,
    missing: Option<CmdError>,
) -> Outcome {
    if let Some((answers, _)) = gather(ctx, subcommand, args, missing)? {
        let strings = union(answers)?;
        ctx.reply.set(strings.len());
        strings.iter().for_each(|it| ctx.reply.bulk(it));
    }
    Ok(())
}

/// All strings in `answers`, which are arrays.
pub(in super::super) fn union(answers: Answers) -> Result<BTreeSet<Vec<u8>>, CmdError> {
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
    Ok(all)
}
