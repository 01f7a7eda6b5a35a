//! Decides when a dictionary is trained, on which samples, and whether it replaces the current one.
//!
//! Shape: the trainer samples the strings that are written, and the backend trains a dictionary in the background. A [`Trial`]
//! then compares it with the current one, on samples that the training has not seen. That is one [`Round`]. Between two rounds the
//! trainer watches the compression ratio. If that changes, the data has drifted, and the next round begins early.
//! Invariant: a new trainer begins with a round. So a restart cannot hide a drift, although no file has the trainer's state.

use super::reservoir::Reservoir;
use super::retirement::DICTIONARIES_MAX;
use super::{Compression, Current, Rules};
use crate::value::compressed::SAVING_MIN;
use dovetail_base::Micros;
use dovetail_seam::compression::{Compressor, SAMPLE_BYTES_MAX, Samples};
use dovetail_seam::error::SeamError;
use std::task::Poll;

/// The samples take at most this fraction of `maxmemory`, but they may always take [`SAMPLE_BYTES_MIN`].
const MAXMEMORY_SHARE: u64 = 32;
const SAMPLE_BYTES_MIN: usize = 256 << 10;
/// After this time, [`SAMPLE_BYTES_MIN`] are enough, so that a server with few writes gets the memory of the samples back.
const SAMPLING_MAX: Micros = Micros::from_secs(600);

/// The data has drifted if the ratio has changed by this fraction. A higher ratio counts too: it shows that the data is different.
const DRIFT_MIN: f64 = 0.1;
/// A new dictionary must improve the ratio by this factor, because the old one stays in memory.
const GAIN_MIN: f64 = 1.03;
/// The longest time between two rounds. Data can change without a change of its ratio.
const PAUSE: Micros = Micros::from_secs(3600);

/// The size of the samples and the pause under `value-compression-always`, so that short tests meet several dictionaries.
const FORCED_SAMPLE_BYTES: usize = 18 << 10;
const FORCED_PAUSE: Micros = Micros::from_secs(1);

/// The comparison of a new dictionary with the current one.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Trial {
    /// The length of the new dictionary in bytes; 0 if the backend could not train one.
    pub dictionary_bytes: usize,
    /// The compression ratio of the samples with the current dictionary.
    pub old_ratio: f64,
    /// The compression ratio of the samples with the new dictionary.
    pub new_ratio: f64,
    /// Whether the new dictionary has become the current one.
    pub is_adopted: bool,
}

/// The lengths of some strings before and after compression, in bytes.
#[derive(Clone, Copy, Debug, Default)]
struct Sizes {
    plain: usize,
    compressed: usize,
}

impl Sizes {
    fn add(&mut self, plain: usize, compressed: usize) {
        self.plain += plain;
        // A string that grows is stored uncompressed.
        self.compressed += compressed.min(plain);
    }

    fn ratio(self) -> f64 {
        self.plain as f64 / self.compressed.max(1) as f64
    }
}

/// Why a string is being compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Write,
    Sweep,
}

/// One sampling, with its training and its trial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Round {
    /// The first one. A dictionary from few samples is much better than none, or than one for the data before a restart.
    Quick,
    /// The first one with all samples. It is short, because a dataset that is being loaded may fit only with a good dictionary.
    Early,
    /// All later ones.
    Regular,
}

impl Round {
    /// The shortest time over which the samples are spread.
    const fn duration(self, rules: Rules) -> Micros {
        match self {
            _ if rules.is_forced => Micros(0),
            Self::Quick => Micros(0),
            Self::Early => Micros::from_secs(2),
            Self::Regular => Micros::from_secs(60),
        }
    }

    /// The memory for the samples, in bytes.
    fn sample_bytes(self, rules: Rules, maxmemory: u64) -> usize {
        let share = usize::try_from(maxmemory / MAXMEMORY_SHARE).unwrap_or(usize::MAX);
        match self {
            _ if rules.is_forced => FORCED_SAMPLE_BYTES,
            Self::Quick => SAMPLE_BYTES_MIN,
            _ if maxmemory == 0 => SAMPLE_BYTES_MAX,
            _ => share.clamp(SAMPLE_BYTES_MIN, SAMPLE_BYTES_MAX),
        }
    }
}

