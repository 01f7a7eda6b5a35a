//! Asks the target shard whether it has taken the slots of an offer: `CLUSTER SYNCSLOTS OUTCOME`.
//!
//! Shape: each open offer has an inquiry, which goes on until the confirmed primary of the target answers. It needs only the
//! slot record, so a new primary continues what the former one has begun.

use super::handover::{change_record, keeps_record};
use super::jobs::{TICK, write_sync};
use super::record::Offer;
use super::table::SlotEvent;
use crate::outbound::{
    ConnectionEvent, Purpose, address_of_node, close_connection, connect_to_node, server_login,
    write_login,
};
use crate::server_state::ServerState;
use crate::{AT_ONCE, NEVER};
use dovetail_base::Micros;
use dovetail_cluster::{ClusterView, NodeId};
use dovetail_resp::{Value, ValueReader};
use dovetail_seam::log_event;
use dovetail_seam::machine::ConnectTicket;
use dovetail_seam::poller::Close;

/// The answer of a target that has taken the slots.
pub(in crate::cluster) const TAKEN: &str = "TAKEN";
/// The answer of a target that has not taken the slots, and never will.
pub(in crate::cluster) const DECLINED: &str = "DECLINED";

/// How long a node has to answer, before the next one is asked.
const ANSWER_TIME_MAX: Micros = Micros::from_secs(2);
/// The maximum length of a reply, in bytes.
const REPLY_BYTES_MAX: usize = 64 << 10;
/// After so many attempts without an answer, the log says that the slots are not served.
const ATTEMPTS_UNTIL_WARNING: usize = 10;

/// The reply of a node to the question for the outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    Taken,
    Declined,
    /// The node has refused the question, or its reply cannot be read.
    Error,
}

#[derive(Debug)]
struct Inquiry {
    offer: Offer,
    connection: Option<(ConnectTicket, ValueReader)>,
    attempts: usize,
    next_attempt: Micros,
}

/// The inquiries about the offers of this shard.
#[derive(Debug, Default)]
pub(super) struct Inquiries {
    all: Vec<Inquiry>,
}

impl Inquiries {
    pub(super) fn end_all(&mut self, server: &mut ServerState) {
        for mut inquiry in self.all.drain(..) {
            inquiry.disconnect(server);
        }
    }

    /// When [`Self::ask`] must run next.
    pub(super) fn due(&self, server: &ServerState, is_fresh: impl Fn(NodeId) -> bool) -> Micros {
        let offers = server.migrations.known.record.offers().iter();
        let times = offers.filter(|offer| !is_fresh(offer.name)).map(|offer| {
            let inquiry = self.all.iter().find(|inquiry| inquiry.offer == *offer);
            inquiry.map_or(AT_ONCE, |inquiry| inquiry.next_attempt)
        });
        times.min().unwrap_or(NEVER)
    }

    /// Asks about each offer, unless `is_fresh` says that the target is still about to take it. The question would
    /// prevent that.
    /// An offer is a set of slots that this shard no longer serves, and that the target may have
    /// taken.
    pub(super) fn ask(&mut self, server: &mut ServerState, is_fresh: impl Fn(NodeId) -> bool) {
        if !keeps_record(server) {
            return;
        }

        // Keep one inquiry for each offer that is not fresh.
        let offers = server.migrations.known.record.offers();
        let ended = self
            .all
            .extract_if(.., |inquiry| !offers.contains(&inquiry.offer));
        let ended: Vec<Inquiry> = ended.collect();
        for offer in offers {
            if !is_fresh(offer.name) && !self.all.iter().any(|inquiry| inquiry.offer == *offer) {
                self.all.push(Inquiry {
                    offer: offer.clone(),
                    connection: None,
                    attempts: 0,
                    next_attempt: server.now.monotonic,
                });
            }
        }
        for mut inquiry in ended {
            inquiry.disconnect(server);
        }

        for inquiry in &mut self.all {
            if inquiry.next_attempt <= server.now.monotonic {
                inquiry.try_next_node(server);
            }
        }
    }

    /// Handles an event, if it is that of an inquiry's connection.
    pub(super) fn on_event(
        &mut self,
        server: &mut ServerState,
        ticket: ConnectTicket,
        event: &ConnectionEvent<'_>,
    ) {
        let has_ticket =
            |inquiry: &&mut Inquiry| matches!(inquiry.connection, Some((own, _)) if own == ticket);
        let Some(inquiry) = self.all.iter_mut().find(has_ticket) else {
            return;
        };
        match event {
            ConnectionEvent::Open => send_question(server, &inquiry.offer, ticket),
            ConnectionEvent::Drained => {}
            ConnectionEvent::Ended(_) => inquiry.disconnect(server),
            ConnectionEvent::Received(bytes) => inquiry.on_received(server, bytes),
        }
    }
}

