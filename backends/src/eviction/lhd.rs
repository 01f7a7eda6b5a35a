//! LHD, least hit density (Beckmann, Chen and Cidon, NSDI 2018).
//!
//! A key's age is the number of accesses since its last use. The policy records at which ages keys are hit and
//! evicted, separately for a few classes of keys. From that it predicts each key's hit density: the probability of a
//! hit, divided by the key's size and by the time that it will still stay. Of some random keys, the one with the lowest
//! density is evicted. A few keys, the explorers, are kept longer, so that the policy also learns about high ages.
//!
//! The paper counts ages in thousands of equal steps, and updates all predictions once in a million accesses. Here the
//! steps grow with the age. So the model takes 12 KB, and one class at a time can be updated without a pause.

use super::kit::{self, Id, Lists, share_of};
use dovetail_base::rng::Rng;
use dovetail_seam::eviction::{
    Candidate, Candidates, EvictionPolicy, Locator, Pick, PolicyEntry, PolicyMemory,
    PolicySettings, Touch,
};
use dovetail_seam::parameters::Parameter;

const CANDIDATES: Parameter = Parameter::integer(
    "candidates",
    32,
    1..=256,
    "the number of random keys that are compared",
);
const EXPLORERS: Parameter = Parameter::real(
    "explorers",
    0.01,
    0.0..=0.5,
    "the share of the cache for keys that are kept to learn from",
);
const DECAY: Parameter = Parameter::real(
    "decay",
    0.9,
    0.0..=1.0,
    "the weight that old observations keep at each update",
);

pub(super) const ENTRY: PolicyEntry = PolicyEntry::new("lhd", open)
    .touch(Touch::Call)
    .removes()
    .weighs()
    .with_parameters(&[CANDIDATES, EXPLORERS, DECAY]);

const ORDINARY: usize = 0;
const EXPLORING: usize = 1;
/// An explorer is kept for this many accesses per cached key.
const EXPLORER_AGE_PER_KEY: u64 = 32;

const CLASSES: usize = 8;
/// Each doubling of the age is divided into `1 << STEP_BITS` steps.
const STEP_BITS: u32 = 2;
const AGE_STEPS: u32 = (u32::BITS - STEP_BITS + 1) << STEP_BITS;
/// The fewest accesses between two updates of a class. In a larger cache, there are as many as it has keys.
const UPDATE_ACCESSES_MIN: usize = 2048;
/// The candidates come from the policy's own array, which is cheaper than a lookup in the database.
const CANDIDATES_PER_STEP: u32 = 4;
/// The hit probability that is assumed without any observation. It makes an untrained policy evict old and large keys.
const PRIOR: f64 = 1e-3;

/// The step that contains `age`.
fn step_of(age: u32) -> usize {
    let shift = age.max(1).ilog2().saturating_sub(STEP_BITS);
    ((shift << STEP_BITS) + (age >> shift)) as usize
}

/// The number of ages in a step.
fn width_of(step: u32) -> f32 {
    let shift = (step >> STEP_BITS).saturating_sub(1);
    (1_u32 << shift) as f32
}

/// The observations of one class at one step of age, and the prediction from them.
#[derive(Clone, Copy, Default)]
struct Cell {
    hits: f32,
    evictions: f32,
    /// The expected hits per access for which a key of this age stays.
    density: f32,
}

type Class = [Cell; AGE_STEPS as usize];

/// Computes the densities of a class from its observations, which then lose weight.
fn update(class: &mut Class, decay: f32) {
    // The totals over the keys that have reached the step.
    let (mut hits, mut keys, mut remaining_time) = (0.0, 0.0, 0.0);
    for step in (0..AGE_STEPS).rev() {
        let cell = &mut class[step as usize];
        hits += cell.hits;
        keys += cell.hits + cell.evictions;
        remaining_time += keys * width_of(step);
        cell.density = if hits > 0.0 {
            hits / remaining_time
        } else {
            0.0
        };

        cell.hits *= decay;
        cell.evictions *= decay;
    }
}

#[derive(Clone, Copy)]
struct History {
    /// The value of [`Lhd::accesses`] at the key's last use.
    last_use: u32,
    /// 0 for a key without hits, 1 after one hit, and then higher for a longer time between the last two uses.
    class: u8,
}

struct Lhd {
    lists: Lists<2, 0, History>,
    /// Empty until the first key enters.
    classes: Vec<Class>,
    /// Wraps around, so a key that is unused for four billion accesses seems young again.
    accesses: u32,
    accesses_since_update: usize,
    next_to_update: usize,
    random: Rng,
    candidates: u32,
    explorer_share: f64,
    decay: f32,
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "the decay needs no more precision"
)]
fn open(settings: PolicySettings) -> Box<dyn EvictionPolicy> {
    Box::new(Lhd {
        lists: Lists::default(),
        classes: Vec::new(),
        accesses: 0,
        accesses_since_update: 0,
        next_to_update: 0,
        random: Rng::new(settings.seed),
        candidates: settings.parameters.get_integer(CANDIDATES),
        explorer_share: settings.parameters.get(EXPLORERS),
        decay: settings.parameters.get(DECAY) as f32,
    })
}

