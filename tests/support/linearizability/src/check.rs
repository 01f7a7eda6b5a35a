//! Gives each group of a history to the checker, and reduces a refused group to the few operations that show why.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use porcupine_rs::CheckResult;

use crate::history::{History, Record};
use crate::model::{Call, SingleServer};
use crate::operation::{Action, Outcome};

/// The time for each search that only improves an explanation.
const EXPLANATION_TIMEOUT: Duration = Duration::from_secs(2);

/// The shortest explanation among this many groups is kept.
const EXPLANATIONS: usize = 5;

/// A name for a violation. It helps the reader; the verdict does not depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Anomaly {
    /// The writes and the last read fit together, but an earlier read does not.
    StaleRead,
    /// A read has seen a write that was not acknowledged, and that was undone later.
    DirtyRead,
    /// The acknowledged writes and the last read do not fit together.
    LostWrite,
    /// A client has got a lock that another client holds.
    TwoHolders,
}

impl Anomaly {
    /// All anomalies.
    pub const ALL: [Self; 4] = [
        Self::StaleRead,
        Self::DirtyRead,
        Self::LostWrite,
        Self::TwoHolders,
    ];
}

impl fmt::Display for Anomaly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::StaleRead => "stale read",
            Self::DirtyRead => "dirty read",
            Self::LostWrite => "lost write",
            Self::TwoHolders => "two holders of a lock",
        })
    }
}

/// A group with some anomaly.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The anomaly that the history shows.
    pub anomaly: Anomaly,
    /// How many groups have this anomaly.
    pub groups: usize,
    /// The operation whose reply no order can explain.
    pub culprit: Record,
    /// The operations that it contradicts, in the order of their beginnings.
    pub context: Vec<Record>,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tag = self.culprit.operation.hash_tag();
        writeln!(
            f,
            "{} in {} groups, such as {tag}:",
            self.anomaly, self.groups
        )?;
        for record in &self.context {
            writeln!(f, "    {record}")?;
        }
        writeln!(f, "  ! {}", self.culprit)
    }
}

/// The result of a check. Only `Linearizable` is a pass.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// A single server could have given all these replies.
    Linearizable,
    /// It could not. There is one violation for each kind of anomaly.
    Refused(Vec<Violation>),
    /// No group was refused, but the search in these groups has timed out.
    Undecided(Vec<u32>),
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Linearizable => f.write_str("linearizable"),
            Self::Refused(violations) => violations.iter().try_for_each(|each| each.fmt(f)),
            Self::Undecided(groups) => write!(f, "undecided: timeout in the groups {groups:?}"),
        }
    }
}

impl History {
    /// Checks whether the history is linearizable. `timeout` limits each search in a group.
    #[must_use]
    pub fn check(&self, timeout: Duration) -> Verdict {
        let mut groups = BTreeMap::<u32, Vec<&Record>>::new();
        for record in self.records() {
            let matters = match record.outcome {
                Outcome::Ok(_) => true,
                Outcome::Unknown => !record.operation.is_read(),
                Outcome::NotRun => false,
            };
            if matters {
                groups
                    .entry(record.operation.group)
                    .or_default()
                    .push(record);
            }
        }
        let mut violations = BTreeMap::<Anomaly, Violation>::new();
        let mut undecided = Vec::new();
        for (group, records) in groups {
            match Search::new(timeout).run(&records) {
                CheckResult::Ok => {}
                CheckResult::Unknown => undecided.push(group),
                CheckResult::Illegal => {
                    let (anomaly, records, culprit) = classify(records);
                    let explain = || explain(anomaly, &records, culprit);
                    let known = violations.entry(anomaly).or_insert_with(explain);
                    if (1..EXPLANATIONS).contains(&known.groups) && known.context.len() > 2 {
                        let other = explain();
                        if other.context.len() < known.context.len() {
                            (known.culprit, known.context) = (other.culprit, other.context);
                        }
                    }
                    known.groups += 1;
                }
            }
        }
        if !violations.is_empty() {
            Verdict::Refused(violations.into_values().collect())
        } else if undecided.is_empty() {
            Verdict::Linearizable
        } else {
            Verdict::Undecided(undecided)
        }
    }
}

/// A question to the checker.
#[derive(Clone, Copy)]
struct Search {
    timeout: Duration,
    /// Later events have not happened yet.
    until: i64,
    /// The operation that ends at `until` has no effect, and may see any earlier state.
    last_looks_back: bool,
}

