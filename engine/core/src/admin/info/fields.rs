//! Declares the fields of INFO, and the metrics that `/metrics` exports for them.
//!
//! Shape: a section is a function that declares its fields to [`InfoFields`]. INFO runs it to get
//! text, and `/metrics` runs it to get [`Samples`].
//! Source: the names with the prefix `redis_` are observed at redis_exporter 1.45, which most
//! dashboards are made for.

use super::human;
use dovetail_config::text::on_one_line;
use std::borrow::Cow;
use std::fmt::{Display, Write as _};

/// The type of a metric in Prometheus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MetricKind {
    /// The value only grows, until a restart or CONFIG RESETSTAT.
    Counter,
    /// The value may also fall.
    Gauge,
}

/// The name of a label, and its value.
pub(crate) type Label<'a> = (&'static str, &'a str);

/// The declaration of a metric. It starts with [`gauge`] or [`counter`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Metric<'a> {
    field: &'a str,
    name: &'a str,
    kind: MetricKind,
    is_own: bool,
    help: Option<&'static str>,
    labels: &'a [Label<'a>],
}

/// Declares that the INFO field `field` is also the gauge `redis_<field>`.
pub(crate) const fn gauge(field: &str) -> Metric<'_> {
    Metric {
        field,
        name: field,
        kind: MetricKind::Gauge,
        is_own: false,
        help: None,
        labels: &[],
    }
}

/// Declares that the INFO field `field` is also the counter `redis_<field>`.
pub(crate) const fn counter(field: &str) -> Metric<'_> {
    Metric {
        kind: MetricKind::Counter,
        ..gauge(field)
    }
}

impl<'a> Metric<'a> {
    /// Exports the field as `redis_<name>`, because redis_exporter has that name for it.
    pub(crate) const fn named(self, name: &'a str) -> Self {
        Self { name, ..self }
    }

    /// Exports a field that redis_exporter lacks as `dovetail_<name>`. The exporter appends
    /// `_seconds` to the name of a duration, and `_total` to that of a counter.
    pub(crate) const fn own(self, name: &'a str) -> Self {
        Self {
            name,
            is_own: true,
            ..self
        }
    }

    /// Replaces the default description, which only names the field.
    pub(crate) const fn help(self, help: &'static str) -> Self {
        Self {
            help: Some(help),
            ..self
        }
    }

    pub(crate) const fn labels(self, labels: &'a [Label<'a>]) -> Self {
        Self { labels, ..self }
    }
}

/// The value of a [`Sample`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum SampleValue {
    /// A decimal number, with the same digits as in INFO.
    Number(String),
    /// A duration in microseconds. `/metrics` shows it in seconds.
    Micros(u64),
}

impl SampleValue {
    pub(crate) fn number(number: impl Display) -> Self {
        let digits = number.to_string();
        debug_assert!(digits.parse::<f64>().is_ok(), "{digits} is not a number");
        Self::Number(digits)
    }
}

/// A metric with its current value.
#[derive(Debug)]
pub(crate) struct Sample {
    /// The name, without a prefix.
    pub(crate) name: String,
    pub(crate) kind: MetricKind,
    /// Whether redis_exporter lacks the metric; see [`Metric::own`].
    pub(crate) is_own: bool,
    pub(crate) help: String,
    pub(crate) labels: Vec<(&'static str, String)>,
    pub(crate) value: SampleValue,
}

/// Everything that some sections export.
#[derive(Debug, Default)]
pub(crate) struct Samples {
    pub(crate) metrics: Vec<Sample>,
    /// The labels of `redis_instance_info`.
    pub(crate) instance_labels: Vec<(&'static str, String)>,
}

/// Receives the fields of sections. It builds either the text of INFO or the samples.
#[derive(Debug)]
pub(crate) struct InfoFields {
    text: String,
    /// If this is set, `text` stays empty.
    samples: Option<Samples>,
}

impl InfoFields {
    /// Builds the text of INFO, by appending to `text`.
    pub(super) const fn appending_to(text: String) -> Self {
        Self {
            text,
            samples: None,
        }
    }

    pub(super) fn into_text(self) -> String {
        self.text
    }

    /// Returns the metrics that `declare` exports.
    pub(crate) fn samples_of(declare: impl FnOnce(&mut Self)) -> Samples {
        let mut fields = Self {
            text: String::new(),
            samples: Some(Samples::default()),
        };
        declare(&mut fields);
        fields.samples.unwrap_or_default()
    }

    pub(super) fn begin_section(&mut self, title: &str) {
        let gap = if self.text.is_empty() { "" } else { "\r\n" };
        self.text.extend([gap, "# ", title, "\r\n"]);
    }

    /// Adds a field that only INFO shows, as a line `name:value`.
    pub(crate) fn put(&mut self, name: impl Display, value: impl Display) {
        self.put_line(&name, &value);
    }

