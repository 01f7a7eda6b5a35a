//! Changing samples: TS.ADD, TS.MADD, TS.INCRBY, TS.DECRBY and TS.DEL.
//!
//! The AOF and the replicas get the timestamp that the server has chosen, and the duplicate policy wherever
//! `ts-duplicate-policy` has mattered. They compute the destinations of rules themselves.
//!
//! A sample that was [folded](crate::fold) into a bucket also has [`EXPIRED_UNTIL`]. A replayed sample without it makes the rules
//! compute its bucket from the samples within the retention, because that is what its server has done.

use super::arguments::{Argv, after, error, option, parse_span, parse_time};
use super::create::{create_for_sample, parse_policy};
use super::links::{Links, check_destinations_are_here, update_destinations};
use super::options::{self, Syntax, Values};
use super::pages::{self, await_for_deletion, await_for_samples};
use super::{NO_KEY, edit_series, peek_series};
use crate::aggregate::Aggregator;
use crate::chunk::Sample;
use crate::fold::{Fold, fold};
use crate::number::parse_value;
use crate::rule::Rule;
use crate::series::{Ignore, Refused, Series, Updates};
use dovetail_base::number::{Digits, parse_double, parse_i64};
use dovetail_command::budget::{Budget, Limits};
use dovetail_command::{CmdError, Ctx, Outcome, module};
use dovetail_config::DuplicatePolicy;
use dovetail_dataset::keyspace::{EventClasses, Key};
use dovetail_dataset::value::module::{Opaque, boxed};
use dovetail_resp::Args;
use std::collections::BTreeMap;

const NOT_A_SERIES: CmdError = CmdError::Conflict("ERR TSDB: the key is not a TSDB key");
const NOT_THE_NEWEST: CmdError = CmdError::Conflict(
    "TSDB: timestamp must be equal to or higher than the maximum existing timestamp",
);
const INCOMPLETE_BUCKET: CmdError = CmdError::Conflict(
    "ERR TSDB: a compaction rule cannot compute the bucket of this timestamp again, because it begins before the retention period",
);

/// The option of a propagated sample that has [`Series::expired_until`]. Redis ignores it, and so does a server that gets it from a client.
const EXPIRED_UNTIL: Syntax = ("EXPIRED_UNTIL", Values::Exactly(1));

/// A sample on its way into a series.
#[derive(Clone, Copy, Debug)]
struct Addition {
    sample: Sample,
    /// It overrides the duplicate policy of the series.
    policy: Option<DuplicatePolicy>,
    /// The value of [`EXPIRED_UNTIL`].
    expired_until: Option<u64>,
}

/// What the links of a series mean for a sample.
#[derive(Debug, Default)]
struct Plan {
    /// IGNORE does not apply to the destination of a rule.
    is_destination: bool,
    /// See [`Series::add`].
    folds: Vec<Fold>,
    /// `None` if there are no `folds`.
    expired_until: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
struct Added {
    /// The timestamp for the reply: that of the sample, or of the newest one if IGNORE has dropped the sample.
    time: u64,
    has_changed: bool,
    /// The value of `ts-duplicate-policy`, if the result may depend on it. Replicas then get it with the sample.
    default_policy: Option<DuplicatePolicy>,
    /// See [`Plan::expired_until`].
    expired_until: Option<u64>,
}

/// Parses the timestamp of a new sample; `*` is the present time.
fn parse_sample_time(ctx: &Ctx<'_>, arg: &[u8]) -> Result<u64, CmdError> {
    if arg == b"*" {
        return Ok(ctx.now.unix_ms());
    }
    let time = parse_i64(arg).ok_or_else(|| error("invalid timestamp"))?;
    u64::try_from(time).map_err(|_| error("invalid timestamp, must be a nonnegative integer"))
}

/// Parses the timestamp at argument `at`, and the value after it.
fn parse_sample(ctx: &Ctx<'_>, args: &Args<'_>, at: usize) -> Result<Sample, CmdError> {
    let value = match parse_value(args.get(at + 1)) {
        // Redis ignores whatever follows the number, and propagates it.
        Some((value, rest)) if rest.trim_ascii().is_empty() || ctx.replays_records() => value,
        _ => return Err(error("invalid value")),
    };
    let time = parse_sample_time(ctx, args.get(at))?;
    Ok(Sample { time, value })
}

#[cold]
fn refusal(why: Refused) -> CmdError {
    error(match why {
        Refused::TooOld => "Timestamp is older than retention",
        Refused::Duplicate => {
            "Error at upsert, update is not supported when DUPLICATE_POLICY is set to BLOCK mode"
        }
        Refused::MixesNan => {
            "Error at upsert, the policies MIN, MAX and SUM cannot combine NaN with a number"
        }
    })
    .into_conflict()
}

impl Addition {
    fn new(sample: Sample, policy: Option<DuplicatePolicy>, options: Argv<'_>) -> Self {
        let expired_until =
            after(options, EXPIRED_UNTIL.0).and_then(|rest| parse_time(rest.first()?));
        Self {
            sample,
            policy,
            expired_until,
        }
    }

