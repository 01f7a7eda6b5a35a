//! The duties of the engine: periodic and background work, the log, the replicas, and closing connections.
//!
//! Shape: a row for each duty. All of them run at the end of every turn, in the order of the rows, and each
//! returns at once if it has nothing to do. The same row says when its duty is due next: the event loop
//! sleeps until the earliest of these times, or until there is an event.

use super::persist::INTERNAL;
use super::world::world;
use super::{Engine, NEVER, cron};
use dovetail_base::{Micros, Now};
use dovetail_context::command::client_info::describe;
use dovetail_context::conn::Conn;
use dovetail_dataset::keyspace::Keyspace;
use dovetail_resp::ReplyBuf;
use dovetail_seam::host::Host;
use dovetail_seam::machine::Outbox;

/// Values of more pieces than this are freed by a thread, not by the event loop.
const FREED_ON_LOOP_PIECES_MAX: usize = 4096;
/// Pieces of deleted values that are freed in a turn.
const FREE_PER_TURN: u32 = 512;
/// Bytes of empty pages that are returned to the system in a turn.
const RETURNED_BYTES_PER_TURN: usize = 128 << 10;

/// Work at the end of a turn.
struct Duty {
    /// Whether the duty runs while a script is suspended. All other work would change or show a dataset that the
    /// script has changed only in part.
    during_script: bool,
    /// Does the work that can be done now.
    run: fn(&mut Engine, Now, &mut Outbox),
    /// When the duty must run again if there is no event before. [`AT_ONCE`]: the event loop does not sleep.
    /// [`NEVER`]: only an event or another duty makes new work.
    due: fn(&Engine, Now) -> Micros,
}

/// A time that has passed.
const AT_ONCE: Micros = Micros(0);

fn at_once_if(has_work: bool) -> Micros {
    if has_work { AT_ONCE } else { NEVER }
}

