//! The registry of backends: the built-in ones and those of other crates, in which directives find them by name.

use crate::cold;
use dovetail_backends::compression::COMPRESSORS;
use dovetail_backends::disk::DISKS;
use dovetail_backends::eviction::POLICIES;
use dovetail_backends::persistence::PERSISTENCE_MODES;
use dovetail_backends::poller::{POLLERS, PollerEntry};
use dovetail_backends::replication::ACK_POLICIES;
use dovetail_backends::sys::eventfd::Waker;
use dovetail_backends::sys::memory::MappedPages;
use dovetail_backends::sys::{clock, entropy};
use dovetail_command::module::{self, Module};
use dovetail_commands::FAMILIES;
use dovetail_config::{
    BackendName, Cdc, Config, Selector, UnknownBackend, Unsupported, render_markdown,
};
use dovetail_core::commands::SERVER_FAMILIES;
use dovetail_core::parameters::{is_in_use, resolve};
use dovetail_core::{EngineOptions, HTTP_ENDPOINTS};
use dovetail_engine::{INDEXES, MODULES};
use dovetail_seam::cdc::ChangeSink;
use dovetail_seam::cold::ColdStoreEntry;
use dovetail_seam::compression::{CompressorEntry, compressor_names};
use dovetail_seam::disk::DiskEntry;
use dovetail_seam::eviction::{PolicyEntry, maxmemory_policies, tiered_policies};
use dovetail_seam::host::{Host, ProcessInfo};
use dovetail_seam::index::IndexType;
use dovetail_seam::parameters::{self, Parameter, ParameterValues, Seam, Tunable};
use dovetail_seam::persistence::{PersistenceEntry, SharedDisk, backend_names};
use dovetail_seam::poller::SystemError;
use dovetail_seam::replication::{AckPolicyEntry, LinkEntry, replication_modes};
use std::collections::BTreeSet;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;

/// The most bytes of a backend's name.
const NAME_BYTES_MAX: usize = 64;

/// Opens a sink for change data capture. A thread of the sink uses the waker to wake the event loop.
pub type OpenSink = fn(&Cdc, Arc<Waker>, ParameterValues) -> std::io::Result<Box<dyn ChangeSink>>;

/// A sink that the directive `cdc-url` can name.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct SinkEntry {
    /// The part of the URL before `://`.
    pub scheme: &'static str,
    /// Opens the sink when the server starts.
    pub open: OpenSink,
    /// See [`Self::with_parameters`].
    pub parameters: &'static [Parameter],
}

impl SinkEntry {
    /// The sink that `cdc-url SCHEME://...` selects.
    #[must_use]
    pub const fn new(scheme: &'static str, open: OpenSink) -> Self {
        Self {
            scheme,
            open,
            parameters: &[],
        }
    }

    /// Declares the numbers that tune the backend. [`Self::open`] gets their values.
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
            seam: Seam::ChangeSink,
            name: self.scheme,
            parameters: self.parameters,
        }
    }
}

/// Why a backend cannot be registered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BackendError {
    /// Another backend of the seam has this name, ignoring case, or it is `auto` or `none`.
    NameTaken {
        /// The kind of backend, such as `poller`.
        seam: &'static str,
        /// The refused name.
        name: &'static str,
    },
    /// The name is empty or too long, or has other characters than letters, digits, `-`, `_` and `.`.
    MalformedName {
        /// The kind of backend, such as `poller`.
        seam: &'static str,
        /// The refused name.
        name: &'static str,
    },
    /// The name of a parameter has other characters than letters, digits, `-` and `_`, or `BACKEND.PARAMETER` would mean two
    /// parameters.
    InvalidParameter {
        /// The name of the backend.
        backend: &'static str,
        /// The refused name.
        name: &'static str,
    },
}

impl fmt::Display for BackendError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NameTaken { seam, name } => {
                write!(out, "{seam} '{name}' exists already: choose another name")
            }
            Self::MalformedName { seam, name } => write!(
                out,
                "{seam} '{name}': a name consists of 1 to {NAME_BYTES_MAX} letters, digits, '-', '_' and '.'"
            ),
            Self::InvalidParameter { backend, name } => write!(
                out,
                "parameter '{backend}.{name}': its name must consist of letters, digits, '-' and '_', and differ from \
                 those of all other parameters of backends called '{backend}'"
            ),
        }
    }
}

impl std::error::Error for BackendError {}

