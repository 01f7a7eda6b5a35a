//! What the servers have reported as durable during a round, and the choice of the cuts that put it to the test.

use std::collections::BTreeMap;
use std::time::Instant;

use rand::RngExt;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

use crate::lists::Lengths;
use crate::recording::{Cut, Recording};

/// The folder of the server's own files, as opposed to that of a backup.
pub(crate) const LIVE: &str = "";

/// The lengths that the lists must have at least, for each folder in which a server must be able to start.
pub(crate) type Promised = BTreeMap<String, Lengths>;

pub(crate) struct Promises {
    /// All that was promised so far, after each promise. The first entry is from earlier rounds.
    history: Vec<(Instant, Promised)>,
    /// Moments at which a cut is a must.
    aims: Vec<Instant>,
    no_cut_before: Instant,
}

impl Promises {
    pub(crate) fn new(earlier: Promised) -> Self {
        let now = Instant::now();
        Self {
            history: vec![(now, earlier)],
            aims: Vec::new(),
            no_cut_before: now,
        }
    }

    /// Notes that one of the server's lists is durable up to `length`.
    pub(crate) fn confirm(&mut self, list: usize, length: usize) {
        let mut lengths = Lengths::default();
        lengths[list] = length;
        self.confirm_all(LIVE, lengths);
    }

    /// Notes that all lists in `folder` are durable up to `lengths`.
    pub(crate) fn confirm_all(&mut self, folder: &str, lengths: Lengths) {
        let now = Instant::now();
        let mut promised = self.before(now).clone();
        let known = promised.entry(folder.to_owned()).or_default();
        for (known, length) in known.iter_mut().zip(lengths) {
            *known = length.max(*known);
        }
        self.history.push((now, promised));
    }

    /// Asks for a cut at this moment, in which nothing survives that was not flushed.
    pub(crate) fn aim_cut(&mut self) {
        self.aims.push(Instant::now());
    }

    /// Keeps the power on until now.
    pub(crate) fn spare_the_past(&mut self) {
        self.no_cut_before = Instant::now();
    }

    pub(crate) fn before(&self, moment: Instant) -> &Promised {
        let count = self.history.partition_point(|(made, _)| *made <= moment);
        &self.history[count - 1].1
    }

    /// Up to `count` cuts: the aimed ones, and then others just before a flush of one of the devices.
    pub(crate) fn choose_cuts(
        &self,
        recordings: &[Recording],
        count: usize,
        random: &mut impl RngExt,
    ) -> Vec<Cut> {
        let flushes = recordings.iter().flat_map(Recording::flushes);
        let mut flushes = Vec::from_iter(flushes.filter(|moment| *moment > self.no_cut_before));
        flushes.shuffle(random);

        let aimed = self.aims.iter().map(|moment| (*moment, 0.0));
        let others = flushes.into_iter().map(|moment| {
            let survival = [0.0, 0.5, 0.5, 0.9, 1.0].choose(random);
            (moment, *survival.expect("there are choices"))
        });
        let cuts = aimed.chain(others).take(count);
        Vec::from_iter(cuts.map(|(moment, survival)| Cut { moment, survival }))
    }
}
