//! Decides when a dictionary is trained, on which samples, and whether it replaces the current one.
//!
//! Shape: the trainer collects samples of the strings that are written, and the backend trains a dictionary in the
//! background. A [`Trial`] then compares it with the current one, on samples that the training has not seen. Afterwards the
//! trainer watches the compression ratio. If that changes, the data has drifted, and it collects samples again.

use super::{Compression, Current, Rules};
use dovetail_base::Micros;
use dovetail_seam::compression::{Compressor, Samples};
use dovetail_seam::error::SeamError;
use std::task::Poll;

/// A sample is at most this many bytes from the beginning of a string. Later bytes gain little from a dictionary.
const SAMPLE_BYTES_MAX: usize = 4 << 10;
/// The bytes of all samples for one training, about. Four times as many improve the ratio by less than 1 % on JSON.
const TRAINING_BYTES: usize = 224 << 10;
/// For each byte that is held out for the trial, this many go to the training.
const TRAINING_BYTES_PER_HELD_OUT: usize = 8;

/// The compression ratio is measured over this many bytes of strings.
const WINDOW_BYTES: usize = 1 << 20;
/// The data has drifted if the ratio has changed by this fraction. A higher ratio counts too: it shows that the data is different.
const DRIFT_MIN: f64 = 0.1;
/// A new dictionary must improve the ratio by this factor, because the old one stays in memory.
const GAIN_MIN: f64 = 1.03;
/// The shortest time from the end of one training to the sampling for the next.
const PAUSE: Micros = Micros::from_secs(60);

/// [`TRAINING_BYTES`] and [`PAUSE`] under `value-compression-always`, so that short tests meet several dictionaries.
const FORCED_TRAINING_BYTES: usize = 16 << 10;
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

#[derive(Debug)]
enum Phase {
    Sampling {
        training: Samples,
        held_out: Samples,
    },
    Training {
        held_out: Samples,
    },
    Watching {
        window: Sizes,
        has_drifted: bool,
        pause_ends: Micros,
    },
}

impl Phase {
    fn sampling() -> Self {
        Self::Sampling {
            training: Samples::default(),
            held_out: Samples::default(),
        }
    }

    fn watching(pause_ends: Micros) -> Self {
        Self::Watching {
            window: Sizes::default(),
            has_drifted: false,
            pause_ends,
        }
    }
}

/// The search for a successor of the current dictionary.
#[derive(Debug)]
pub(super) struct Trainer {
    phase: Phase,
    /// The ratio with which that of each window is compared; `None` until one was measured.
    usual_ratio: Option<f64>,
}

impl Trainer {
    /// A trainer for the current `dictionary`. If that is empty, it begins to collect samples at once.
    pub(super) fn new(dictionary: &[u8]) -> Self {
        let phase = if dictionary.is_empty() {
            Phase::sampling()
        } else {
            Phase::watching(Micros(0))
        };
        Self {
            phase,
            usual_ratio: None,
        }
    }

    pub(super) const fn is_training(&self) -> bool {
        matches!(self.phase, Phase::Training { .. })
    }

    /// Notes that `text` was compressed to `compressed_len` bytes.
    pub(super) fn observe(&mut self, text: &[u8], compressed_len: usize, rules: Rules) {
        match &mut self.phase {
            Phase::Sampling { training, held_out } if !has_enough(training, rules) => {
                let sample = &text[..text.len().min(SAMPLE_BYTES_MAX)];
                if held_out.bytes().len() < training.bytes().len() / TRAINING_BYTES_PER_HELD_OUT {
                    held_out.push(sample);
                } else {
                    training.push(sample);
                }
            }
            Phase::Sampling { .. } | Phase::Training { .. } => {}
            Phase::Watching {
                window,
                has_drifted,
                ..
            } => {
                window.add(text.len(), compressed_len);
                if window.plain < WINDOW_BYTES {
                    return;
                }

                let ratio = std::mem::take(window).ratio();
                let usual_ratio = self.usual_ratio.get_or_insert(ratio);
                if (ratio / *usual_ratio - 1.0).abs() > DRIFT_MIN {
                    // If no better dictionary is found, the same ratio must not start another training.
                    *usual_ratio = ratio;
                    *has_drifted = true;
                }
            }
        }
    }

    /// Moves on to the next phase if this one is over. When a training ends, returns its dictionary and the held-out samples.
    fn advance(
        &mut self,
        compressor: &mut dyn Compressor,
        rules: Rules,
        now: Micros,
    ) -> Option<(Vec<u8>, Samples)> {
        match &mut self.phase {
            Phase::Sampling { training, held_out } if has_enough(training, rules) => {
                compressor.start_training(std::mem::take(training));
                let held_out = std::mem::take(held_out);
                self.phase = Phase::Training { held_out };
            }
            Phase::Training { held_out } => {
                let Poll::Ready(dictionary) = compressor.poll_training() else {
                    return None;
                };
                let held_out = std::mem::take(held_out);
                let pause = if rules.is_forced { FORCED_PAUSE } else { PAUSE };
                self.phase = Phase::watching(now.plus(pause));
                return Some((dictionary, held_out));
            }
            Phase::Watching {
                has_drifted,
                pause_ends,
                ..
            } if (*has_drifted || rules.is_forced) && now >= *pause_ends => {
                self.phase = Phase::sampling();
            }
            Phase::Sampling { .. } | Phase::Watching { .. } => {}
        }
        None
    }
}

fn has_enough(training: &Samples, rules: Rules) -> bool {
    let enough = if rules.is_forced {
        FORCED_TRAINING_BYTES
    } else {
        TRAINING_BYTES
    };
    training.bytes().len() >= enough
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
    pub(super) fn train(&self, now: Micros) -> Option<Result<Trial, SeamError>> {
        let state = &mut *self.state.borrow_mut();
        let current = state.current.as_mut()?;
        let (dictionary, held_out) = {
            let compressor = &mut *self.dictionaries.get(current.number).compressor;
            current.trainer.advance(compressor, state.rules, now)?
        };

        state.stats.trainings += 1;
        let trial = self.hold_trial(current, &dictionary, &held_out, state.rules);
        if let Ok(Trial {
            is_adopted: true, ..
        }) = trial
        {
            // Strings that did not shrink with the old dictionary get another chance.
            state.sweep.begin();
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
        let mut challenger = (current.backend.open)(dictionary)?;
        let new_ratio = ratio_on(held_out, &mut *challenger)?;
        let mut incumbent = self.dictionaries.get(current.number);
        let old_ratio = ratio_on(held_out, &mut *incumbent.compressor)?;
        drop(incumbent);

        let is_better = rules.is_forced || new_ratio >= old_ratio * GAIN_MIN;
        let is_adopted = is_better && !dictionary.is_empty();
        if is_adopted {
            current.number = self.free_number()?;
            current.trainer.usual_ratio = Some(new_ratio);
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