/// The backends of a server. The default has the built-in ones, and each `with_` method adds one beside them.
///
/// Build it once and copy it: the tables stay in memory until the process ends.
///
/// ```
/// use dovetail_seam::replication::{ASYNCHRONOUS, AckPolicyEntry};
/// use dovetail_server::Backends;
///
/// let mine = AckPolicyEntry::new("mine", ASYNCHRONOUS.open);
/// let backends = Backends::default().with_ack_policy(mine)?;
/// // A server that `main_with` or `Server::start_with` runs now takes `CONFIG SET replication-mode mine`.
/// assert!(backends.with_ack_policy(mine).is_err());
/// # Ok::<(), dovetail_server::BackendError>(())
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Backends {
    pollers: &'static [PollerEntry],
    persistence: &'static [PersistenceEntry],
    disks: &'static [DiskEntry],
    eviction_policies: &'static [PolicyEntry],
    ack_policies: &'static [AckPolicyEntry],
    links: &'static [LinkEntry],
    change_sinks: &'static [SinkEntry],
    cold_stores: &'static [ColdStoreEntry],
    compressors: &'static [CompressorEntry],
    /// Without the built-in ones, which the search module brings.
    indexes: &'static [&'static IndexType],
    modules: &'static [&'static Module],
}

impl Default for Backends {
    fn default() -> Self {
        Self {
            pollers: POLLERS,
            persistence: PERSISTENCE_MODES,
            disks: DISKS,
            eviction_policies: POLICIES,
            ack_policies: ACK_POLICIES,
            links: &[],
            change_sinks: &[],
            cold_stores: &cold::STORES,
            compressors: COMPRESSORS,
            indexes: &[],
            modules: MODULES,
        }
    }
}

impl Backends {
    /// Adds a poller, for the directive `poller`. `auto` prefers the built-in ones.
    ///
    /// # Errors
    /// When its name or that of a parameter is taken or malformed.
    pub fn with_poller(mut self, entry: PollerEntry) -> Result<Self, BackendError> {
        self.pollers = add("poller", self.pollers, entry, |poller| poller.name)?;
        self.with_checked_parameters()
    }

    /// Adds a persistence backend, for the directive `persistence-backend`.
    ///
    /// # Errors
    /// When its name or that of a parameter is taken or malformed.
    pub fn with_persistence(mut self, entry: PersistenceEntry) -> Result<Self, BackendError> {
        self.persistence = add("persistence", self.persistence, entry, |backend| {
            backend.name
        })?;
        self.with_checked_parameters()
    }

    /// Adds a disk, for the directive `disk`.
    ///
    /// # Errors
    /// When its name or that of a parameter is taken or malformed.
    pub fn with_disk(mut self, entry: DiskEntry) -> Result<Self, BackendError> {
        self.disks = add("disk", self.disks, entry, |disk| disk.name)?;
        self.with_checked_parameters()
    }

    /// Puts `entry` in the place of the disk with the same name, if there is one.
    #[must_use]
    pub fn replace_disk(mut self, entry: DiskEntry) -> Self {
        let replaced = |disk: &DiskEntry| {
            if disk.name == entry.name {
                entry
            } else {
                *disk
            }
        };
        self.disks = Vec::from_iter(self.disks.iter().map(replaced)).leak();
        self
    }

    /// Adds an eviction policy: `allkeys-NAME` and `volatile-NAME` for `maxmemory-policy`, `NAME` for `tiered-policy`.
    ///
    /// # Errors
    /// When its name or that of a parameter is taken or malformed.
    pub fn with_eviction_policy(mut self, entry: PolicyEntry) -> Result<Self, BackendError> {
        self.eviction_policies = add("eviction policy", self.eviction_policies, entry, |policy| {
            policy.name
        })?;
        self.with_checked_parameters()
    }

    /// Adds an acknowledgement policy, for the directive `replication-mode`.
    ///
    /// # Errors
    /// When its name or that of a parameter is taken or malformed.
    pub fn with_ack_policy(mut self, entry: AckPolicyEntry) -> Result<Self, BackendError> {
        self.ack_policies = add("ack policy", self.ack_policies, entry, |policy| policy.name)?;
        self.with_checked_parameters()
    }

    /// Adds a replication link, for the directive `replication-link`.
    ///
    /// # Errors
    /// When its name or that of a parameter is taken or malformed.
    pub fn with_link(mut self, entry: LinkEntry) -> Result<Self, BackendError> {
        self.links = add("link", self.links, entry, |link| link.name)?;
        self.with_checked_parameters()
    }

