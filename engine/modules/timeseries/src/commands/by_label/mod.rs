//! Queries for all series whose labels match a filter: TS.QUERYINDEX, TS.QUERYLABELS, TS.MGET, TS.MRANGE and TS.MREVRANGE.
//!
//! Shape: a request is parsed into a [`LabelQuery`], which runs on the series of one node. In a `cluster`, it runs on each shard.

mod cluster;
mod entries;
mod grouping;
mod range;

pub(super) use cluster::serve_coordinator;
pub(super) use entries::{begin_pair, begin_pairs, reply_labels};

use super::arguments::{Argv, position};
use super::filter::{Filter, Match, retain_readable};
use super::links::Links;
use super::options::{Checked, Values};
use super::pages::{self, await_for_query, check_reads};
use super::read::reply_newest;
use crate::pages::ColdReads;
use crate::samples::Order;
use cluster::Recipient;
use dovetail_base::DbIndex;
use dovetail_command::budget::Budget;
use dovetail_command::module::shards;
use dovetail_command::options::is;
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_resp::{Args, Reply};
use entries::{LABEL_OPTIONS, LabelSelection, begin_entry};
use range::MultiRange;
use std::collections::BTreeSet;

/// It names no key, because the user may not know them.
const UNREADABLE: CmdError = CmdError::fixed(
    "NOPERM the filter matches time series that this user may not read; use a narrower filter",
);

/// The handler of all queries by label.
pub(super) fn query(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let argv: Vec<&[u8]> = args.iter_from(1).collect();
    let query = LabelQuery::parse(ctx, ctx.command_name(), &argv)?;
    if shards::is_spread(ctx) {
        return cluster::coordinate(ctx, &query, &argv);
    }
    query.await_chunks(ctx, args)?;

    let (db, budget) = (ctx.db, ctx.budget(args));
    query.run(ctx, db, Recipient::Client, &budget)
}

#[derive(Debug)]
struct LabelQuery<'w> {
    filter: Filter<'w>,
    wanted: Wanted<'w>,
}