impl Search {
    fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            until: i64::MAX,
            last_looks_back: false,
        }
    }

    fn until(until: i64) -> Self {
        Self {
            until,
            ..Self::new(EXPLANATION_TIMEOUT)
        }
    }

    fn accepts(self, records: &[&Record]) -> bool {
        self.run(records) == CheckResult::Ok
    }

    fn refuses(self, records: &[&Record]) -> bool {
        self.run(records) == CheckResult::Illegal
    }

    /// First assumes that the unknown writes that no reply shows have not run. An order without them is a valid order.
    fn run(self, records: &[&Record]) -> CheckResult {
        let search = |calls: &[_]| porcupine_rs::check_operations_timeout(calls, self.timeout);
        let all = self.calls(records);
        let mut likely = all.clone();
        likely.retain(|call| {
            let has_value = call
                .op
                .steps
                .iter()
                .any(|step| step.action.written().is_some());
            call.return_time < i64::MAX || !has_value
        });
        if likely.len() < all.len() && search(&likely) == CheckResult::Ok {
            return CheckResult::Ok;
        }
        search(&all)
    }

    /// A write of unknown outcome never ends, so the checker can put it after all others, where it has no effect. If a
    /// reply shows its value, it has ended before that reply.
    fn calls<'a>(self, records: &[&'a Record]) -> Vec<porcupine_rs::Operation<SingleServer<'a>>> {
        let mut first_seen = BTreeMap::<&str, i64>::new();
        for record in records
            .iter()
            .filter(|record| record.events.1 <= self.until)
        {
            for value in record.seen() {
                let event = first_seen.entry(value).or_insert(i64::MAX);
                *event = record.events.1.min(*event);
            }
        }
        let call = |record: &&'a Record| {
            let (began, ended) = record.events;
            let replies = record.replies().filter(|_| ended <= self.until);
            let seen = record
                .written()
                .filter_map(|value| first_seen.get(value))
                .min();
            let looks_back = self.last_looks_back && ended == self.until;
            porcupine_rs::Operation {
                client_id: Some(record.client),
                call_time: if looks_back { 0 } else { began },
                return_time: match replies {
                    Some(_) => ended,
                    None => seen.map_or(i64::MAX, |&seen| seen.max(began)),
                },
                op: Call {
                    steps: &record.operation.steps,
                    replies,
                    has_effect: !looks_back,
                },
                metadata: None,
            }
        };
        let begun = records
            .iter()
            .filter(|record| record.events.0 <= self.until);
        begun.map(call).collect()
    }
}

/// Returns the anomaly of a refused group, the operations that have it, and the first one that cannot be explained.
fn classify(all: Vec<&Record>) -> (Anomaly, Vec<&Record>, &Record) {
    let whole = Search::until(i64::MAX);
    let last = all
        .iter()
        .rfind(|record| record.replies().is_some())
        .copied();
    let mut writes = all.clone();
    writes.retain(|&record| !record.has_only_read() || Some(record) == last);
    if whole.refuses(&writes) {
        let culprit = first_refused(&writes);
        let anomaly = match culprit.operation.steps[0].action {
            Action::Acquire(_) if !culprit.has_only_read() => Anomaly::TwoHolders,
            _ => Anomaly::LostWrite,
        };
        return (anomaly, writes, culprit);
    }
    let unknown = all.iter().filter(|record| record.replies().is_none());
    let mut undone: Vec<_> = unknown.flat_map(|record| record.written()).collect();
    undone.retain(|&value| {
        !writes
            .iter()
            .any(|write| write.seen().any(|seen| seen == value))
    });
    let mut clean = all.clone();
    clean.retain(|record| !record.seen().any(|value| undone.contains(&value)));
    let (anomaly, records) = if whole.refuses(&clean) {
        (Anomaly::StaleRead, clean)
    } else {
        (Anomaly::DirtyRead, all)
    };
    let culprit = first_refused(&records);
    (anomaly, records, culprit)
}

/// The operation with whose reply a refused history stops being linearizable.
fn first_refused<'a>(records: &[&'a Record]) -> &'a Record {
    let mut answered = records.to_vec();
    answered.retain(|record| record.replies().is_some());
    answered.sort_by_key(|record| record.events.1);
    let first = answered.partition_point(|record| !Search::until(record.events.1).refuses(records));
    answered[first.min(answered.len() - 1)]
}

fn explain(anomaly: Anomaly, records: &[&Record], culprit: &Record) -> Violation {
    let end = culprit.events.1;
    let looking_back = Search {
        last_looks_back: true,
        ..Search::until(end)
    };
    // Without the write that it has seen, any reply is wrong. So the culprit must stay right for some earlier state.
    let saw_old_state = looking_back.accepts(records);
    let shows_it = |context: &[&Record]| {
        let all = [context, &[culprit]].concat();
        Search::until(end).refuses(&all) && (!saw_old_state || looking_back.accepts(&all))
    };
    let mut context = records.to_vec();
    context.retain(|&record| record.events.0 < end && record != culprit);
    if saw_old_state {
        let first = (0..context.len()).rfind(|&first| shows_it(&context[first..]));
        context.drain(..first.unwrap_or(0));
    }
    // An operation may be needed only by a later one, which goes in the first pass.
    for _ in 0..2 {
        let mut index = 0;
        while index < context.len() {
            let record = context.remove(index);
            if !((saw_old_state || record.has_only_read()) && shows_it(&context)) {
                context.insert(index, record);
                index += 1;
            }
        }
    }
    Violation {
        anomaly,
        groups: 0,
        culprit: culprit.clone(),
        context: context.into_iter().cloned().collect(),
    }
}

#[cfg(test)]
mod tests;
