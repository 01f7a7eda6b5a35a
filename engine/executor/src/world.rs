//! What the parts of the engine share.
//!
//! A part keeps its own state to itself, and gets a [`World`] when it has its turn. So it cannot call another part, or the
//! engine: the engine alone knows them all, and their order (`duties`).

use super::Stopwatch;
use dovetail_base::Now;
use dovetail_base::rng::Rng;
use dovetail_config::Config;
use dovetail_context::conn::Clients;
use dovetail_context::observe::Observed;
use dovetail_dataset::keyspace::Keyspace;
use dovetail_seam::host::Host;

/// All that a part may use besides its own state.
pub(super) struct World<'a> {
    pub(super) now: Now,
    pub(super) keyspace: &'a mut Keyspace,
    pub(super) clients: &'a mut Clients,
    pub(super) config: &'a Config,
    pub(super) host: &'a mut dyn Host,
    pub(super) observed: &'a mut Observed,
    pub(super) rng: &'a mut Rng,
    pub(super) stopwatch: Stopwatch,
    /// There is no dataset to serve, because it is being loaded.
    pub(super) is_loading: bool,
    /// A snapshot, or the base of a log, is being written.
    pub(super) is_saving: bool,
    /// This server follows a primary.
    pub(super) is_replica: bool,
}

impl World<'_> {
    /// Bytes in use: those that the process has allocated, less the free space in the keyspace's pages.
    pub(super) fn used_memory(&mut self) -> u64 {
        let held = self.host.used_memory();
        held.saturating_sub(self.keyspace.idle_memory())
    }
}

/// The [`World`] of an engine. A method would borrow all of the engine, and so the part that gets it, too.
macro_rules! world {
    ($engine:expr, $now:expr) => {
        &mut $crate::world::World {
            is_loading: $engine
                .loading
                .as_deref()
                .is_some_and($crate::load::Loading::replaces_dataset),
            is_saving: $engine.persist.running_save().is_some(),
            is_replica: $engine.replication.is_replica(),
            now: $now,
            keyspace: &mut $engine.keyspace,
            clients: &mut $engine.clients,
            config: &$engine.config,
            host: &mut *$engine.host,
            observed: &mut $engine.observed,
            rng: &mut $engine.rng,
            stopwatch: $engine.stopwatch,
        }
    };
}
pub(super) use world;