    /// One copy of this code serves the hundreds of fields.
    #[inline(never)]
    fn put_line(&mut self, name: &dyn Display, value: &dyn Display) {
        if self.samples.is_some() {
            return;
        }
        let start = self.text.len();
        // Writing to a string cannot fail.
        let _ = write!(self.text, "{name}:{value}");

        // Clients and other servers choose some names and values. A line break in them would forge a field.
        if let Cow::Owned(escaped) = on_one_line(&self.text[start..]) {
            self.text.truncate(start);
            self.text.push_str(&escaped);
        }
        self.text.push_str("\r\n");
    }

    /// Adds a field with a number of bytes, and `<name>_human` with a form such as `1.50M`.
    pub(crate) fn put_size(&mut self, name: &str, bytes: u64) {
        self.put(name, bytes);
        self.put(format_args!("{name}_human"), human(bytes));
    }

    /// Adds a numeric field that both INFO and `/metrics` show.
    #[inline(never)]
    pub(crate) fn export(&mut self, metric: Metric<'_>, number: impl Display) {
        if self.samples.is_some() {
            self.export_only(metric, SampleValue::number(number));
        } else {
            self.put(metric.field, number);
        }
    }

    /// Like [`Self::put_size`], and exports the number of bytes.
    pub(crate) fn export_size(&mut self, metric: Metric<'_>, bytes: u64) {
        self.export(metric, bytes);
        self.put(format_args!("{}_human", metric.field), human(bytes));
    }

    /// Adds a duration, which INFO shows in microseconds and `/metrics` in seconds.
    pub(crate) fn export_micros(&mut self, metric: Metric<'_>, micros: u64) {
        self.put(metric.field, micros);
        self.export_only(metric, SampleValue::Micros(micros));
    }

    /// Adds a status. INFO shows `word`, such as `ok` or `err`, and `/metrics` shows 1 or 0.
    pub(crate) fn export_status(&mut self, metric: Metric<'_>, word: &str, is_good: bool) {
        self.put(metric.field, word);
        self.export_only(metric, SampleValue::number(u8::from(is_good)));
    }

    /// Adds a field of INFO that `/metrics` shows as a label of `redis_instance_info`.
    pub(crate) fn export_label(&mut self, name: &'static str, value: impl Display) {
        match &mut self.samples {
            Some(samples) => samples.instance_labels.push((name, value.to_string())),
            None => self.put(name, value),
        }
    }

    /// Adds a metric that INFO does not show.
    pub(crate) fn export_only(&mut self, metric: Metric<'_>, value: SampleValue) {
        // Samples are collected only for `/metrics`.
        let Some(Samples { metrics, .. }) = &mut self.samples else {
            return;
        };
        debug_assert!(
            metrics.iter().all(|sample| sample.name != metric.name),
            "the metric {} is declared twice",
            metric.name
        );

        let help = match metric.help {
            Some(help) => help.to_owned(),
            None => format!("The field {} of INFO.", metric.field),
        };
        let labels = metric.labels.iter();
        metrics.push(Sample {
            name: metric.name.to_owned(),
            kind: metric.kind,
            is_own: metric.is_own,
            help,
            labels: labels
                .map(|&(name, text)| (name, text.to_owned()))
                .collect(),
            value,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn section(out: &mut InfoFields) {
        out.put("hz", 10);
        out.export_label("role", "master");
        out.export(counter("hits").named("hits_total"), 7);
        out.export_status(gauge("last_save"), "err", false);
        out.export_micros(counter("wait_usec").own("wait"), 1500);
        out.export_only(gauge("hidden"), SampleValue::number(2));
    }

    #[test]
    fn one_declaration_gives_the_text_and_the_samples() {
        let mut out = InfoFields::appending_to(String::new());
        section(&mut out);
        let expected = "hz:10\r\nrole:master\r\nhits:7\r\nlast_save:err\r\nwait_usec:1500\r\n";
        assert_eq!(out.into_text(), expected);

        let samples = InfoFields::samples_of(section);
        assert_eq!(samples.instance_labels, [("role", "master".to_owned())]);
        assert_eq!(samples.metrics[0].help, "The field hits of INFO.");
        let metrics = samples.metrics.iter();
        let values: Vec<_> = metrics
            .map(|sample| (&*sample.name, &sample.value))
            .collect();
        let expected = [
            ("hits_total", &SampleValue::number(7)),
            ("last_save", &SampleValue::number(0)),
            ("wait", &SampleValue::Micros(1500)),
            ("hidden", &SampleValue::number(2)),
        ];
        assert_eq!(values, expected);
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "declared twice")]
    fn two_fields_cannot_share_a_metric() {
        InfoFields::samples_of(|out| {
            out.export(gauge("a"), 1);
            out.export(gauge("b").named("a"), 2);
        });
    }
}
