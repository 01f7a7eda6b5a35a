//! The families of keys in a recording, for the terminal. Their names are private, so no file has them.

use std::cmp::Reverse;

use dovetail_base::glob::{self, CaseFold};

use super::Family;
use crate::escape::shell_line;
use crate::report::advice::wrapped;
use crate::report::{Table, number, thousands};

/// The table has the families with the most bytes and those with the most keys, this many of each.
const SHOWN_MAX: usize = 15;

/// The table for the recording at `path`, and what the user should do about it.
pub(super) fn text(path: &str, all: &[Family]) -> String {
    let families = all.iter();
    let mut families =
        Vec::from_iter(families.filter(|family| family.keys > 0 || family.is_absent()));
    families.sort_by_key(|family| Reverse(family.names));
    let many = families.get(SHOWN_MAX).map_or(0, |family| family.names);
    families.sort_by_key(|family| Reverse(family.bytes));
    let others = Vec::from_iter(
        families.extract_if(SHOWN_MAX.min(families.len()).., |family| {
            family.names <= many
        }),
    );

    let mut paragraphs = vec![table(&families, &others).print_figures()];
    if all.iter().all(|family| family.evictable == 0) {
        let workload = shell_line(&[format!("workload={path}")]);
        paragraphs.extend([
            wrapped(
                "If the application can recompute some of these families, name them in place of PATTERN, separated by commas. \
                 Leave out sessions, tokens, locks and jobs, even if they have a TTL:",
            ),
            format!("    dovetail-bench eviction {workload} evictable='PATTERN'"),
        ]);
        paragraphs.extend(overlaps(&families, &others));
    }

    let doubtful = families
        .iter()
        .chain(&others)
        .filter(|family| family.looks_like_state);
    let doubtful = Vec::from_iter(
        doubtful
            .take(SHOWN_MAX)
            .map(|family| family.pattern.as_str()),
    );
    if !doubtful.is_empty() {
        paragraphs.push(wrapped(&format!(
            "Warning: the application writes keys of {} that it has not missed, as it would write sessions or jobs. Make sure \
             that it can recompute them, or take them out of evictable.",
            doubtful.join(", ")
        )));
    }
    paragraphs.join("\n\n")
}

/// A warning about the `shown` patterns that would also name the keys of another family, if there are any.
fn overlaps(shown: &[&Family], others: &[&Family]) -> Option<String> {
    let overlap = |wide: &&Family| {
        let is_covered = |narrow: &&&Family| {
            let (wide, narrow) = (wide.pattern.as_bytes(), narrow.pattern.as_bytes());
            wide != narrow && glob::matches(wide, narrow, CaseFold::Sensitive)
        };
        let narrow = shown.iter().chain(others).find(is_covered)?;
        Some(format!("{} also matches {}", wide.pattern, narrow.pattern))
    };
    let overlaps = Vec::from_iter(shown.iter().filter_map(overlap));
    (!overlaps.is_empty()).then(|| {
        wrapped(&format!(
            "Warning: {}. Narrow such a pattern with ? or [...], unless all that it matches may be lost.",
            overlaps.join(", and ")
        ))
    })
}

/// A line for each of the `shown` families, and one for all `others`.
fn table(shown: &[&Family], others: &[&Family]) -> Table {
    let has_databases = shown.iter().any(|family| family.db != 0);
    let mut table = Table::new(&["keys", "count", "bytes", "with a TTL", "may be evicted"]);
    for family in shown {
        let mut name = family.pattern.clone();
        name.extend(has_databases.then(|| format!(" in database {}", family.db)));
        table.row(cells(name, &[family]));
    }
    if !others.is_empty() {
        table.row(cells(format!("{} smaller families", others.len()), others));
    }
    table
}

fn cells(name: String, families: &[&Family]) -> Vec<String> {
    let sum =
        |count: fn(&Family) -> usize| families.iter().map(|family| count(family)).sum::<usize>();
    let keys = sum(|family| family.keys);
    // Only all and none may look like all and none.
    let with_ttl = match sum(|family| family.with_ttl) {
        _ if keys == 0 => "-".to_owned(),
        0 => "0 %".to_owned(),
        some if some < keys => format!("{} %", (100 * some / keys).max(1)),
        _ => "100 %".to_owned(),
    };
    let is_evictable = match sum(|family| family.evictable) {
        0 => "no",
        some if some < sum(|family| family.names) => "some",
        _ => "yes",
    };
    let bytes = match families.iter().map(|family| family.bytes).sum() {
        bytes @ ..1000_u64 => format!("{bytes} B"),
        bytes @ ..1_000_000 => format!("{} KB", number(bytes as f64 / 1e3)),
        bytes => format!("{} MB", number(bytes as f64 / 1e6)),
    };
    vec![
        name,
        thousands(&keys.to_string()),
        bytes,
        with_ttl,
        is_evictable.to_owned(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_that_covers_another_family_gets_a_warning() {
        let families = ["user:*", "user:*:cart"].map(|pattern| Family {
            pattern: pattern.to_owned(),
            keys: 1,
            ..Family::default()
        });
        let text = text("app.txt", &families);
        assert!(text.contains("user:* also matches user:*:cart."), "{text}");
    }

    #[test]
    fn family_of_many_small_keys_is_shown_beside_larger_ones() {
        let family = |pattern: String, keys, bytes| Family {
            pattern,
            names: keys,
            keys,
            bytes,
            ..Family::default()
        };
        let mut families =
            Vec::from_iter((0..40).map(|index| family(format!("board{index}"), 1, 1 << 20)));
        families.push(family("revoked:*".to_owned(), 500, 40_000));

        let text = text("my app.txt", &families);
        let text = Vec::from_iter(text.split_whitespace()).join(" ");
        assert!(
            text.contains("revoked:* 500 40.0 KB 0 % no 25 smaller families"),
            "{text}"
        );
        assert!(
            text.ends_with("'workload=my app.txt' evictable='PATTERN'"),
            "{text}"
        );
    }
}
