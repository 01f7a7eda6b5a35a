//! What the servers and their backends have counted during a measurement, according to `INFO`.

use std::collections::BTreeMap;

use dovetail_seam::counters as seam;
use dovetail_testkit::Info;

use crate::load::Fields;
use crate::record::{Metric, Row, Unit};

/// The model for the column of a backend's counter.
const COUNTER: Metric = Metric::detail("counter", Unit::Number);

/// The counters of one measurement, summed over the primaries. Other servers than Dovetail have none.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Counters {
    /// The system calls for sockets.
    pub(crate) syscalls: Option<f64>,
    /// How often the event loop has waited.
    pub(crate) wakeups: Option<f64>,
    /// By how much the totals of the backends have grown, and their levels at the end. A name is `SEAM_COUNTER`.
    totals: BTreeMap<String, f64>,
    levels: BTreeMap<String, f64>,
}

impl Counters {
    /// Compares the `INFO` of each primary `before` a measurement with that `after` it.
    pub(crate) fn between(before: &[Fields], after: &[Fields]) -> Self {
        let growth = |prefix| {
            let earlier = sums(before, prefix);
            let mut totals = sums(after, prefix);
            for (name, total) in &mut totals {
                *total -= earlier.get(name).unwrap_or(&0.0);
            }
            totals
        };

        let of_poller = growth("poller_");
        Self {
            syscalls: of_poller.get("syscalls").copied(),
            wakeups: of_poller.get("waits").copied(),
            totals: growth("backend_total_"),
            levels: sums(after, "backend_level_"),
        }
    }

    /// What an eviction policy in this process has reported, under the names that `INFO` would give it.
    pub(crate) fn of_policy(reported: &seam::Counters) -> Self {
        let mut counters = Self::default();
        for counter in reported.iter() {
            let name = counter
                .name
                .replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
            let sums = match counter.kind {
                seam::CounterKind::Total => &mut counters.totals,
                seam::CounterKind::Level => &mut counters.levels,
            };
            *sums.entry(format!("eviction_{name}")).or_default() += counter.value as f64;
        }
        counters
    }

    /// The label and the value of each counter of a backend. A total is divided by the number of `seconds`.
    pub(crate) fn per_second(&self, seconds: f64) -> impl Iterator<Item = (String, f64)> {
        let totals = self
            .totals
            .iter()
            .map(move |(name, total)| (words(name) + "/s", total / seconds));
        totals.chain(
            self.levels
                .iter()
                .map(|(name, level)| (words(name), *level)),
        )
    }

    /// Adds a column for each counter of a backend. A total is divided by the number of `requests`.
    pub(crate) fn put_backends(&self, row: &mut Row, requests: f64) {
        for (name, total) in &self.totals {
            row.put(COUNTER.named(words(name) + "/op"), total / requests);
        }
        for (name, level) in &self.levels {
            row.put(COUNTER.named(words(name)), *level);
        }
    }
}

fn words(name: &str) -> String {
    name.replace('_', " ")
}

/// The numeric fields whose names begin with `prefix`, by the rest of their names, summed over all servers.
fn sums(servers: &[Fields], prefix: &str) -> BTreeMap<String, f64> {
    let mut sums = BTreeMap::new();
    for fields in servers {
        for (name, value) in Info::new(&fields.0).with_prefix(prefix) {
            if let Ok(value) = value.parse::<f64>() {
                *sums.entry(name.to_owned()).or_default() += value;
            }
        }
    }
    sums
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parameters::Scenario;
    use crate::server::{Kind, System};

    fn of_two_shards(text: &str) -> Vec<Fields> {
        vec![Fields(text.replace(' ', "\r\n")); 2]
    }

    #[test]
    fn totals_count_by_their_growth_and_levels_by_their_last_value() {
        let before = "poller_waits:5 backend_total_disk_syncs:10 backend_level_ack_held_bytes:9";
        let after = "poller_waits:8 backend_total_disk_syncs:35 backend_level_ack_held_bytes:4";
        let counters = Counters::between(&of_two_shards(before), &of_two_shards(after));
        assert_eq!((counters.wakeups, counters.syscalls), (Some(6.0), None));

        let mut row = Row::new(&Scenario::default(), &System::new("a", Kind::Peer, []));
        counters.put_backends(&mut row, 100.0);
        let columns: Vec<_> = row
            .metrics
            .iter()
            .map(|series| (series.label.as_str(), series.values[0]))
            .collect();
        assert_eq!(columns, [("disk syncs/op", 0.5), ("ack held bytes", 8.0)]);
    }
}
