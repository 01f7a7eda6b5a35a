//! The loop that resumes the ready clients, and the wakeups that belong to no feature.

use super::Awaited;
use crate::client::read::Requests;
use crate::client::streamed_reply::continue_streaming;
use crate::persistence::feed_snapshot;
use crate::replication::throttle_writers;
use crate::server_state::{ServerState, TimeSlice};
use crate::stats::{Job, begin_fetched_requests, begin_late_requests, end_late_requests};
use dovetail_base::ConnId;
use dovetail_dataset::keyspace::Lane;

/// Turns can wake further clients. After this many rounds those wait, or two clients that wake each other would stall the rest.
const ROUNDS_MAX: usize = 4;
/// A long request gets at most this many slices in an iteration, which take about as long as a turn. Some requests yield only
/// to wait for the next iteration, and would otherwise spin. The holder of an input lock has no such limit, because all who wait
/// for the lock share its slices.
const SLICES_PER_REQUEST: usize = 4;
/// A slice of a request counts as this many steps of a background job.
pub(crate) const STEPS_PER_SLICE: u64 = 256;

/// Gives a turn to each ready client, and to those that these turns wake.
///
/// This goes on if one of them leaves a script suspended. The checks of the others then answer BUSY, as for a new request.
#[inline(always)]
pub(crate) fn run_ready_clients(server: &mut ServerState, requests: &mut Requests) {
    if server.clients.has_ready() {
        run_rounds(server, requests);
    }
}

#[inline(never)]
fn run_rounds(server: &mut ServerState, requests: &mut Requests) {
    for _ in 0..ROUNDS_MAX {
        for _ in 0..server.clients.waiters.ready.len() {
            if let Some((id, awaited)) = server.clients.take_ready() {
                resume(server, requests, id, awaited);
                after_turn(server);
            }
        }
    }
}

/// Does what need not wait for the end of the iteration, unless the turn has left a script suspended.
#[inline]
fn after_turn(server: &mut ServerState) {
    if !server.is_unit_suspended() {
        wake_writers_of_released_keys(server);
        feed_snapshot(server);
    }
}

/// Ends the wait of a client, and runs its requests.
fn resume(server: &mut ServerState, requests: &mut Requests, id: ConnId, awaited: Awaited) {
    // The log of slow replies says why a reply was late.
    match awaited {
        Awaited::Store => begin_fetched_requests(server, id),
        Awaited::EndOfPause | Awaited::FlowControl | Awaited::Lock(_) | Awaited::Keys => {
            begin_late_requests(server, id)
        }
        _ => {}
    }
    #[cfg(test)]
    if !matches!(awaited, Awaited::Turn | Awaited::Slice) {
        server.clients.waiters.reruns.update(|count| count + 1);
    }

    let now = server.latest_time().monotonic;
    let clients = &mut server.clients;
    clients.end_wait(id);
    clients.close_if_half_closed(id);
    if let Some(session) = clients.session_mut(id) {
        session.last_active = server.now.monotonic;
    }

    // Either of these can park the client again. A request that has begun does not wait for output: it may hold a lock.
    if clients.is_streaming(id) {
        continue_streaming(server, id);
    } else if matches!(awaited, Awaited::Turn | Awaited::Output) {
        clients.await_output(id, now, &server.config);
    }
    requests.run_stored_input(server, id);

    let clients = &mut server.clients;
    end_late_requests(&mut server.stats, clients, id);
    let ended = clients
        .session(id)
        .map_or(u64::MAX, |session| session.commands);
    clients.continuations.drop_ended(id, ended);
    clients.pace_input(id, &server.config, &mut server.out);
    clients.detached.update_exemption(id);

    // A few writers can fill the window of the replicas. The others are then postponed again, in the same order.
    throttle_writers(server);
}

/// Runs the next slices of the requests that do long work, one client after the other. Together they are one background job.
#[inline]
pub(crate) fn run_slices_of_requests(server: &mut ServerState, requests: &mut Requests) {
    let locks = server.keyspace.input_locks();
    if server.clients.any_awaits(Awaited::Slice)
        || Lane::ALL
            .into_iter()
            .any(|lane| locks.needs_passing_on(lane))
    {
        run_slices(server, requests);
    }
}

#[inline(never)]
fn run_slices(server: &mut ServerState, requests: &mut Requests) {
    let mut slices_left = server.clients.awaiting(Awaited::Slice).count() * SLICES_PER_REQUEST;
    let mut slice = TimeSlice::begin(server, Job::Computation);

    // The requests behind a finished one run too, and may leave a script suspended.
    while !server.is_unit_suspended() {
        // The writers of the last holder's keys run before the next holder, which may lock the same keys.
        wake_writers_of_released_keys(server);
        if !server.clients.waiters.are_changes_overdue {
            pass_on_locks(server);
        }
        if slices_left > 0 {
            slices_left -= 1;
            server.clients.wake_first(Awaited::Slice);
        } else {
            wake_lock_holders(server);
        }
        if !server.clients.has_ready() {
            break;
        }

        run_ready_clients(server, requests);
        if !slice.goes_on_after(STEPS_PER_SLICE) {
            break;
        }
    }
    slice.finish(server);
}

fn wake_lock_holders(server: &mut ServerState) {
    let locks = server.keyspace.input_locks();
    for holder in Lane::ALL.into_iter().filter_map(|lane| locks.holder(lane)) {
        server.clients.wake(holder, Awaited::Slice);
    }
}

/// Reserves each free input lock for the client that has waited longest, and wakes it.
#[inline]
fn pass_on_locks(server: &mut ServerState) {
    let locks = server.keyspace.input_locks();
    for lane in Lane::ALL {
        if locks.needs_passing_on(lane) {
            locks.pass_on(lane, server.clients.wake_first(Awaited::Lock(lane)));
        }
    }
}

/// Wakes the clients that run in the next iteration: those whose turn has ended, and the next holder of each input lock. So
/// replies are sent between two turns.
#[inline]
pub(crate) fn prepare_next_turns(server: &mut ServerState) {
    end_turns(server);
    wake_writers_of_released_keys(server);

    let is_computing = server
        .keyspace
        .input_locks()
        .holder(Lane::Strings)
        .is_some();
    server.clients.waiters.are_changes_overdue = is_computing
        && (server.replication.has_unexecuted_changes() || !server.migrations.is_idle());
    pass_on_locks(server);
}

/// The part of [`prepare_next_turns`] that passes on no lock.
#[inline]
pub(crate) fn end_turns(server: &mut ServerState) {
    server.clients.wake_all(Awaited::Turn);
    if server.keyspace.input_locks().is_any_held() {
        release_paused_locks(server);
    }
}

/// Takes its input lock from a paused command if others need it. Otherwise long reads, or an import of hash slots, would wait
/// for the end of the pause too. The command has changed nothing yet, and starts again afterwards.
#[cold]
fn release_paused_locks(server: &mut ServerState) {
    let clients = &mut server.clients;
    let has_long_pause = clients.has_long_pause(server.now.monotonic);

    for lane in Lane::ALL {
        let is_needed = (has_long_pause && clients.any_awaits(Awaited::Lock(lane)))
            || clients.held_slots().is_some();
        if is_needed
            && let Some(holder) = server.keyspace.input_locks().holder(lane)
            && clients.awaits(holder, Awaited::EndOfPause)
        {
            clients.continuations.drop_ended(holder, u64::MAX);
        }
    }
}

#[inline]
fn wake_writers_of_released_keys(server: &mut ServerState) {
    if server.keyspace.take_released_inputs() {
        server.clients.wake_all(Awaited::Keys);
    }
}