/// The data that a reply shows for the matching series, in ascending order.
#[derive(Debug)]
enum Wanted<'w> {
    /// TS.QUERYINDEX: their keys.
    Keys,
    /// TS.QUERYLABELS: the values of this label, or the names of all labels.
    Labels(Option<&'w [u8]>),
    /// TS.MGET: for each one its key, labels, and its newest sample.
    Newest {
        selection: LabelSelection<'w>,
        has_latest: bool,
    },
    Samples(MultiRange<'w>),
}

impl<'w> LabelQuery<'w> {
    /// Parses the arguments after the name of `command`. Their number must fit its arity.
    fn parse(ctx: &Ctx<'_>, command: &str, argv: Argv<'w>) -> Result<Self, CmdError> {
        let samples = |order| {
            let (filter, range) = MultiRange::parse(ctx, argv, order)?;
            let wanted = Wanted::Samples(range);
            Ok(Self { filter, wanted })
        };
        match command {
            "ts.queryindex" => Ok(Self {
                filter: Filter::parse(argv)?,
                wanted: Wanted::Keys,
            }),
            "ts.querylabels" => Self::parse_querylabels(argv),
            "ts.mget" => Self::parse_mget(ctx, argv),
            "ts.mrange" => samples(Order::OldestFirst),
            "ts.mrevrange" => samples(Order::NewestFirst),
            _ => Err(CmdError::Syntax),
        }
    }

    fn parse_querylabels(argv: Argv<'w>) -> Result<Self, CmdError> {
        let (label, rest) = match argv {
            [word, rest @ ..] if is(word, "LABELS") => (None, rest),
            [word, name, rest @ ..] if is(word, "VALUES") => (Some(*name), rest),
            _ => return Err(CmdError::Syntax),
        };
        let filter = match rest {
            [] => Filter::default(),
            [word, filters @ ..] if is(word, "FILTER") => Filter::parse(filters)?,
            _ => return Err(CmdError::Syntax),
        };
        let wanted = Wanted::Labels(label);
        Ok(Self { filter, wanted })
    }

    fn parse_mget(ctx: &Ctx<'_>, argv: Argv<'w>) -> Result<Self, CmdError> {
        let at = position(argv, "FILTER").ok_or_else(|| ctx.arity_error())?;
        let selection = LabelSelection::parse(&argv[..at])?;
        let filter = Filter::parse(&argv[at + 1..])?;
        let checked = Checked::of(
            &argv[..at],
            &[&LABEL_OPTIONS, &[("LATEST", Values::Exactly(0))]],
        )?;
        let wanted = Wanted::Newest {
            selection,
            has_latest: checked.has("LATEST"),
        };
        Ok(Self { filter, wanted })
    }

    /// Waits for the cold chunks of the matching series, if they are few.
    fn await_chunks(&self, ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
        let Wanted::Samples(range) = &self.wanted else {
            return Ok(());
        };
        if !pages::are_possible(ctx) {
            return Ok(());
        }

        let mut matches = self.filter.find(ctx.keyspace, ctx.db, &ctx.budget(args))?;
        matches.retain(|(_, series)| series.samples.has_cold_chunks());
        retain_readable(ctx, ctx.db, &mut matches);

        let names: Vec<_> = matches.iter().map(|(name, _)| name.to_vec()).collect();
        await_for_query(ctx, &names, &range.query)
    }

    /// Replies for the series of this node.
    fn run(
        &self,
        ctx: &mut Ctx<'_>,
        db: DbIndex,
        recipient: Recipient,
        budget: &Budget,
    ) -> Outcome {
        let mut matches = self.filter.find(ctx.keyspace, db, budget)?;
        // TS.QUERYLABELS is defined as the labels of the series that the user may read.
        if !retain_readable(ctx, db, &mut matches) && !matches!(self.wanted, Wanted::Labels(_)) {
            return Err(UNREADABLE);
        }

        if matches!(self.wanted, Wanted::Newest { .. } | Wanted::Samples(_)) {
            for (name, _) in &matches {
                // Reading samples counts as an access, for eviction.
                ctx.keyspace.peek_db(db).read(&ctx.keyspace.key(name));
                // Nothing would tell a caching client when another series begins to match.
                if matches!(recipient, Recipient::Client) {
                    ctx.server.forbid_caching(ctx.conn, name);
                }
            }
        }

        let links = Links::new(ctx.keyspace, db, ctx.server.is_cluster_node());
        let reply = &mut ctx.reply;
        match &self.wanted {
            Wanted::Keys => reply_strings(reply, matches.iter().map(|(name, _)| *name)),
            Wanted::Labels(label) => reply_strings(reply, texts_of(&matches, *label).into_iter()),
            Wanted::Newest {
                selection,
                has_latest,
            } => {
                selection.charge(&matches, budget)?;
                recipient.begin_entries(reply, matches.len());
                for (name, series) in &matches {
                    recipient.write_entry(reply, name, &|reply| {
                        // In RESP3, 0 notes (extra maps) come between the labels and the sample.
                        begin_entry(reply, name, 0);
                        selection.reply(reply, &series.labels);
                        reply_newest(reply, links.visible(name, series, *has_latest));
                    });
                }
            }
            Wanted::Samples(range) => {
                // `cold` reads the chunks that are on disk. After a failure, take the reply back.
                let cold = ColdReads::new(ctx.keyspace.tier());
                let start = reply.buf.mark();
                range.reply(reply, recipient, &matches, links, &cold, budget)?;
                check_reads(&cold, &matches).inspect_err(|_| reply.buf.truncate(start))?;
            }
        }
        Ok(())
    }
}

/// The values that the `matches` have for `label`, or the names of all their labels.
fn texts_of<'k>(matches: &[Match<'k>], label: Option<&[u8]>) -> BTreeSet<&'k [u8]> {
    let labels = matches.iter().flat_map(|(_, series)| series.labels.iter());
    let text = |(name, value)| match label {
        None => Some(name),
        Some(label) => (label == name).then_some(value),
    };
    labels.filter_map(text).collect()
}

fn reply_strings<'s>(reply: &mut Reply<'_>, strings: impl ExactSizeIterator<Item = &'s [u8]>) {
    reply.set(strings.len());
    for string in strings {
        reply.bulk(string);
    }
}
