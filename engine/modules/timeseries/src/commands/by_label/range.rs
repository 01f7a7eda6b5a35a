//! TS.MRANGE and TS.MREVRANGE: the samples of each matching series, or of each group of them.

use super::super::arguments::{Argv, error, parse_query, position};
use super::super::filter::{Filter, Match};
use super::super::links::Links;
use super::super::options::{Checked, Values};
use super::super::read::{reply_selected, reply_table, room_for};
use super::cluster::{Recipient, send_members};
use super::entries::{LABEL_OPTIONS, LabelSelection, begin_entry, reply_note};
use super::grouping::{Grouping, Member};
use crate::pages::ColdReads;
use crate::range::{Query, Visible};
use crate::samples::Order;
use crate::table::Table;
use dovetail_command::budget::Budget;
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_resp::Reply;
use std::ops::ControlFlow;

/// The options of TS.MRANGE or TS.MREVRANGE.
#[derive(Debug)]
pub(super) struct MultiRange<'w> {
    pub(super) query: Query,
    pub(super) selection: LabelSelection<'w>,
    pub(super) grouping: Option<Grouping<'w>>,
    has_latest: bool,
    excludes_empty: bool,
}

impl<'w> MultiRange<'w> {
    /// Parses the arguments after the name of the command. There are at least two.
    pub(super) fn parse(
        ctx: &Ctx<'_>,
        argv: Argv<'w>,
        order: Order,
    ) -> Result<(Filter<'w>, Self), CmdError> {
        // The options stand between the two timestamps and FILTER. Their errors come first.
        let filter_index = position(&argv[2..], "FILTER").map(|index| index + 2);
        let options = &argv[..filter_index.unwrap_or(argv.len())];
        let mut query = parse_query(options, 1, order, ctx.command_name())?;
        let filter_index = filter_index.ok_or_else(|| error("missing FILTER argument"))?;
        let selection = LabelSelection::parse(options)?;
        if position(options, "GROUPBY").is_some() {
            return Err(error("GROUPBY should always come after filter"));
        }

        let rest = &argv[filter_index + 1..];
        let (filters, grouping) = rest.split_at(position(rest, "GROUPBY").unwrap_or(rest.len()));
        if filters.is_empty() {
            return Err(error("missing labels for filter argument"));
        }
        let filter = Filter::parse(filters)?;
        let grouping = Grouping::parse(ctx, grouping, &query)?;

        let [all, selected] = LABEL_OPTIONS;
        let own = [all, selected, ("EXCLUDEEMPTY", Values::Exactly(0))];
        let checked = Checked::of_range(&options[2..], 1, &own)?;
        let has_latest = checked.has("LATEST");
        let excludes_empty = checked.has("EXCLUDEEMPTY");
        if grouping.is_some() && excludes_empty {
            return Err(error("EXCLUDEEMPTY is not allowed with GROUPBY"));
        }
        if grouping.is_some() && query.bucketing.is_some() && order == Order::NewestFirst {
            // As in Redis, the members of a group are aggregated from their oldest sample on.
            query.order = Order::OldestFirst;
            query.count = usize::MAX;
        }

        let range = Self {
            query,
            selection,
            grouping,
            has_latest,
            excludes_empty,
        };
        Ok((filter, range))
    }

    /// Writes a name, labels and samples for each of the `matches`, or for each group of them.
    pub(super) fn reply(
        &self,
        reply: &mut Reply<'_>,
        recipient: Recipient,
        matches: &[Match<'_>],
        links: Links<'_>,
        cold: &ColdReads,
        budget: &Budget,
    ) -> Outcome {
        self.selection.charge(matches, budget)?;
        let Some(grouping) = self.grouping else {
            return self.reply_each(reply, recipient, matches, links, cold, budget);
        };

        let mut room = room_for(reply, budget);
        let aggregator = self.query.aggregators_of(0).first().copied();
        let mut members = Vec::new();
        for (key, series) in matches {
            if let Some((_, value)) = series.labels.iter().find(|label| label.0 == grouping.label) {
                let visible = links.visible(key, series, self.has_latest).reading(cold);
                let rows = self.query.rows(visible, aggregator, &mut room)?;
                members.push(Member { key, value, rows });
            }
        }

        match recipient {
            Recipient::Client => grouping.reply(reply, members, self.selection),
            Recipient::Coordinator(_) => send_members(reply, &members),
        }
        Ok(())
    }

    /// Writes one entry for each of the `matches`: the reply without GROUPBY.
    fn reply_each(
        &self,
        reply: &mut Reply<'_>,
        recipient: Recipient,
        matches: &[Match<'_>],
        links: Links<'_>,
        cold: &ColdReads,
        budget: &Budget,
    ) -> Outcome {
        let query = &self.query;
        let aggregators = query.aggregators_of(0);
        let mut room = room_for(reply, budget);

        // Aggregate first, because that can fail. Plain samples are written while they are decoded.
        let mut results = Vec::with_capacity(matches.len());
        for (name, series) in matches {
            if aggregators.len() > 1 {
                budget.add_input(series.input());
            }
            let visible = links.visible(name, series, self.has_latest).reading(cold);
            let table = if aggregators.is_empty() {
                None
            } else {
                Some(Table::of_series(query, visible, aggregators, &mut room)?)
            };
            if !self.excludes_empty || has_rows(query, visible, table.as_ref()) {
                results.push((name, &series.labels, visible, table));
            }
        }

        let aggregators: Vec<_> = aggregators
            .iter()
            .map(|aggregator| aggregator.name().as_bytes())
            .collect();
        recipient.begin_entries(reply, results.len());
        for (name, labels, visible, table) in results {
            recipient.write_entry(reply, name, &|reply| {
                // In RESP3, one note (an extra map) comes between the labels and the samples.
                begin_entry(reply, name, 1);
                self.selection.reply(reply, labels);
                reply_note(reply, "aggregators", &aggregators);
                match &table {
                    Some(table) => reply_table(reply, table),
                    None => reply_selected(reply, query, visible),
                }
            });
        }
        Ok(())
    }
}

fn has_rows(query: &Query, series: Visible<'_>, table: Option<&Table>) -> bool {
    let mut len = table.map_or(0, Table::len);
    if table.is_none() {
        query.each_sample(series, &mut |batch| {
            len = batch.len();
            match len {
                0 => ControlFlow::Continue(()),
                _ => ControlFlow::Break(()),
            }
        });
    }
    len > 0
}