#[derive(Debug)]
enum Phase {
    Sampling {
        reservoir: Reservoir,
        /// When the reservoir was last seen empty; `None` before the first look.
        since: Option<Micros>,
    },
    Training {
        held_out: Samples,
        /// The bytes of the samples that the backend has.
        given_bytes: usize,
    },
    Watching {
        /// The strings since the ratio was last measured.
        window: Sizes,
        pause_ends: Micros,
    },
}

/// The search for a successor of the current dictionary.
#[derive(Debug)]
pub(super) struct Trainer {
    phase: Phase,
    round: Round,
    /// The compression ratio in the last trial.
    usual_ratio: f64,
    /// Whether it began without a dictionary, and has not reached its regular rounds yet.
    is_first: bool,
    /// The seed of the last reservoir.
    seed: u64,
}

impl Trainer {
    /// A trainer for the current `dictionary`. It begins to sample at once.
    pub(super) fn new(dictionary: &[u8], seed: u64) -> Self {
        let round = Round::Quick;
        Self {
            phase: Phase::Sampling {
                reservoir: Reservoir::new(round.sample_bytes(Rules::default(), 0), seed),
                since: None,
            },
            round,
            usual_ratio: 1.0,
            is_first: dictionary.is_empty(),
            seed,
        }
    }

    pub(super) const fn is_training(&self) -> bool {
        matches!(self.phase, Phase::Training { .. })
    }

    /// The memory of the samples, in bytes.
    pub(super) fn memory(&self) -> usize {
        match &self.phase {
            Phase::Sampling { reservoir, .. } => reservoir.memory(),
            Phase::Training {
                held_out,
                given_bytes,
            } => held_out.bytes().len() + given_bytes,
            Phase::Watching { .. } => 0,
        }
    }

    /// Notes that `text` was compressed to `compressed_len` bytes.
    pub(super) fn observe(&mut self, text: &[u8], compressed_len: usize, origin: Origin) {
        // The first dictionary must suit the strings that are stored already. Later, they would crowd out the present writes.
        if origin == Origin::Sweep && !self.is_first {
            return;
        }
        match &mut self.phase {
            Phase::Sampling { reservoir, .. } => reservoir.offer(text),
            Phase::Training { .. } => {}
            Phase::Watching { window, .. } => window.add(text.len(), compressed_len),
        }
    }

    fn begin_round(&mut self, round: Round, rules: Rules, maxmemory: u64) {
        self.round = round;
        self.is_first &= round != Round::Regular;
        self.seed = self.seed.wrapping_add(1);
        self.phase = Phase::Sampling {
            reservoir: Reservoir::new(round.sample_bytes(rules, maxmemory), self.seed),
            since: None,
        };
    }

    /// Moves on to the next phase if this one is over. When a training ends, returns its dictionary and the held-out samples.
    fn advance(
        &mut self,
        compressor: &mut dyn Compressor,
        facts: Facts,
    ) -> Option<(Vec<u8>, Samples)> {
        let Facts { rules, now, .. } = facts;
        let sample_bytes = self.round.sample_bytes(rules, facts.maxmemory);
        match &mut self.phase {
            Phase::Sampling { reservoir, since } => {
                reservoir.limit_to(sample_bytes);
                since.take_if(|_| reservoir.memory() == 0);
                let elapsed = now.minus(*since.get_or_insert(now));
                let has_enough = reservoir.is_full()
                    || (elapsed >= SAMPLING_MAX && reservoir.memory() >= SAMPLE_BYTES_MIN);
                if has_enough && elapsed >= self.round.duration(rules) && facts.has_room {
                    let (training, held_out) = reservoir.split();
                    self.phase = Phase::Training {
                        held_out,
                        given_bytes: training.bytes().len(),
                    };
                    compressor.start_training(training);
                }
            }
            Phase::Training { held_out, .. } => {
                let Poll::Ready(dictionary) = compressor.poll_training() else {
                    return None;
                };
                let held_out = std::mem::take(held_out);
                if self.round == Round::Quick && !rules.is_forced {
                    self.begin_round(Round::Early, rules, facts.maxmemory);
                } else {
                    self.phase = Phase::Watching {
                        window: Sizes::default(),
                        pause_ends: now.plus(if rules.is_forced { FORCED_PAUSE } else { PAUSE }),
                    };
                }
                return Some((dictionary, held_out));
            }
            Phase::Watching { window, pause_ends } => {
                let is_measured = !rules.is_forced && window.plain >= sample_bytes;
                let ratio = is_measured.then(|| std::mem::take(window).ratio());
                let drift = ratio.map_or(0.0, |ratio| (ratio / self.usual_ratio - 1.0).abs());
                if drift > DRIFT_MIN || now >= *pause_ends {
                    self.begin_round(Round::Regular, rules, facts.maxmemory);
                }
            }
        }
        None
    }
}

