//! Cuts a primary off from all servers and sentinels, but not from its local clients.
//!
//! If the system allows network namespaces, the test runs in one and drops all packets to the primary's
//! address, as in a real partition. Otherwise a proxy in front of the primary stops forwarding.

use anyhow::{Result, ensure};
use dovetail_tests::own_network::{self, CUT_IP, Place};
use dovetail_tests::proxy::{self, Proxy, ProxyConditions};
use std::net::{Ipv4Addr, SocketAddr};

/// How servers and sentinels reach a server.
#[derive(Debug)]
pub(crate) enum Access {
    /// At 127.0.0.1, like clients. It cannot be cut.
    Open,
    /// At an address of its own, in a network namespace.
    OwnAddress,
    Proxy(Proxy),
}

impl Access {
    /// The address for servers and sentinels, if the server listens on `port`.
    pub(crate) fn address_of(&self, port: u16) -> SocketAddr {
        match self {
            Self::Open => (Ipv4Addr::LOCALHOST, port).into(),
            Self::OwnAddress => (CUT_IP, port).into(),
            Self::Proxy(proxy) => (Ipv4Addr::LOCALHOST, proxy.port()).into(),
        }
    }

    /// Drops all packets to the server, or delivers them again.
    pub(crate) fn cut(&self, is_cut: bool) -> Result<()> {
        match self {
            Self::Open => ensure!(!is_cut, "this access cannot be cut"),
            Self::OwnAddress => own_network::cut(is_cut)?,
            Self::Proxy(proxy) => {
                let conditions = ProxyConditions {
                    silent: is_cut,
                    ..ProxyConditions::default()
                };
                proxy.set(proxy::Direction::ToServer, conditions);
                proxy.set(proxy::Direction::FromServer, conditions);
            }
        }
        Ok(())
    }
}

/// Opens the access to a server on this port.
pub(crate) type OpenAccess = fn(u16) -> Result<Access>;

/// Runs a test with an access to the primary that can be cut. `name` is the full name of the test, which runs
/// again in a network namespace if possible.
pub(crate) fn with_breakable_access(name: &str, case: fn(OpenAccess) -> Result<()>) -> Result<()> {
    match own_network::enter(name)? {
        Place::Inside => case(|_| Ok(Access::OwnAddress)),
        Place::Done => Ok(()),
        Place::Impossible => case(|port| Ok(Access::Proxy(Proxy::to(port)?))),
    }
}