const DUTIES: &[Duty] = &[
    Duty {
        during_script: false,
        run: |engine, now, _| engine.begin_delayed_shutdown(now),
        due: |engine, _| at_once_if(engine.shutdown_after_script.is_some()),
    },
    Duty {
        during_script: false,
        run: |engine, now, _| engine.begin_shutdown_after_rewrite(now),
        due: |engine, _| at_once_if(engine.may_begin_shutdown_after_rewrite()),
    },
    // Links are served before the duties, because their requests belong to the turn.
    Duty {
        during_script: true,
        run: |_, _, _| {},
        due: |engine, _| engine.link_connections.due(),
    },
    Duty {
        during_script: false,
        run: |engine, now, out| engine.report_failed_connects(now, out),
        due: |engine, _| at_once_if(engine.outbound.has_work()),
    },
    Duty {
        during_script: false,
        run: |engine, now, out| engine.continue_migration(now, out),
        due: |engine, _| engine.next_migration_wakeup(),
    },
    Duty {
        during_script: false,
        run: |engine, now, out| engine.prepare_slot_moves(now, out),
        due: |engine, _| engine.next_slot_move(),
    },
    Duty {
        during_script: false,
        run: |engine, now, out| engine.look_again(now, out),
        due: |engine, _| match engine.may_look_again() {
            true => engine.blocked.next_look(),
            false => NEVER,
        },
    },
    Duty {
        during_script: false,
        run: |engine, now, out| engine.answer_unblocked_clients(now, out),
        due: |engine, now| match engine.blocked.has_work(now) {
            true => AT_ONCE,
            false => engine.blocked.deadline(),
        },
    },
    // The client that gets a result is resumed in the same turn.
    Duty {
        during_script: false,
        run: |engine, _, _| engine.continue_computation(),
        due: |engine, _| at_once_if(engine.clients.computation().is_some()),
    },
    Duty {
        during_script: false,
        run: |engine, now, out| engine.resume_paused_clients(now, out),
        due: |engine, _| match engine.blocked.pause_ended {
            true => AT_ONCE,
            false => engine.clients.pause.map_or(NEVER, |pause| pause.until),
        },
    },
    Duty {
        during_script: false,
        run: |engine, now, _| engine.run_cron(now),
        due: |engine, _| engine.cron.deadline(),
    },
    Duty {
        during_script: false,
        run: |engine, now, _| engine.expiry.turn(world!(engine, now)),
        due: |engine, _| at_once_if(engine.expiry.has_work()),
    },
    Duty {
        during_script: false,
        run: |engine, now, _| engine.maintain_memory(now),
        due: |engine, _| at_once_if(engine.has_memory_work()),
    },
    Duty {
        during_script: false,
        run: |engine, now, _| engine.defrag.turn(world!(engine, now)),
        due: |engine, _| engine.defrag.deadline(),
    },
    Duty {
        during_script: false,
        run: |engine, now, _| engine.write_snapshot_slice(now),
        due: |engine, _| engine.persist.next_slice().unwrap_or(NEVER),
    },
    Duty {
        during_script: false,
        run: |engine, _, _| engine.free_memory(),
        due: |engine, _| {
            let keyspace = &engine.keyspace;
            at_once_if(keyspace.pending_free() > 0 || keyspace.has_pages_to_return())
        },
    },
    Duty {
        during_script: false,
        run: |engine, now, out| engine.continue_loading(now, out),
        due: |engine, _| at_once_if(engine.has_data_to_load()),
    },
    Duty {
        during_script: false,
        run: |engine, now, out| engine.run_requested_reload(now, out),
        due: |engine, _| at_once_if(engine.may_reload()),
    },
    Duty {
        during_script: false,
        run: |engine, now, _| engine.run_scheduled_log_switch(now),
        due: |engine, _| at_once_if(engine.persist.switch_scheduled),
    },
    Duty {
        during_script: false,
        run: |engine, _, _| engine.send_some_deadlines(),
        due: |engine, _| at_once_if(engine.is_sending_deadlines()),
    },
    Duty {
        during_script: false,
        run: |engine, now, _| engine.delete_lost_keys(now),
        due: |engine, _| engine.next_deletion(),
    },
    Duty {
        during_script: false,
        run: |engine, now, _| engine.continue_slot_flush(now),
        due: |engine, _| engine.next_slot_flush(),
    },
    // The primary's changes must be in the log of this turn, and every change must be in the stream before
    // replicas are served and before clients get their replies.
    Duty {
        during_script: false,
        run: |engine, now, out| engine.apply_stream(now, out),
        due: |_, _| NEVER,
    },
    Duty {
        during_script: true,
        run: |engine, now, out| engine.propagate_changes(now, out),
        due: |engine, _| engine.persist.progress().next_deadline.unwrap_or(NEVER),
    },
    // What a node gets that takes slots over must be the dataset after all changes of this turn.
    Duty {
        during_script: false,
        run: |engine, now, _| engine.continue_slot_moves(now),
        due: |_, _| NEVER,
    },
    Duty {
        during_script: true,
        run: |engine, now, _| engine.replicate_during_script(now),
        due: |_, _| NEVER,
    },
    Duty {
        during_script: false,
        run: |engine, now, out| engine.run_replication_tasks(now, out),
        due: |engine, _| engine.next_replication_wakeup(),
    },
    // The other nodes must learn the offset that this turn has reached.
    Duty {
        during_script: true,
        run: |engine, now, out| engine.run_bus(now, out),
        due: |engine, _| engine.cluster.as_ref().map_or(NEVER, |bus| bus.next_turn()),
    },
    Duty {
        during_script: false,
        run: |engine, now, out| engine.follow_cluster(now, out),
        due: |engine, _| engine.next_view(),
    },
    // Only now it is known what has reached the disk and the replicas.
    Duty {
        during_script: false,
        run: |engine, _, _| engine.unblock_satisfied_waits(),
        due: |_, _| NEVER,
    },
    Duty {
        during_script: true,
        run: |engine, now, out| engine.serve_visitors(now, out),
        due: |engine, _| engine.visitors.due(),
    },
    Duty {
        during_script: true,
        run: |engine, now, _| engine.relay_to_copies(now),
        due: |engine, now| engine.next_relay(now),
    },
    Duty {
        during_script: true,
        run: |engine, now, _| {
            let describe = |conn: &Conn| describe(conn, &engine.tracking, &engine.commands, now);
            engine.client_limit.turn(world!(engine, now), &describe);
        },
        due: |engine, _| {
            at_once_if(
                engine
                    .client_limit
                    .has_work(&engine.clients, &engine.config),
            )
        },
    },
    Duty {
        during_script: true,
        run: |engine, _, out| engine.close_marked_connections(out),
        due: |engine, _| at_once_if(!engine.clients.to_close.is_empty()),
    },
];

