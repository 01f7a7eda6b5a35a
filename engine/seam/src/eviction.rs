//! The seam for eviction policies (`maxmemory-policy`): which key to evict when memory is full. Start with [`EvictionPolicy`].

use crate::counters::Counters;
use crate::parameters::{self, Parameter, ParameterValues, Seam, Tunable};
use dovetail_config::BackendName;
pub use dovetail_memory::{Locator, RadixQueue};

/// Chooses the key to evict when memory is full.
///
/// # Contract
/// A policy only chooses. The engine checks the memory limit, removes the keys, and tells clients, the AOF and replicas.
/// Each database has its own instance, and the [`Victim`] with the highest rank among them is evicted. With `volatile-`,
/// the policy sees only keys that have an expire time. It is `Send` because a background thread frees large policies.
///
/// 1. *Victims.* [`pick`](Self::pick) names an existing key, and returns [`Pick::Nothing`] only if there is none.
/// 2. *Bounded work.* A call subtracts its work from `steps`, and stops when they are used up. The next call continues,
///    so the budget does not change which keys are evicted.
/// 3. *Stale keys.* A policy identifies keys by [`Locator`]. A key may vanish without notice, and two may share one.
/// 4. *Bounded memory.* [`memory`](Self::memory) reports all that the policy holds, which stays proportional to the
///    number of keys. The engine also stores sixteen bits for it with each key: the *mark*.
/// 5. *No unused hooks.* A read or write (a *hit*) updates the key's clock and mark as [`Touch`] says. The engine tells
///    the policy about single keys only if its [`PolicyEntry`] asks for that.
/// 6. *Admission.* A write succeeds even if [`admit`](Self::admit) refuses its key. That key is the next victim, so
///    clients, the AOF and replicas see an ordinary eviction.
///
/// # A complete backend
/// This is `eviction/example.rs`:
///
#[doc = concat!("```\n", include_str!("eviction/example.rs"), "# fn main() {}\n```")]
///
/// `dovetail_conformance::eviction_policy!(largest: LARGEST);` tests it against the contract. Pass `LARGEST` to
/// `Backends::with_eviction_policy`, and `maxmemory-policy allkeys-largest` selects it. `cargo x lab FOLDER` creates a
/// crate that has both lines. For a policy with a queue, read `backends/src/eviction/sieve.rs`.
pub trait EvictionPolicy: Send {
    /// Chooses the next key to evict, with about `steps` operations at most.
    fn pick(&mut self, keys: &mut dyn Candidates, steps: &mut u32) -> Pick;

    /// The memory that the policy uses.
    fn memory(&self) -> PolicyMemory;

    /// Tells the policy about a key that was inserted or has got its first expire time. Returns the key's initial mark.
    /// The call may be delayed when many keys are new, and may come twice for a key. A new policy gets this call for
    /// all existing keys. Called only if [`PolicyEntry::enters`] is set.
    fn enter(&mut self, resident: Candidate) -> u16 {
        resident.mark
    }

    /// Takes back a victim that the engine keeps: a client has used it since it was picked (`was_used`), or its value
    /// cannot be spilled now. It never left, so this is no ghost hit. Other keys must get their turn before it is
    /// picked again and again. Returns the key's mark. Called only if [`PolicyEntry::enters`] is set.
    fn restore(&mut self, victim: Candidate, _was_used: bool) -> u16 {
        self.enter(victim)
    }

    /// Decides whether a new key may displace another one. Called before [`Self::enter`] while memory is full, and only
    /// if [`PolicyEntry::admits`] is set. A refused key does not enter, and is evicted before all others. It enters
    /// after all if a client uses it before that, or if so many refused keys wait that memory cannot be full.
    fn admit(&mut self, _new: Candidate, _keys: &mut dyn Candidates) -> bool {
        true
    }

    /// Tells the policy of a read or write of a key, while the command runs. The policy must ignore keys that it does
    /// not track. Hits that precede [`Self::enter`] are repeated after it, as one. Called only under [`Touch::Call`].
    fn hit(&mut self, _key: Locator) {}

    /// Tells the policy that a key has left without being picked: it was deleted, has expired, or may no longer be
    /// evicted. The policy must ignore keys that it does not track. Called only if [`PolicyEntry::removes`] is set.
    fn remove(&mut self, _key: Locator) {}

    /// Tells the policy how many bytes its keys may take, in the units of [`Candidate::bytes`]. Called before the first
    /// key enters, and whenever the capacity changes.
    ///
    /// A simulation knows the capacity exactly. A server estimates it from `maxmemory` and from the memory that
    /// everything else uses, so [`Self::pick`] must find a victim even if the keys take less.
    fn set_capacity(&mut self, _bytes: u64) {}

