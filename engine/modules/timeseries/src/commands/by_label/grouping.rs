//! GROUPBY of TS.MRANGE: reduces the series that have the same value of a label to one.

use super::super::arguments::{Argv, error};
use super::super::read::reply_rows;
use super::entries::{LabelSelection, begin_entry, begin_pairs, reply_note};
use crate::aggregate::{Accumulator, Aggregator};
use crate::chunk::Sample;
use crate::labels::{Label, Labels};
use crate::range::Query;
use crate::samples::Order;
use dovetail_command::options::is;
use dovetail_command::{CmdError, Ctx};
use dovetail_resp::Reply;
use std::collections::BTreeMap;

/// The option `GROUPBY label REDUCE reducer`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Grouping<'w> {
    pub(super) label: &'w [u8],
    reducer: Aggregator,
    /// The order of the rows of a group.
    order: Order,
    /// The maximum number of rows of a group.
    count: usize,
}

/// A series that has the label of GROUPBY.
#[derive(Debug)]
pub(super) struct Member<'k> {
    pub(super) key: &'k [u8],
    /// The value of the label.
    pub(super) value: &'k [u8],
    pub(super) rows: Vec<Sample>,
}

/// The series that have the same value of the label of GROUPBY.
#[derive(Debug, Default)]
struct Group<'k> {
    /// The keys of the series.
    sources: Vec<&'k [u8]>,
    /// The rows of all series of the group, not sorted yet.
    rows: Vec<Sample>,
}

impl<'w> Grouping<'w> {
    /// Parses the arguments from GROUPBY on; there are none without that option.
    pub(super) fn parse(
        ctx: &Ctx<'_>,
        argv: Argv<'w>,
        query: &Query,
    ) -> Result<Option<Self>, CmdError> {
        let (label, reducer) = match argv {
            [] => return Ok(None),
            [_, label, keyword, reducer] if is(keyword, "REDUCE") => {
                (*label, Aggregator::parse(reducer))
            }
            _ => return Err(ctx.arity_error()),
        };

        if query.aggregators_of(0).len() > 1 {
            return Err(error(
                "GROUPBY is not allowed when multiple aggregators are specified",
            ));
        }
        match reducer {
            None | Some(Aggregator::First | Aggregator::Last | Aggregator::Twa) => {
                Err(error("Invalid reducer type"))
            }
            Some(reducer) => Ok(Some(Self {
                label,
                reducer,
                order: query.order,
                count: query.count,
            })),
        }
    }

    /// Writes an entry for each group. The `members` are in the order of their keys.
    pub(super) fn reply(
        self,
        reply: &mut Reply<'_>,
        members: Vec<Member<'_>>,
        selection: LabelSelection<'_>,
    ) {
        let mut groups = BTreeMap::<_, Group<'_>>::new();
        for mut member in members {
            let group = groups.entry(member.value).or_default();
            group.sources.push(member.key);
            group.rows.append(&mut member.rows);
        }
        begin_pairs(reply, groups.len());
        for (value, group) in groups {
            self.reply_group(reply, value, group, selection);
        }
    }

    /// Writes the entry of the `group` whose label has `value`. Its rows with equal timestamps are reduced to one.
    fn reply_group(
        self,
        reply: &mut Reply<'_>,
        value: &[u8],
        mut group: Group<'_>,
        selection: LabelSelection<'_>,
    ) {
        let reducer = self.reducer.name().as_bytes();
        let sources = group.sources.join(&b',');
        let labels: [Label<'_>; 3] = [
            (self.label, value),
            (b"__reducer__", reducer),
            (b"__source__", &sources),
        ];

        // In RESP3 the reducer and the sources have notes of their own, and are not shown as labels.
        let has_notes = reply.is_resp3() && matches!(selection, LabelSelection::All);
        let labels = if has_notes { &labels[..1] } else { &labels[..] };
        // The entry is named `label=value`, and in RESP3 it has the two notes below.
        begin_entry(reply, &[self.label, value].join(&b'='), 2);
        selection.reply(reply, &Labels::new(labels));
        reply_note(reply, "reducers", &[reducer]);
        reply_note(reply, "sources", &group.sources);

        group.rows.sort_by_key(|row| match self.order {
            Order::OldestFirst => row.time,
            Order::NewestFirst => !row.time,
        });
        let reduce = |rows: &[Sample]| {
            let mut accumulator = Accumulator::new(self.reducer, 0, None);
            accumulator.add(rows);
            let result = accumulator.result(None);
            // If all series have NaN, as in a bucket of EMPTY, the group has no sum either.
            let value = result.unwrap_or(match self.reducer {
                Aggregator::Sum => f64::NAN,
                reducer => reducer.of_nothing(),
            });
            Sample { value, ..rows[0] }
        };

        let simultaneous = group.rows.chunk_by(|one, next| one.time == next.time);
        let rows: Vec<_> = simultaneous.take(self.count).map(reduce).collect();
        reply_rows(reply, &rows);
    }
}
