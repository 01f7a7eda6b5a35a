//! Chooses the address of a node that a client gets, for example in a redirect.

use crate::view::NodeView;
use dovetail_config::EndpointType;

/// The properties of a client's connection that decide which addresses of nodes it gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientSide {
    /// The directive `cluster-preferred-endpoint-type`.
    pub preferred: EndpointType,
    /// Whether the client uses TLS.
    pub uses_tls: bool,
    /// Whether the client has connected over IPv6.
    pub uses_ipv6: bool,
}

impl NodeView {
    /// The node's IP address that `client` should use, or the host name that it announces instead; empty if it is not known.
    #[must_use]
    pub fn client_ip(&self, client: ClientSide) -> String {
        let announced = if client.uses_ipv6 {
            &self.announced.client_ipv6
        } else {
            &self.announced.client_ipv4
        };
        if announced.is_empty() {
            self.address.host().unwrap_or_default()
        } else {
            announced.clone()
        }
    }

    /// The node's port that `client` should use.
    #[must_use]
    pub fn client_port(&self, client: ClientSide) -> u16 {
        let announced = if client.uses_tls {
            self.announced.client_tls_port
        } else {
            self.announced.client_port
        };
        match announced {
            0 => self.port(client.uses_tls),
            port => port,
        }
    }

    /// The node's IP address or host name that `client` should use. `None` tells the client to use the address that
    /// it is connected to.
    #[must_use]
    pub fn client_host(&self, client: ClientSide) -> Option<String> {
        match client.preferred {
            EndpointType::Ip => Some(self.client_ip(client)),
            EndpointType::Hostname if self.announced.hostname.is_empty() => Some("?".to_owned()),
            EndpointType::Hostname => Some(self.announced.hostname.clone()),
            EndpointType::UnknownEndpoint => None,
        }
    }
}