    /// The duplicate policy that applies in `series`.
    fn policy_in(self, series: &Series, default: DuplicatePolicy) -> DuplicatePolicy {
        self.policy.or(series.policy).unwrap_or(default)
    }

    /// The time of the newest sample, if the option IGNORE of `series` drops this one.
    fn ignored_for(self, series: &Series, default: DuplicatePolicy) -> Option<u64> {
        let applies = self.policy_in(series, default) == DuplicatePolicy::Last;
        applies.then(|| series.ignores(self.sample))?
    }

    /// Whether it needs no [`Plan`], so that no other key must be looked up first.
    fn is_simple(self, series: &Series, default: DuplicatePolicy) -> bool {
        match self.ignored_for(series, default) {
            Some(_) => series.source.is_none(),
            None => series.rules.is_empty() || series.is_after_newest(self.sample.time),
        }
    }

    /// Looks at the other ends of the links of the series at `key`. Fails if a rule cannot follow the change.
    fn plan(self, ctx: &Ctx<'_>, key: &Key<'_>, limits: Limits) -> Result<Plan, CmdError> {
        let default = ctx.config.timeseries.duplicate_policy;
        let series = peek_series(ctx.keyspace.peek_db(ctx.db), key)?;
        let links = Links::of(ctx);
        if self.ignored_for(series, default).is_some() {
            return Ok(Plan {
                is_destination: links.is_destination(key.bytes),
                ..Plan::default()
            });
        }

        // Each rule reads its bucket again. 0 is the number of samples that the command adds before.
        let time = self.sample.time;
        let budget = Budget::new(limits);
        budget.add_input(series.input());
        budget.spend(series.change_steps(time, 0))?;

        // Whether `rule` needs samples up to the time `until` to compute the bucket.
        let needs = |rule: &Rule, until: u64| {
            let start = rule.aggregation.bucket_of(time).start;
            match rule.aggregation.aggregator {
                // The last value of a bucket is among the samples that are left.
                Aggregator::Last => false,
                // The line begins at the last sample before the bucket.
                Aggregator::Twa => series.visible().before(start).is_none(),
                _ => start <= until,
            }
        };
        let oldest = series.visible().oldest_time();
        let is_cut =
            (1..=time).contains(&oldest) && series.rules.iter().any(|rule| needs(rule, oldest - 1));
        let expired_until = if ctx.replays_records() {
            self.expired_until
        } else {
            is_cut.then(|| series.expired_until()).flatten()
        };
        let Some(until) = expired_until else {
            return Ok(Plan::default());
        };

        let change = series
            .change_by(self.sample, self.policy_in(series, default))
            .map_err(refusal)?;
        let follow = |rule| match links.destination(key.bytes, rule) {
            Some(destination) if needs(rule, until) => {
                fold(rule, change, series.visible(), &destination.samples)
            }
            _ => Some(Fold::Recompute),
        };
        let folds = series.rules.iter().map(follow).collect::<Option<_>>();
        Ok(Plan {
            is_destination: false,
            folds: folds.ok_or(INCOMPLETE_BUCKET)?,
            expired_until,
        })
    }

