//! Counts the clients that have sent something in the last half second, without visiting them.

use dovetail_base::Micros;

const PERIOD: Micros = Micros(1 << 17);
/// A client is active in the period of its last input, and in the following ones up to this number in total.
const PERIODS: usize = 4;

/// A span of [`PERIOD`] on the monotonic clock. They are numbered from 1, so the default is none. The numbers repeat
/// after 17 years.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Period(u32);

impl Period {
    fn of(time: Micros) -> Self {
        let number = time.0 / PERIOD.0 % u64::from(u32::MAX) + 1;
        Self(u32::try_from(number).unwrap_or(u32::MAX))
    }
}

/// For each recent period, the number of clients whose last input came in it.
#[derive(Debug, Default)]
pub(super) struct ActiveClients([(Period, usize); PERIODS]);

impl ActiveClients {
    /// Counts a client that sends something at `now`. `counted_in` is the period in which it counts.
    #[inline]
    pub(super) fn note_input(&mut self, counted_in: &mut Period, now: Micros) {
        let current = Period::of(now);
        if *counted_in == current {
            return;
        }
        self.remove(std::mem::replace(counted_in, current));

        if self.0[0].0 != current {
            self.0.rotate_right(1);
            self.0[0] = (current, 0);
        }
        self.0[0].1 += 1;
    }

    /// Stops counting a client.
    pub(super) fn remove(&mut self, counted_in: Period) {
        if let Some((_, clients)) = self.0.iter_mut().find(|(period, _)| *period == counted_in) {
            *clients = clients.saturating_sub(1);
        }
    }

    /// The number of clients that are active at `now`.
    pub(super) fn count(&self, now: Micros) -> usize {
        let current = Period::of(now);
        let is_recent = |period: Period| (current.0.wrapping_sub(period.0) as usize) < PERIODS;
        let recent = self.0.iter().filter(|(period, _)| is_recent(*period));
        recent.map(|(_, clients)| clients).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_counts_once_until_it_is_silent_or_gone() {
        let at = |millis: u64| Micros(millis * 1000);
        let mut active = ActiveClients::default();
        let [mut busy, mut silent, never] = [Period::default(); 3];

        active.note_input(&mut silent, at(0));
        for millis in (0..2000).step_by(100) {
            active.note_input(&mut busy, at(millis));
            assert_eq!(active.count(at(millis)), if millis <= 500 { 2 } else { 1 });
        }

        active.remove(silent);
        active.remove(never);
        assert_eq!(active.count(at(2000)), 1);
        assert_eq!(active.count(at(2500)), 0);
        active.remove(busy);
        assert_eq!(active.count(at(2000)), 0);
    }
}
