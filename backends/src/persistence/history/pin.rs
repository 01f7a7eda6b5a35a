//! The pin, which keeps the state before a flush or a restore for a day.
//!
//! Invariant: there is at most one, so repeated accidents and attempts neither displace nor extend it. It is stored as the name
//! of an empty file, which the operator can remove to release it.

use super::staging::Staging;
use super::{Archive, BaseFiles, Update};
use dovetail_aof::history::{Base, Segment, Timeline};
use dovetail_seam::disk::DiskResult;
use std::fmt;

const PIN_SECS: u64 = 24 * 3600;

/// Names a base, and the segments that restore the seconds before `until` from it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pin {
    timeline: Timeline,
    seq: u64,
    until: u64,
    expires_at: u64,
    /// Whether its file has been created.
    is_stored: bool,
}

impl Pin {
    const fn new(base: &Base, until: u64, event_time: u64) -> Self {
        Self {
            timeline: base.timeline,
            seq: base.seq,
            until,
            expires_at: event_time + PIN_SECS,
            is_stored: false,
        }
    }

    pub(super) fn parse(name: &str) -> Option<Self> {
        let mut fields = name.strip_prefix("pin.")?.split('.');
        let pin = Self {
            timeline: Timeline(u64::from_str_radix(fields.next()?, 16).ok()?),
            seq: fields.next()?.parse().ok()?,
            until: fields.next()?.parse().ok()?,
            expires_at: fields.next()?.parse().ok()?,
            is_stored: true,
        };
        (pin.to_string() == name).then_some(pin)
    }

    pub(super) fn holds_base(self, base: &Base) -> bool {
        (base.timeline, base.seq) == (self.timeline, self.seq)
    }

    pub(super) fn holds(self, segment: &Segment) -> bool {
        segment.timeline == self.timeline
            && segment.seq >= self.seq
            && segment.covers.start < self.until
    }
}

impl fmt::Display for Pin {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "pin.{}.{}.", self.timeline, self.seq)?;
        write!(out, "{}.{}", self.until, self.expires_at)
    }
}

impl Archive {
    /// For an AOF that does not continue the history: pins the base from which it was restored, or else the last one.
    pub(super) fn pin_before_restore(
        &mut self,
        update: &Update,
        aof_base: &BaseFiles,
    ) -> DiskResult<()> {
        self.remove_ended_pin(update)?;
        let bases = &self.catalog.bases;
        if self.pin.is_some() || bases.is_empty() {
            return Ok(());
        }

        let checksum = aof_base.checksum(&update.files)?;
        let source = bases
            .iter()
            .rposition(|base| Some(base.checksum) == checksum);
        let index = source.unwrap_or(bases.len() - 1);
        let until = bases
            .get(index + 1)
            .map_or(update.unix_secs, |next| next.time);
        self.pin = Some(Pin::new(&bases[index], until, update.unix_secs));
        Ok(())
    }

    /// Pins the base before a new flush, and makes the pin durable. It holds in this process even if that fails.
    pub(super) fn update_pin(&mut self, update: &Update) -> DiskResult<()> {
        self.remove_ended_pin(update)?;
        let flushed_at = update.request.flushed_at;
        if let Some(time) = flushed_at
            && flushed_at != self.flushed_at
            && self.pin.is_none()
        {
            let bases = &self.catalog.bases;
            let earlier = bases.iter().rfind(|base| base.time < time);
            let base = earlier.or_else(|| bases.iter().find(|base| base.time == time));
            self.pin = base.map(|base| Pin::new(base, time, time));
        }
        self.flushed_at = flushed_at;

        if let Some(pin) = &mut self.pin
            && !pin.is_stored
        {
            let staging = Staging::new(&update.files, &update.request.dir);
            staging.write(&[])?;
            staging.publish(pin)?;
            staging.sync_names()?;
            pin.is_stored = true;
        }
        Ok(())
    }

    fn remove_ended_pin(&mut self, update: &Update) -> DiskResult<()> {
        let Some(pin) = self.pin else {
            return Ok(());
        };
        let has_base = self.catalog.bases.iter().any(|base| pin.holds_base(base));
        let is_released = pin.is_stored && update.files.len_of(&update.path_of(&pin))?.is_none();
        if is_released || !has_base || update.unix_secs >= pin.expires_at {
            update.remove(&pin)?;
            self.pin = None;
        }
        Ok(())
    }
}
