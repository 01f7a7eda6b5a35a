//! A simulated name server.

use dovetail_base::Endpoint;
use dovetail_seam::host::{HostError, Lookup};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;

/// A name server. Clones are handles to the same one.
#[derive(Clone, Debug, Default)]
pub struct SimDns(Rc<RefCell<State>>);

#[derive(Debug, Default)]
struct State {
    names: BTreeMap<String, IpAddr>,
    is_silent: bool,
}

impl SimDns {
    /// Gives `name` this address.
    pub fn set(&self, name: &str, ip: IpAddr) {
        self.0.borrow_mut().names.insert(name.to_owned(), ip);
    }

    /// Forgets all names.
    pub fn clear(&self) {
        self.0.borrow_mut().names.clear();
    }

    /// Says whether lookups stay without an answer.
    pub fn set_silent(&self, is_silent: bool) {
        self.0.borrow_mut().is_silent = is_silent;
    }

    pub(super) fn resolve(&self, name: &str, port: u16) -> Lookup {
        let state = self.0.borrow();
        match state.names.get(name) {
            _ if state.is_silent => Lookup::Pending,
            Some(ip) => Lookup::Known(Endpoint::Ip(SocketAddr::new(*ip, port))),
            None => Lookup::Unknown(HostError::unsupported("the name is unknown")),
        }
    }
}
