//! Makes a writer the only one for its hash slots.
//!
//! Safety: a writer stores its claim, then reads all claims, and fences each *rival*: a writer whose claim overlaps its own. Of two
//! rivals, at least one sees the other, so they cannot both go on. This needs no clock.
//! Liveness: before that, a writer waits for its rivals to give up. Writers renew their claims every second, which shows that they are
//! alive, and tells them when they were fenced.

use super::{Claim, Shared, Writer};
use dovetail_base::slot_set::SlotSet;
use dovetail_seam::cdc::{Event, Takeover};
use dovetail_seam::error::SeamError;
use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

const RENEWAL: Duration = Duration::from_secs(1);
/// A rival counts as dead if it has not renewed its claim for this time.
const SILENCE: Duration = Duration::from_secs(5);
/// How long [`Takeover::Now`] waits. The source of a slot migration usually gives up the slot by itself, which saves it a snapshot.
const GRACE: Duration = Duration::from_secs(1);
/// The time between two looks at the rivals.
const POLL: Duration = Duration::from_millis(100);

/// The claim of one writer.
#[derive(Debug)]
pub(super) struct Claims {
    /// The beginning of the names of all writers of this process.
    server: String,
    writer: String,
    slots: SlotSet,
    renewed: Instant,
}

impl Claims {
    pub(super) fn new(server: String, writer: String) -> Self {
        Self {
            server,
            writer,
            slots: SlotSet::default(),
            renewed: Instant::now(),
        }
    }

    /// Replaces the claim by `slots`. When this returns, no other writer can store records in them.
    pub(super) fn acquire(
        &mut self,
        writer: &mut impl Writer,
        slots: SlotSet,
        takeover: Takeover,
        shared: &Shared,
    ) -> Result<(), SeamError> {
        let gained = slots.without(&self.slots);
        if gained.is_empty() {
            return self.store(writer, slots);
        }

        self.await_rivals(writer, &gained, takeover, shared)?;
        self.store(writer, slots)?;
        for rival in self.rivals(writer, &gained)? {
            writer.fence(&rival.writer)?;
        }
        writer.complete_fences()
    }

    pub(super) fn until_renewal(&self) -> Duration {
        if self.slots.is_empty() {
            return RENEWAL;
        }
        RENEWAL.saturating_sub(self.renewed.elapsed())
    }

    pub(super) fn renew_if_due(&mut self, writer: &mut impl Writer) -> Result<(), SeamError> {
        if !self.until_renewal().is_zero() {
            return Ok(());
        }
        self.store(writer, self.slots.clone())
    }

    /// Removes the claim, so that the next writer need not wait.
    pub(super) fn release(self, writer: &mut impl Writer) -> Result<(), SeamError> {
        if self.slots.is_empty() {
            return Ok(());
        }
        writer.set_claim(None)
    }

    fn store(&mut self, writer: &mut impl Writer, slots: SlotSet) -> Result<(), SeamError> {
        // A new claim would hide that the topic was emptied.
        writer.ensure_intact()?;
        writer.set_claim(Some(&text_of(&slots)))?;
        self.slots = slots;
        self.renewed = Instant::now();
        Ok(())
    }

    fn rivals(&self, writer: &mut impl Writer, slots: &SlotSet) -> Result<Vec<Claim>, SeamError> {
        let mut claims = writer.claims()?;
        claims.retain(|claim| claim.writer != self.writer && overlaps(&claim.slots, slots));
        Ok(claims)
    }

    /// Waits until the rivals for `slots` are gone, or can be fenced.
    fn await_rivals(
        &mut self,
        writer: &mut impl Writer,
        slots: &SlotSet,
        takeover: Takeover,
        shared: &Shared,
    ) -> Result<(), SeamError> {
        let begun = Instant::now();
        let mut detector = SilenceDetector::default();
        loop {
            shared.ensure_open()?;
            let mut rivals = self.rivals(writer, slots)?;
            // The earlier sessions of this process have ended.
            rivals.retain(|rival| !rival.writer.starts_with(&self.server));

            let are_silent = detector.are_silent(&rivals, Instant::now());
            match takeover {
                _ if are_silent => return Ok(()),
                Takeover::Now if begun.elapsed() >= GRACE => return Ok(()),
                Takeover::WhenSilent if begun.elapsed() >= 2 * SILENCE => {
                    shared.report(Event::Contested)
                }
                Takeover::Now | Takeover::WhenSilent => {}
            }
            self.renew_if_due(writer)?;
            thread::sleep(POLL);
        }
    }
}

/// Detects rivals that no longer renew their claims. It has the version of each claim, and when that was first seen.
#[derive(Debug, Default)]
struct SilenceDetector(BTreeMap<String, (u64, Instant)>);

impl SilenceDetector {
    /// Notes the present claims. Returns whether none of them has changed for [`SILENCE`].
    fn are_silent(&mut self, rivals: &[Claim], now: Instant) -> bool {
        let versions = rivals.iter().map(|rival| {
            let known = self
                .0
                .get(&rival.writer)
                .filter(|(version, _)| *version == rival.version);
            (
                rival.writer.clone(),
                known.copied().unwrap_or((rival.version, now)),
            )
        });
        self.0 = versions.collect();
        self.0.values().all(|(_, since)| now - *since >= SILENCE)
    }
}

fn text_of(slots: &SlotSet) -> String {
    let ranges = slots.ranges().into_iter().map(|(first, last)| {
        if first == last {
            first.to_string()
        } else {
            format!("{first}-{last}")
        }
    });
    ranges.collect::<Vec<_>>().join(" ")
}

/// Whether the text of a claim names one of `slots`. To be safe, so does a text that cannot be parsed.
fn overlaps(text: &str, slots: &SlotSet) -> bool {
    text.split(' ').any(|range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        match (first.parse::<u16>(), last.parse()) {
            (Ok(first), Ok(last)) => (first..=last).any(|slot| slots.has(slot)),
            _ => true,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_overlap_if_they_share_a_slot() {
        let text = text_of(&[0, 1, 2, 9].into_iter().collect());
        assert_eq!(text, "0-2 9");
        assert!(overlaps(&text, &[2, 3].into_iter().collect()));
        assert!(overlaps(&text, &[9].into_iter().collect()));
        assert!(!overlaps(&text, &[3, 8, 10].into_iter().collect()));
        assert!(overlaps("from a newer version", &[3].into_iter().collect()));
    }

    #[test]
    fn a_rival_is_silent_only_if_it_does_not_renew_its_claim() {
        let claim = |version| {
            [Claim {
                writer: "other".to_owned(),
                slots: "0".to_owned(),
                version,
            }]
        };
        let start = Instant::now();
        let mut detector = SilenceDetector::default();
        assert!(!detector.are_silent(&claim(1), start));
        assert!(!detector.are_silent(&claim(2), start + SILENCE));
        assert!(detector.are_silent(&claim(2), start + 2 * SILENCE));
        assert!(detector.are_silent(&[], start));
    }
}
