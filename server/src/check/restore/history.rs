//! Finds the seconds that a history can restore, and the files that each one needs.

use super::read::{DamagedFile, snapshot_second};
use crate::repair::io_error;
use crate::text_report::date_text;
use anyhow::{Context as _, Error, Result, anyhow, bail};
use dovetail_aof::history::{Base, Catalog, Role, Segment};
use dovetail_aof::names::BaseFormat;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// What the user wants to get back. Times are unix seconds.
#[derive(Debug)]
pub(super) struct Goal {
    /// The dataset is wanted as it was at the end of this second.
    pub(super) second: i64,
    /// Whether to keep the writes that follow, of a second that the history does not have completely.
    pub(super) is_latest: bool,
}

/// A base, and segments that follow it without a gap.
#[derive(Clone, Copy, Debug)]
pub(super) struct Chain<'h> {
    pub(super) base: &'h Base,
    pub(super) segments: &'h [Segment],
    /// The second in which the base was taken. It is only set if the segments restore no second.
    snapshot: Option<i64>,
}

/// What a second is restored from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// A base alone, which has the data of one moment within the second.
    Snapshot,
    /// A base and the log of a server that had this role at that time.
    Log(Role),
}

/// The files for a [`Goal`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Plan<'h> {
    pub(super) chain: Chain<'h>,
    pub(super) source: Source,
}

impl<'h> Chain<'h> {
    /// The segments of each incremental file.
    pub(super) fn files(self) -> impl Iterator<Item = &'h [Segment]> {
        self.segments.chunk_by(|left, right| left.seq == right.seq)
    }

    /// The seconds that the chain can restore if it ends with `segment`. There may be none.
    fn seconds(self, segment: &Segment) -> Range<i64> {
        let first = segment.covers.start.max(self.base.time);
        signed(first)..signed(segment.covers.end)
    }

    /// All seconds that the chain can restore, in ranges that are not empty.
    pub(super) fn ranges(self) -> impl Iterator<Item = (Range<i64>, Source)> {
        let of_log = move |segment: &Segment| (self.seconds(segment), Source::Log(segment.role));
        let of_snapshot = |second: i64| (second..second.saturating_add(1), Source::Snapshot);
        let all = self
            .segments
            .iter()
            .map(of_log)
            .chain(self.snapshot.map(of_snapshot));
        all.filter(|(seconds, _)| !seconds.is_empty())
    }

    pub(super) fn is_checkpoint(self) -> bool {
        self.base.format == BaseFormat::Checkpoint
    }

    fn plan(mut self, goal: &Goal) -> Option<Plan<'h>> {
        if self.snapshot == Some(goal.second) {
            if !goal.is_latest {
                self.segments = &[];
            }
            return Some(Plan {
                chain: self,
                source: Source::Snapshot,
            });
        }

        let covers = |segment| self.seconds(segment).contains(&goal.second);
        let last = self.segments.iter().rposition(covers)?;
        let source = Source::Log(self.segments[last].role);
        if !goal.is_latest {
            self.segments = &self.segments[..=last];
        }
        Some(Plan {
            chain: self,
            source,
        })
    }
}

fn signed(unix_secs: u64) -> i64 {
    i64::try_from(unix_secs).unwrap_or(i64::MAX)
}

/// A history directory, without the files that have turned out to be damaged.
#[derive(Debug)]
pub(super) struct History {
    pub(super) folder: PathBuf,
    pub(super) catalog: Catalog,
}

impl History {
    /// Lists the files in `folder`: all of them, or those of one `timeline`.
    pub(super) fn open(folder: &Path, timeline: Option<u64>) -> Result<Self> {
        let failed = |error| io_error("list", folder, &error);
        let mut names = Vec::new();
        for entry in fs::read_dir(folder).map_err(failed)? {
            names.extend(entry.map_err(failed)?.file_name().into_string());
        }

        let mut catalog = Catalog::of(&names);
        let shown = folder.display();
        if catalog.bases.is_empty() && catalog.segments.is_empty() {
            bail!(
                "{shown} has no history. Name the history-dir of a server that has history-retention, or a copy of it"
            );
        }
        if let Some(wanted) = timeline {
            catalog.bases.retain(|base| base.timeline.0 == wanted);
            catalog
                .segments
                .retain(|segment| segment.timeline.0 == wanted);
            if catalog.bases.is_empty() && catalog.segments.is_empty() {
                bail!("{shown} has no timeline {wanted:016x}");
            }
        }
        let folder = folder.to_owned();
        Ok(Self { folder, catalog })
    }

    pub(super) fn forget(&mut self, damaged: &DamagedFile) {
        let Catalog {
            bases,
            segments,
            cold_files,
        } = &mut self.catalog;
        bases.retain(|file| file.to_string() != damaged.name);
        segments.retain(|file| file.to_string() != damaged.name);
        cold_files.retain(|file| file.to_string() != damaged.name);
    }

