//! Connections that MIGRATE has finished using. They stay open for some seconds, because tools that move many
//! keys send one MIGRATE after the other.

use crate::NEVER;
use bytes::Bytes;
use dovetail_base::{Endpoint, Micros};
use dovetail_context::command::migration::Migration;
use dovetail_seam::machine::ConnectTicket;

/// How long a connection stays open without use.
const IDLE_MAX: Micros = Micros::from_secs(10);
/// The maximum number of idle connections.
const CONNECTIONS_MAX: usize = 64;

/// An idle connection, with its server, login and selected database.
#[derive(Debug)]
struct IdleConnection {
    ticket: ConnectTicket,
    peer: Endpoint,
    tls_host: Option<String>,
    auth_args: Vec<Bytes>,
    target_db: i64,
    closes_at: Micros,
}

/// The idle connections, the least recently used one first.
#[derive(Debug, Default)]
pub(super) struct IdleConnections(Vec<IdleConnection>);

impl IdleConnections {
    /// Removes and returns an idle connection with the server, login and database that `asked` needs.
    pub(super) fn take(&mut self, asked: &Migration) -> Option<ConnectTicket> {
        let index = self.0.iter().position(|idle| {
            idle.peer == asked.peer
                && idle.tls_host == asked.tls_host
                && idle.auth_args == asked.auth_args
                && idle.target_db == asked.target_db
        })?;
        Some(self.0.remove(index).ticket)
    }

    /// Stores the connection that the migration `asked` has used, for reuse.
    pub(super) fn keep(&mut self, now: Micros, ticket: ConnectTicket, asked: &Migration) {
        self.0.push(IdleConnection {
            ticket,
            peer: asked.peer.clone(),
            tls_host: asked.tls_host.clone(),
            auth_args: asked.auth_args.clone(),
            target_db: asked.target_db,
            closes_at: now.plus(IDLE_MAX),
        });
    }

    /// Forgets a connection. Returns false if it is not an idle connection.
    pub(super) fn remove(&mut self, ticket: ConnectTicket) -> bool {
        let before = self.0.len();
        self.0.retain(|idle| idle.ticket != ticket);
        self.0.len() < before
    }

    /// Takes out a connection that must be closed now.
    pub(super) fn next_overdue(&mut self, now: Micros) -> Option<ConnectTicket> {
        let is_overdue = self.deadline() <= now || self.0.len() > CONNECTIONS_MAX;
        is_overdue.then(|| self.0.remove(0).ticket)
    }

    /// When the oldest idle connection must be closed.
    pub(super) fn deadline(&self) -> Micros {
        self.0.first().map_or(NEVER, |idle| idle.closes_at)
    }

    /// The number of connections.
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}
