//! The `backends` section of INFO: the backend of each seam, and the counters that these report about themselves.
//!
//! Shape: `backend_<seam>` names a backend, and each counter is `backend_<kind>_<seam>_<name>`. Kind and seam have no `_`, so a
//! program can split the field without knowing the backends.

use super::{InfoFields, View};
use crate::replication::info::{report_ack_counters, report_link_counters};
use dovetail_config::Replication;
use dovetail_seam::counters::{CounterKind, Counters};
use std::collections::BTreeMap;

/// Writes the section.
pub(super) fn backends(view: &View<'_, '_>, out: &mut InfoFields) {
    put_names(view, out);
    put_counters(view, out);
}

/// Names the backends that run, also where a directive says `auto`.
fn put_names(view: &View<'_, '_>, out: &mut InfoFields) {
    let (server, config) = (&view.ctx.server, &view.ctx.config);

    out.put("backend_poller", server.stats.poller());
    out.put("backend_persistence", server.persistence.name());
    out.put("backend_disk", &config.persistence.disk);
    out.put("backend_eviction", &config.memory.maxmemory_policy);
    out.put("backend_ack", &config.replication.replication_mode);
    out.put("backend_link", link_name(&config.replication));
    out.put("backend_cold", &config.tiered.store);
}

/// The address of a broker may have a password, so only its kind is shown.
fn link_name(config: &Replication) -> &str {
    match config.replication_log.expose().trim_ascii_start() {
        [] => config.replication_link.as_str(),
        address if address.starts_with(b"kafka://") => "kafka",
        _ => "jetstream",
    }
}

fn put_counters(view: &View<'_, '_>, out: &mut InfoFields) {
    let (server, keyspace) = (&view.ctx.server, &view.ctx.keyspace);

    put(out, "poller", |counters| {
        counters.add_all(server.stats.poller_counters());
    });
    put(out, "persistence", |counters| {
        server.persistence.report_counters(counters);
    });
    put(out, "disk", |counters| {
        server.persistence.disk().borrow().report_counters(counters);
    });
    put(out, "eviction", |counters| {
        keyspace.report_policy_counters(counters);
    });
    put(out, "ack", |counters| {
        report_ack_counters(server.replication, counters);
    });
    put(out, "link", |counters| {
        report_link_counters(server.replication, counters);
    });
    if let Some(tier) = keyspace.tier() {
        put(out, "cold", |counters| tier.report_counters(counters));
    }
}

/// Writes a field for each counter that `report` collects from the backend of `seam`.
fn put(out: &mut InfoFields, seam: &str, report: impl FnOnce(&mut Counters)) {
    let mut counters = Counters::default();
    report(&mut counters);

    // Two names can become the same here, and a field must not appear twice.
    let mut fields = BTreeMap::<_, u64>::new();
    for counter in counters.iter() {
        let name = counter
            .name
            .replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
        let sum = fields.entry((counter.kind, name)).or_default();
        *sum = sum.saturating_add(counter.value);
    }

    for ((kind, name), value) in fields {
        let kind = match kind {
            CounterKind::Total => "total",
            CounterKind::Level => "level",
        };
        out.put(format_args!("backend_{kind}_{seam}_{name}"), value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_breaks_the_format_or_repeats_a_field() {
        let mut out = InfoFields::appending_to(String::new());
        put(&mut out, "disk", |counters| {
            counters.level("a:1\r\n# b,c=\u{e9}", 1);
            counters.total("full-syncs", 2);
            counters.total("full syncs", 3);
        });

        let expected = "backend_total_disk_full_syncs:5\r\nbackend_level_disk_a_1____b_c__:1\r\n";
        assert_eq!(out.into_text(), expected);
    }
}
