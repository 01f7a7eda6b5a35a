//! Admission: with a password, a node joins the cluster only after it has proved that it knows the password (decision 0031).
//!
//! Shape: the bus keeps such a node in its handshake, and names it as a candidate whenever it answers a PING. This module sends
//! NODEAUTH to its port for clients, and tells the bus the result. The timeout of the handshake ends all attempts.

use crate::outbound::{
    ConnectionEvent, Credential, cause_text, close_connection, connect_to_candidate,
    server_password, target_of,
};
use crate::server_state::ServerState;
use dovetail_acl::{Acl, ProofKey, User};
use dovetail_cluster::Candidate;
use dovetail_config::Config;
use dovetail_seam::machine::ConnectTicket;
use dovetail_seam::poller::Close;
use std::collections::BTreeMap;

/// The check of one candidate.
#[derive(Debug)]
struct Check {
    candidate: Candidate,
    /// The credentials to try if the present one fails. Any one of them admits the node.
    untried: Vec<Credential>,
}

/// The checks that wait for an answer.
#[derive(Debug, Default)]
pub(super) struct Admissions(BTreeMap<ConnectTicket, Check>);

impl Admissions {
    /// Checks the candidates that the bus has named, and gives up those whose handshake has ended.
    pub(super) fn tick(&mut self, server: &mut ServerState) {
        let Some(bus) = &mut server.cluster else {
            return;
        };
        let candidates = bus.take_candidates();
        if candidates.is_empty() && self.0.is_empty() {
            return;
        }

        let ended = self
            .0
            .extract_if(.., |_, check| !bus.awaits(&check.candidate));
        for (ticket, _) in ended.collect::<Vec<_>>() {
            close_connection(server, ticket, Close::Now);
        }
        for candidate in candidates {
            if !self
                .0
                .values()
                .any(|check| check.candidate.handshake == candidate.handshake)
            {
                self.begin_check(server, candidate);
            }
        }
    }

    fn begin_check(&mut self, server: &mut ServerState, candidate: Candidate) {
        let untried = credentials(&server.config, &server.acl);
        let ip = candidate.node.address.ip;
        if untried.is_empty()
            || ip.is_some_and(|ip| server.config.cluster.trusts(ip.to_canonical()))
        {
            admit(server, &candidate);
        } else {
            self.try_next(server, Check { candidate, untried });
        }
    }

    fn try_next(&mut self, server: &mut ServerState, mut check: Check) {
        let node = &check.candidate.node;
        if let Some(target) = target_of(node, &server.config)
            && let Some(credential) = check.untried.pop()
        {
            let ticket = connect_to_candidate(server, node.id, credential, target);
            self.0.insert(ticket, check);
        }
    }

    /// Handles an event of the connection to a candidate. It is the first one, and shows the result of the proof.
    pub(super) fn on_event(
        &mut self,
        server: &mut ServerState,
        ticket: ConnectTicket,
        event: ConnectionEvent<'_>,
    ) {
        let Some(check) = self.0.remove(&ticket) else {
            return;
        };
        match event {
            ConnectionEvent::Open => {
                close_connection(server, ticket, Close::Graceful);
                admit(server, &check.candidate);
            }
            ConnectionEvent::Ended(_) if !check.untried.is_empty() => self.try_next(server, check),
            ConnectionEvent::Ended(error) => refuse(server, &check.candidate, error),
            ConnectionEvent::Received(_) | ConnectionEvent::Drained => {
                unreachable!("no event passes before the proof")
            }
        }
    }
}

/// Whether the bus must have new nodes admitted. It is quick, and may be true although no proof turns out to be needed.
pub(super) fn may_need_proof(config: &Config, acl: &Acl) -> bool {
    let default = acl.default_user();
    let is_open = !default.needs_login() && default.is_unrestricted();
    !config.tls.tls_cluster && (!is_open || !server_password(config).is_empty())
}

/// The passwords that admit a node: `masterauth`, or else those of the default user, which has `requirepass`. If that user has
/// none and cannot add nodes, those of the users who can. Empty if the server has no password.
fn credentials(config: &Config, acl: &Acl) -> Vec<Credential> {
    if !server_password(config).is_empty() {
        return vec![Credential::of_server(config)];
    }

    let of_user = |user: &User| -> Vec<Credential> {
        let with_name = |key| Credential {
            user: user.name().to_vec(),
            key,
        };
        ProofKey::all_of(user).map(with_name).collect()
    };
    let meet = acl.command(b"cluster|meet");
    let adds_nodes = |user: &User| user.is_on() && meet.is_some_and(|meet| user.may_run(meet));

    let of_default = of_user(acl.default_user());
    if !of_default.is_empty() || adds_nodes(acl.default_user()) {
        return of_default;
    }
    let operators = acl.users().filter(|user| adds_nodes(user));
    operators.flat_map(|user| of_user(user)).collect()
}

fn admit(server: &mut ServerState, candidate: &Candidate) {
    if let Some(bus) = &mut server.cluster {
        bus.admit(candidate);
    }
}

fn refuse(server: &mut ServerState, candidate: &Candidate, error: Option<String>) {
    if let Some(bus) = &mut server.cluster {
        bus.refuse(candidate, &cause_text(error));
    }
}