impl Engine {
    /// Runs all duties. One of them may begin a script that is suspended: the others wait for its end.
    pub(super) fn run_duties(&mut self, now: Now, out: &mut Outbox) {
        debug_assert!(
            self.coalesced.is_empty(),
            "requests of this turn have not run yet"
        );
        for duty in DUTIES {
            if self.may_run(duty) {
                (duty.run)(self, now, out);
            }
        }
    }

    /// When the first duty is due, if there is no event before.
    pub(super) fn next_duty(&self, now: Now) -> Micros {
        let duties = DUTIES.iter().filter(|duty| self.may_run(duty));
        let due = duties.map(|duty| (duty.due)(self, now));
        due.min().unwrap_or(NEVER)
    }

    const fn may_run(&self, duty: &Duty) -> bool {
        duty.during_script || self.suspended_script.is_none()
    }

    /// Begins the shutdown that a signal has asked for while a script was suspended.
    fn begin_delayed_shutdown(&mut self, now: Now) {
        if let Some(request) = self.shutdown_after_script.take() {
            self.shut_down_by_signal(now, request);
        }
    }

    fn may_begin_shutdown_after_rewrite(&self) -> bool {
        self.persist.shutdown_after_rewrite.is_some() && !self.persist.progress().needs_base
    }

    /// Begins the shutdown that a signal has asked for before the log had its first base.
    fn begin_shutdown_after_rewrite(&mut self, now: Now) {
        if self.may_begin_shutdown_after_rewrite()
            && let Some(request) = self.persist.shutdown_after_rewrite.take()
        {
            self.shut_down_by_signal(now, request);
        }
    }

    fn run_cron(&mut self, now: Now) {
        if self.cron.is_due(now.monotonic) {
            let begun = (self.stopwatch)();
            self.on_cron(now);
            self.observed.stats.cron_nanos += (self.stopwatch)().saturating_sub(begun);
            self.cron.done(now.monotonic, cron::period(&self.config));
        }
    }

    /// Frees some deleted values, and returns some empty pages to the system.
    fn free_memory(&mut self) {
        if self.keyspace.pending_free() > 0 {
            free_discarded(&mut self.keyspace, &mut *self.host, FREE_PER_TURN);
        }
        self.keyspace.return_pages(RETURNED_BYTES_PER_TURN);
    }

    fn run_scheduled_log_switch(&mut self, now: Now) {
        if self.persist.switch_scheduled {
            let mut unused = ReplyBuf::new();
            self.runner_for(now, INTERNAL, &mut unused)
                .run_scheduled_log_switch();
        }
    }
}

/// Frees up to `pieces` pieces of deleted values. Hands very large values to the host's thread, if it has
/// one.
pub(super) fn free_discarded(keyspace: &mut Keyspace, host: &mut dyn Host, pieces: u32) {
    if host.has_lazy_free() {
        keyspace.offload_discarded(FREED_ON_LOOP_PIECES_MAX, &mut |value| host.lazy_free(value));
    }
    keyspace.free_some(pieces);
}
