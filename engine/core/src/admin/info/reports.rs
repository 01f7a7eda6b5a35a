//! The sections of INFO that the states of modules report, such as `search`.

use super::{InfoFields, SECTIONS};
use crate::ctx::ServerCtx;
use dovetail_acl::KeyAccess;
use dovetail_base::DbIndex;
use dovetail_command::module::report::{Audience, Report, Unit};
use dovetail_command::options::is;
use dovetail_resp::Args;

/// A section has a line for at most so many items.
const ITEMS_MAX: usize = 100;

/// Writes the sections that `args` names. As in Redis, `modules` and `everything` include them, and `all` does not.
pub(super) fn put_wanted(ctx: &ServerCtx<'_>, args: &Args<'_>, out: &mut InfoFields) {
    let is_named = |title: &str| args.iter_from(1).any(|arg| is(arg, title));
    let wants_all = is_named("modules") || is_named("everything");
    let is_built_in = |arg: &[u8]| {
        is(arg, "all") || is(arg, "default") || SECTIONS.iter().any(|section| is(arg, section.0))
    };
    if !wants_all && args.iter_from(1).all(is_built_in) {
        // No argument can name a module. Skip the reports, which take time for each item.
        return;
    }

    // A report names only the items (such as search indexes) whose key prefixes the user may read.
    // Modules follow only the keys of database 0.
    let may_read = |prefixes: &[Vec<u8>]| {
        ctx.may_use_keys(DbIndex(0), |rules| {
            prefixes
                .iter()
                .all(|prefix| rules.allows_prefix(prefix, KeyAccess::READ))
        })
    };
    let audience = Audience {
        items_max: ITEMS_MAX,
        may_read: &may_read,
    };

    for report in ctx.modules.reports(ctx.keyspace, audience) {
        if wants_all || is_named(report.name) {
            put(&report, out);
        }
    }
}

/// Writes the section of one module: its own fields, and then a line for each listed item.
fn put(report: &Report, out: &mut InfoFields) {
    let prefix = report.name;
    let [item_kind, _plural] = report.item_words;
    out.begin_section(prefix);
    for (name, value) in &report.info_fields {
        out.put(format_args!("{prefix}_{name}"), value);
    }

    for (number, item) in report.items.iter().enumerate() {
        let mut pairs = vec![format!("name={}", item.name())];
        for (metric, value) in report.metrics.iter().zip(&item.values) {
            let suffix = match metric.unit {
                Unit::Things | Unit::Events => "",
                Unit::Bytes => "_bytes",
                Unit::Percent => "_percent",
                Unit::Micros => "_usec",
            };
            pairs.push(format!("{}{suffix}={value}", metric.name));
        }
        if let Some(error) = &item.last_error {
            pairs.push(format!("last_error={error}"));
        }
        out.put(
            format_args!("{prefix}_{item_kind}{number}"),
            pairs.join(","),
        );
    }
}
