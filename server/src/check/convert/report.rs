//! The report on a conversion: the data that were written, and the data that were left out.

use super::Request;
use crate::modules::ModuleCounts;
use crate::snapshot::Excerpt;
use crate::text_report::{excerpt_text, grouped, plural, put};
use dovetail_dataset::rdb::{Format, Omission};
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// The maximum number of keys whose names are kept for the report.
const KEYS_NAMED_MAX: usize = 100;

/// One kind of data that a format cannot store, counted over all keys.
#[derive(Clone, Debug, Default)]
struct LeftOut {
    /// The number of elements that were left out: fields, members or consumers.
    elements: u64,
    /// The number of keys that have such elements, and the names of the first of these keys.
    keys: u64,
    names: Vec<Excerpt>,
}

/// Counts what a conversion has written and what it has left out.
#[derive(Clone, Debug, Default)]
pub(crate) struct Contents {
    /// Keys that were written.
    pub(super) keys: u64,
    /// Function libraries that were written.
    pub(super) libraries: u64,
    /// Keys that were left out because all their elements have expired.
    pub(super) expired: u64,
    /// Keys that were left out because their collection is empty.
    pub(super) empty: u64,
    /// Set if the input has a replication id and offset. The output omits them, and the report says so.
    pub(super) has_position: bool,
    /// Set if a value has an element that the two forms of listpacks encode differently.
    pub(super) depends_on_listpack_form: bool,
    /// The values and blocks of modules that were written.
    pub(super) modules: ModuleCounts,
    /// The values and blocks of modules that `--drop-type` has left out.
    pub(super) dropped_modules: ModuleCounts,
    /// The numbers of keys of other types that it has left out.
    pub(super) dropped_keys: BTreeMap<&'static str, u64>,
    left_out: BTreeMap<Omission, LeftOut>,
}

impl Contents {
    /// Counts data that is left out of the key or function library named `key`. Returns whether the omission needs
    /// the user's consent.
    pub(super) fn leave_out(&mut self, what: Omission, elements: u64, key: &[u8]) -> bool {
        let row = self.left_out.entry(what).or_default();
        row.elements += elements;
        row.keys += 1;
        if row.names.len() < KEYS_NAMED_MAX {
            row.names.push(Excerpt::of(key));
        }
        is_loss(what)
    }

    /// Whether something is left out that needs the consent of the user.
    pub(super) fn has_losses(&self) -> bool {
        self.left_out.keys().any(|what| is_loss(*what))
    }

    /// One line of text for each kind of data that is lost.
    pub(super) fn losses(&self) -> String {
        let rows = self.left_out.iter();
        let losses = rows.filter(|(what, _)| is_loss(**what));
        losses.map(|(what, row)| line_for(*what, row)).collect()
    }

    /// The report on a finished output.
    pub(super) fn text(&self, request: &Request<'_>) -> String {
        let mut out = format!(
            "{}: converted to {}, for {}: {}",
            request.input.display(),
            request.format.magic(),
            servers(request.format, self.depends_on_listpack_form),
            plural(self.keys, "key"),
        );
        if self.libraries > 0 {
            let libraries = plural(self.libraries, "library");
            let _infallible = write!(out, ", {libraries} of functions");
        }
        put!(out, "\n  written to {}", request.output.display());

        for (what, row) in &self.left_out {
            out.push_str(&line_for(*what, row));
        }
        out.push_str(&module_lines("needs a module", &self.modules));
        out.push_str(&module_lines("left out", &self.dropped_modules));
        for (name, keys) in &self.dropped_keys {
            put!(
                out,
                "  left out: {} of the type {name}",
                plural(*keys, "key")
            );
        }

        for name in request.dropped_types {
            if name != "all" && !self.has_dropped(name) {
                let why = "the input has no type with exactly this name";
                put!(out, "  --drop-type {name} had no effect: {why}");
            }
        }

        if self.expired > 0 {
            let keys = plural(self.expired, "key");
            put!(out, "  left out: {keys} whose elements have all expired");
        }
        if self.empty > 0 {
            let keys = plural(self.empty, "key");
            put!(
                out,
                "  left out: {keys} with an empty collection, which no server loads"
            );
        }
        if self.has_position {
            out.push_str("  left out: the position in the replication stream: replicas copy the whole dataset again\n");
        }
        if self.depends_on_listpack_form {
            out.push_str(
                "  not for other versions: a value has an element that they store differently\n",
            );
        }
        out
    }

