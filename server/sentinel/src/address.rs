//! The address of a server: a hostname or IP address, and a port.
//!
//! Invariant: a host has neither spaces nor commas, because those separate the fields of the configuration file, of
//! hello messages and of commands.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

/// The longest hostname.
const HOST_BYTES_MAX: usize = 255;
/// The number of hostnames whose last known IP address is kept.
const NAMES_MAX: usize = 4096;

/// The error text for an argument that cannot be a host.
pub(crate) const BAD_HOST: &str = "Invalid IP address or hostname specified";
const PORT_NOT_NUMBER: &str = "Invalid port";
const PORT_OUT_OF_RANGE: &str = "Invalid port number.";

/// Host and port of a server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Address {
    /// A hostname as the user wrote it, or an IP address in its standard form.
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl Address {
    /// Parses host and port. The error is the text for clients.
    pub(crate) fn read(host: &[u8], port: &[u8]) -> Result<Self, &'static str> {
        let host = read_host(host).ok_or(BAD_HOST)?;
        let port = std::str::from_utf8(port).unwrap_or("");
        let port: i64 = port.parse().map_err(|_| PORT_NOT_NUMBER)?;
        match u16::try_from(port) {
            Ok(port) if port > 0 => Ok(Self { host, port }),
            _ => Err(PORT_OUT_OF_RANGE),
        }
    }

    /// Whether the host is a name that must be resolved.
    pub(crate) fn is_name(&self) -> bool {
        self.host.parse::<IpAddr>().is_err()
    }
}

impl fmt::Display for Address {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {}", self.host, self.port)
    }
}

/// Parses a host: IP addresses get their standard form. `None` if the argument cannot be a host.
pub(crate) fn read_host(arg: &[u8]) -> Option<String> {
    let fits = |byte: &u8| byte.is_ascii_alphanumeric() || b"-._:%".contains(byte);
    if arg.is_empty() || arg.len() > HOST_BYTES_MAX || !arg.iter().all(fits) {
        return None;
    }
    let text = std::str::from_utf8(arg).ok()?;
    Some(match text.parse::<IpAddr>() {
        Ok(ip) => ip.to_string(),
        Err(_) => text.to_owned(),
    })
}

/// A cache of DNS results: the IP address to which each hostname last resolved.
#[derive(Debug, Default)]
pub(crate) struct HostCache(BTreeMap<String, IpAddr>);

impl HostCache {
    /// The IP address of `host`: `host` itself if it is an IP address, or else the cached result of resolving it.
    pub(crate) fn ip(&self, host: &str) -> Option<IpAddr> {
        host.parse().ok().or_else(|| self.0.get(host).copied())
    }

    /// Stores the IP address of a hostname; `None` if it does not resolve any more.
    pub(crate) fn remember(&mut self, host: &str, ip: Option<IpAddr>) {
        if self.0.len() >= NAMES_MAX {
            self.0.clear();
        }
        match ip {
            Some(ip) => self.0.insert(host.to_owned(), ip),
            None => self.0.remove(host),
        };
    }

    /// Whether two addresses name the same server. Hostnames are compared by their cached IP addresses.
    pub(crate) fn are_same(&self, one: &Address, other: &Address) -> bool {
        let have_same_ip = || {
            self.ip(&one.host)
                .is_some_and(|ip| self.ip(&other.host) == Some(ip))
        };
        one.port == other.port && (one.host.eq_ignore_ascii_case(&other.host) || have_same_ip())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(host: &str, port: u16) -> Address {
        Address::read(host.as_bytes(), port.to_string().as_bytes()).unwrap()
    }

    #[test]
    fn addresses_with_spaces_commas_or_bad_ports_are_refused() {
        let read = |host: &str, port: &str| Address::read(host.as_bytes(), port.as_bytes());
        assert_eq!(read("a b", "1"), Err(BAD_HOST));
        assert_eq!(read("a,b", "1"), Err(BAD_HOST));
        assert_eq!(read("", "1"), Err(BAD_HOST));
        assert_eq!(read("a", "x"), Err(PORT_NOT_NUMBER));
        assert_eq!(read("a", "0"), Err(PORT_OUT_OF_RANGE));
        assert_eq!(read("a", "65536"), Err(PORT_OUT_OF_RANGE));
        assert_eq!(address("0:0::1", 7).to_string(), "::1 7");
        assert!(address("db-1.example", 7).is_name() && !address("10.0.0.1", 7).is_name());
    }

    #[test]
    fn a_hostname_equals_the_ip_address_it_last_resolved_to() {
        let mut names = HostCache::default();
        let name = address("db", 7);
        let ip = address("10.0.0.1", 7);
        assert!(!names.are_same(&name, &ip));
        names.remember("db", Some([10, 0, 0, 1].into()));
        assert!(names.are_same(&name, &ip));
        assert!(!names.are_same(&name, &address("10.0.0.1", 8)));
        assert!(names.are_same(&name, &address("DB", 7)));
        names.remember("db", None);
        assert!(!names.are_same(&name, &ip));
    }
}