    /// Adds a sink for change data capture, for the directive `cdc-url`. Selecting it needs the Cargo feature `cdc`.
    ///
    /// # Errors
    /// When its scheme or that of a parameter is taken or malformed.
    pub fn with_change_sink(mut self, entry: SinkEntry) -> Result<Self, BackendError> {
        self.change_sinks = add("change sink", self.change_sinks, entry, |sink| sink.scheme)?;
        self.with_checked_parameters()
    }

    /// Adds a store for cold values, for the directive `tiered-store`.
    ///
    /// # Errors
    /// When its name or that of a parameter is taken or malformed.
    pub fn with_cold_store(mut self, entry: ColdStoreEntry) -> Result<Self, BackendError> {
        self.cold_stores = add("cold store", self.cold_stores, entry, |store| store.name)?;
        self.with_checked_parameters()
    }

    /// Adds a compressor for values in memory, for the directive `value-compression`.
    ///
    /// # Errors
    /// When its name or that of a parameter is taken or malformed.
    pub fn with_compressor(mut self, entry: CompressorEntry) -> Result<Self, BackendError> {
        self.compressors = add("compressor", self.compressors, entry, |entry| entry.name)?;
        self.with_checked_parameters()
    }

    /// Adds an index for search. FT.CREATE names an index for vectors as its algorithm; an index of another kind is
    /// used for all fields of that kind.
    ///
    /// # Errors
    /// When its name is taken or malformed.
    pub fn with_index(mut self, index: &'static IndexType) -> Result<Self, BackendError> {
        check_name("index", index.name, INDEXES.iter().map(|index| index.name))?;
        self.indexes = add("index", self.indexes, index, |index| index.name)?;
        Ok(self)
    }

    /// Adds a module: value types and their commands.
    ///
    /// # Errors
    /// When its name is taken or malformed.
    pub fn with_module(mut self, module: &'static Module) -> Result<Self, BackendError> {
        self.modules = add("module", self.modules, module, |module| module.name)?;
        Ok(self)
    }

    /// Puts `module` in the place of the one with the same name, or adds it if there is none.
    #[must_use]
    pub fn replace_module(mut self, module: &'static Module) -> Self {
        self.modules = module::last_of_each_name(&[self.modules, &[module]].concat()).leak();
        self
    }

