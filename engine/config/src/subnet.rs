//! Blocks of IP addresses, and which of them the container image trusts without a password.

use super::Config;
use std::net::IpAddr;

/// The addresses that the internet does not route: those of RFC 1918, the shared ones of RFC 6598 that VPNs and
/// Kubernetes use, and link-local, unique local and loopback addresses.
const PRIVATE: &str = "10.0.0.0/8 172.16.0.0/12 192.168.0.0/16 100.64.0.0/10 169.254.0.0/16 127.0.0.0/8 \
    fe80::/10 fc00::/7 ::1";

/// A block of IP addresses: `10.0.0.0/8`, or one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subnet {
    base: IpAddr,
    /// How many bits at the end of an address may differ from `base`.
    host_bits: u32,
}

impl Subnet {
    /// The subnet of a network interface with this `address` and `netmask`.
    #[must_use]
    pub const fn of_interface(address: IpAddr, netmask: IpAddr) -> Self {
        let host_bits = match netmask {
            IpAddr::V4(mask) => mask.to_bits().trailing_zeros(),
            IpAddr::V6(mask) => mask.to_bits().trailing_zeros(),
        };
        Self {
            base: address,
            host_bits,
        }
    }

    /// The subnets in `text`, which spaces separate; `None` for text that is no subnet.
    pub(crate) fn all_in(text: &str) -> impl Iterator<Item = Option<Self>> {
        text.split_ascii_whitespace().map(|arg| {
            let mut parts = arg.splitn(2, '/');
            let base: IpAddr = parts.next()?.parse().ok()?;
            let bits: u32 = if base.is_ipv4() { 32 } else { 128 };
            let prefix = parts.next().map_or(Ok(bits), str::parse).ok()?;
            let host_bits = bits.checked_sub(prefix)?;
            Some(Self { base, host_bits })
        })
    }

    pub(crate) fn contains(&self, ip: IpAddr) -> bool {
        let different = match (self.base, ip) {
            (IpAddr::V4(base), IpAddr::V4(ip)) => u128::from(base.to_bits() ^ ip.to_bits()),
            (IpAddr::V6(base), IpAddr::V6(ip)) => base.to_bits() ^ ip.to_bits(),
            _ => return false,
        };
        different.unbounded_shr(self.host_bits) == 0
    }
}

impl Config {
    /// Whether the container image keeps the client `peer`, which has connected to the address `local`, away from a server
    /// without a password. It admits private addresses and its own subnets, until the operator sets `protected-mode`.
    #[must_use]
    pub fn is_outside_container_networks(&self, peer: IpAddr, local: IpAddr) -> bool {
        let Some(own) = &self.container_subnets else {
            return false;
        };
        let (peer, local) = (peer.to_canonical(), local.to_canonical());
        let mut private = Subnet::all_in(PRIVATE).flatten();
        self.is_derived("protected-mode")
            && !private.any(|subnet| subnet.contains(peer))
            && !own.iter().any(|it| it.contains(local) && it.contains(peer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_image_trusts_private_addresses_and_its_own_subnets() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let config = Config::in_container(vec![
            Subnet::of_interface(ip("192.0.2.1"), ip("255.255.255.0")),
            Subnet::of_interface(ip("2001:db8::1"), ip("ffff:ffff:ffff:ffff::")),
        ]);
        let is_outside = |peer: &str| {
            let is_v4 = ip(peer).to_canonical().is_ipv4();
            let local = if is_v4 { "192.0.2.1" } else { "2001:db8::1" };
            config.is_outside_container_networks(ip(peer), ip(local))
        };

        let inside = "127.0.0.2 10.255.0.1 172.31.0.1 192.168.9.1 100.127.0.1 169.254.1.1 192.0.2.200 ::1 fe80::1 \
            fc00::1 fdff::1 ::ffff:10.0.0.1 2001:db8::7";
        for peer in inside.split(' ') {
            assert!(!is_outside(peer), "{peer}");
        }
        let outside =
            "172.32.0.1 100.128.0.1 198.51.100.1 ::ffff:198.51.100.1 fe00::1 2001:db8:0:1::7";
        for peer in outside.split(' ') {
            assert!(is_outside(peer), "{peer}");
        }
    }
}