impl Lhd {
    fn age(&self, id: Id) -> u32 {
        self.accesses.wrapping_sub(self.lists.data(id).last_use)
    }

    /// The cell for the present class and age of a key.
    fn cell(&mut self, id: Id) -> &mut Cell {
        let (class, step) = (self.lists.data(id).class, step_of(self.age(id)));
        &mut self.classes[usize::from(class)][step]
    }

    /// Advances the time by one access, and updates the next class if it is due.
    fn count_access(&mut self) {
        self.accesses = self.accesses.wrapping_add(1);
        self.accesses_since_update += 1;
        if self.accesses_since_update * CLASSES >= self.lists.residents().max(UPDATE_ACCESSES_MIN) {
            update(&mut self.classes[self.next_to_update], self.decay);
            self.next_to_update = (self.next_to_update + 1) % CLASSES;
            self.accesses_since_update = 0;
        }
    }

    fn insert(&mut self, list: usize, new: &Candidate) {
        self.classes
            .resize(CLASSES, [Cell::default(); AGE_STEPS as usize]);
        self.count_access();
        let last_use = self.accesses;
        self.lists.insert(list, new, History { last_use, class: 0 });
    }

    /// The predicted hits of a key, per byte and access.
    fn density(&mut self, id: Id, list: usize) -> f64 {
        let age = self.age(id);
        let prior = PRIOR / (f64::from(age) + 1.0);
        // No density is above 1, so an explorer goes only if all candidates are explorers.
        if list == EXPLORING
            && u64::from(age) < EXPLORER_AGE_PER_KEY * self.lists.residents() as u64
        {
            return 2.0 + prior;
        }
        (f64::from(self.cell(id).density) + prior) / f64::from(self.lists.size(id))
    }

    /// The key with the lowest density among some random keys. `None` if there are no keys.
    fn least_dense(&mut self) -> Option<Id> {
        let mut lowest = None;
        for _ in 0..self.candidates {
            let (id, list) = self.lists.sample((self.random.bits() >> 32) as u32)?;
            let density = self.density(id, list);
            if lowest.is_none_or(|(_, known)| density < known) {
                lowest = Some((id, density));
            }
        }
        lowest.map(|(id, _)| id)
    }
}

impl EvictionPolicy for Lhd {
    fn enter(&mut self, new: Candidate) -> u16 {
        let budget = share_of(self.lists.resident_bytes(), self.explorer_share);
        let explores = self.lists.bytes(EXPLORING) + u64::from(new.bytes) <= budget;
        self.insert(if explores { EXPLORING } else { ORDINARY }, &new);
        0
    }

    fn restore(&mut self, victim: Candidate, was_used: bool) -> u16 {
        // A value that cannot be spilled is protected like an explorer, so that other keys get their turn.
        self.insert(if was_used { ORDINARY } else { EXPLORING }, &victim);
        0
    }

    fn hit(&mut self, key: Locator) {
        let Some((id, list)) = self.lists.find(key) else {
            return;
        };
        self.count_access();
        self.cell(id).hits += 1.0;

        // From class 2 on, each class covers ages that are eight times as high as those of the class before.
        let class = match self.lists.data(id).class {
            0 => 1,
            _ => 2 + (self.age(id).max(1).ilog2() / 3).saturating_sub(1).min(5) as u8,
        };
        let last_use = self.accesses;
        self.lists.set_data(id, History { last_use, class });
        if list == EXPLORING {
            self.lists.move_to(ORDINARY, id);
        }
    }

    fn remove(&mut self, key: Locator) {
        // For the model, a deletion is an eviction: the key's time has ended without a hit.
        if let Some((id, _)) = self.lists.find(key) {
            self.cell(id).evictions += 1.0;
            self.lists.remove(id);
        }
    }

    fn pick(&mut self, keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
        while *steps > 0 {
            *steps = steps.saturating_sub(self.candidates.div_ceil(CANDIDATES_PER_STEP));
            let Some(id) = self.least_dense() else {
                return kit::any_key(keys, steps);
            };
            if let Some(victim) = self.lists.victim(id, keys) {
                self.remove(victim.key);
                return Pick::Victim(victim);
            }
        }
        Pick::OutOfSteps
    }

    fn tidy(&mut self, keys: &mut dyn Candidates, steps: &mut u32) {
        self.lists.tidy(keys, steps);
    }

    fn memory(&self) -> PolicyMemory {
        PolicyMemory {
            sketch: self.classes.capacity() * size_of::<Class>(),
            ..self.lists.memory()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_cover_all_ages_without_gaps() {
        let mut first_age = 0_u64;
        for step in 0..AGE_STEPS {
            let width = share_of(1, width_of(step).into());
            for age in [first_age, first_age + width - 1] {
                assert_eq!(step_of(age.try_into().unwrap()), step as usize);
            }
            first_age += width;
        }
        assert_eq!(first_age, 1 << 32);
    }
}
