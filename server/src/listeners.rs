//! The listening sockets. At startup and on CONFIG SET, either all new sockets are opened or nothing changes.
//!
//! Invariant: the poller watches exactly these listeners, at the latest after the current iteration.

use crate::config_file::reason;
use crate::error::Error;
use crate::logging::Log;
use anyhow::{Result, anyhow, bail};
use dovetail_backends::poller::ListenSocket;
use dovetail_backends::resolver::resolve_with_system;
use dovetail_backends::sys::socket::{self, Sharing};
use dovetail_backends::sys::{self, Fd, clock};
use dovetail_base::{Endpoint, ListenerId, ListenerPurpose, Micros};
use dovetail_config::{Addresses, BusPortError, Config};
use dovetail_seam::log_event::{self, LogLevel};
use dovetail_seam::poller::SystemError;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsFd as _, RawFd};
use std::path::PathBuf;

/// How often startup retries an address that is in use, and the pause before each retry. The kernel closes the
/// sockets of a killed `io_uring` server with a delay, and a supervisor may start the next server before that.
const RETRIES: u32 = 650;
const RETRY_PAUSE: Micros = Micros::from_millis(3);

/// The lowest descriptor number for a listener. The kernel closes the highest descriptors of a killed process first,
/// so a disconnected client cannot reconnect to the dying server. `select` needs numbers below 1024.
const DESCRIPTOR_MIN: RawFd = 1000;

/// The file that maps group names to numbers, for `unixsocketgroup`.
const GROUPS: &str = "/etc/group";

/// The error for a `port` on which the server cannot listen. The log has the reason. `fault` is `None` if that reason
/// is in the configuration.
fn port_error(port: u16, fault: Option<SystemError>) -> anyhow::Error {
    let message = format!(
        "Failed listening on port {port} (tcp), aborting. Change port or bind, or stop the program that uses this \
         address."
    );
    match fault {
        Some(fault) => Error::system(message, fault).into(),
        None => Error::invalid(message).into(),
    }
}

/// One address of the directive `bind`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Bind {
    /// The address or host name, without the leading dash.
    host: String,
    /// Whether the address has a leading dash. Such an address is skipped if no network interface has it.
    is_optional: bool,
}

impl Bind {
    pub(crate) fn parse(word: &str) -> Self {
        let optional = word.strip_prefix('-');
        Self {
            host: optional.unwrap_or(word).to_owned(),
            is_optional: optional.is_some(),
        }
    }

    /// Whether the server may start without this address after `fault`. An unsupported address family is always
    /// skipped, even if the address is required.
    fn may_be_skipped(&self, fault: SystemError) -> bool {
        sys::is_unsupported_family(fault) || self.is_optional && sys::is_missing_address(fault)
    }

    /// The address to listen on.
    pub(crate) fn resolve(&self, port: u16) -> Result<SocketAddr, String> {
        let ip = match self.host.as_str() {
            "*" => Ok(IpAddr::V4(Ipv4Addr::UNSPECIFIED)),
            "::*" => Ok(IpAddr::V6(Ipv6Addr::UNSPECIFIED)),
            host => host.parse(),
        };
        if let Ok(ip) = ip {
            return Ok(SocketAddr::new(ip, port));
        }
        let ip = resolve_with_system(&self.host).ok_or("Name or service not known")?;
        Ok(SocketAddr::new(ip, port))
    }
}

#[derive(Debug)]
struct Listener {
    id: ListenerId,
    addr: SocketAddr,
    /// A duplicate of the poller's descriptor, for setting options.
    socket: Fd,
}

#[derive(Debug)]
struct UnixListener {
    id: ListenerId,
    /// Dropping the listener removes the socket file, so that clients see at once that no server listens.
    _file: SocketFile,
    /// A duplicate of the poller's descriptor.
    socket: Fd,
}

/// The file of the unix socket. Drop it to remove the file, also if the start fails after it was created.
#[derive(Debug)]
struct SocketFile(PathBuf);

impl SocketFile {
    fn at(path: &str) -> Self {
        // The working directory may change before the file is removed.
        Self(std::path::absolute(path).unwrap_or_else(|_| PathBuf::from(path)))
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        crate::process::remove_own_file(&self.0);
    }
}

