//! The address of one end of a connection, in the format of `CLIENT LIST`.

use std::fmt;
use std::net::SocketAddr;

/// The address of one end of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Endpoint {
    /// An internet address.
    Ip(SocketAddr),
    /// A unix socket: the path of the listener; empty if the socket has no name.
    Unix(String),
}

impl Endpoint {
    /// Whether this is a loopback address or a unix socket.
    #[must_use]
    pub fn is_local(&self) -> bool {
        match self {
            Self::Ip(addr) => addr.ip().to_canonical().is_loopback(),
            Self::Unix(_) => true,
        }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(SocketAddr::V4(addr)) => write!(out, "{addr}"),
            Self::Ip(SocketAddr::V6(addr)) => write!(out, "[{}]:{}", addr.ip(), addr.port()),
            Self::Unix(path) => write!(out, "{path}:0"),
        }
    }
}
