//! The links between the source and the destination of a compaction rule; TS.CREATERULE and TS.DELETERULE.
//!
//! A link is valid only while both ends name each other. So a rule ends when either key is deleted, expires, is
//! evicted or is overwritten, although nothing tells the other key. And a payload of RESTORE cannot make a series
//! write to a key that has not agreed to it. The remaining half of a link is removed by the next TS.CREATERULE.

use super::arguments::{error, parse_aggregation, parse_time, unparsable};
use super::{edit_series, hot_series, peek_series};
use crate::aggregate::Aggregation;
use crate::range::Visible;
use crate::rule::{Rule, Update};
use crate::series::{Series, Updates};
use dovetail_base::DbIndex;
use dovetail_base::hash_slot::slot_of;
use dovetail_command::options::is;
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_dataset::keyspace::{EventClasses, Key, Keyspace};
use dovetail_resp::Args;

/// Finds the valid links between the series of one database.
#[derive(Clone, Copy, Debug)]
pub(super) struct Links<'k> {
    keyspace: &'k Keyspace,
    db: DbIndex,
    is_in_cluster: bool,
}

impl<'k> Links<'k> {
    pub(super) const fn new(keyspace: &'k Keyspace, db: DbIndex, is_in_cluster: bool) -> Self {
        Self {
            keyspace,
            db,
            is_in_cluster,
        }
    }

    /// The links in the selected database.
    pub(super) fn of(ctx: &'k Ctx<'_>) -> Self {
        Self::new(ctx.keyspace, ctx.db, ctx.server.is_cluster_node())
    }

    fn series(self, name: &[u8]) -> Option<&'k Series> {
        hot_series(self.keyspace.peek_db(self.db), &self.keyspace.key(name))
    }

    /// Whether the key `destination` holds a series that names the key `source` as its source.
    fn accepts(self, destination: &[u8], source: &[u8]) -> bool {
        source != destination
            && (!self.is_in_cluster || slot_of(source) == slot_of(destination))
            && self
                .series(destination)
                .is_some_and(|series| series.source.as_deref() == Some(source))
    }

    /// The destination of `rule`, which belongs to the series at the key `source`, if the rule is valid.
    pub(super) fn destination(self, source: &[u8], rule: &Rule) -> Option<&'k Series> {
        self.series(&rule.destination)
            .filter(|_| self.accepts(&rule.destination, source))
    }

    /// The valid rules of `series`, which is stored at the key `name`.
    pub(super) fn rules_of(
        self,
        name: &[u8],
        series: &'k Series,
    ) -> impl Iterator<Item = &'k Rule> {
        let rules = series.rules.iter();
        rules.filter(move |rule| self.accepts(&rule.destination, name))
    }

    /// The rule that writes to `series`, which is stored at the key `name`.
    pub(super) fn rule_into(self, name: &[u8], series: &Series) -> Option<&'k Rule> {
        let source = series.source.as_deref();
        let source = source.filter(|source| self.accepts(name, source))?;
        self.series(source)?.rule_for(name)
    }

    /// Whether a rule writes to the key `name`.
    pub(super) fn is_destination(self, name: &[u8]) -> bool {
        self.series(name)
            .is_some_and(|series| self.rule_into(name, series).is_some())
    }

    /// The samples of `series` at the key `name`. With the option LATEST they include the open bucket of its rule.
    pub(super) fn visible<'s>(
        self,
        name: &[u8],
        series: &'s Series,
        has_latest: bool,
    ) -> Visible<'s> {
        let rule = has_latest.then(|| self.rule_into(name, series)).flatten();
        series.visible().with_latest(rule.and_then(Rule::latest))
    }
}

/// Fails if a key-by-key migration may have separated the series at `source` from a destination, which would miss its updates.
#[inline]
pub(super) fn check_destinations_are_here(ctx: &Ctx<'_>, source: &[u8]) -> Outcome {
    if !ctx.server.is_migrating(source) || ctx.replays_records() {
        return Ok(());
    }
    let db = ctx.keyspace.peek_db(ctx.db);
    let is_away = |rule: &Rule| db.peek(&ctx.key(&rule.destination)).is_none();
    match hot_series(db, &ctx.key(source)) {
        Some(series) if series.rules.iter().any(is_away) => Err(CmdError::fixed(
            "TRYAGAIN The slot is migrating, and the destination of a compaction rule is not on this node",
        )),
        _ => Ok(()),
    }
}