/// What the next step of a [`Trainer`] depends on.
#[derive(Clone, Copy, Debug)]
struct Facts {
    rules: Rules,
    now: Micros,
    maxmemory: u64,
    /// Whether another dictionary may be added. If not, the sweep is about to free one.
    has_room: bool,
}

/// The compression ratio that `compressor` achieves on `samples`.
fn ratio_on(samples: &Samples, compressor: &mut dyn Compressor) -> Result<f64, SeamError> {
    let mut sizes = Sizes::default();
    let mut compressed = Vec::new();
    for sample in samples.iter() {
        compressed.clear();
        compressor.compress(sample, &mut compressed)?;
        sizes.add(sample.len(), compressed.len());
    }
    Ok(sizes.ratio())
}

impl Compression {
    /// See [`Keyspace::train_dictionary`](crate::keyspace::Keyspace::train_dictionary).
    pub(super) fn train(&self, now: Micros, maxmemory: u64) -> Option<Result<Trial, SeamError>> {
        let state = &mut *self.state.borrow_mut();
        let current = state.current.as_mut()?;
        let facts = Facts {
            rules: state.rules,
            now,
            maxmemory,
            has_room: self.dictionaries.list().len() < DICTIONARIES_MAX,
        };
        let (dictionary, held_out) = {
            let compressor = &mut *self.dictionaries.get(current.number).compressor;
            current.trainer.advance(compressor, facts)?
        };

        state.stats.trainings += 1;
        let predecessor = current.number;
        let trial = self.hold_trial(current, &dictionary, &held_out, state.rules);
        if let Ok(trial) = &trial
            && trial.is_adopted
        {
            // Strings that did not shrink with the old dictionary get another chance, and so may those that shrank little.
            state.sweep.begin();
            if 1.0 - trial.old_ratio / trial.new_ratio >= 1.0 / SAVING_MIN as f64 {
                state.sweep.outdone.push(predecessor);
            }
        }
        Some(trial)
    }

    /// Compares `dictionary` with the current one, and makes it the current one if it is better.
    fn hold_trial(
        &self,
        current: &mut Current,
        dictionary: &[u8],
        held_out: &Samples,
        rules: Rules,
    ) -> Result<Trial, SeamError> {
        let mut challenger = current.backend.start(dictionary)?;
        let new_ratio = ratio_on(held_out, &mut *challenger)?;
        let mut incumbent = self.dictionaries.get(current.number);
        let old_ratio = ratio_on(held_out, &mut *incumbent.compressor)?;
        drop(incumbent);

        let is_better = rules.is_forced || new_ratio >= old_ratio * GAIN_MIN;
        let is_adopted = is_better && !dictionary.is_empty();
        current.trainer.usual_ratio = if is_adopted { new_ratio } else { old_ratio };
        if is_adopted {
            current.number = self.free_number();
            self.dictionaries
                .add(current.number, current.backend, dictionary, challenger);
        }
        Ok(Trial {
            dictionary_bytes: dictionary.len(),
            old_ratio,
            new_ratio,
            is_adopted,
        })
    }
}
