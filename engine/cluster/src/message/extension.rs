//! Heartbeat extensions: optional facts about the sender, which older servers do not know.
//!
//! Extension type 4 is a secret in Redis 8, but an address for clients in Valkey 9. The flags in the header show
//! which server has sent it, so the caller interprets the value.

use super::{Malformed, number_u16};
use dovetail_base::node_id::NodeId;

/// The bytes before each value: length, type, and two unused bytes.
const HEAD_BYTES: usize = 8;

/// One extension of a heartbeat: an optional fact, such as the sender's host name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extension<'a> {
    /// The host name that the sender announces.
    Hostname(&'a [u8]),
    /// The sender's human-readable node name.
    HumanName(&'a [u8]),
    /// An operator has removed the named node from the cluster. That node is banned for this many seconds.
    Forgotten(NodeId, u64),
    /// The ID of the sender's shard, which a primary shares with its replicas.
    Shard(NodeId),
    /// Extension type 4. From Valkey: the sender's IPv4 address for clients. From Redis 8: a secret.
    Four(&'a [u8]),
    /// The sender's IPv6 address for clients.
    ClientIpv6(&'a [u8]),
    /// The sender's port for clients.
    ClientPort(u16),
    /// The sender's port for clients that use TLS.
    ClientTlsPort(u16),
    /// The sender's availability zone.
    Zone(&'a [u8]),
}

/// The extensions of a heartbeat, with valid lengths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Extensions<'a> {
    count: u16,
    bytes: &'a [u8],
}

/// Splits off the first extension. Returns its type, its value, and the remaining bytes.
fn split(bytes: &[u8]) -> Option<(u16, &[u8], &[u8])> {
    let (length, _) = super::number_u32(bytes)?;
    let (whole, rest) = bytes.split_at_checked(length)?;
    let value = whole.get(HEAD_BYTES..)?;
    Some((number_u16(whole, 4), value, rest))
}

impl<'a> Extensions<'a> {
    /// Wraps `count` extensions that [`Extension::write`] has encoded into `bytes`.
    #[must_use]
    pub fn new(count: u16, bytes: &'a [u8]) -> Self {
        debug_assert!(Self::check(count, bytes).is_ok(), "whole extensions");
        Self { count, bytes }
    }

    /// Checks the lengths of `count` extensions, which must fill `bytes`.
    pub(super) fn check(count: u16, bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut rest = bytes;
        for _ in 0..count {
            let next = split(rest).ok_or(Malformed("the length of an extension is wrong"))?;
            rest = next.2;
        }
        match rest {
            [] => Ok(Self { count, bytes }),
            _ => Err(Malformed("it is longer than its contents")),
        }
    }

    pub(super) fn bytes(self) -> &'a [u8] {
        self.bytes
    }

    /// The number of extensions.
    #[must_use]
    pub fn len(self) -> u16 {
        self.count
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.count == 0
    }

    /// The extensions. Unknown and damaged ones are left out.
    pub fn known(self) -> impl Iterator<Item = Extension<'a>> {
        let mut rest = self.bytes;
        let all = std::iter::from_fn(move || {
            let (kind, value, after) = split(rest)?;
            rest = after;
            Some((kind, value))
        });
        all.filter_map(|(kind, value)| Extension::read(kind, value))
    }
}

impl<'a> Extension<'a> {
    /// Parses the value of an extension of type `kind`. `None` if the type is unknown or the value invalid.
    fn read(kind: u16, value: &'a [u8]) -> Option<Self> {
        // Most texts end with NUL, but some have a fixed length without it.
        let text = value.split(|byte| *byte == 0).next().unwrap_or_default();
        let port = || value.first_chunk().copied().map(u16::from_be_bytes);

        match kind {
            0 => Some(Self::Hostname(text)),
            1 => Some(Self::HumanName(text)),
            2 => {
                let (id, rest) = value.split_at_checked(dovetail_base::node_id::ID_DIGITS)?;
                let (secs, _) = super::number_u64(rest)?;
                Some(Self::Forgotten(NodeId::parse(id)?, secs))
            }
            3 => NodeId::parse(text).map(Self::Shard),
            4 => Some(Self::Four(text)),
            5 => Some(Self::ClientIpv6(text)),
            6 => port().map(Self::ClientPort),
            7 => port().map(Self::ClientTlsPort),
            8 => Some(Self::Zone(text)),
            _ => None,
        }
    }

    /// Appends the extension to `out`.
    pub fn write(&self, out: &mut Vec<u8>) {
        let start = out.len();
        let mut put = |kind: u16, value: &[u8], end: &[u8]| {
            let length = (HEAD_BYTES + value.len() + end.len()).next_multiple_of(8);
            out.extend(u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
            out.extend(kind.to_be_bytes());
            out.resize(start + HEAD_BYTES, 0);
            out.extend_from_slice(value);
            out.extend_from_slice(end);
            out.resize(start + length, 0);
        };

        match self {
            Self::Hostname(name) => put(0, name, b"\0"),
            Self::HumanName(name) => put(1, name, b"\0"),
            Self::Forgotten(id, secs) => put(2, &id.digits(), &secs.to_be_bytes()),
            Self::Shard(id) => put(3, &id.digits(), b""),
            Self::Four(address) => put(4, address, b"\0"),
            Self::ClientIpv6(address) => put(5, address, b"\0"),
            Self::ClientPort(port) => put(6, &port.to_be_bytes(), b""),
            Self::ClientTlsPort(port) => put(7, &port.to_be_bytes(), b""),
            Self::Zone(zone) => put(8, zone, b"\0"),
        }
    }
}
