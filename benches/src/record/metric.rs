//! What a benchmark measures: a quantity with its unit, and how the report shows it.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A quantity that a benchmark measures. Most are constants; one whose name depends on the run is a `Metric<String>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Metric<Name = &'static str> {
    /// The name, without the unit.
    pub(crate) name: Name,
    pub(crate) unit: Unit,
    pub(crate) kind: MetricKind,
    pub(crate) scale: Scale,
    /// The label, if it is not the name followed by the unit.
    label: Option<&'static str>,
}

impl<Name> Metric<Name> {
    const fn new(name: Name, unit: Unit, kind: MetricKind) -> Self {
        Self {
            name,
            unit,
            kind,
            scale: Scale::Linear,
            label: None,
        }
    }

    /// A cost, by which the systems are ranked.
    pub(crate) const fn lower_is_better(name: Name, unit: Unit) -> Self {
        Self::new(name, unit, MetricKind::LowerIsBetter)
    }

    /// A rate or a share, by which the systems are ranked.
    pub(crate) const fn higher_is_better(name: Name, unit: Unit) -> Self {
        Self::new(name, unit, MetricKind::HigherIsBetter)
    }

    /// A column in the table of details, with the median of all rounds.
    pub(crate) const fn detail(name: Name, unit: Unit) -> Self {
        Self::new(name, unit, MetricKind::Median)
    }

    /// A column in the table of details, with the highest value of all rounds.
    pub(crate) const fn highest(name: Name, unit: Unit) -> Self {
        Self::new(name, unit, MetricKind::Highest)
    }

    /// A column in the table of details, with the sum of all rounds.
    pub(crate) const fn total(name: Name, unit: Unit) -> Self {
        Self::new(name, unit, MetricKind::Sum)
    }

    /// Lets charts use a logarithmic axis, because the values can differ by orders of magnitude.
    pub(crate) const fn logarithmic(mut self) -> Self {
        self.scale = Scale::Logarithmic;
        self
    }

    /// Replaces the label by one that has the unit in another place, such as `CPU us/key`.
    pub(crate) const fn labeled(mut self, label: &'static str) -> Self {
        self.label = Some(label);
        self
    }

    /// The same kind of quantity under a name that depends on the run.
    pub(crate) fn named(self, name: impl Into<String>) -> Metric<String> {
        Metric {
            name: name.into(),
            unit: self.unit,
            kind: self.kind,
            scale: self.scale,
            label: None,
        }
    }
}

impl<Name: AsRef<str>> Metric<Name> {
    /// The heading in tables, by which stored results know the metric. A label therefore never changes.
    pub(crate) fn label(&self) -> String {
        self.label_parts().concat()
    }

    pub(crate) fn has_label(&self, label: &str) -> bool {
        let parts = self.label_parts().into_iter();
        parts.flat_map(str::bytes).eq(label.bytes())
    }

    fn label_parts(&self) -> [&str; 3] {
        let name = self.name.as_ref();
        match (self.label, self.unit.symbol()) {
            (Some(label), _) => [label, "", ""],
            (None, "") => [name, "", ""],
            (None, symbol) if self.kind.is_ranked() => [name, ", ", symbol],
            (None, symbol) => [name, " ", symbol],
        }
    }
}

impl<Name: AsRef<str>> fmt::Display for Metric<Name> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.label())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Unit {
    /// A number of things, or a ratio.
    Number,
    Thousands,
    Percent,
    Nanos,
    Micros,
    Millis,
    Seconds,
    Bytes,
    Megabytes,
    Gigabytes,
    /// The name says what is counted, as in `fsyncs/s`.
    PerSecond,
    KiloOpsPerSecond,
    MegabytesPerSecond,
}

impl Unit {
    pub(crate) const fn symbol(self) -> &'static str {
        match self {
            Self::Number | Self::PerSecond => "",
            Self::Thousands => "k",
            Self::Percent => "%",
            Self::Nanos => "ns",
            Self::Micros => "us",
            Self::Millis => "ms",
            Self::Seconds => "s",
            Self::Bytes => "bytes",
            Self::Megabytes => "MB",
            Self::Gigabytes => "GB",
            Self::KiloOpsPerSecond => "k ops/s",
            Self::MegabytesPerSecond => "MB/s",
        }
    }

    pub(crate) const fn is_time(self) -> bool {
        matches!(
            self,
            Self::Nanos | Self::Micros | Self::Millis | Self::Seconds
        )
    }

    /// The unit in a label of older results, which do not store it: a word such as `us`, or the start of `us/key`.
    pub(super) fn in_label(label: &str) -> Self {
        #[rustfmt::skip]
        const UNITS: [Unit; 11] = [
            Unit::KiloOpsPerSecond, Unit::MegabytesPerSecond, Unit::Thousands, Unit::Percent, Unit::Nanos, Unit::Micros,
            Unit::Millis, Unit::Seconds, Unit::Bytes, Unit::Megabytes, Unit::Gigabytes,
        ];
        let words = format!(" {label} ");
        let is_named = |unit: &Self| {
            [' ', '/']
                .iter()
                .any(|end| words.contains(&format!(" {}{end}", unit.symbol())))
        };
        UNITS.into_iter().find(is_named).unwrap_or(Self::Number)
    }
}

/// The scale of an axis.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Scale {
    #[default]
    Linear,
    Logarithmic,
}

impl Scale {
    #[expect(
        clippy::trivially_copy_pass_by_ref,
        reason = "serde passes a reference"
    )]
    pub(super) fn is_linear(&self) -> bool {
        *self == Self::Linear
    }
}

/// How a metric is shown. `LowerIsBetter` and `HigherIsBetter` get a chart and a table that compare the systems. The
/// other variants get a column in the table of details, with one number for all rounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum MetricKind {
    /// Small values are better, as with a cost.
    LowerIsBetter,
    /// Large values are better, as with a rate.
    HigherIsBetter,
    /// The table of details shows the median of all rounds.
    Median,
    /// The table of details shows the highest value of all rounds.
    Highest,
    /// The table of details shows the sum of all rounds.
    Sum,
}

impl MetricKind {
    /// Whether the report ranks the systems by the metric.
    pub(crate) fn is_ranked(self) -> bool {
        matches!(self, Self::LowerIsBetter | Self::HigherIsBetter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_is_the_name_with_the_unit() {
        let latency = Metric::lower_is_better("p99 latency", Unit::Micros);
        let per_key = Metric::detail("CPU time per key", Unit::Micros).labeled("CPU us/key");
        for (metric, label) in [
            (latency, "p99 latency, us"),
            (Metric::highest("max", Unit::Millis), "max ms"),
            (Metric::total("errors", Unit::Number), "errors"),
            (per_key, "CPU us/key"),
        ] {
            assert_eq!(metric.label(), label);
            assert!(metric.has_label(label));
            assert!(!metric.has_label(&format!("{label}s")));
        }
        assert_eq!(per_key.named("main thread").label(), "main thread us");
    }

    #[test]
    fn older_labels_give_their_units() {
        for (label, unit) in [
            ("p99 latency, us", Unit::Micros),
            ("CPU us/key", Unit::Micros),
            ("ns over random", Unit::Nanos),
            ("throughput, k ops/s", Unit::KiloOpsPerSecond),
            ("miss ratio, % of FIFO", Unit::Percent),
            ("fsyncs/s", Unit::Number),
            ("max steps", Unit::Number),
        ] {
            assert_eq!(Unit::in_label(label), unit, "{label}");
        }
    }
}