#[derive(Debug, Default)]
pub(crate) struct Listeners {
    tcp: Vec<Listener>,
    unix: Option<UnixListener>,
    /// Listening sockets that are open, but not yet handed to the poller.
    new_sockets: Vec<(ListenerId, ListenSocket)>,
    /// The ports of the listeners that the poller closes at the end of this iteration.
    closing_ports: Vec<u16>,
    next: u32,
    /// Whether the listeners of the start are open.
    has_started: bool,
}

/// A socket that listens on a port of 127.0.0.1 which the kernel has chosen. No other program can take that port before the
/// configuration names it.
#[derive(Debug)]
pub(crate) struct Reserved(NewListener);

impl Reserved {
    pub(crate) fn on_free_port(purpose: ListenerPurpose) -> Result<Self> {
        let any_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let backlog = Config::default().network.tcp_backlog;
        let mut new = Listeners::default().listen(any_port, purpose, backlog)?;
        if let Endpoint::Ip(addr) = socket::local(new.listen_socket.as_fd())? {
            new.addr = addr;
        }
        Ok(Self(new))
    }

    pub(crate) const fn port(&self) -> u16 {
        self.0.addr.port()
    }
}

/// A pending change of the TCP listeners: the existing ones to keep, and the newly opened ones.
#[derive(Debug, Default)]
struct ListenerChange {
    kept: Vec<(SocketAddr, ListenerPurpose)>,
    opened: Vec<NewListener>,
}

#[derive(Clone, Copy, Debug)]
struct Port<'a> {
    /// The directive that sets the port.
    directive: &'static str,
    /// The port number; 0 if the server does not listen on this port.
    number: u16,
    purpose: ListenerPurpose,
    /// The addresses of this machine to listen on.
    bind: &'a Addresses,
}

#[derive(Debug)]
struct NewListener {
    addr: SocketAddr,
    purpose: ListenerPurpose,
    /// The socket that is handed to the poller.
    listen_socket: ListenSocket,
    /// A duplicate descriptor of the socket, for setting options.
    duplicate: Fd,
}

impl Listeners {
    /// Opens the listeners of `config`. It uses those of the `reserved` sockets that have the right address.
    pub(crate) fn open(config: &Config, reserved: Vec<Reserved>, log: &Log) -> Result<Self> {
        let mut listeners = Self::default();
        for Reserved(new) in reserved {
            listeners.add(new);
        }
        listeners.update_tcp(config, log)?;
        listeners.has_started = true;

        let path = config.network.unixsocket.to_text();
        if !path.is_empty() {
            if let Err(fault) = listeners.open_unix(config, &path) {
                let advice = "Create the directory for unixsocket and make it writable by the server, or change \
                    unixsocket.";
                let message = format!("Failed opening Unix socket: {fault}. {advice}");
                bail!(Error::system(message, fault));
            }
            set_group(&path, &config.network.unixsocketgroup.to_text())?;
        }
        Ok(listeners)
    }

    fn open_unix(&mut self, config: &Config, path: &str) -> Result<(), SystemError> {
        let perm = config.network.unixsocketperm;
        let backlog = config.network.tcp_backlog;
        let listen_socket = socket::listen_unix(path, perm, backlog)?;
        let file = SocketFile::at(path);
        let listen_socket = duplicate(&listen_socket)?;
        let id = self.next_id(ListenerPurpose::Clients);
        self.unix = Some(UnixListener {
            id,
            _file: file,
            socket: duplicate(&listen_socket)?,
        });
        self.new_sockets.push((id, listen_socket));
        Ok(())
    }

    fn next_id(&mut self, purpose: ListenerPurpose) -> ListenerId {
        let number = self.next;
        self.next += 1;
        ListenerId { purpose, number }
    }

    /// Whether there is no listener at all, neither on TCP nor on a unix socket.
    pub(crate) fn is_empty(&self) -> bool {
        self.addresses().is_empty() && self.unix.is_none()
    }

