//! The state that all parts of a sentinel share: the process, the time, the epoch, the connections, and the output
//! of events.
//!
//! An event such as `+sdown` becomes a log line, and a message on the channel of its name. Events of level warning
//! also run the notification script of their primary.

use crate::address::{Address, HostCache};
use crate::config::{Config, ConfigFile, ID_DIGITS, Options, Settings};
use crate::connections::NodeConnections;
use crate::host::SentinelHost;
use crate::scripts::Scripts;
use crate::tilt::Tilt;
use crate::timers::Timers;
use dovetail_base::rng::Rng;
use dovetail_base::{Endpoint, Micros, Now};
use dovetail_seam::host::Lookup;
use dovetail_seam::log_event::{self, LogEvent, LogLevel, LogValue};

/// The longest random delay of a failover. It keeps the sentinels from all beginning their attempts at one moment.
const RANDOM_DELAY_MAX: Micros = Micros::from_secs(1);

/// Crashes that a client has requested with SENTINEL SIMULATE-FAILURE.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SimulatedFailures {
    pub(crate) crash_after_election: bool,
    pub(crate) crash_after_promotion: bool,
}

/// The network settings of a sentinel, taken from the ordinary server directives.
#[derive(Debug)]
pub(crate) struct Network {
    /// The port that other sentinels connect to.
    pub(crate) port: u16,
    /// Whether connections to servers and other sentinels are encrypted.
    pub(crate) uses_tls: bool,
    /// `requirepass`: also the password for other sentinels, unless `sentinel-pass` is set.
    pub(crate) password: Vec<u8>,
    /// Whether clients on other machines need a password to reconfigure the sentinel.
    pub(crate) protects_configuration: bool,
}

/// The state that all parts of a sentinel share. It does not contain the watched servers or the other sentinels.
#[derive(Debug)]
pub(crate) struct SentinelState {
    pub(crate) host: Box<dyn SentinelHost>,
    /// The run id of this sentinel.
    pub(crate) id: String,
    pub(crate) network: Network,
    pub(crate) options: Options,
    pub(crate) timers: Timers,
    pub(crate) simulated: SimulatedFailures,
    pub(crate) connections: NodeConnections,
    pub(crate) file: ConfigFile,
    pub(crate) scripts: Scripts,
    pub(crate) tilt: Tilt,
    now: Micros,
    epoch: u64,
    pub(crate) rng: Rng,
    last_id: u64,
    host_cache: HostCache,
    /// The events that are not yet published to subscribers, as channel and text.
    pub(crate) messages: Vec<(&'static str, String)>,
}

impl SentinelState {
    pub(crate) fn new(
        host: Box<dyn SentinelHost>,
        config: &Config,
        network: Network,
        seed: u64,
        now: Now,
    ) -> Self {
        let mut rng = Rng::new(seed);
        Self {
            host,
            id: config.id.clone().unwrap_or_else(|| new_id(&mut rng)),
            options: config.options.clone(),
            timers: Timers::default(),
            simulated: SimulatedFailures::default(),
            connections: NodeConnections::new(network.uses_tls),
            network,
            file: ConfigFile::default(),
            scripts: Scripts::default(),
            tilt: Tilt::default(),
            now: now.monotonic,
            epoch: config.epoch,
            rng,
            last_id: 0,
            host_cache: HostCache::default(),
            messages: Vec::new(),
        }
    }

    /// The monotonic time of this iteration.
    pub(crate) const fn time(&self) -> Micros {
        self.now
    }

    /// The time that has passed since `then`.
    pub(crate) fn since(&self, then: Micros) -> Micros {
        self.now.minus(then)
    }

    /// Sets the current time, which the event loop has passed in, and enters or leaves TILT.
    pub(crate) fn set_time(&mut self, now: Now) {
        self.now = now.monotonic;
        if let Some((event, text)) = self.tilt.compare_clocks(now, &self.timers) {
            self.announce(event, text.to_owned());
        }
    }