    /// Drops some of the policy's data about removed keys, so that its memory stays proportional to the number of
    /// keys in the database. Called after new keys were added, and periodically.
    fn tidy(&mut self, _keys: &mut dyn Candidates, _steps: &mut u32) {}

    /// Reports the policy's own counters. Only `INFO backends` calls it, and adds up those of all databases.
    fn report_counters(&self, _counters: &mut Counters) {}
}

/// The value of `maxmemory-policy` that selects no policy.
pub const NO_EVICTION: &str = "noeviction";

/// How a hit (a read or write) updates a key's access clock and its mark, the sixteen bits that belong to the
/// policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Touch {
    /// A hit sets the key's access clock to the current second.
    Clock,
    /// A hit sets the key's access clock, and stores the fraction of the second in its mark, in units of 1/65,536 s.
    FineClock,
    /// Like [`Self::FineClock`], but only for writes. A read changes nothing.
    FineClockOfWrites,
    /// A hit sets the key's access clock, and increments a counter in the low bits of its mark.
    Count {
        /// The maximum of the counter. It also serves as a bit mask, so it must be a power of two minus one.
        most: u16,
    },
    /// A hit sets the clock, and updates the LFU counter of Redis in the low byte of the mark. The counter grows with
    /// a probability that falls as it grows (`lfu-log-factor`), and shrinks with time (`lfu-decay-time`).
    Frequency,
    /// A hit updates a logarithmic counter in the low six bits of the key's mark: four more for twice as many hits.
    /// The clock and the other bits keep the time at which the key was created.
    Age,
    /// A hit sets the key's access clock, and calls [`EvictionPolicy::hit`]. The engine counts hits in the mark, so
    /// the policy cannot keep data there.
    Call,
}

/// The data that an eviction policy gets about one key in the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// Identifies the key.
    pub key: Locator,
    /// Sixteen bits of the policy's own data for this key. Hits may update them, too.
    pub mark: u16,
    /// The time of the last access in units of 1/65,536 s. Its precision depends on the policy's [`Touch`].
    pub clock: u64,
    /// The memory of the key and its value in bytes: about what `MEMORY USAGE` reports, and at most `u32::MAX`. Long
    /// lists and streams are estimated from a sample. The size may differ at the next call, because values grow and
    /// shrink without notice to the policy. 0 unless [`PolicyEntry::weighs`] is set.
    pub bytes: u32,
}

/// The keys that the policy may choose from.
///
/// A policy sees keys only through this trait, so a test can give it a list:
///
/// ```
/// use dovetail_memory::Store;
/// use dovetail_seam::eviction::{Candidate, Candidates, Locator};
///
/// struct List(Vec<Candidate>);
///
/// impl Candidates for List {
///     fn now(&self) -> u64 {
///         100
///     }
///     fn count(&self) -> usize {
///         self.0.len()
///     }
///     fn find(&self, key: Locator) -> Option<Candidate> {
///         self.0.iter().copied().find(|candidate| candidate.key == key)
///     }
///     fn set_mark(&mut self, key: Locator, mark: u16) {
///         self.0.iter_mut().filter(|candidate| candidate.key == key).for_each(|candidate| candidate.mark = mark);
///     }
///     fn sample(&mut self) -> Option<Candidate> {
///         let next = *self.0.first()?;
///         self.0.rotate_left(1);
///         Some(next)
///     }
///     fn nearest_expire_time(&mut self, _steps: &mut u32) -> Option<Candidate> {
///         None
///     }
/// }
///
/// let key = Store::<()>::locator(7);
/// let mut keys = List(vec![Candidate { key, mark: 0, clock: 10, bytes: 0 }]);
/// keys.set_mark(key, 3);
/// assert_eq!(keys.sample().map(|candidate| candidate.mark), Some(3));
/// ```
pub trait Candidates {
    /// The present time, in the units of [`Candidate::clock`].
    fn now(&self) -> u64;
    /// The number of keys.
    fn count(&self) -> usize;
    /// The key with this locator; `None` if it was removed or may no longer be evicted. If two keys have the same
    /// locator, this finds one of them.
    fn find(&self, key: Locator) -> Option<Candidate>;
    /// A hint that [`Self::find`] will be called for `soon`, and after some other keys for `later`. The keys need not
    /// exist. A policy that gives it for each key of a sequence does not wait for the CPU cache.
    fn prefetch_next(&self, _soon: Locator, _later: Locator) {}
    /// Stores sixteen bits of the policy's own data with a key, if the key exists.
    fn set_mark(&mut self, key: Locator, mark: u16);
    /// A random key, nearly uniformly distributed. In a sparse table, it may return `None` although there are keys.
    fn sample(&mut self) -> Option<Candidate>;
    /// Calls `visit` for about `count` keys that are neighbours in the table. Positions there are random, so
    /// these keys are as good as single samples, and cheaper.
    fn sample_run(&mut self, count: u32, visit: &mut dyn FnMut(Candidate)) {
        for _ in 0..count {
            let Some(candidate) = self.sample() else {
                return;
            };
            visit(candidate);
        }
    }
    /// The key that expires first; `None` if no key has an expire time, or the work budget `steps` is used up.
    fn nearest_expire_time(&mut self, steps: &mut u32) -> Option<Candidate>;
}