/// Makes the changes that the rules of the series at `source` have computed for their destinations.
pub(super) fn update_destinations(ctx: &mut Ctx<'_>, source: &Key<'_>, updates: Updates) {
    for (name, update) in updates {
        if !Links::of(ctx).accepts(&name, source.bytes) {
            continue;
        }

        let key = ctx.keyspace.key(&name);
        let db = ctx.keyspace.db(ctx.db);
        let has_changed = edit_series(db, &key, |series| match update {
            Update::Closed(sample) | Update::Corrected(sample) => {
                series.put(sample);
                true
            }
            Update::Emptied(from, to) => series.samples.remove(from, to) > 0,
        });

        if has_changed == Ok(true) {
            db.changed(&name);
        }
        if let Update::Closed(_) = update {
            ctx.notify(EventClasses::MODULE, "ts.add:dest", &name);
        }
    }
}

/// Changes the links of the series at `key`, if there is one, and counts the change.
fn change_links(ctx: &mut Ctx<'_>, key: &Key<'_>, change: &mut dyn FnMut(&mut Series)) {
    let db = ctx.keyspace.db(ctx.db);
    if edit_series(db, key, change).is_ok() {
        db.changed(key.bytes);
    }
}

/// Adds a rule between two series. `source` must not be a destination, and `destination` must have no valid link.
/// Removes the invalid links of both.
pub(super) fn link(
    ctx: &mut Ctx<'_>,
    source: &Key<'_>,
    destination: &Key<'_>,
    aggregation: Aggregation,
) {
    let links = Links::of(ctx);
    let mut rules = Vec::new();
    if let Some(series) = links.series(source.bytes) {
        rules.extend(links.rules_of(source.bytes, series).cloned());
    }
    rules.push(Rule::new(destination.bytes, aggregation));
    rules.shrink_to_fit();

    change_links(ctx, source, &mut |series| {
        series.source = None;
        series.rules = std::mem::take(&mut rules);
    });
    change_links(ctx, destination, &mut |series| {
        series.source = Some(source.bytes.into());
        series.rules = Vec::new();
    });
}

/// `TS.CREATERULE source destination AGGREGATION aggregator duration [align]`. Rules cannot form
/// chains, and a destination has only one source.
pub(super) fn createrule(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if args.len() > 7 || !is(args.get(3), "AGGREGATION") {
        return Err(ctx.arity_error());
    }
    let mut aggregation = parse_aggregation(&[args.get(4), args.get(5)])?;
    if let Some(arg) = args.try_get(6) {
        aggregation.align = parse_time(arg).ok_or_else(|| unparsable("alignTimestamp"))?;
    }

    let source = ctx.key(args.get(1));
    let destination = ctx.key(args.get(2));
    if source.bytes == destination.bytes {
        return Err(error(
            "the source key and destination key should be different",
        ));
    }

    let db = ctx.keyspace.peek_db(ctx.db);
    let links = Links::of(ctx);
    let series = peek_series(db, &source)?;
    if links.rule_into(source.bytes, series).is_some() {
        return Err(error("the source key already has a source rule").into_conflict());
    }
    let series = peek_series(db, &destination)?;
    if links.rules_of(destination.bytes, series).next().is_some() {
        return Err(error("the destination key already has a dst rule").into_conflict());
    }
    if links.rule_into(destination.bytes, series).is_some() {
        return Err(error("the destination key already has a src rule").into_conflict());
    }

    link(ctx, &source, &destination, aggregation);
    ctx.notify(EventClasses::MODULE, "ts.createrule:src", args.get(1));
    ctx.notify(EventClasses::MODULE, "ts.createrule:dest", args.get(2));
    ctx.reply.ok();
    Ok(())
}

pub(super) fn deleterule(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let source = ctx.key(args.get(1));
    let destination = ctx.key(args.get(2));
    let rule = peek_series(ctx.keyspace.peek_db(ctx.db), &source)?.rule_for(destination.bytes);
    if rule.is_none() || !Links::of(ctx).accepts(destination.bytes, source.bytes) {
        return Err(error("compaction rule does not exist").into_conflict());
    }
    for (key, other) in [(&source, &destination), (&destination, &source)] {
        change_links(ctx, key, &mut |series| {
            series.unlink(other.bytes);
        });
    }
    ctx.notify(EventClasses::MODULE, "ts.deleterule:src", args.get(1));
    ctx.notify(EventClasses::MODULE, "ts.deleterule:dest", args.get(2));
    ctx.reply.ok();
    Ok(())
}