impl Inquiry {
    /// Closes the connection, if there is one. The next attempt follows after a tick.
    fn disconnect(&mut self, server: &mut ServerState) {
        if let Some((ticket, _)) = self.connection.take() {
            close_connection(server, ticket, Close::Now);
        }
        self.next_attempt = server.now.monotonic.plus(TICK);
    }

    /// Gives up the present attempt, and connects to the next node that may know the outcome.
    fn try_next_node(&mut self, server: &mut ServerState) {
        self.disconnect(server);
        let view = server.cluster.as_deref().map(|bus| bus.present_view());
        let node = view.and_then(|view| node_to_ask(view, self.offer.node, self.attempts));

        self.attempts += 1;
        if self.attempts == ATTEMPTS_UNTIL_WARNING {
            let line = format!(
                "{} slots were offered to the shard of node {}, which has not said whether it accepted them. This \
                 shard keeps their keys, but does not serve them. Start a majority of the nodes in that shard",
                self.offer.slots.len(),
                self.offer.node
            );
            server.host.log(log_event::SLOTS_NOT_MOVED, &line);
        }

        if let Some(node) = node
            && let Some(address) = address_of_node(server, node)
        {
            let ticket = connect_to_node(server, Purpose::SlotMigration, node, address);
            self.connection = Some((ticket, ValueReader::new(REPLY_BYTES_MAX)));
            self.next_attempt = server.now.monotonic.plus(ANSWER_TIME_MAX);
        }
    }

    /// Reads the answer, and settles the offer with it. After an error, the next node is asked.
    fn on_received(&mut self, server: &mut ServerState, bytes: &[u8]) {
        let Some((_, reader)) = &mut self.connection else {
            return;
        };
        reader.push(bytes);
        let Some(answer) = read_answer(reader) else {
            return;
        };
        self.disconnect(server);

        if answer == Answer::Error || !keeps_record(server) {
            return;
        }

        let is_taken = answer == Answer::Taken;
        change_record(server, |record| record.settle(self.offer.name, is_taken));
        if is_taken {
            server
                .migrations
                .note_taken(self.offer.name, server.now.unix_ms());
        }
        // The keys of the slots that now belong to the other shard can be deleted.
        let foreign = server.migrations.known.record.foreign();
        let given = self.offer.slots.common(foreign);
        server.migrations.slots.apply(SlotEvent::Lost, given.iter());
    }
}

/// Reads the answer. `None` if it has not arrived yet.
fn read_answer(reader: &mut ValueReader) -> Option<Answer> {
    loop {
        match reader.pull() {
            Ok(None) => return None,
            Ok(Some(Value::Bulk(text))) if text == TAKEN.as_bytes() => return Some(Answer::Taken),
            Ok(Some(Value::Bulk(text))) if text == DECLINED.as_bytes() => {
                return Some(Answer::Declined);
            }
            Ok(Some(Value::Error(_))) | Err(_) => return Some(Answer::Error),
            // The reply to AUTH.
            Ok(Some(_)) => {}
        }
    }
}

/// The primary of the node that was the target. Every second attempt asks one of all primaries, in turn: that node may
/// have left its shard or the cluster.
fn node_to_ask(view: &ClusterView, target: NodeId, attempt: usize) -> Option<NodeId> {
    let others = view.nodes.iter().skip(1);
    let primaries = others.filter(|node| node.primary.is_none() && !node.has_failed);
    let primaries: Vec<NodeId> = primaries.map(|node| node.id).collect();

    let former_target = view.nodes.iter().find(|node| node.id == target);
    let likely = former_target.map(|node| node.primary.unwrap_or(node.id));
    let likely = likely.filter(|id| attempt.is_multiple_of(2) && primaries.contains(id));
    let index = (attempt / 2).checked_rem(primaries.len())?;
    Some(likely.unwrap_or(primaries[index]))
}

fn send_question(server: &mut ServerState, offer: &Offer, ticket: ConnectTicket) {
    if let Some(source) = server.migrations.known.record.id
        && let Some(output) = server.outbound.output(ticket)
    {
        write_login(output.tail(), &server_login(&server.config));
        let [source, target, name] = [source, offer.shard, offer.name].map(NodeId::digits);
        write_sync(output.tail(), &[b"OUTCOME", &source, &target, &name]);
    }
}