    /// The TCP addresses on which clients can connect.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        let is_for_clients = |open: &&Listener| open.id.purpose.is_for_clients();
        let for_clients = self.tcp.iter().filter(is_for_clients);
        for_clients.map(|listener| listener.addr).collect()
    }

    pub(crate) fn take_new_sockets(&mut self) -> Vec<(ListenerId, ListenSocket)> {
        self.closing_ports.clear();
        std::mem::take(&mut self.new_sockets)
    }

    /// Removes a listener that the poller cannot use.
    pub(crate) fn remove(&mut self, id: ListenerId) {
        self.tcp.retain(|listener| listener.id != id);
        drop(self.unix.take_if(|unix| unix.id == id));
    }

    /// Refuses new connections from now on. Closing the poller's descriptors is not enough: `io_uring` keeps a
    /// socket open for some milliseconds.
    pub(crate) fn refuse_connections(&self) {
        let tcp = self.tcp.iter().map(|listener| &listener.socket);
        for socket in tcp.chain(self.unix.iter().map(|unix| &unix.socket)) {
            socket::shut_down(socket);
        }
    }

    /// Sends `reply` to each waiting client without TLS, and closes its connection.
    pub(crate) fn turn_away_clients(&self, reply: &[u8]) {
        let is_plain = |listener: &&Listener| listener.id.purpose == ListenerPurpose::Clients;
        let tcp = self.tcp.iter().filter(is_plain).map(|it| &it.socket);

        for listener in tcp.chain(self.unix.iter().map(|unix| &unix.socket)) {
            while let Ok((client, _)) = socket::accept(listener.as_fd()) {
                // An unread request would reset the connection. A client that has gone needs no reply.
                let _request = socket::recv(client.as_fd(), &mut [0; 4096]);
                let _sent = socket::send(client.as_fd(), reply);
            }
        }
    }

    /// Changes the TCP listeners to those of `config`. Returns the ids of the listeners to close.
    ///
    /// Listeners that are still configured stay open, so their waiting clients are not disconnected. While
    /// the new sockets are opened, the old ones share their addresses. Otherwise a change from `*` to one
    /// address of this machine would fail, because the old socket covers that address.
    ///
    /// # Errors
    /// When an address cannot be used. Nothing has changed then, and the log has the reason.
    pub(crate) fn update_tcp(&mut self, config: &Config, log: &Log) -> Result<Vec<ListenerId>> {
        self.set_sharing(Sharing::Shared);
        let ListenerChange { kept, opened } = match self.open_missing(config, log) {
            Ok(change) => change,
            Err(error) => {
                self.set_sharing(Sharing::Exclusive);
                return Err(error);
            }
        };

        // These stay open until the end of the iteration. They go on sharing their addresses, so that a CONFIG SET that
        // is undone can listen there again.
        let closed = self
            .tcp
            .extract_if(.., |old| !kept.contains(&(old.addr, old.id.purpose)));
        let (closed, ports): (Vec<_>, Vec<_>) = closed.map(|old| (old.id, old.addr.port())).unzip();
        self.closing_ports.extend(ports);
        self.new_sockets.retain(|(id, _)| !closed.contains(id));

        for new in opened {
            self.add(new);
        }

        // Turn address sharing off, so that no other server can listen on their addresses.
        self.set_sharing(Sharing::Exclusive);
        Ok(closed)
    }

    fn add(&mut self, new: NewListener) {
        let id = self.next_id(new.purpose);
        self.tcp.push(Listener {
            id,
            addr: new.addr,
            socket: new.duplicate,
        });
        self.new_sockets.push((id, new.listen_socket));
    }

    fn set_sharing(&self, sharing: Sharing) {
        for listener in &self.tcp {
            // If this fails, opening the new listener fails too and reports the reason.
            let _ignored = socket::set_sharing(listener.socket.as_fd(), sharing);
        }
    }

    /// Opens the listeners that `config` adds, and notes which of the existing ones it keeps.
    fn open_missing(&self, config: &Config, log: &Log) -> Result<ListenerChange> {
        let mut change = ListenerChange::default();
        let ports = ports_of(config).map_err(|why| {
            log.line(log_event::LISTEN_FAILED, &why.to_string());
            port_error(config.network.port, None)
        })?;

        for (index, port) in ports.iter().enumerate() {
            // Port 0 turns the listener off.
            if port.number == 0 {
                continue;
            }

            let mut earlier = ports[..index].iter();
            if let Some(other) = earlier.find(|other| other.number == port.number) {
                let line = format!(
                    "{} and {} are the same. Choose another port for one of them, or port 0",
                    other.directive, port.directive
                );
                log.line(log_event::LISTEN_FAILED, &line);
                return Err(port_error(port.number, None));
            }
            self.open_missing_on(port, config.network.tcp_backlog, log, &mut change)?;
        }
        Ok(change)
    }

    /// Opens a listener for each address of `port` that has none yet.
    fn open_missing_on(
        &self,
        port: &Port<'_>,
        backlog: u32,
        log: &Log,
        change: &mut ListenerChange,
    ) -> Result<()> {
        let purpose = port.purpose;
        let addresses = &port.bind.0;
        let port = port.number;

        for address in addresses {
            let bind = Bind::parse(&address.to_text());
            let refuse = |level, why: &str| {
                let host = &bind.host;
                let what = "Could not create server TCP listening socket";
                let line = format!("Warning: {what} {host}:{port}: {why}");
                log.line(log_event::LISTEN_FAILED.at(level), &line);
            };

            let addr = match bind.resolve(port) {
                Ok(addr) => addr,
                Err(why) => {
                    refuse(LogLevel::Warning, &why);
                    return Err(port_error(port, None));
                }
            };

            let is_open = |open: &Listener| open.addr == addr && open.id.purpose == purpose;
            if self.tcp.iter().any(is_open) {
                change.kept.push((addr, purpose));
                continue;
            }
            match self.listen(addr, purpose, backlog) {
                Ok(new) => change.opened.push(new),
                Err(fault) if bind.may_be_skipped(fault) => {
                    refuse(LogLevel::Verbose, &fault.to_string());
                }
                Err(fault) => {
                    refuse(LogLevel::Warning, &fault.to_string());
                    return Err(port_error(port, Some(fault)));
                }
            }
        }
        Ok(())
    }

    /// Opens a listening socket. During the start, retries for a while if the address is in use.
    fn listen(
        &self,
        addr: SocketAddr,
        purpose: ListenerPurpose,
        backlog: u32,
    ) -> Result<NewListener, SystemError> {
        // One of this server's own listeners may cover the address, so the two must share the port.
        let is_beside_own = self.tcp.iter().any(|open| open.addr.port() == addr.port())
            || self.closing_ports.contains(&addr.port());
        let sharing = if is_beside_own {
            Sharing::Shared
        } else {
            Sharing::Exclusive
        };

        let mut retries = if self.has_started { 0 } else { RETRIES };
        let listen_socket = loop {
            match socket::listen_tcp_with(addr, backlog, sharing) {
                Err(fault) if sys::is_address_in_use(fault) && retries > 0 => {
                    retries -= 1;
                    clock::sleep_for(RETRY_PAUSE);
                }
                listen_socket => break listen_socket?,
            }
        };

        // Move the socket to a high descriptor. The kernel closes those first when the process is
        // killed, so a client cannot reconnect to the dying server. The second duplicate stays here
        // for setting options, after the poller has taken the socket.
        let listen_socket = duplicate(&listen_socket)?;
        Ok(NewListener {
            addr,
            purpose,
            duplicate: duplicate(&listen_socket)?,
            listen_socket,
        })
    }

    pub(crate) fn remove_files(&mut self) {
        self.unix = None;
    }
}

