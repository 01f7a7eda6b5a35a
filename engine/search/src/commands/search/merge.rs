//! FT.SEARCH in a cluster: merges the best rows of all shards.
//!
//! A shard answers with its total, the count of KNN or -1, the width of a row, and three strings for each row: its key,
//! its [`Place`], and its bytes in the protocol of the client. With KNN it sends all its nearest documents, because any of
//! them may be among the nearest of the cluster.

use super::super::cluster::{Answers, BAD_ANSWER, Round, Turn};
use super::super::common;
use super::options::Options;
use super::ranking::{Place, is_by_distance};
use crate::catalog::Claim;
use crate::matching::{Results, SLICE, end_row};
use dovetail_context::{CmdError, Ctx, Outcome, module};
use dovetail_resp::{Args, ReplyBuf, Value};
use dovetail_seam::index::Progress;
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
    /// While MIGRATE moves a key, two shards have it.
    keys: BTreeSet<Vec<u8>>,
    /// With KNN: the nearest rows so far. Here and below, the position of the shard decides the last ties.
    nearest: BTreeMap<(Place, usize), (Place, Vec<u8>)>,
    /// The best `offset + count` rows so far.
    best: BTreeMap<(Place, usize), Vec<u8>>,
    /// The number of rows that have left `best`, and those of them that are in the reply.
    passed: usize,
    rows: ReplyBuf,
    claim: Claim,
}

/// Runs or continues the search.
pub(super) fn search(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let mut merge = match module::resume::<Merge>(ctx) {
        Some(merge) => merge,
        None => Merge::begin(ctx, args)?,
    };
    if let Some(round) = &mut merge.round {
        match round.advance(ctx)? {
            Turn::Done(answers) => {
                (merge.claim).resize(answers.iter().map(|it| bytes_of(&it.1)).sum())?;
                merge.receive(answers).ok_or(BAD_ANSWER)?;
            }
            Turn::Pause(pause) => {
                pause.keep(ctx, merge);
                return Ok(());
            }
        }
    }
    match merge.advance()? {
        Progress::More => module::suspend(ctx, merge),
        Progress::Done => Results {
            total: merge.hits(),
            buf: &mut merge.rows,
            rows: merge.passed.saturating_sub(merge.offset),
            width: merge.width,
        }
        .reply(false, &mut ctx.reply),
    }
    Ok(())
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
    fn begin(ctx: &Ctx<'_>, args: &Args<'_>) -> Result<Self, CmdError> {
        let options = Options::read(args, 2, &common::limits(ctx)).map_err(CmdError::text)?;
        let protocol: &[u8] = if ctx.reply.is_resp3() { b"3" } else { b"2" };
        let words = [b"SEARCH", args.get(1), protocol].into_iter();
        let words = words.chain(args.iter_from(2)).map(Vec::from);
        let mut rows = ReplyBuf::new();
        rows.limit(ctx.reply.buf.most().max(1));
        Ok(Self {
            round: Some(Round::new(words.collect())),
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
        })
    }

    fn receive(&mut self, answers: Answers) -> Option<()> {
        self.round = None;
        for (_, answer) in answers {
            let Value::Array(values) = answer else {
                return None;
            };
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
        (self.neighbours).map_or(self.total, |most| self.total.min(most as u64))
    }

    /// Moves rows from the answers to `nearest`, from there to `best`, and from there to the reply.
    fn advance(&mut self) -> Result<Progress, CmdError> {
        let mut steps = SLICE;
        while steps.spend(ROW_STEPS) {
            if !self.unseen.is_empty() {
                self.take_row().ok_or(BAD_ANSWER)?;
            } else if let Some(((near, shard), (place, row))) = self.nearest.pop_first() {
                let hits = usize::try_from(self.hits()).unwrap_or(usize::MAX);
                let is_near = !self.is_sorted && is_by_distance(hits, self.offset, self.count);
                self.rank_row((if is_near { near } else { place }, shard), row);
            } else if let Some((_, row)) = self.best.pop_first() {
                self.passed += 1;
                if self.passed > self.offset {
                    steps.spend(row.len() as u64 / 16);
                    self.rows.tail().extend_from_slice(&row);
                    self.claim.release(row.len());
                    end_row(&mut self.rows, &mut self.claim)?;
                }
            } else if self.keys.pop_first().is_none() {
                return Ok(Progress::Done);
            }
        }
        Ok(Progress::More)
    }

    /// Takes the next row of the last shard that has any. `None` if it is no row.
    fn take_row(&mut self) -> Option<()> {
        let shard = self.unseen.len() - 1;
        let values = &mut self.unseen[shard];
        let (key, places, row) = match (values.next(), values.next(), values.next()) {
            (Some(Value::Bulk(key)), Some(Value::Bulk(places)), Some(Value::Bulk(row))) => {
                (key, places, row)
            }
            (None, ..) => return self.unseen.pop().map(drop),
            _ => return None,
        };
        let (place, near) = Place::from_bytes(&places)?;
        if !self.keys.insert(key) {
            self.total = self.total.saturating_sub(1);
        } else if let Some(most) = self.neighbours {
            self.nearest.insert((near, shard), (place, row));
            if self.nearest.len() > most {
                self.nearest.pop_last();
            }
        } else {
            self.rank_row((place, shard), row);
        }
        Some(())
    }

    fn rank_row(&mut self, place: (Place, usize), row: Vec<u8>) {
        self.best.insert(place, row);
        if self.best.len() > self.offset.saturating_add(self.count) {
            self.best.pop_last();
        }
    }
}
