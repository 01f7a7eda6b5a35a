//! The addresses, TLS settings, credentials and slot owners needed to reach a server or a cluster.

use std::fmt;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dovetail_backends::sys::socket::set_abort_on_close;
use dovetail_testkit::Client as Connection;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection};

use super::configured::Configured;

/// How long a blocking connection waits for the server to accept it, and for a reply.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const REPLY_TIMEOUT: Duration = Duration::from_secs(120);

/// The way to a server, or to the primaries of a cluster. A `SocketAddr` converts to a plain one.
#[derive(Clone, Debug)]
pub(crate) struct Endpoint {
    /// At least one node.
    pub(crate) nodes: Vec<Node>,
    /// For each hash slot, the index of its node. Empty unless the server is a cluster.
    pub(crate) owners: Arc<[usize]>,
    pub(crate) tls: Option<Arc<ClientConfig>>,
    pub(crate) login: Login,
    /// [`super::Client`] notes single commands and repeated ones here. Who sends a command in another way must note it.
    pub(crate) configured: Configured,
}

#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) addr: SocketAddr,
    /// The name that the node's certificate must have.
    pub(crate) name: ServerName<'static>,
}

/// The user and the database of each connection.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Login {
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
    pub(crate) database: u32,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("Login");
        shown.field("user", &self.user).finish_non_exhaustive()
    }
}

impl Login {
    /// The commands with which each connection begins.
    pub(super) fn commands(&self) -> Vec<Vec<String>> {
        let mut commands = Vec::new();
        if self.user.is_some() || self.password.is_some() {
            let mut auth = vec!["AUTH".to_owned()];
            auth.extend(self.user.clone());
            // A user with `nopass` accepts any password.
            auth.push(self.password.clone().unwrap_or_default());
            commands.push(auth);
        }
        if self.database != 0 {
            commands.push(vec!["SELECT".to_owned(), self.database.to_string()]);
        }
        commands
    }
}

/// The message for an error reply to a login. A server without AUTH repeats the arguments, which are cut off.
pub(super) fn login_failure(reply: &str) -> String {
    let reason = reply.split(", with args").next().unwrap_or_default();
    format!("the server refused the login: {reason}")
}

impl From<SocketAddr> for Node {
    fn from(addr: SocketAddr) -> Self {
        let name = addr.ip().into();
        Self { addr, name }
    }
}

impl From<SocketAddr> for Endpoint {
    fn from(addr: SocketAddr) -> Self {
        Self {
            nodes: vec![addr.into()],
            owners: Arc::default(),
            tls: None,
            login: Login::default(),
            configured: Configured::default(),
        }
    }
}

impl From<&Self> for Endpoint {
    fn from(endpoint: &Self) -> Self {
        endpoint.clone()
    }
}

impl Endpoint {
    /// One endpoint for each node, without routing.
    pub(crate) fn each_node(&self) -> impl Iterator<Item = Self> {
        self.nodes.iter().map(|node| Self {
            nodes: vec![node.clone()],
            owners: Arc::default(),
            ..self.clone()
        })
    }

    /// A new TLS session for a connection to `node`; `None` without TLS.
    pub(super) fn session(&self, node: &Node) -> Result<Option<ClientConnection>> {
        let open = |config| ClientConnection::new(config, node.name.clone());
        Ok(self.tls.clone().map(open).transpose()?)
    }

    /// Opens a blocking connection to `node`, and logs in.
    pub(super) fn connect(&self, node: &Node) -> Result<Connection> {
        self.connect_with(node, |_| Ok(()))
    }

    /// Like [`Self::connect`] to the first node, for a connection that ends with a reset. After an orderly close, its port would stay
    /// in `TIME_WAIT`, and a long run would use up all ports.
    pub(super) fn connect_briefly(&self) -> Result<Connection> {
        self.connect_with(&self.nodes[0], |socket| {
            Ok(set_abort_on_close(socket.as_fd())?)
        })
    }

    fn connect_with(
        &self,
        node: &Node,
        prepare: fn(&TcpStream) -> Result<()>,
    ) -> Result<Connection> {
        let open = || {
            let socket = TcpStream::connect_timeout(&node.addr, CONNECT_TIMEOUT)?;
            prepare(&socket)?;
            Connection::over(socket, self.session(node)?, REPLY_TIMEOUT)
        };
        let mut connection = open().with_context(|| format!("connecting to {}", node.addr))?;
        for command in self.login.commands() {
            let reply = connection.call(&command).context("logging in")?;
            ensure!(!reply.is_error(), login_failure(&reply.text()));
        }
        Ok(connection)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_is_sent_and_never_shown() {
        let login = Login {
            user: Some("ann".to_owned()),
            password: Some("sesame".to_owned()),
            database: 3,
        };
        assert_eq!(
            login.commands().concat().join(" "),
            "AUTH ann sesame SELECT 3"
        );
        assert!(Login::default().commands().is_empty());
        let echo = "ERR unknown command 'AUTH', with args beginning with: 'sesame'";
        assert!(!format!("{login:?} {}", login_failure(echo)).contains("sesame"));
    }
}