/// A key that the policy wants to evict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Victim {
    /// Identifies the key.
    pub key: Locator,
    /// The priority for eviction: among the candidates of all databases, the one with the highest rank is evicted.
    pub rank: u64,
}

/// The result of [`EvictionPolicy::pick`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pick {
    /// The key to evict. The policy no longer tracks it: if the engine keeps the key, it calls
    /// [`EvictionPolicy::restore`].
    Victim(Victim),
    /// The work budget ran out before a key was found. The next call continues the search.
    OutOfSteps,
    /// There are no keys to choose from.
    Nothing,
}

/// The memory of a policy in bytes, without the sixteen bits that are stored with each key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PolicyMemory {
    /// The memory for tracking keys that are in the database.
    pub residents: usize,
    /// The memory for remembering keys that were removed (ghost entries).
    pub ghosts: usize,
    /// The memory of the sketch that estimates access frequencies.
    pub sketch: usize,
}

impl PolicyMemory {
    /// The policy's total memory in bytes.
    #[must_use]
    pub fn sum(self) -> usize {
        self.residents + self.ghosts + self.sketch
    }
}

/// The configuration of a policy.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct PolicySettings {
    /// How many keys a sampling policy compares (`maxmemory-samples`).
    pub samples: u32,
    /// After how many minutes the LFU counter falls by one (`lfu-decay-time`); 0: never.
    pub decay_minutes: u32,
    /// The seed of the policy's random numbers.
    pub seed: u64,
    /// The values of the parameters that the policy has declared with [`PolicyEntry::with_parameters`].
    pub parameters: ParameterValues,
}

impl PolicySettings {
    /// The default settings for the policy of `entry`.
    #[must_use]
    pub fn new(entry: &PolicyEntry, seed: u64) -> Self {
        Self {
            samples: 5,
            decay_minutes: 1,
            seed,
            parameters: ParameterValues::defaults(entry.parameters),
        }
    }
}

/// Selects the keys that a policy may evict: all, or only those with a TTL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// All keys: `allkeys-`.
    AllKeys,
    /// Keys with an expire time: `volatile-`.
    Volatile,
}

impl Scope {
    /// The prefix of a policy's name in `maxmemory-policy`.
    #[must_use]
    pub const fn prefix(self) -> &'static str {
        match self {
            Self::AllKeys => "allkeys-",
            Self::Volatile => "volatile-",
        }
    }
}

/// An entry in the table of policies.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct PolicyEntry {
    /// The name without `allkeys-` or `volatile-`.
    pub name: &'static str,
    /// Set if the policy exists only with the prefix `volatile-`, as `volatile-ttl` does.
    pub volatile_only: bool,
    /// Selects how a read or write of a key updates its access clock and the policy's data for it. With
    /// [`Touch::Frequency`], OBJECT FREQ works and snapshots store the LFU counters; with [`Touch::FineClock`] and
    /// [`Touch::FineClockOfWrites`], snapshots store idle times.
    pub touch: Touch,
    /// Set if the engine must call [`EvictionPolicy::enter`] for each new key.
    pub enters: bool,
    /// Set if the engine must ask [`EvictionPolicy::admit`]. It needs [`Self::enters`].
    pub admits: bool,
    /// Set if the policy weighs keys by size, so that the engine must fill in `Candidate::bytes`.
    pub weighs: bool,
    /// Set if the engine must call [`EvictionPolicy::remove`]. It needs [`Self::enters`].
    pub removes: bool,
    /// The numbers that tune the policy.
    pub parameters: &'static [Parameter],
    /// Creates an instance of the policy.
    pub open: fn(PolicySettings) -> Box<dyn EvictionPolicy>,
}

