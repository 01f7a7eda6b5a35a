//! Hellos: messages through which sentinels discover each other and spread newer epochs and addresses.
//!
//! A hello has eight fields, separated by commas: ip, port, run id and epoch of the sender, then name, ip,
//! port and configuration epoch of one primary.

use crate::address::Address;
use crate::config::{is_id, number};
use std::fmt;

/// The channel on which sentinels publish their hellos.
pub(crate) const HELLO_CHANNEL: &str = "__sentinel__:hello";
/// The highest accepted epoch. It leaves room to count up, so that a bad epoch cannot block all further elections.
const EPOCH_MAX: u64 = 1 << 62;

/// The fields of a hello message that describe a primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Announcement<'a> {
    pub(crate) name: &'a str,
    pub(crate) address: Address,
    pub(crate) config_epoch: u64,
}

/// A hello message: it describes the sentinel that sent it, and one primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hello<'a> {
    pub(crate) run_id: &'a str,
    pub(crate) address: Address,
    pub(crate) epoch: u64,
    pub(crate) primary: Announcement<'a>,
}

impl<'a> Hello<'a> {
    /// Parses a hello; `None` if it is malformed.
    pub(crate) fn read(text: &'a [u8]) -> Option<Self> {
        let fields: Vec<&str> = str::from_utf8(text).ok()?.split(',').collect();
        let (&[ip, port, run_id, epoch], primary) = fields.split_first_chunk::<4>()?;
        let &[name, primary_ip, primary_port, config_epoch] = primary else {
            return None;
        };
        let address = |ip: &str, port: &str| Address::read(ip.as_bytes(), port.as_bytes()).ok();
        Some(Self {
            run_id: Some(run_id).filter(|id| is_id(id.as_bytes()))?,
            address: address(ip, port)?,
            epoch: read_epoch(epoch.as_bytes())?,
            primary: Announcement {
                name,
                address: address(primary_ip, primary_port)?,
                config_epoch: read_epoch(config_epoch.as_bytes())?,
            },
        })
    }
}

/// Parses an epoch that another sentinel has sent.
pub(crate) fn read_epoch(arg: &[u8]) -> Option<u64> {
    number(arg).filter(|epoch| *epoch <= EPOCH_MAX)
}

impl fmt::Display for Hello<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Address { host, port } = &self.address;
        let primary = &self.primary;
        write!(out, "{host},{port},{},{},", self.run_id, self.epoch)?;
        let name = primary.name;
        let Address { host, port } = &primary.address;
        write!(out, "{name},{host},{port},{}", primary.config_epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_hellos_are_refused() {
        let text = b"10.0.0.1,26379,abc,3,db,10.0.0.2,6379,2";
        let hello = Hello::read(text).unwrap();
        assert_eq!((hello.run_id, hello.primary.name), ("abc", "db"));
        assert_eq!((hello.epoch, hello.primary.config_epoch), (3, 2));
        assert_eq!(hello.primary.address.to_string(), "10.0.0.2 6379");
        assert_eq!(hello.to_string().as_bytes(), text);
        for bad in [
            &b"garbage"[..],
            b"10.0.0.1,26379,abc,3,db,10.0.0.2,6379,2,x",
            b"10.0.0.1,0,abc,3,db,10.0.0.2,6379,2",
            b"10.0.0.1,26379,a c,3,db,10.0.0.2,6379,2",
            b"10.0.0.1,26379,abc,-1,db,10.0.0.2,6379,2",
            b"10.0.0.1,26379,abc,18446744073709551615,db,10.0.0.2,6379,2",
        ] {
            assert_eq!(Hello::read(bad), None, "{}", String::from_utf8_lossy(bad));
        }
    }
}