    /// Stores the sample, and collects the `updates` of the destinations.
    fn apply(
        self,
        series: &mut Series,
        default: DuplicatePolicy,
        plan: &Plan,
        updates: &mut Updates,
    ) -> Result<Added, CmdError> {
        let mut added = Added {
            time: self.sample.time,
            has_changed: false,
            default_policy: None,
            expired_until: plan.expired_until,
        };
        if let Some(time) = self
            .ignored_for(series, default)
            .filter(|_| !plan.is_destination)
        {
            return Ok(Added { time, ..added });
        }

        let policy_matters =
            series.ignore != Ignore::default() || !series.is_after_newest(self.sample.time);
        let has_own_policy = self.policy.or(series.policy).is_some();
        added.default_policy = (policy_matters && !has_own_policy).then_some(default);
        let policy = self.policy_in(series, default);
        added.has_changed = series
            .add(self.sample, policy, &plan.folds, updates)
            .map_err(refusal)?;
        Ok(added)
    }
}

/// Adds a sample to the series at `key`, updates the destinations of its rules, and counts the change. Returns `None` if the key
/// does not exist.
fn add_sample(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    addition: Addition,
    limits: Limits,
) -> Result<Option<Added>, CmdError> {
    let default = ctx.config.timeseries.duplicate_policy;
    let mut updates = Vec::new();

    let at_once = edit_series(ctx.keyspace.db(ctx.db), key, |series| {
        let is_simple = addition.is_simple(series, default);
        is_simple.then(|| addition.apply(series, default, &Plan::default(), &mut updates))
    });
    let added = match at_once {
        Ok(Some(added)) => added?,
        Ok(None) => {
            let plan = addition.plan(ctx, key, limits)?;
            edit_series(ctx.keyspace.db(ctx.db), key, |series| {
                addition.apply(series, default, &plan, &mut updates)
            })??
        }
        Err(error) if error == NO_KEY => return Ok(None),
        Err(_) => return Err(NOT_A_SERIES),
    };

    if added.has_changed {
        ctx.keyspace.db(ctx.db).changed(key.bytes);
    }
    if !updates.is_empty() {
        update_destinations(ctx, key, updates);
    }
    Ok(Some(added))
}

/// Propagates `argv`, a command that has `added` a sample.
fn propagate(ctx: &mut Ctx<'_>, argv: &[&[u8]], added: Added) {
    match added.expired_until.map(Digits::of_u64) {
        Some(time) => {
            ctx.propagate_as(&[argv, &[EXPIRED_UNTIL.0.as_bytes(), time.as_bytes()]].concat())
        }
        None => ctx.propagate_as(argv),
    }
}

/// Propagates a sample as TS.ADD. `at` is the index of its key in the request; its value is two arguments after the
/// key. `policy` is that of the request.
fn propagate_add(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    at: usize,
    added: Added,
    policy: Option<DuplicatePolicy>,
) {
    let digits = Digits::of_u64(added.time);
    let key = args.get(at);
    let time = digits.as_bytes();
    let value = args.get(at + 2);
    match policy
        .or(added.default_policy)
        .map(|policy| policy.keyword().as_bytes())
    {
        Some(policy) => propagate(
            ctx,
            &[b"TS.ADD", key, time, value, b"ON_DUPLICATE", policy],
            added,
        ),
        None => propagate(ctx, &[b"TS.ADD", key, time, value], added),
    }
}

/// Replies: the timestamp of the sample.
pub(super) fn add(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    let sample = parse_sample(ctx, args, 2)?;
    let options = options::of_write(
        ctx,
        args,
        4,
        &[("ON_DUPLICATE", Values::Exactly(1)), EXPIRED_UNTIL],
    )?;
    let policy = option(&options, "ON_DUPLICATE", parse_policy)?;
    check_destinations_are_here(ctx, key.bytes)?;
    await_for_samples(ctx, &[(key.bytes, sample.time)])?;

    let addition = Addition::new(sample, policy, &options);
    let limits = ctx.limits();
    let added = match add_sample(ctx, &key, addition, limits)? {
        Some(added) => added,
        None => {
            create_for_sample(ctx, &key, &options)?;
            add_sample(ctx, &key, addition, limits)?.ok_or(NO_KEY)?
        }
    };
    if ctx.propagation.is_recording() {
        // The reply has another timestamp if IGNORE has dropped the sample.
        let time = sample.time;
        propagate_add(ctx, args, 1, Added { time, ..added }, policy);
    }
    ctx.notify(EventClasses::MODULE, "ts.add", key.bytes);
    ctx.reply.unsigned(added.time);
    Ok(())
}

/// Replies: for each sample its timestamp, or an error.
pub(super) fn madd(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if args.len() % 3 != 1 {
        return Err(ctx.arity_error());
    }
    // A series in a format that this server cannot read takes no samples. A replica, or a server that loads the AOF,
    // must not skip such a sample unnoticed. Errors inside the reply are not noticed, so the whole command fails.
    let is_opaque = |key_index| {
        let entry = ctx
            .keyspace
            .peek_db(ctx.db)
            .peek(&ctx.key(args.get(key_index)));
        entry.and_then(boxed::<Opaque>).is_some()
    };
    if ctx.replays_records() && (1..args.len()).step_by(3).any(is_opaque) {
        return Err(NOT_A_SERIES);
    }
    if ctx.server.is_cluster_node() {
        for name in args.iter_from(1).step_by(3) {
            check_destinations_are_here(ctx, name)?;
        }
    }
    charge_samples(ctx, args)?;
    // With tiering, fetch the cold chunks first: after a wait, the command runs again from its
    // start.
    if pages::are_possible(ctx) {
        let samples = keys_and_times(ctx, args);
        await_for_samples(ctx, &samples)?;
    }

    // The samples that the AOF and the replicas get, each with the index of its key.
    let mut recorded = Vec::new();
    ctx.reply.array(args.len() / 3);
    for key_index in (1..args.len()).step_by(3) {
        let key = ctx.key(args.get(key_index));
        let sample = parse_sample(ctx, args, key_index + 1);
        match sample.and_then(|sample| {
            // No limits here, because `charge_samples` has charged all samples.
            add_sample(ctx, &key, Addition::new(sample, None, &[]), Limits::NONE)?
                .ok_or(NOT_A_SERIES)
        }) {
            Ok(added) => {
                if added.has_changed && ctx.propagation.is_recording() {
                    recorded.push((key_index, added));
                }
                ctx.notify(EventClasses::MODULE, "ts.add", key.bytes);
                ctx.reply.unsigned(added.time);
            }
            Err(why) => ctx.reply.error(&why.line()),
        }
    }
    propagate_samples(ctx, args, &recorded);
    Ok(())
}

/// The key and the time of each valid sample of TS.MADD.
fn keys_and_times<'a>(ctx: &Ctx<'_>, args: &Args<'a>) -> Vec<(&'a [u8], u64)> {
    let key_and_time = |at| Some((args.get(at), parse_sample(ctx, args, at + 1).ok()?.time));
    (1..args.len())
        .step_by(3)
        .filter_map(key_and_time)
        .collect()
}