/// The ports for clients, TLS clients, the cluster bus, metrics and discovery.
///
/// # Errors
/// When cluster mode is on, and `config` gives no valid port for the cluster bus.
fn ports_of(config: &Config) -> Result<[Port<'_>; 5], BusPortError> {
    use ListenerPurpose::{Clients, ClusterBus, Monitoring, TlsClients, TlsClusterBus};
    let network = &config.network;
    let tls = &config.tls;
    let port = |directive, number, purpose, bind| Port {
        directive,
        number,
        purpose,
        bind,
    };

    let bus_port = if config.cluster.cluster_enabled {
        config.bus_port()?
    } else {
        0
    };
    let for_nodes = if tls.tls_cluster {
        TlsClusterBus
    } else {
        ClusterBus
    };

    // Clients use one TLS setting for discovery and for the addresses in `quorum-members`.
    let discovery_port = config.replication.quorum_discovery_port;
    let for_discovery = if tls.tls_replication {
        TlsClients
    } else {
        Clients
    };

    let bind = &network.bind;
    let metrics_bind = &network.metrics_bind;
    Ok([
        port("port", network.port, Clients, bind),
        port("tls-port", tls.tls_port, TlsClients, bind),
        port(
            "metrics-port",
            network.metrics_port,
            Monitoring,
            metrics_bind,
        ),
        port("cluster-port", bus_port, for_nodes, bind),
        port("quorum-discovery-port", discovery_port, for_discovery, bind),
    ])
}