    /// The newest epoch that this sentinel knows.
    pub(crate) const fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Raises this sentinel's current epoch to `epoch` if that is newer, and emits `+new-epoch`.
    pub(crate) fn adopt_epoch(&mut self, epoch: u64) {
        if epoch > self.epoch {
            self.epoch = epoch;
            self.file.note_change();
            self.announce(log_event::PLUS_NEW_EPOCH, epoch.to_string());
        }
    }

    /// A new id, unique in this process.
    pub(crate) const fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// The present time plus a random delay.
    pub(crate) fn soon(&mut self) -> Micros {
        self.now.plus(Micros(self.rng.below(RANDOM_DELAY_MAX.0)))
    }

    /// Emits an event that concerns no single primary.
    fn announce(&mut self, event: LogEvent, text: String) {
        self.host.log(event, &format!("{} {text}", event.name));
        self.messages.push((event.name, text));
    }

    /// Emits an event that concerns the primary with this name and these settings.
    pub(crate) fn announce_for(
        &mut self,
        primary: &str,
        settings: &Settings,
        event: LogEvent,
        text: String,
    ) {
        let line = format!("{} {text}", event.name);
        let fields = [("master", LogValue::Text(primary))];
        self.host.log_with(event, &line, &fields);
        if let Some(path) = &settings.notification_script
            && event.level == LogLevel::Warning
        {
            let arguments = vec![event.name.to_owned(), text.clone()];
            self.scripts.queue(path, arguments, self.now);
        }
        self.messages.push((event.name, text));
    }

    /// Starts and ends scripts, and emits the events about them.
    pub(crate) fn run_scripts(&mut self) {
        for (event, text) in self.scripts.update(&mut *self.host, &self.timers, self.now) {
            self.announce(event, text);
        }
    }

    /// Resolves the host of an address without blocking.
    pub(crate) fn resolve_host(&mut self, address: &Address) -> Lookup {
        let found = self.host.resolve(&address.host, address.port);
        match &found {
            Lookup::Known(Endpoint::Ip(at)) => {
                self.host_cache.remember(&address.host, Some(at.ip()));
            }
            Lookup::Known(Endpoint::Unix(_)) | Lookup::Pending => {}
            Lookup::Unknown(why) => {
                self.host_cache.remember(&address.host, None);
                let line = format!("Failed to resolve hostname '{}': {why}", address.host);
                self.host.log(log_event::LOOKUP_FAILED, &line);
            }
        }
        found
    }

    /// Whether the IP address of a host is known.
    pub(crate) fn is_resolved(&self, address: &Address) -> bool {
        self.host_cache.ip(&address.host).is_some()
    }

    /// Whether a server at this address may be watched: hostnames need `resolve-hostnames`.
    pub(crate) fn may_watch(&self, address: &Address) -> bool {
        !address.is_name() || self.options.resolve_hostnames
    }

    /// Whether two addresses name the same server. Hostnames are compared by their cached IP addresses.
    pub(crate) fn is_same(&self, one: &Address, other: &Address) -> bool {
        self.host_cache.are_same(one, other)
    }

    /// The form of `address` for replies, events and hellos. It has the IP address, or the hostname if
    /// `announce-hostnames` is on or the IP address is unknown.
    pub(crate) fn announced(&self, address: &Address) -> Address {
        let host = match self.host_cache.ip(&address.host) {
            Some(ip) if !self.options.announce_hostnames => ip.to_string(),
            _ => address.host.clone(),
        };
        Address { host, ..*address }
    }

    /// The announced address as `HOST:PORT`, which is also the name of a replica.
    pub(crate) fn host_and_port(&self, address: &Address) -> String {
        let Address { host, port } = self.announced(address);
        format!("{host}:{port}")
    }
}

/// A random id of 40 hexadecimal digits.
fn new_id(rng: &mut Rng) -> String {
    let eight_digits = |_| format!("{:08x}", rng.below(1 << 32));
    (0..ID_DIGITS / 8).map(eight_digits).collect()
}
