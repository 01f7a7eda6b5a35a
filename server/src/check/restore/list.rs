//! Lists the ranges of time that a history can restore, and its flushes.

use super::history::{Chain, History, Source};
use super::read::{DamagedFile, Flush, FlushFinder, Input};
use crate::report::Status;
use crate::terminal::print;
use crate::text_report::date_text;
use anyhow::{Result, bail};
use dovetail_aof::history::{Role, Timeline};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

/// What only the contents of the files can tell.
#[derive(Default)]
struct Findings {
    flushes: BTreeMap<Timeline, Vec<Flush>>,
    damaged: Vec<DamagedFile>,
}

/// Verifies the history and prints the list.
pub(super) fn list(mut history: History) -> Result<Status> {
    let findings = read_all(&history)?;
    for damaged in &findings.damaged {
        print(&format!("{damaged}\n"));
        history.forget(damaged);
    }

    let chains: Vec<_> = history.chains().collect();
    let mut has_ranges = false;
    for chains in chains.chunk_by(|left, right| left.base.timeline == right.base.timeline) {
        let ranges = ranges_of(chains);
        if ranges.is_empty() {
            continue;
        }
        has_ranges = true;

        let timeline = chains[0].base.timeline;
        print(&format!("Timeline {timeline}\n"));
        for (seconds, source) in ranges {
            let first = date_text(seconds.start);
            let last = date_text(seconds.end - 1);
            let source = match source {
                Source::Log(Role::Primary) => "primary",
                Source::Log(Role::Replica) => "replica",
                Source::Snapshot => "snapshot",
            };
            print(&format!("  {first}  to  {last}  as a {source}\n"));
        }
        for flush in findings.flushes.get(&timeline).into_iter().flatten() {
            print(&format!("  {flush}\n"));
        }
    }
    if !has_ranges {
        bail!("no time works, because the history has no usable base");
    }

    print("To restore, add: --to 'TIME' NEW-DIR\n");
    Ok(if findings.damaged.is_empty() {
        Status::Whole
    } else {
        Status::Damaged
    })
}

fn read_all(history: &History) -> Result<Findings> {
    // The chains of a timeline overlap, and each file is read only once.
    let logs: BTreeMap<_, _> = history
        .chains()
        .flat_map(Chain::files)
        .map(|segments| ((segments[0].timeline, segments[0].seq), segments))
        .collect();
    let bases = &history.catalog.bases;
    let log_lens = logs.values().copied().flatten().map(|segment| segment.len);
    let mut input = Input::new(
        &history.folder,
        log_lens.chain(bases.iter().map(|base| base.len)),
    );

    let mut findings = Findings::default();
    for base in bases {
        if let Err(error) = input.verify_base(base, history.catalog.cold_files_of(base)) {
            findings.damaged.push(error.downcast()?);
        }
    }
    for ((timeline, _), segments) in logs {
        let flushes = findings.flushes.entry(timeline).or_default();
        let mut finder = FlushFinder::default();
        let read = input.read_log(segments, io::sink(), |item, _| {
            flushes.extend(finder.pass(item))
        });
        if let Err(error) = read {
            findings.damaged.push(error.downcast()?);
        }
    }
    Ok(findings)
}

/// The longest ranges that the chains of one timeline can restore, oldest first.
fn ranges_of(chains: &[Chain<'_>]) -> Vec<(Range<i64>, Source)> {
    let mut ranges = Vec::new();
    for chain in chains {
        ranges.extend(chain.ranges());
        ranges.sort_by_key(|(seconds, _)| seconds.start);
        ranges.dedup_by(|(next, next_source), (kept, source)| {
            let continues = next_source == source && next.start <= kept.end;
            if continues {
                kept.end = kept.end.max(next.end);
            }
            continues
        });
    }
    ranges
}
