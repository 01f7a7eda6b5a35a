//! FT.SEARCH in a cluster: merges the best rows of all shards.
//!
//! A shard answers with its total, the count of KNN or -1, the width of a row, and three strings for each row: its key,
//! its [`OrderKey`], and its bytes in the protocol of the client. With KNN it sends all its nearest documents, because
//! any of them may be among the nearest of the cluster. A last 1 follows if `search-max-prefix-expansions` has left out words.

use super::super::cluster::Round;
use super::super::time_limit::{self, TimeLimit};
use super::options::Options;
use super::ranking::{OrderKey, is_by_distance};
use crate::catalog::Claim;
use crate::matching::{Rows, SLICE};
use dovetail_command::module::resumable::{SliceResult, Stop};
use dovetail_command::module::shards::{Answers, BAD_ANSWER};
use dovetail_command::{CmdError, Ctx, Outcome, module};
use dovetail_resp::{Args, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::vec::IntoIter;

/// The steps for moving a row from one collection to the next.
const ROW_STEPS: u64 = 40;

/// A search that the shards work on, or have answered.
struct Merge {
    round: Option<Round>,
    offset: usize,
    count: usize,
    is_sorted: bool,
    /// The rows of each shard that have yet to be looked at.
    unseen: Vec<IntoIter<Value>>,
    total: u64,
    /// The count of KNN.
    neighbours: Option<usize>,
    width: usize,
    /// The keys so far, to drop duplicates: while MIGRATE moves a key, two shards have it.
    keys: BTreeSet<Vec<u8>>,
    /// With KNN: the nearest rows so far. Here and below, the position of the shard decides the last ties.
    nearest: BTreeMap<(OrderKey, usize), (OrderKey, Vec<u8>)>,
    /// The best `offset + count` rows so far.
    best: BTreeMap<(OrderKey, usize), Vec<u8>>,
    /// The number of rows that were taken from `best`, including the first `offset` ones, which are dropped.
    passed: usize,
    rows: Rows,
    claim: Claim,
    time_limit: TimeLimit,
}

/// Runs or continues the search.
pub(super) fn search(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let mut merge = match module::resume::<Merge>(ctx) {
        Some(merge) => merge,
        None => Merge::begin(ctx, args)?,
    };
    merge.advance(ctx).or_else(|stop| stop.outcome(ctx, merge))
}

/// About how much memory an answer takes, also when its rows have moved into trees.
fn bytes_of(answer: &Value) -> usize {
    3 * size_of::<Value>()
        + match answer {
            Value::Bulk(bytes) => bytes.len(),
            Value::Array(items) => items.iter().map(bytes_of).sum(),
            _ => 0,
        }
}

impl Merge {
    /// Parses the request, and prepares the message for the shards: `SEARCH index protocol query
    /// option ...`. The shards write their rows in the RESP version of the client.
    fn begin(ctx: &Ctx<'_>, args: &Args<'_>) -> Result<Self, CmdError> {
        let options = Options::read(args, 2, &ctx.config.search).map_err(CmdError::text)?;
        let protocol: &[u8] = if ctx.reply.is_resp3() { b"3" } else { b"2" };
        let head = [b"SEARCH", args.get(1), protocol, args.get(2)];
        let mut argv = Vec::from(head.map(Vec::from));
        argv.extend(time_limit::option_for_shards(ctx));
        argv.extend(args.iter_from(3).map(Vec::from));

        let mut rows = Rows::new(&ctx.reply);
        rows.is_expanded = options.request.is_expanded;
        Ok(Self {
            round: Some(Round::new(argv, None)),
            offset: options.offset,
            count: options.count,
            is_sorted: options.sort.is_some(),
            unseen: Vec::new(),
            total: 0,
            neighbours: None,
            width: 0,
            keys: BTreeSet::new(),
            nearest: BTreeMap::new(),
            best: BTreeMap::new(),
            passed: 0,
            rows,
            claim: Claim::new(ctx),
            time_limit: TimeLimit::start(ctx, options.request.timeout_ms),
        })
    }

    fn receive(&mut self, answers: Answers) -> Option<()> {
        self.round = None;
        for (_, answer) in answers {
            let Value::Array(mut values) = answer else {
                return None;
            };
            if values.len() % 3 == 1 {
                self.rows.is_capped |= values.pop()? == Value::Integer(1);
            }
            let mut values = values.into_iter();
            let mut number = || match values.next() {
                Some(Value::Integer(number)) => Some(number),
                _ => None,
            };
            self.total = self.total.checked_add(number()?.try_into().ok()?)?;
            self.neighbours = number()?.try_into().ok();
            self.width = u8::try_from(number()?).ok()?.into();
            self.unseen.push(values);
        }
        Some(())
    }

    fn hits(&self) -> u64 {
        self.neighbours
            .map_or(self.total, |most| self.total.min(most as u64))
    }

    /// Moves rows from the answers to `nearest`, from there to `best`, and from there to the reply.
    fn advance(&mut self, ctx: &mut Ctx<'_>) -> SliceResult {
        if let Some(round) = &mut self.round {
            let answers = round.advance(ctx)?;
            let bytes = answers.iter().map(|(_, answer)| bytes_of(answer)).sum();
            self.claim.resize(bytes)?;
            self.receive(answers).ok_or(BAD_ANSWER)?;
        }
        self.time_limit.check(ctx)?;

        let mut steps = SLICE;
        while steps.spend(ROW_STEPS) {
            if !self.unseen.is_empty() {
                self.take_row().ok_or(BAD_ANSWER)?;
            } else if let Some(((near, shard), (order_key, row))) = self.nearest.pop_first() {
                // With KNN, `nearest` has the K nearest rows of all shards. Without SORTBY, a page
                // that cannot show all of them is ordered by distance, and otherwise by score.
                let hits = usize::try_from(self.hits()).unwrap_or(usize::MAX);
                let is_near = !self.is_sorted && is_by_distance(hits, self.offset, self.count);
                self.rank_row((if is_near { near } else { order_key }, shard), row);
            } else if let Some((_, row)) = self.best.pop_first() {
                self.passed += 1;
                if self.passed > self.offset {
                    steps.spend(row.len() as u64 / 16);
                    self.rows.buf.tail().extend_from_slice(&row);
                    self.claim.release(row.len());
                    self.rows.end_row(&mut self.claim)?;
                }
            } else if self.keys.pop_first().is_none() {
                // All rows are written, and `keys` is freed, one key per step.
                let total = self.hits();
                self.rows.reply(total, self.width, &mut ctx.reply);
                return Ok(());
            }
        }
        Err(Stop::Yield)
    }

    /// Takes the next row of the last shard that has any. `None` if it is no row.
    fn take_row(&mut self) -> Option<()> {
        let shard = self.unseen.len() - 1;
        let values = &mut self.unseen[shard];
        let Some(key) = values.next() else {
            self.unseen.pop();
            return Some(());
        };

        // A shard sends each row as three strings: its key, its sort keys, and its RESP bytes.
        let three = [key, values.next()?, values.next()?];
        let [Value::Bulk(key), Value::Bulk(order_keys), Value::Bulk(row)] = three else {
            return None;
        };
        let (order_key, near) = OrderKey::from_bytes(&order_keys)?;

        if !self.keys.insert(key) {
            // Another shard has sent the same key: count and show it once.
            self.total = self.total.saturating_sub(1);
        } else if let Some(most) = self.neighbours {
            self.nearest.insert((near, shard), (order_key, row));
            if self.nearest.len() > most {
                self.nearest.pop_last();
            }
        } else {
            self.rank_row((order_key, shard), row);
        }
        Some(())
    }

    fn rank_row(&mut self, order_key: (OrderKey, usize), row: Vec<u8>) {
        self.best.insert(order_key, row);
        if self.best.len() > self.offset.saturating_add(self.count) {
            self.best.pop_last();
        }
    }
}
