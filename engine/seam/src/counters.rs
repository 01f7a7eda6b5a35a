//! The numbers that a backend reports about its own work, which `INFO backends` and the benchmarks show.

/// How to read the value of a [`Counter`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CounterKind {
    /// A running total since the backend was opened. What matters is its change during a measurement.
    Total,
    /// A current level, which may rise and fall.
    Level,
}

/// One number that a backend has reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counter {
    /// The name that the backend has chosen.
    pub name: &'static str,
    /// Whether it is a total or a level.
    pub kind: CounterKind,
    /// The number.
    pub value: u64,
}

/// Collects the counters of a backend, in the method `report_counters` of its trait.
///
/// A name should consist of ASCII letters, digits and `_`, because `INFO` shows `_` for any other character. Values with the
/// same name and kind are added up. So the instances of a backend, one for each database or I/O thread, give one number.
///
/// ```
/// use dovetail_seam::counters::Counters;
///
/// let mut counters = Counters::default();
/// counters.total("batches", 3);
/// counters.level("waiting_bytes", 512);
/// counters.total("batches", 4);
///
/// let values: Vec<_> = counters.iter().map(|counter| (counter.name, counter.value)).collect();
/// assert_eq!(values, [("batches", 7), ("waiting_bytes", 512)]);
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counters(Vec<Counter>);

impl Counters {
    /// Reports a running total since the backend was opened, such as the number of batches.
    pub fn total(&mut self, name: &'static str, value: u64) {
        let kind = CounterKind::Total;
        self.add(Counter { name, kind, value });
    }

    /// Reports a current level, such as the length of a queue.
    pub fn level(&mut self, name: &'static str, value: u64) {
        let kind = CounterKind::Level;
        self.add(Counter { name, kind, value });
    }

    /// The counters, in the order in which they were first reported.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = Counter> {
        self.0.iter().copied()
    }

    /// Adds the counters of another instance of the backend.
    #[inline]
    pub fn add_all(&mut self, other: &Self) {
        for counter in other.iter() {
            self.add(counter);
        }
    }

    /// Removes the levels, which mean nothing once their instance has ended.
    pub fn keep_totals(&mut self) {
        self.0.retain(|counter| counter.kind == CounterKind::Total);
    }

    /// Removes all counters, and keeps the memory.
    #[inline]
    pub fn clear(&mut self) {
        self.0.clear();
    }

    fn add(&mut self, new: Counter) {
        let is_same = |known: &&mut Counter| known.kind == new.kind && known.name == new.name;
        match self.0.iter_mut().find(is_same) {
            Some(known) => known.value = known.value.saturating_add(new.value),
            None => self.0.push(new),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ended_instance_leaves_its_totals_but_not_its_levels() {
        let mut instance = Counters::default();
        instance.total("batches", 3);
        instance.level("batches", 1);

        let mut sum = instance.clone();
        sum.keep_totals();
        sum.add_all(&instance);

        let values: Vec<_> = sum.iter().map(|it| (it.kind, it.value)).collect();
        assert_eq!(values, [(CounterKind::Total, 6), (CounterKind::Level, 1)]);
    }
}