/// Checks that TS.MADD can pay for all its samples. It is refused as a whole, because clients overlook an error inside its reply.
fn charge_samples(ctx: &Ctx<'_>, args: &Args<'_>) -> Outcome {
    /// The effect of the request's earlier samples on one series.
    struct Pending {
        newest: Option<u64>,
        added: usize,
    }

    let budget = ctx.budget(args);
    let mut pending = BTreeMap::new();
    for key_index in (1..args.len()).step_by(3) {
        let key = ctx.key(args.get(key_index));
        let series = peek_series(ctx.keyspace.peek_db(ctx.db), &key);
        let (Ok(series), Ok(time)) = (series, parse_sample_time(ctx, args.get(key_index + 1)))
        else {
            continue;
        };
        let pending = pending.entry(key.hash).or_insert_with(|| {
            budget.add_input(series.input());
            Pending {
                newest: series.samples.newest().map(|newest| newest.time),
                added: 0,
            }
        });

        let steps = match pending.newest {
            // The newest sample is replaced in place.
            Some(newest) if time < newest || (time == newest && !series.rules.is_empty()) => {
                // Each sample may cost what is usual, as in Redis: a backfill has no other form.
                series.unusual_change_steps(time, pending.added)
            }
            _ => series.append_steps(),
        };
        budget.spend(steps)?;
        pending.newest = pending.newest.max(Some(time));
        pending.added += 1;
    }
    Ok(())
}