/// Duplicates the descriptor of a listening socket, with a high number if the descriptor limit allows that.
fn duplicate(socket: &Fd) -> Result<Fd, SystemError> {
    let high = socket::duplicate(socket.as_fd(), DESCRIPTOR_MIN);
    high.or_else(|_| socket::duplicate(socket.as_fd(), 0))
}

/// Gives the unix socket at `path` to a group, by its name or number. An empty name changes nothing.
fn set_group(path: &str, name: &str) -> Result<()> {
    if name.is_empty() {
        return Ok(());
    }
    let refused = |why: String| {
        anyhow!("Failed to give the Unix socket to the group '{name}' (unixsocketgroup): {why}")
    };
    let groups = std::fs::read_to_string(GROUPS).unwrap_or_default();
    let number = name.parse().ok().or_else(|| group_number(&groups, name));
    let number = number.ok_or_else(|| refused(format!("{GROUPS} has no such group")))?;
    std::os::unix::fs::chown(path, None, Some(number)).map_err(|error| refused(reason(&error)))
}

/// The number of a group in the text of [`GROUPS`], where a line is `name:password:number:members`.
fn group_number(groups: &str, name: &str) -> Option<u32> {
    let fields = groups.lines().map(|line| line.split(':'));
    let mut found =
        fields.filter_map(|mut fields| (fields.next()? == name).then(|| fields.nth(1))?);
    found.next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_config::Text;
    use std::net::{TcpListener, TcpStream};

    fn config(port: u16, bind: &[&str]) -> Config {
        let mut config = Config::default();
        config.network.port = port;
        config.network.bind = Addresses(bind.iter().map(|word| Text::from(*word)).collect());
        config.logging.loglevel = dovetail_config::LogLevel::Nothing;
        config
    }

    fn free_port() -> u16 {
        TcpListener::bind("127.0.0.1:0")
            .unwrap()
            .local_addr()
            .unwrap()
            .port()
    }

    fn open(config: &Config) -> Result<(Listeners, Log)> {
        let log = Log::open(config).unwrap();
        Listeners::open(config, Vec::new(), &log).map(|listeners| (listeners, log))
    }

    #[test]
    fn bind_addresses_are_parsed() {
        let resolved = |word: &str| Bind::parse(word).resolve(7).map(|addr| addr.to_string());
        assert_eq!(resolved("*"), Ok("0.0.0.0:7".to_owned()));
        assert_eq!(resolved("-::*"), Ok("[::]:7".to_owned()));
        assert_eq!(resolved("::1"), Ok("[::1]:7".to_owned()));
        assert_eq!(resolved("10.0.0.1"), Ok("10.0.0.1:7".to_owned()));
        assert_eq!(
            resolved("no such name"),
            Err("Name or service not known".to_owned())
        );
        assert!(Bind::parse("-::1").is_optional && !Bind::parse("::1").is_optional);
    }

    #[test]
    fn unix_socket_belongs_to_the_configured_group() {
        use std::os::unix::fs::MetadataExt as _;
        assert_eq!(
            group_number("root:x:0:\nredis:x:112:a,b\n", "redis"),
            Some(112)
        );
        assert_eq!(group_number("root:x:0:\n", "redis"), None);
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("socket");
        let mut config = config(0, &[]);
        config.network.unixsocket = Text::from(path.to_str().unwrap());
        // Every user may give a file to a group of its own.
        let own = std::fs::metadata("/proc/self").unwrap().gid();
        config.network.unixsocketgroup = Text::from(own.to_string().as_str());
        let (mut listeners, _) = open(&config).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().gid(), own);
        listeners.remove_files();
        config.network.unixsocketgroup = Text::from("no-such-group");
        let error = open(&config).unwrap_err().to_string();
        assert!(error.contains("'no-such-group'"), "{error}");
        assert!(!path.exists(), "a failed start leaves the socket's file");
    }

    #[test]
    fn port_0_opens_no_listener() {
        let (listeners, _) = open(&config(0, &["127.0.0.1"])).unwrap();
        assert!(listeners.is_empty());
    }

    #[test]
    fn missing_address_stops_the_start_unless_it_is_optional() {
        let port = free_port();
        let error = open(&config(port, &["127.0.0.1", "192.0.2.1"])).unwrap_err();
        assert_eq!(error.to_string(), port_error(port, None).to_string());
        let (listeners, _) = open(&config(port, &["127.0.0.1", "-192.0.2.1"])).unwrap();
        assert_eq!(listeners.addresses().len(), 1);
    }

    #[test]
    fn start_waits_for_a_port_that_is_released_soon() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = taken.local_addr().unwrap().port();
        let owner = std::thread::spawn(move || {
            clock::sleep_for(Micros::from_millis(20));
            drop(taken);
        });
        let (listeners, _) = open(&config(port, &["127.0.0.1"])).unwrap();
        assert_eq!(listeners.addresses().len(), 1);
        owner.join().unwrap();
    }

    #[test]
    fn port_in_use_stops_the_start_even_for_an_optional_address() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = taken.local_addr().unwrap().port();
        let error = open(&config(port, &["-127.0.0.1"])).unwrap_err();
        assert_eq!(
            error.to_string(),
            format!(
                "Failed listening on port {port} (tcp), aborting. Change port or bind, or stop the program that \
                 uses this address."
            )
        );
    }

    #[test]
    fn listener_can_change_from_all_addresses_to_one() {
        let port = free_port();
        let (mut listeners, log) = open(&config(port, &["*"])).unwrap();
        let old = listeners.take_new_sockets();
        let closed = listeners
            .update_tcp(&config(port, &["127.0.0.1"]), &log)
            .unwrap();
        assert_eq!(closed, [ListenerId::clients(0)]);
        drop(old);
        let new = listeners.take_new_sockets();
        assert_eq!(new.len(), 1);
        TcpStream::connect(("127.0.0.1", port)).unwrap();
        TcpListener::bind(("127.0.0.1", port)).unwrap_err();
    }

    #[test]
    fn failed_change_keeps_all_listeners() {
        let port = free_port();
        let (mut listeners, log) = open(&config(port, &["127.0.0.1"])).unwrap();
        let open_sockets = listeners.take_new_sockets();
        listeners
            .update_tcp(&config(port, &["127.0.0.2", "192.0.2.1"]), &log)
            .unwrap_err();
        assert_eq!(listeners.addresses(), [([127, 0, 0, 1], port).into()]);
        assert_eq!(
            (listeners.take_new_sockets().len(), open_sockets.len()),
            (0, 1)
        );
        let closed = listeners
            .update_tcp(&config(port, &["127.0.0.1", "127.0.0.2"]), &log)
            .unwrap();
        assert_eq!((closed.len(), listeners.take_new_sockets().len()), (0, 1));
    }

    #[test]
    fn unix_socket_replaces_an_old_file_and_removes_its_own() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("socket");
        std::fs::write(&path, "stale").unwrap();
        let mut config = config(0, &[]);
        config.network.unixsocket = Text::from(path.to_str().unwrap());
        let (mut listeners, _) = open(&config).unwrap();
        std::os::unix::net::UnixStream::connect(&path).unwrap();
        listeners.remove_files();
        assert!(!path.exists());
    }

    #[test]
    fn unix_socket_that_the_poller_refuses_is_removed_with_its_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("socket");
        let mut config = config(0, &[]);
        config.network.unixsocket = Text::from(path.to_str().unwrap());
        let (mut listeners, _) = open(&config).unwrap();
        let (id, _socket) = listeners.take_new_sockets().remove(0);
        listeners.remove(id);
        assert!(listeners.is_empty() && !path.exists());
        listeners.remove_files();
    }

    #[test]
    fn connections_are_refused_although_the_poller_still_has_the_sockets() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("socket");
        let port = free_port();
        let mut config = config(port, &["127.0.0.1"]);
        config.network.unixsocket = Text::from(path.to_str().unwrap());
        let (mut listeners, _) = open(&config).unwrap();
        let sockets = listeners.take_new_sockets();
        listeners.refuse_connections();
        TcpStream::connect(("127.0.0.1", port)).unwrap_err();
        std::os::unix::net::UnixStream::connect(&path).unwrap_err();
        assert_eq!(sockets.len(), 2);
        listeners.remove_files();
    }
}
