//! The addresses of this machine's network interfaces.

use dovetail_config::Subnet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ptr;

/// The subnets of all interfaces. Empty if the system does not tell them.
#[must_use]
pub fn subnets() -> Vec<Subnet> {
    let mut first = ptr::null_mut();
    // SAFETY: `first` is a valid place for the address of the list.
    if unsafe { libc::getifaddrs(&raw mut first) } != 0 {
        return Vec::new();
    }

    let mut subnets = Vec::new();
    let mut next = first;
    // SAFETY: `next` is null or an entry of the list, which is freed only below.
    while let Some(entry) = unsafe { next.as_ref() } {
        // SAFETY: the entry comes from `getifaddrs`.
        subnets.extend(unsafe { subnet_of(entry) });
        next = entry.ifa_next;
    }
    // SAFETY: the list comes from `getifaddrs`, and nothing refers to it any more.
    unsafe { libc::freeifaddrs(first) };
    subnets
}

/// `None` for an entry that has no IP address, or whose mask would cover the whole internet.
///
/// # Safety
/// `entry` must belong to a list from `getifaddrs` that has not been freed.
unsafe fn subnet_of(entry: &libc::ifaddrs) -> Option<Subnet> {
    // SAFETY: the address is null, or lies in the list.
    let family = unsafe { entry.ifa_addr.as_ref() }?.sa_family;
    // SAFETY: the address has this family.
    let address = unsafe { read_ip(entry.ifa_addr, family) }?;
    // SAFETY: the mask is null, or has the type of the address.
    let netmask = unsafe { read_ip(entry.ifa_netmask, family) }?;
    (!netmask.is_unspecified()).then(|| Subnet::of_interface(address, netmask))
}

/// # Safety
/// `address` must be null, or point to a socket address of this `family`.
unsafe fn read_ip(address: *const libc::sockaddr, family: libc::sa_family_t) -> Option<IpAddr> {
    match libc::c_int::from(family) {
        _ if address.is_null() => None,
        libc::AF_INET => {
            // SAFETY: the caller guarantees the type.
            let address = unsafe { address.cast::<libc::sockaddr_in>().read_unaligned() };
            Some(Ipv4Addr::from(address.sin_addr.s_addr.to_ne_bytes()).into())
        }
        libc::AF_INET6 => {
            // SAFETY: the caller guarantees the type.
            let address = unsafe { address.cast::<libc::sockaddr_in6>().read_unaligned() };
            Some(Ipv6Addr::from(address.sin6_addr.s6_addr).into())
        }
        _ => None,
    }
}