    /// The last second of the history. It may lie beyond a gap, so that `latest` never drops writes silently.
    pub(super) fn last_second(&self) -> Result<i64> {
        let segments = self.catalog.segments.iter();
        let last_logged = segments
            .filter_map(|it| Some((signed(it.covers.clone().next_back()?), it.timeline)))
            .max();
        let snapshots: Vec<_> = self
            .chains()
            .filter_map(|it| Some((it.snapshot?, it.base.timeline)))
            .collect();
        let (logged, timeline) = last_logged
            .or_else(|| snapshots.iter().copied().max())
            .context("the history has no complete second yet")?;
        let own_snapshots = snapshots.iter().filter(|(_, owner)| *owner == timeline);
        let last = own_snapshots
            .map(|(second, _)| *second)
            .fold(logged, i64::max);

        // A timeline that has begun later can have earlier seconds, if the clock was corrected.
        let bases = self.catalog.bases.iter();
        let beginnings = bases.map(|base| (signed(base.timeline.second()), base.timeline));
        let others = beginnings
            .chain(snapshots)
            .filter(|(_, owner)| *owner != timeline);
        if let Some((second, rival)) = others.max()
            && second > last
        {
            bail!(
                "several timelines may be the latest. Add --timeline {timeline}, or --timeline {rival} for the newer files"
            );
        }
        Ok(last)
    }

    /// The longest chain of each complete base, by timeline and then oldest first.
    pub(super) fn chains(&self) -> impl Iterator<Item = Chain<'_>> {
        let is_complete =
            |base: &&Base| self.catalog.cold_files_of(base).count() as u64 == base.cold_files;
        let bases = self.catalog.bases.iter().filter(is_complete);
        bases.map(|base| self.chain_of(base))
    }

    fn chain_of<'h>(&'h self, base: &'h Base) -> Chain<'h> {
        let all = &self.catalog.segments;
        let origin = (base.timeline, base.start, base.seq);
        let first = all.partition_point(|it| (it.timeline, it.start, it.seq) < origin);

        let mut offset = base.start;
        let mut end = first;
        while let Some(next) = all.get(end)
            && (next.timeline, next.start) == (base.timeline, offset)
        {
            offset = next.end();
            end += 1;
        }

        let mut chain = Chain {
            base,
            segments: &all[first..end],
            snapshot: None,
        };
        if chain.ranges().next().is_none() {
            chain.snapshot = snapshot_second(&self.folder, base);
        }
        chain
    }

    /// Chooses the files for `goal`: those of a primary if possible, and the last base that will do.
    pub(super) fn plan(&self, goal: &Goal) -> Result<Plan<'_>> {
        let chains: Vec<_> = self.chains().collect();
        let plans: Vec<_> = chains.iter().filter_map(|chain| chain.plan(goal)).collect();
        let rank = |plan: &&Plan<'_>| {
            let is_of_primary = plan.source == Source::Log(Role::Primary);
            let has_log = plan.source != Source::Snapshot;
            // A base from the same second could hide a flush, of which the user must be warned.
            let shows_flushes = signed(plan.chain.base.time) < goal.second;
            (is_of_primary, has_log, shows_flushes)
        };
        let Some(best) = plans.iter().max_by_key(rank) else {
            return Err(not_covered(&chains, goal.second));
        };

        let timeline = best.chain.base.timeline;
        let is_rival =
            |plan: &&Plan<'_>| plan.source == best.source && plan.chain.base.timeline != timeline;
        if best.source != Source::Log(Role::Replica)
            && let Some(rival) = plans.iter().find(is_rival)
        {
            let time = date_text(goal.second);
            let rival = rival.chain.base.timeline;
            bail!("several timelines have {time}. Add --timeline {rival} or --timeline {timeline}");
        }
        Ok(*best)
    }
}

/// The error for a second that none of `chains` can restore. It names the nearest ones that they can.
fn not_covered(chains: &[Chain<'_>], second: i64) -> Error {
    let ranges = || chains.iter().flat_map(|chain| chain.ranges());
    let lasts = ranges().map(|(seconds, _)| seconds.end - 1);
    let before = lasts.filter(|last| *last < second).max();
    let firsts = ranges().map(|(seconds, _)| seconds.start);
    let after = firsts.filter(|first| *first > second).min();

    let time = date_text(second);
    match (before.map(date_text), after.map(date_text)) {
        (Some(before), Some(after)) => anyhow!(
            "the history has a gap at {time}. The nearest times that work are '{before}' and '{after}'"
        ),
        (Some(before), None) => anyhow!(
            "the usable history ends before {time}. The nearest time that works is '{before}'"
        ),
        (None, Some(after)) => anyhow!(
            "the usable history begins after {time}. The nearest time that works is '{after}'"
        ),
        (None, None) => {
            anyhow!("no time works, because the history has no usable base")
        }
    }
}
