//! Keeps timers from starting in the past, which would make them fire early.
//!
//! The event loop reads the clocks when it wakes up. But a request may wait behind a slow command, or arrive while one
//! runs, and a TTL must not count from before that.
//! Invariant: requests get a fresh time (`ctx.now`). The hooks judge timeouts by the time of the wakeup (`server.now`),
//! because what peers have sent since then has not been read yet. Timeouts, leases and idle times are kept in microseconds.
//! The PINGs of Sentinel and the silences in a slot migration count from the wakeup, so a long iteration shortens their timeouts.

use crate::client::{restart_idle_times, start_reply_timeouts};
use crate::ctx::ServerCtx;
use crate::server_state::ServerState;
use dovetail_base::Micros;

/// Requests share a reading of the clocks for at most this long, so reading them takes about 0.2 % of the time.
const READING_AGE_MAX_US: u64 = 20;
/// After an iteration that has taken this long, the timers that began in it start again.
const LONG_ITERATION: Micros = Micros::from_millis(5);

/// Brings the time up to date before a request, unless the last reading of the clocks is still good.
#[inline(always)]
pub(crate) fn refresh_time(ctx: &mut ServerCtx<'_>) {
    if ctx.measured_ns >= ctx.server.clients.next_reading_ns {
        read_clocks(ctx);
    }
}

#[cold]
fn read_clocks(ctx: &mut ServerCtx<'_>) {
    // A suspended script must see the same time when it continues.
    if ctx.server.is_unit_suspended() {
        return;
    }
    let Some(real) = ctx.host.read_clocks() else {
        ctx.server.clients.next_reading_ns = u64::MAX;
        return;
    };

    let now = match ctx.server.clients.testing_mut() {
        Some(testing) => testing.read_clock(real, ctx.keyspace),
        None => real,
    };
    ctx.keyspace.set_now(now);
    ctx.now = ctx.now.max_of(ctx.keyspace.now());

    // Expire times are in milliseconds, so a reading is never used beyond its millisecond.
    let good_for_us = (999 - now.unix_us % 1000).min(READING_AGE_MAX_US);
    ctx.server.clients.next_reading_ns = ctx.measured_ns.saturating_add(good_for_us * 1000);
}

/// If the iteration that has ended at `now` was long, lets the timers that began in it count from its end. Otherwise peers
/// would be blamed for the time in which this server neither sent nor read anything.
#[inline]
pub(crate) fn restart_after_long_iteration(server: &mut ServerState, now: Micros) {
    let began = server.now.monotonic;
    if now.minus(began) >= LONG_ITERATION {
        restart_timers(server, began, now);
    }
}

#[cold]
fn restart_timers(server: &mut ServerState, began: Micros, now: Micros) {
    if server.replication.waits_for_acks() {
        start_reply_timeouts(server, began, now);
    }
    // The stall guard must not take an old request of Sentinel for a new one.
    if !server.replication.is_stalled() {
        restart_idle_times(server, began, now);
    }
    server.replication.restart_primary_silence(began, now);
    server
        .replication
        .excuse_members(began, now, &server.config);
    server
        .replication
        .excuse_replicas(began, now, &server.config);
    if let Some(bus) = &mut server.cluster {
        bus.restart_silences(began, now);
    }
}