    /// All pollers, in the order in which `auto` tries them.
    #[must_use]
    pub const fn pollers(&self) -> &'static [PollerEntry] {
        self.pollers
    }

    /// All persistence backends, the built-in ones first.
    #[must_use]
    pub const fn persistence(&self) -> &'static [PersistenceEntry] {
        self.persistence
    }

    /// All disks, the built-in ones first.
    #[must_use]
    pub const fn disks(&self) -> &'static [DiskEntry] {
        self.disks
    }

    /// All eviction policies, the built-in ones first.
    #[must_use]
    pub const fn eviction_policies(&self) -> &'static [PolicyEntry] {
        self.eviction_policies
    }

    /// All acknowledgement policies, the built-in ones first.
    #[must_use]
    pub const fn ack_policies(&self) -> &'static [AckPolicyEntry] {
        self.ack_policies
    }

    /// All links that `replication-link` can name.
    #[must_use]
    pub const fn links(&self) -> &'static [LinkEntry] {
        self.links
    }

    /// The sinks that `cdc-url` can name, besides Kafka and NATS.
    #[must_use]
    pub const fn change_sinks(&self) -> &'static [SinkEntry] {
        self.change_sinks
    }

    /// All stores for cold values, the built-in ones first.
    #[must_use]
    pub const fn cold_stores(&self) -> &'static [ColdStoreEntry] {
        self.cold_stores
    }

    /// All compressors for values in memory, the built-in ones first.
    #[must_use]
    pub const fn compressors(&self) -> &'static [CompressorEntry] {
        self.compressors
    }

    /// The indexes besides the built-in ones.
    #[must_use]
    pub const fn added_indexes(&self) -> &'static [&'static IndexType] {
        self.indexes
    }

    /// All modules, the built-in ones first.
    #[must_use]
    pub const fn modules(&self) -> &'static [&'static Module] {
        self.modules
    }

    /// The backends of all seams that have parameters.
    #[must_use]
    pub fn tunables(&self) -> Vec<Tunable> {
        let mut all = self.outside_engine();
        all.extend(self.persistence.iter().map(PersistenceEntry::tunable));
        all.extend(self.eviction_policies.iter().map(PolicyEntry::tunable));
        all.extend(self.ack_policies.iter().map(AckPolicyEntry::tunable));
        all.extend(self.compressors.iter().map(CompressorEntry::tunable));
        all.retain(|backend| !backend.parameters.is_empty());
        all
    }

    /// The backends that the server opens itself, so that the engine does not get their entries.
    fn outside_engine(&self) -> Vec<Tunable> {
        let mut all = Vec::from_iter(self.pollers.iter().map(PollerEntry::tunable));
        all.extend(self.disks.iter().map(DiskEntry::tunable));
        all.extend(self.links.iter().map(LinkEntry::tunable));
        all.extend(self.change_sinks.iter().map(SinkEntry::tunable));
        all.extend(self.cold_stores.iter().map(ColdStoreEntry::tunable));
        all
    }

    /// Whether `config` selects `backend`.
    #[must_use]
    pub fn is_in_use(&self, backend: &Tunable, config: &Config) -> bool {
        is_in_use(backend, config, self.eviction_policies)
    }

    /// Checks `backend-parameters`, and adds the name of its backend to each parameter. The engine does the same, but some
    /// backends are opened before it.
    pub(crate) fn resolve_parameters(&self, config: &mut Config) -> Result<(), Unsupported> {
        resolve(config, &self.tunables(), self.eviction_policies)
    }

    /// Returns these backends if `backend-parameters` can name each of their parameters.
    fn with_checked_parameters(self) -> Result<Self, BackendError> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        let mut taken = BTreeSet::new();
        for Tunable {
            name: backend,
            parameters,
            ..
        } in self.tunables()
        {
            for &Parameter { name, .. } in parameters {
                let is_new = taken.insert((backend.to_ascii_lowercase(), name));
                if !is_new || name.is_empty() || !name.bytes().all(is_plain) {
                    return Err(BackendError::InvalidParameter { backend, name });
                }
            }
        }
        Ok(self)
    }

    /// The text of `docs/reference/config.md`: all directives, and the parameters of these backends.
    #[must_use]
    pub fn config_reference(&self) -> String {
        render_markdown(&self.default_config()) + &parameters::render_markdown(&self.tunables())
    }

    /// The default configuration, whose directives take the names of these backends.
    #[must_use]
    pub fn default_config(&self) -> Config {
        let mut config = Config::default();
        let registered = self.register(&mut config);
        debug_assert!(registered.is_ok(), "the defaults name built-in backends");
        config
    }

    /// The options of an engine that has all commands and these backends, but no cold store and no peers yet. The server
    /// and `dovetail-check` both begin with them, so the checker can load whatever the server can.
    ///
    /// # Errors
    /// When the system gives no random seed.
    pub fn engine_options(
        &self,
        config: Config,
        host: Box<dyn Host>,
        disk: SharedDisk,
    ) -> Result<EngineOptions, SystemError> {
        Ok(EngineOptions {
            server_families: SERVER_FAMILIES,
            families: FAMILIES,
            modules: self.modules,
            indexes: self.indexes,
            http_endpoints: HTTP_ENDPOINTS,
            config,
            seed: entropy::seed()?,
            pages: Rc::new(MappedPages::new()),
            host,
            identity: ProcessInfo::default(),
            disk,
            persistence: self.persistence,
            policies: self.eviction_policies,
            compressors: self.compressors,
            cold: None,
            ack_policies: self.ack_policies,
            replication_link: None,
            change_sink: None,
            outside_backends: self.outside_engine(),
            cluster: None,
            clock_ns: clock::clock_ns,
            debugs_scripts: true,
        })
    }

    /// Limits the directives in `config` to the names of these backends: the built-in names, and then the added ones.
    pub(crate) fn register(&self, config: &mut Config) -> Result<(), UnknownBackend> {
        for ((selector, built_in), (_, all)) in
            Self::default().names().into_iter().zip(self.names())
        {
            config.register_backends(selector, [built_in, all].concat())?;
        }
        Ok(())
    }

    /// The values of each directive that selects a backend.
    fn names(&self) -> [(Selector, Vec<String>); 9] {
        fn list<'a>(first: &'a str, rest: impl Iterator<Item = &'a str>) -> Vec<String> {
            [first].into_iter().chain(rest).map(String::from).collect()
        }

        // From the oldest interface to the newest.
        let pollers = self.pollers.iter().rev().map(|poller| poller.name);
        // For a store that was not built, the start fails with an error that names its feature.
        let stores = self
            .cold_stores
            .iter()
            .map(|store| store.name)
            .chain(cold::OPTIONAL);
        let links = self.links.iter().map(|link| link.name);
        let disks = self.disks.iter().map(|disk| disk.name.to_owned());

        [
            (Selector::Poller, list(BackendName::AUTO, pollers)),
            (Selector::Persistence, backend_names(self.persistence)),
            (Selector::Disk, disks.collect()),
            (
                Selector::MaxmemoryPolicy,
                maxmemory_policies(self.eviction_policies),
            ),
            (
                Selector::TieredPolicy,
                tiered_policies(self.eviction_policies),
            ),
            (Selector::ColdStore, list(BackendName::NONE, stores)),
            (Selector::Compressor, compressor_names(self.compressors)),
            (Selector::AckPolicy, replication_modes(self.ack_policies)),
            (Selector::Link, list(BackendName::NONE, links)),
        ]
    }
}