    /// Whether `--drop-type` has left out any data of the type `name`.
    fn has_dropped(&self, name: &str) -> bool {
        let mut modules = self.dropped_modules.0.keys();
        modules.any(|data| data.of.name.as_str() == name) || self.dropped_keys.contains_key(name)
    }
}

/// One line for each kind of data in `counts`, beginning with `title`.
fn module_lines(title: &str, counts: &ModuleCounts) -> String {
    let mut out = String::new();
    for (data, count) in &counts.0 {
        let what = plural(count.number, data.position.map_or("key", |_| "block"));
        let module = data.module().map(|name| format!(" (module '{name}')"));
        let name = data.of.name;
        let module = module.unwrap_or_default();
        put!(out, "  {title}: {what} of the type {name}{module}");
    }
    out
}

/// Whether leaving out this kind of data is a loss that clients can notice. Such a loss needs the user's consent.
const fn is_loss(what: Omission) -> bool {
    match what {
        Omission::FieldExpireTimes
        | Omission::MemberExpireTimes
        | Omission::Arrays
        | Omission::Functions => true,
        // A stream keeps its idempotency ids only for a short time anyway.
        Omission::IdempotentIds => false,
        // The server that loads the file computes new values for these.
        Omission::ConsumerActivity | Omission::StreamCounters => false,
    }
}

/// The line of the report for one kind of data that the output lacks, with the affected names.
fn line_for(what: Omission, row: &LeftOut) -> String {
    let elements = match what {
        Omission::FieldExpireTimes => {
            let fields = plural(row.elements, "hash field");
            format!("the expiry times of {fields}, which will never expire")
        }
        Omission::MemberExpireTimes => {
            let members = plural(row.elements, "set member");
            format!("the expiry times of {members}, which will never expire")
        }
        Omission::Arrays => plural(row.elements, "array"),
        Omission::Functions => plural(row.elements, "function library"),
        Omission::IdempotentIds => "which entries were sent by XADD with IDMP".to_owned(),
        Omission::ConsumerActivity => {
            let consumers = plural(row.elements, "stream consumer");
            format!("when {consumers} last got an entry")
        }
        Omission::StreamCounters => {
            "how many entries were added to streams and read by groups".to_owned()
        }
    };

    let position = match what {
        Omission::Arrays | Omission::Functions => String::new(),
        _ => format!("; in {}", plural(row.keys, "key")),
    };
    let names: Vec<String> = row.names.iter().map(excerpt_text).collect();
    let names = names.join(" ");
    let more = match row.keys - row.names.len() as u64 {
        0 => String::new(),
        more => format!(" and {} more", grouped(more)),
    };
    format!("  left out: {elements}{position}: {names}{more}\n")
}

/// The names of the servers that can load `format`, for the report.
const fn servers(format: Format, depends_on_listpack_form: bool) -> &'static str {
    match format {
        Format::Redis6 if depends_on_listpack_form => "Redis 5.0 to 8.6",
        Format::Redis7 if depends_on_listpack_form => "Redis 7.0 to 8.6 and Valkey 7.2 to 9.0",
        Format::Redis8 if depends_on_listpack_form => "Redis 7.4 to 8.6",
        Format::Valkey9 if depends_on_listpack_form => "Valkey 9.1 and later",
        Format::Redis6 => "Redis 5.0 and later",
        Format::Redis7 => "Redis 7.0 and later and Valkey 7.2 and later",
        Format::Redis8 => "Redis 7.4 and later",
        Format::Redis86 => "Redis 8.6 and later",
        Format::Redis88 => "Redis 8.8 and later",
        Format::Redis812 => "Redis 8.12 and later",
        Format::Valkey9 => "Valkey 9.0 and later",
    }
}