/// Propagates the samples of TS.MADD that have changed a series.
fn propagate_samples(ctx: &mut Ctx<'_>, args: &Args<'_>, samples: &[(usize, Added)]) {
    if samples
        .iter()
        .any(|(_, added)| added.default_policy.is_some() || added.expired_until.is_some())
    {
        // TS.MADD has no options.
        for &(key_index, added) in samples {
            propagate_add(ctx, args, key_index, added, None);
        }
    } else if !samples.is_empty() {
        let times: Vec<_> = samples
            .iter()
            .map(|(_, added)| Digits::of_u64(added.time))
            .collect();
        let mut argv: Vec<&[u8]> = vec![b"TS.MADD"];
        for (&(key_index, _), time) in samples.iter().zip(&times) {
            argv.extend([
                args.get(key_index),
                time.as_bytes(),
                args.get(key_index + 2),
            ]);
        }
        ctx.propagate_as(&argv);
    }
}

/// Runs TS.INCRBY or TS.DECRBY. `name` is the name of the command, and of its keyspace notification.
///
/// Replies: the timestamp of the sample.
pub(super) fn increase(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    sign: f64,
    name: &'static str,
) -> Outcome {
    let key = ctx.key(args.get(1));
    let options = options::of_write(
        ctx,
        args,
        3,
        &[("TIMESTAMP", Values::Exactly(1)), EXPIRED_UNTIL],
    )?;
    let newest = match peek_series(ctx.keyspace.peek_db(ctx.db), &key) {
        Ok(series) => Some(series.samples.newest().unwrap_or_default()),
        Err(why) if why == NO_KEY => None,
        Err(why) => return Err(why),
    };

    let step = parse_double(args.get(2)).ok_or_else(|| error("invalid increase/decrease value"))?;
    let time = match after(&options, "TIMESTAMP") {
        Some(rest) => parse_sample_time(ctx, rest.first().copied().unwrap_or_default())?,
        None => ctx.now.unix_ms(),
    };

    let before = newest.unwrap_or_default();
    if time < before.time {
        return Err(NOT_THE_NEWEST);
    }
    if before.value.is_nan() {
        return Err(error("cannot increment/decrement NaN value").into_conflict());
    }
    let value = before.value + sign * step;
    if !value.is_finite() && !ctx.replays_records() {
        return Err(error("the result would not be a finite number"));
    }
    check_destinations_are_here(ctx, key.bytes)?;
    // Fetch any cold chunks before the first change: after a wait, the command runs again.
    await_for_samples(ctx, &[(key.bytes, time)])?;

    if newest.is_none() {
        create_for_sample(ctx, &key, &options)?;
    }
    let addition = Addition::new(
        Sample { time, value },
        Some(DuplicatePolicy::Last),
        &options,
    );
    let limits = ctx.limits();
    let added = add_sample(ctx, &key, addition, limits)?.ok_or(NO_KEY)?;

    let digits = Digits::of_u64(time);
    let step = args.get(2);
    let time = digits.as_bytes();
    propagate(
        ctx,
        &[name.as_bytes(), key.bytes, step, b"TIMESTAMP", time],
        added,
    );
    ctx.notify(EventClasses::MODULE, name, key.bytes);
    ctx.reply.unsigned(added.time);
    Ok(())
}

/// `TS.DEL key from to`. Replies: the number of removed samples.
pub(super) fn del(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    let (from, to) = parse_span(args.get(2), args.get(3))?;
    let series = peek_series(ctx.keyspace.peek_db(ctx.db), &key)?;

    check_destinations_are_here(ctx, key.bytes)?;

    // A bucket that begins before the retention cannot be computed anew.
    let oldest = series.visible().oldest_time();
    let is_too_old = |rule: &Rule| rule.aggregation.bucket_of(from).start < oldest;
    if Links::of(ctx).rules_of(key.bytes, series).any(is_too_old) {
        return Err(error(
            "When a series has compactions, deleting samples or compaction buckets beyond the series retention \
             period is not possible",
        ).into_conflict());
    }

    // Only the chunks and buckets at both ends are computed again. Charge the budget for those, and
    // fetch them if they are cold: after a wait, the command runs again from its start.
    let budget = ctx.budget(args);
    budget.add_input(series.input());
    budget.spend(series.change_steps(from, 0) + series.change_steps(to, 0))?;
    await_for_deletion(ctx, key.bytes, from, to)?;

    let mut updates = Vec::new();
    let removed = edit_series(ctx.keyspace.db(ctx.db), &key, |series| {
        series.remove(from, to, &mut updates)
    })?;
    update_destinations(ctx, &key, updates);
    if removed > 0 {
        module::changed(ctx, &key, "ts.del");
    }
    ctx.reply.count(removed);
    Ok(())
}