/// `table` with `entry` at its end.
fn add<T: Copy>(
    seam: &'static str,
    table: &[T],
    entry: T,
    name_of: fn(&T) -> &'static str,
) -> Result<&'static [T], BackendError> {
    check_name(seam, name_of(&entry), table.iter().map(name_of))?;
    Ok([table, &[entry]].concat().leak())
}

fn check_name(
    seam: &'static str,
    name: &'static str,
    taken: impl Iterator<Item = &'static str>,
) -> Result<(), BackendError> {
    // Configuration files, INFO and the names of files need no quotes for such a name.
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_plain) {
        return Err(BackendError::MalformedName { seam, name });
    }
    let mut taken = taken.chain([BackendName::AUTO, BackendName::NONE]);
    if taken.any(|other| other.eq_ignore_ascii_case(name)) {
        return Err(BackendError::NameTaken { seam, name });
    }
    Ok(())
}

#[cfg(test)]
mod counter_tests;
#[cfg(test)]
mod parameter_tests;

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_config::render_default_conf;

    fn with_policy(name: &'static str) -> Result<Backends, BackendError> {
        Backends::default().with_eviction_policy(PolicyEntry::new(name, POLICIES[0].open))
    }

    #[test]
    fn a_name_must_be_new_and_plain() {
        let seam = "eviction policy";
        for name in ["lru", "LRU", "auto", "none"] {
            let error = with_policy(name).unwrap_err();
            assert_eq!(error, BackendError::NameTaken { seam, name });
        }
        for name in ["", "a b", "a,b", "a/b"] {
            let error = with_policy(name).unwrap_err();
            assert_eq!(error, BackendError::MalformedName { seam, name });
        }
    }

    #[test]
    fn a_parameter_needs_a_plain_name_that_no_namesake_of_its_backend_has() {
        const KIN: Parameter = Parameter::real("kin", 0.0, 0.0..=1.0, "");
        const DOTTED: Parameter = Parameter::real("k.in", 0.0, 0.0..=1.0, "");
        let add = |name, parameters| {
            let entry = AckPolicyEntry::new(name, ACK_POLICIES[0].open).with_parameters(parameters);
            Backends::default().with_ack_policy(entry).map(drop)
        };
        let invalid = |backend, name| Err(BackendError::InvalidParameter { backend, name });

        assert_eq!(add("lru", &[KIN]), Ok(()));
        assert_eq!(add("2Q", &[KIN]), invalid("2Q", "kin"));
        assert_eq!(add("mine", &[KIN, KIN]), invalid("mine", "kin"));
        assert_eq!(add("mine", &[DOTTED]), invalid("mine", "k.in"));
    }

    #[test]
    fn added_names_are_listed_after_the_built_in_ones() {
        let config = with_policy("mine").unwrap().default_config();
        let names = |selector| config.backend_names(selector).join(" ");
        let policies = names(Selector::MaxmemoryPolicy);
        let first = "volatile-lru volatile-lrm volatile-lfu volatile-random volatile-hyperbolic ";
        assert!(policies.starts_with(first), "{policies}");
        assert!(
            policies.contains(" volatile-ttl allkeys-lru "),
            "{policies}"
        );
        assert!(
            policies.ends_with(" noeviction volatile-mine allkeys-mine"),
            "{policies}"
        );
        assert!(names(Selector::TieredPolicy).ends_with(" mine"));
        assert_eq!(names(Selector::Poller), "auto select poll epoll io_uring");
    }

    #[test]
    fn generated_files_are_up_to_date() {
        let root = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
        let config = Backends::default().default_config();
        for (path, text) in [
            ("dovetail.conf", render_default_conf(&config)),
            (
                "docs/reference/config.md",
                Backends::default().config_reference(),
            ),
        ] {
            let found = std::fs::read_to_string(format!("{root}/{path}")).unwrap_or_default();
            assert!(found == text, "{path} is out of date: run `cargo x docs`");
            assert!(text.is_ascii(), "{path}");
        }
    }
}
