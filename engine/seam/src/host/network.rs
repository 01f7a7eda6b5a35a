//! Pollers, listeners, TLS certificates, and name resolution (DNS).

use super::HostError;
use crate::outbound::Target;
use dovetail_base::{Endpoint, ListenerId, Micros};
use dovetail_config::Config;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// A certificate for encrypted connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The serial number of the certificate in hexadecimal digits.
    pub serial: String,
    /// When the certificate expires, in seconds since 1970.
    pub expires_unix_secs: u64,
}

/// The certificates in use, for INFO.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsCertificates {
    /// The certificate that this server shows to its clients.
    pub server: Option<Certificate>,
    /// The certificate that this server shows when it connects to other servers, if that is a separate one.
    pub client: Option<Certificate>,
    /// Of the trusted CA certificates, the one that expires first.
    pub authority: Option<Certificate>,
    /// Whether their files have changed, and the server has refused the new ones.
    pub has_refused_files: bool,
}

/// The result of resolving the name of another server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// The name has this address.
    Known(Endpoint),
    /// The name server has not answered yet. The host wakes the event loop when it has; then call again.
    Pending,
    /// The name could not be resolved.
    Unknown(HostError),
}

/// A request that tells other servers that this one is busy, and not dead (decision 0038).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BusyNotice {
    /// The servers that get it, each with the bytes to send. The replies are dropped. Without any, nothing is sent.
    pub targets: Vec<(Target, NoticeTexts)>,
    /// The local address of the connections, as in [`crate::poller::SocketOptions::source`].
    pub source: Option<IpAddr>,
    /// The monotonic time at which it is first sent.
    pub due: Micros,
    /// How often it is sent from then on.
    pub period: Micros,
    /// A disk call that has blocked the event loop for longer than this is a stall.
    pub disk_call_max: Micros,
}

/// The two forms of a [`BusyNotice`] for one server. Only the host can see what blocks the event loop, so it chooses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoticeTexts {
    /// The bytes that say that this server is working.
    pub busy: Vec<u8>,
    /// The bytes that say that its disk stalls.
    pub stalled: Vec<u8>,
}

impl BusyNotice {
    /// What to send to each server, if the event loop has spent the time `in_disk_call` in one call that has not returned.
    pub fn requests(&self, in_disk_call: Micros) -> impl Iterator<Item = (&Target, &[u8])> {
        self.targets.iter().map(move |(target, texts)| {
            if in_disk_call > self.disk_call_max {
                (target, texts.stalled.as_slice())
            } else {
                (target, texts.busy.as_slice())
            }
        })
    }
}

/// Chooses pollers, opens listeners, and resolves the names of other servers.
///
/// ```
/// use dovetail_base::Endpoint;
/// use dovetail_seam::host::{Lookup, NetworkHost};
///
/// struct WithoutDns;
///
/// impl NetworkHost for WithoutDns {}
///
/// let local = Endpoint::Ip(([127, 0, 0, 1], 6379).into());
/// assert_eq!(WithoutDns.resolve("localhost", 6379), Lookup::Known(local));
/// assert!(matches!(WithoutDns.resolve("primary.example", 6379), Lookup::Unknown(_)));
/// ```
pub trait NetworkHost {
    /// Checks that the poller `name` works on this machine, and returns its static name.
    ///
    /// # Errors
    /// When the program has no such poller or the kernel does not support it.
    fn choose_poller(&mut self, _name: &str) -> Result<&'static str, HostError> {
        Err(HostError::no_process())
    }
    /// How many connections the poller called `name` can hold in this process.
    fn max_connections(&self, _name: &str) -> usize {
        usize::MAX
    }
    /// Parses the address of another server, given as an IP address or `localhost`.
    ///
    /// # Errors
    /// For any other name: to resolve it, the event loop would have to wait for a name server.
    fn parse_endpoint(&mut self, name: &str, port: u16) -> Result<Endpoint, HostError> {
        let address = match name {
            _ if name.eq_ignore_ascii_case("localhost") => Ok(IpAddr::V4(Ipv4Addr::LOCALHOST)),
            _ => name.parse(),
        };
        let address = address.map_err(|_| {
            HostError::unsupported("host names are not resolved here; use an IP address")
        })?;
        Ok(Endpoint::Ip(SocketAddr::new(address, port)))
    }
    /// Resolves any host name without waiting: [`Lookup::Pending`] until the name server has answered. The
    /// answer is valid for a short time only, so ask before each connection.
    fn resolve(&mut self, name: &str, port: u16) -> Lookup {
        match self.parse_endpoint(name, port) {
            Ok(endpoint) => Lookup::Known(endpoint),
            Err(refusal) => Lookup::Unknown(refusal),
        }
    }
    /// Resolves a name of this machine from the configuration. It may block, so only the start and CONFIG SET call it.
    fn resolve_own_name(&mut self, _name: &str) -> Option<IpAddr> {
        None
    }
    /// Replaces the scheduled notice. Once it is due, the host sends it on connections of its own, even while the event
    /// loop is blocked. The engine keeps moving it into the future for as long as it answers its peers itself.
    fn schedule_notice(&mut self, _notice: BusyNotice) {}
    /// Opens the listeners that are new in `config`, and returns those that the engine must close. The poller
    /// takes the new ones after the iteration.
    ///
    /// # Errors
    /// When the process cannot listen on an address. All listeners stay as they were.
    fn update_listeners(&mut self, _config: &Config) -> Result<Vec<ListenerId>, HostError> {
        Err(HostError::no_process())
    }
    /// Before the event loop runs: sends `reply` to the clients that wait for their connection to be accepted, and closes these.
    fn turn_away_clients(&mut self, _reply: &[u8]) {}
    /// Reloads the certificates that `config` names, and uses them for new connections.
    ///
    /// # Errors
    /// When they cannot be used. The old certificates stay in use.
    fn update_certificates(&mut self, _config: &Config) -> Result<(), HostError> {
        Ok(())
    }
    /// The bytes of all TLS sessions, with their unfinished handshakes and records. They do not count towards `maxmemory`.
    fn tls_memory(&self) -> usize {
        0
    }
    /// Returns the serial numbers and expire times of the TLS certificates in use, for INFO.
    fn tls_certificates(&mut self) -> TlsCertificates {
        TlsCertificates::default()
    }
}