impl PolicyEntry {
    /// A policy that only compares sampled keys, with [`Touch::Clock`]. The other methods ask the engine for more.
    #[must_use]
    pub const fn new(
        name: &'static str,
        open: fn(PolicySettings) -> Box<dyn EvictionPolicy>,
    ) -> Self {
        Self {
            name,
            volatile_only: false,
            touch: Touch::Clock,
            enters: false,
            admits: false,
            weighs: false,
            removes: false,
            parameters: &[],
            open,
        }
    }

    /// Chooses what the engine records when a command reads or writes a key.
    #[must_use]
    pub const fn touch(mut self, touch: Touch) -> Self {
        self.touch = touch;
        self
    }

    /// Offers the policy only as `volatile-NAME`.
    #[must_use]
    pub const fn volatile_only(mut self) -> Self {
        self.volatile_only = true;
        self
    }

    /// Makes the engine call [`EvictionPolicy::enter`] for each new key.
    #[must_use]
    pub const fn enters(mut self) -> Self {
        self.enters = true;
        self
    }

    /// Makes the engine ask [`EvictionPolicy::admit`], and also call [`EvictionPolicy::enter`].
    #[must_use]
    pub const fn admits(mut self) -> Self {
        self.enters = true;
        self.admits = true;
        self
    }

    /// Makes the engine fill in the size of each candidate.
    #[must_use]
    pub const fn weighs(mut self) -> Self {
        self.weighs = true;
        self
    }

    /// Makes the engine call [`EvictionPolicy::remove`] for each key that is deleted, and also [`EvictionPolicy::enter`].
    #[must_use]
    pub const fn removes(mut self) -> Self {
        self.enters = true;
        self.removes = true;
        self
    }

    /// Declares the numbers that tune the backend. Their values arrive in [`PolicySettings::parameters`].
    ///
    /// # Panics
    /// If there are more than eight. In a constant, that is a compile error.
    #[must_use]
    pub const fn with_parameters(mut self, parameters: &'static [Parameter]) -> Self {
        self.parameters = parameters::declared(parameters);
        self
    }

    /// The backend with its parameters.
    #[must_use]
    pub const fn tunable(&self) -> Tunable {
        Tunable {
            seam: Seam::EvictionPolicy,
            name: self.name,
            parameters: self.parameters,
        }
    }

    /// Whether the engine must store a mark (sixteen bits for the policy) with each key.
    #[must_use]
    pub fn marks(&self) -> bool {
        if let Touch::Count { most } = self.touch {
            debug_assert!(
                (u32::from(most) + 1).is_power_of_two(),
                "hits would change other bits of the mark: {most:#b}"
            );
        }
        self.enters || self.touch != Touch::Clock
    }

    /// Whether the engine asks for a victim before the key arrives that displaces it, which hides cache misses of the
    /// CPU. A policy that hears of hits or decides on admission learns of the new key first.
    #[must_use]
    pub fn picks_ahead(&self) -> bool {
        self.touch != Touch::Call && !self.admits
    }
}

/// The values of `maxmemory-policy` that select one of `policies`, and `noeviction`.
#[must_use]
pub fn maxmemory_policies(policies: &[PolicyEntry]) -> Vec<String> {
    // Redis lists its own policies in this order, and `volatile-ttl` after the other volatile ones.
    let redis_names = ["lru", "lrm", "lfu", "random"];
    let mut rows: Vec<_> = redis_names
        .iter()
        .filter_map(|name| policies.iter().find(|row| row.name == *name))
        .collect();
    // The other policies follow: first those that also work on all keys, then the volatile-only ones.
    let others = policies
        .iter()
        .filter(|row| !redis_names.contains(&row.name));
    rows.extend(others.clone().filter(|row| !row.volatile_only));
    rows.extend(others.filter(|row| row.volatile_only));

    let name = |scope: Scope, row: &PolicyEntry| format!("{}{}", scope.prefix(), row.name);
    let mut names: Vec<_> = rows.iter().map(|row| name(Scope::Volatile, row)).collect();
    rows.retain(|row| !row.volatile_only);
    names.extend(rows.iter().map(|row| name(Scope::AllKeys, row)));
    names.push(NO_EVICTION.to_owned());
    names
}

/// The values of `tiered-policy` that select one of `policies`.
#[must_use]
pub fn tiered_policies(policies: &[PolicyEntry]) -> Vec<String> {
    let names = policies
        .iter()
        .filter(|row| !row.volatile_only)
        .map(|row| row.name);
    [BackendName::AUTO]
        .into_iter()
        .chain(names)
        .map(String::from)
        .collect()
}
