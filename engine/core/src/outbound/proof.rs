//! Node authentication: another server must prove that it knows the password, before anything else is sent to it (decision 0031).
//!
//! Shape: the address of a node comes from the bus, where anybody can claim anything, and anybody can listen at the address
//! of a member that is down. So the connection is held back from the feature that has opened it, until the other server
//! has answered NODEAUTH.

use super::{ConnectionEvent, close_connection, send_bytes, server_password, server_user};
use crate::server_state::ServerState;
use dovetail_acl::{Challenge, ProofKey};
use dovetail_aof::write::command;
use dovetail_cluster::NodeId;
use dovetail_config::Config;
use dovetail_quorum::ServerId;
use dovetail_resp::{Value, ValueReader};
use dovetail_seam::machine::ConnectTicket;
use dovetail_seam::poller::Close;
use std::net::SocketAddr;

/// The maximum length of the reply to NODEAUTH, in bytes.
const REPLY_BYTES_MAX: usize = 4 << 10;

/// A user, and one of its passwords.
#[derive(Clone, Debug)]
pub(crate) struct Credential {
    pub(crate) user: Vec<u8>,
    pub(crate) key: ProofKey,
}

impl Credential {
    /// The one with which this server logs in to others.
    pub(crate) fn of_server(config: &Config) -> Self {
        Self {
            user: server_user(config).to_vec(),
            key: ProofKey::of(server_password(config)),
        }
    }
}

/// The two ends of a connection.
#[derive(Debug)]
pub(super) enum Parties {
    /// Nodes of a cluster.
    Nodes {
        initiator: NodeId,
        responder: NodeId,
    },
    /// A node of a cluster, and one that wants to join. The proof is all that their connection is for.
    Candidate {
        initiator: NodeId,
        responder: NodeId,
        credential: Credential,
    },
    /// Servers in `quorum-members`. The list has only addresses, so the responder has no name.
    Members { initiator: ServerId },
}

/// The proof that another server still owes.
#[derive(Debug)]
pub(super) struct Proof {
    parties: Parties,
    address: SocketAddr,
    nonce: [u8; 32],
    reader: ValueReader,
}

impl Proof {
    pub(super) fn new(parties: Parties, address: SocketAddr) -> Self {
        Self {
            parties,
            address: SocketAddr::new(address.ip().to_canonical(), address.port()),
            nonce: [0; 32],
            reader: ValueReader::new(REPLY_BYTES_MAX),
        }
    }

    /// With `tls-cluster`, each node of the bus has proved itself by its certificate. `tls-replication` proves less,
    /// because clients have certificates of the same authority.
    fn is_needed(&self, config: &Config) -> bool {
        let is_certified = match self.parties {
            Parties::Candidate { .. } => return true,
            Parties::Nodes { .. } => config.tls.tls_cluster,
            Parties::Members { .. } => false,
        };
        !server_password(config).is_empty()
            && !is_certified
            && !config.cluster.trusts(self.address.ip())
    }

    /// Calls `act` with the challenge and the password. They follow the present directives: a proof of a former password
    /// must not earn the new one.
    fn with_challenge<T>(
        &self,
        config: &Config,
        act: impl FnOnce(&Challenge<'_>, &ProofKey) -> T,
    ) -> T {
        let own = Credential::of_server(config);
        let (initiator, responder, credential) = match &self.parties {
            Parties::Nodes {
                initiator,
                responder,
            } => (initiator.to_string(), responder.to_string(), &own),
            Parties::Candidate {
                initiator,
                responder,
                credential,
            } => (initiator.to_string(), responder.to_string(), credential),
            Parties::Members { initiator } => (initiator.to_string(), "member".to_owned(), &own),
        };
        let address = self.address.to_string();
        let challenge = Challenge {
            user: &credential.user,
            initiator: initiator.as_bytes(),
            responder: responder.as_bytes(),
            address: address.as_bytes(),
            nonce: &self.nonce,
        };
        act(&challenge, &credential.key)
    }

    /// Handles an event of the connection. Returns whether the connection may be used now.
    fn advance(
        &mut self,
        server: &mut ServerState,
        ticket: ConnectTicket,
        event: &ConnectionEvent<'_>,
    ) -> Result<bool, String> {
        match event {
            ConnectionEvent::Open if !self.is_needed(&server.config) => return Ok(true),
            ConnectionEvent::Open => self.send_challenge(server, ticket)?,
            ConnectionEvent::Received(bytes) => {
                self.reader.push(bytes);
                if let Some(reply) = self.reader.pull().map_err(|bad| bad.to_string())? {
                    return self.check_reply(&server.config, &reply).map(|()| true);
                }
            }
            ConnectionEvent::Drained | ConnectionEvent::Ended(_) => {}
        }
        Ok(false)
    }

    /// Sends NODEAUTH with a nonce (random bytes for this one challenge, so that no old answer can
    /// be replayed), and holds back all other output until the node has answered.
    fn send_challenge(
        &mut self,
        server: &mut ServerState,
        ticket: ConnectTicket,
    ) -> Result<(), String> {
        server
            .host
            .secure_random(&mut self.nonce)
            .map_err(|why| why.to_string())?;

        let mut request = Vec::new();
        self.with_challenge(&server.config, |challenge, key| {
            let proof = challenge.prove(key);
            let mut argv = vec![b"NODEAUTH".as_slice()];
            argv.extend(challenge.fields());
            argv.push(&proof);
            command(&mut request, argv);
        });

        send_bytes(server, ticket, &request);
        server.outbound.set_held(ticket, true);
        Ok(())
    }

    fn check_reply(&self, config: &Config, reply: &Value) -> Result<(), String> {
        let is_right = |response: &[u8]| {
            self.with_challenge(config, |challenge, key| {
                challenge.is_answered_by(response, key)
            })
        };
        match reply {
            Value::Bulk(response) if is_right(response) && self.reader.is_empty() => Ok(()),
            // Do not quote this error: it repeats the arguments.
            Value::Error(line) if line.starts_with(b"ERR unknown command") => Err(
                "it lacks NODEAUTH; if it is a node of Redis or Valkey, add its address to cluster-trusted-networks"
                    .to_owned(),
            ),
            Value::Error(line) => Err(line.escape_ascii().to_string()),
            _ => Err("its proof is wrong".to_owned()),
        }
    }
}

/// Filters the events of a connection. While the other node still owes its proof, the feature that
/// opened it gets no event. After that it gets `Open`, or `Ended` if the proof was wrong.
pub(super) fn after_proof<'a>(
    server: &mut ServerState,
    ticket: ConnectTicket,
    event: ConnectionEvent<'a>,
) -> Option<ConnectionEvent<'a>> {
    let Some(mut proof) = server.outbound.get_mut(ticket)?.proof.take() else {
        return Some(event);
    };

    // `advance` returns whether the proof is complete.
    match proof.advance(server, ticket, &event) {
        Ok(false) => {
            server.outbound.get_mut(ticket)?.proof = Some(proof);
            None
        }
        Ok(true) => {
            server.outbound.set_held(ticket, false);
            Some(ConnectionEvent::Open)
        }
        Err(why) => {
            close_connection(server, ticket, Close::Now);
            let address = proof.address;
            let (peer, password) = match proof.parties {
                Parties::Nodes { .. } => ("node", "masterauth"),
                Parties::Candidate { .. } => return Some(ConnectionEvent::Ended(Some(why))),
                Parties::Members { .. } => ("server", "the password of the members"),
            };
            let why =
                format!("the {peer} at {address} has not proved that it knows {password}: {why}");
            Some(ConnectionEvent::Ended(Some(why)))
        }
    }
}
