//! Long computations on strings, in time slices between the requests of other clients; see `dovetail_command::computation`.

use crate::client::{Awaited, Clients};
use crate::replication::Replication;
use crate::server_state::{ServerState, TimeSlice};
use crate::stats::Job;
use dovetail_base::ConnId;
use dovetail_base::ids::PRIMARY;

/// How long a computation runs in an iteration, in nanoseconds.
const SLICE_NANOS: u64 = 200_000;
/// The maximum number of steps that a long computation takes in one iteration.
const STEPS_MAX: u32 = 32;

/// Runs a slice of the running computation. Returns its client if the result is complete, so that the request can run again.
/// The primary is never returned: its stream finds the result by itself.
pub(crate) fn continue_computation(server: &mut ServerState) -> Option<ConnId> {
    if is_computing_for(&server.clients, PRIMARY)
        && (server.clients.has_result_for(PRIMARY) || !has_postponed_change(&server.replication))
    {
        // Cancel the computation for the primary's command: its result cannot be used, because writes are paused or
        // the connection was lost.
        cancel_computation(&mut server.clients, PRIMARY);
    }

    if !server.clients.computation()?.is_complete {
        run_slice(server);
    }

    let computation = server.clients.computation()?;
    (computation.is_complete && computation.client != PRIMARY).then_some(computation.client)
}

fn run_slice(server: &mut ServerState) {
    let mut slice = TimeSlice::begin(server, Job::Computation).limited(SLICE_NANOS, STEPS_MAX);
    let begun = slice.reading();
    if let Some(computation) = server.clients.computation_mut() {
        while !computation.advance() && slice.goes_on() {}
        computation.nanos += (server.clock_ns)().saturating_sub(begun);
    }
    slice.finish(server);
}

/// Whether a command from the primary waits for the result of a long computation, such as a large BITOP.
fn has_postponed_change(replication: &Replication) -> bool {
    let stream = replication.received();
    stream.is_some_and(|stream| stream.postponed().is_some())
}

/// Whether a client waits for the result of the running computation.
fn is_computing_for(clients: &Clients, client: ConnId) -> bool {
    let running = clients.computation();
    running.is_some_and(|computation| computation.client == client)
}

/// Ends the computation of a client that has disconnected.
pub(crate) fn cancel_computation(clients: &mut Clients, client: ConnId) {
    if is_computing_for(clients, client) {
        drop(clients.end_computation());
    }
}

/// Discards the result of a long computation that a resumed client has not used, because its request was refused or
/// must wait for a pause.
pub(crate) fn drop_unused_result(clients: &mut Clients, client: ConnId) {
    if clients.has_result_for(client) {
        drop(clients.end_computation());
    }
}

/// Asserts that the client of the running computation waits for it.
pub(crate) fn check_computation(server: &ServerState) {
    let Some(computation) = server.clients.computation() else {
        return;
    };
    if computation.client == PRIMARY {
        return;
    }
    assert!(
        server.clients.awaits(computation.client, Awaited::Result),
        "no client waits for the result that is being computed"
    );
    assert!(
        !computation.is_complete || server.scripts.busy.is_some(),
        "{:?} does not get its result",
        computation.client
    );
}
