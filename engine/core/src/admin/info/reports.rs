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
    let names = |title: &str| args.iter_from(1).any(|word| is(word, title));
    let wants_all = names("modules") || names("everything");
    let is_own = |word: &[u8]| {
        is(word, "all") || is(word, "default") || SECTIONS.iter().any(|it| is(word, it.0))
    };
    if !wants_all && args.iter_from(1).all(is_own) {
        // A report takes time for each item.
        return;
    }
    let may_read = |prefixes: &[Vec<u8>]| {
        ctx.may_use_keys(DbIndex(0), |rules| {
            prefixes
                .iter()
                .all(|it| rules.allows_prefix(it, KeyAccess::READ))
        })
    };
    let audience = Audience {
        items_max: ITEMS_MAX,
        may_read: &may_read,
    };
    for report in ctx.modules.reports(ctx.keyspace, audience) {
        if wants_all || names(report.name) {
            put(&report, out);
        }
    }
}

fn put(report: &Report, out: &mut InfoFields) {
    let (prefix, word) = (report.name, report.item_words[0]);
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
        pairs.extend(item.last_error.iter().map(|it| format!("last_error={it}")));
        out.put(format_args!("{prefix}_{word}{number}"), pairs.join(","));
    }
}
