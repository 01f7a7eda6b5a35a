//! The end of a turn: the order in which the parts do their work, and when each is due next.
//!
//! Shape: a row for each duty. All of them run at the end of every turn, in the order of the rows, and each
//! returns at once if it has nothing to do. The same row says when its duty is due next: the event loop
//! sleeps until the earliest of these times, or until there is an event. Long work runs in slices, which share one budget
//! (`world::slice`).

use crate::cluster::next_bus_turn;
use crate::connections::close_marked_connections;
use crate::durability::{
    begin_due_save, check_save, keep_cold_values, next_log_write, run_scheduled_log_switch,
    write_log, write_snapshot_slice,
};
use crate::memory_keeping::{
    check_memory_limit, evict_in_background, free_memory, has_eviction_work, has_memory_to_free,
    limit_clients,
};
use crate::modules::{next_module_work, work_for_modules};
use crate::replication::execute_received;
use crate::run::{
    announce_own_changes, next_end_of_wait, next_relay, relay_to_children, retry_due_clients,
    run_script_slice,
};
use crate::shutdown::{begin_last_save, continue_shutdown, next_shutdown_step};
use crate::waiting::{answer_unblocked_clients, continue_computation, unblock_satisfied_waits};
use crate::world::{Shutdown, World};
use crate::{AT_ONCE, Engine, NEVER};
use dovetail_base::Micros;
use dovetail_connections::WritePause;
use dovetail_seam::machine::Outbox;

/// The value of `Duty::when` for a duty that runs in every turn.
const ALWAYS: u8 = 0;
/// The duty waits while a script is suspended: it would change or show a dataset that the script has changed only in part.
const BETWEEN_SCRIPTS: u8 = 1;
/// Only a node of a cluster has the duty.
const IN_CLUSTER: u8 = 2;

/// Work at the end of a turn.
struct Duty {
    /// The conditions under which the duty runs, as bits such as `IN_CLUSTER`.
    when: u8,
    /// Does the work that can be done now.
    run: fn(&mut Engine),
    /// When the duty must run again if there is no event before. [`NEVER`]: only an event or another duty makes new work.
    due: fn(&Engine) -> Micros,
}

const DUTIES: &[Duty] = &[
    Duty {
        when: BETWEEN_SCRIPTS,
        run: |engine| {
            if engine.signals.due(&engine.world) == AT_ONCE {
                execute_received(&mut engine.world);
                engine.signals.turn(&mut engine.world);
            }
        },
        due: |engine| engine.signals.due(&engine.world),
    },
    // This row only sets a wakeup time. Replication links are served before all duties, like the events of sockets.
    Duty {
        when: ALWAYS,
        run: |_| {},
        due: |engine| engine.links.due(),
    },
    Duty {
        when: BETWEEN_SCRIPTS,
        run: Engine::report_failed_connects,
        due: |engine| at_once_if(engine.world.outbound.has_work()),
    },
    Duty {
        when: BETWEEN_SCRIPTS,
        run: |engine| engine.migrator.turn(&mut engine.world),
        due: |engine| engine.migrator.due(&engine.world),
    },
    Duty {
        when: BETWEEN_SCRIPTS | IN_CLUSTER,
        run: |engine| engine.node.prepare_moves(&mut engine.world),
        due: |engine| engine.node.next_move(&engine.world),
    },
    Duty {
        when: ALWAYS,
        run: |engine| engine.requests.resume_fetched(&mut engine.world),
        due: |_| NEVER,
    },
    Duty {
        when: BETWEEN_SCRIPTS,
        run: Engine::end_waits,
        due: |engine| next_end_of_wait(&engine.world),
    },
    Duty {
        when: BETWEEN_SCRIPTS | IN_CLUSTER,
        run: |engine| engine.inquiries.turn(&mut engine.world),
        due: |engine| engine.inquiries.due(&engine.world),
    },
    Duty {
        when: BETWEEN_SCRIPTS,
        run: |engine| engine.requests.resume_unfinished(&mut engine.world),
        due: |engine| at_once_if(engine.world.clients.postponed.wants_slice()),
    },
    Duty {
        when: BETWEEN_SCRIPTS,
        run: Engine::run_cron,
        due: |engine| engine.cron.due(),
    },
    Duty {
        when: BETWEEN_SCRIPTS,
        run: |engine| engine.expiry.turn(&mut engine.world),
        due: |engine| at_once_if(engine.expiry.has_work()),
    },
    Duty {
        when: BETWEEN_SCRIPTS,
        run: |engine| evict_in_background(&mut engine.world),
        due: |engine| at_once_if(has_eviction_work(&engine.world)),
    },
    Duty {
        when: BETWEEN_SCRIPTS,
        run: |engine| work_for_modules(&mut engine.world),
        due: |engine| next_module_work(&engine.world),
    },
    Duty {
        when: BETWEEN_SCRIPTS,
        run: |engine| engine.defrag.turn(&mut engine.world),
        due: |engine| engine.defrag.due(),
    },
    Duty {
        when: BETWEEN_SCRIPTS,
        run: |engine| {
            if let Some(ended) = write_snapshot_slice(&mut engine.world) {
                engine.replicator.on_save_ended(&mut engine.world, &ended);
            }
        },
        due: |engine| engine.world.persist.next_slice().unwrap_or(NEVER),
    },
    Duty {
        when: BETWEEN_SCRIPTS,
        run: |engine| free_memory(&mut engine.world),
        due: |engine| at_once_if(has_memory_to_free(&engine.world)),
    },
    Duty {
        when: BETWEEN_SCRIPTS,
        run: Engine::continue_loading,
        due: |engine| engine.loader.due(&engine.world),
    },
    Duty {
        when: BETWEEN_SCRIPTS,
        run: |engine| run_scheduled_log_switch(&mut engine.world),
        due: |engine| at_once_if(engine.world.persist.switch_scheduled),
    },
    Duty {
        when: BETWEEN_SCRIPTS | IN_CLUSTER,
        run: |engine| engine.node.delete_keys(&mut engine.world),
        due: |engine| engine.node.next_deletion(&engine.world),
    },
    // The primary's changes must be in the log of this turn, and every change must be in the stream before
    // replicas are served and before clients get their replies.
    Duty {
        when: BETWEEN_SCRIPTS,
        run: Engine::make_changes,
        due: |engine| at_once_if(may_leave_primary(&engine.world)),
    },
    Duty {
        when: ALWAYS,
        run: |engine| {
            announce_own_changes(&mut engine.world);
            write_log(&mut engine.world);
        },
        due: |engine| next_log_write(&engine.world),
    },
    // The target of a move of slots must see the dataset after all changes of this turn.
    Duty {
        when: BETWEEN_SCRIPTS | IN_CLUSTER,
        run: |engine| engine.node.continue_moves(&mut engine.world),
        due: |_| NEVER,
    },
    Duty {
        when: ALWAYS,
        run: Engine::replicate,
        due: Engine::next_replication,
    },
    // Run the cluster bus after replication, so that the other nodes learn the newest replication offset.
    Duty {
        when: IN_CLUSTER,
        run: |engine| engine.node.run_bus(&mut engine.world),
        due: |engine| next_bus_turn(&engine.world),
    },
    Duty {
        when: BETWEEN_SCRIPTS | IN_CLUSTER,
        run: |engine| engine.node.follow_cluster(&mut engine.world),
        due: |engine| engine.node.next_view(&engine.world),
    },
    // WAIT and WAITAOF come this late because only now is it known which changes are on disk and on the replicas.
    Duty {
        when: BETWEEN_SCRIPTS,
        run: |engine| unblock_satisfied_waits(&mut engine.world),
        due: |_| NEVER,
    },
    // The store for cold values comes after all duties that run commands, so that it starts their reads in this turn.
    Duty {
        when: ALWAYS,
        run: |engine| engine.store_turns.turn(&mut engine.world),
        due: |engine| engine.store_turns.due(&engine.world),
    },
    Duty {
        when: ALWAYS,
        run: |engine| engine.visitors.turn(&mut engine.world),
        due: |engine| engine.visitors.due(),
    },
    Duty {
        when: ALWAYS,
        run: |engine| relay_to_children(&mut engine.world),
        due: |engine| next_relay(&engine.world),
    },
    Duty {
        when: ALWAYS,
        run: |engine| {
            limit_clients(&mut engine.world);
            for conn in close_marked_connections(&mut engine.world) {
                engine.on_closed(conn);
            }
        },
        due: |engine| {
            let world = &engine.world;
            at_once_if(
                !world.clients.to_close.is_empty()
                    || world.outputs.limit.has_work(&world.clients, &world.config),
            )
        },
    },
];

impl Engine {
    /// Ends a turn after all its events were handled.
    pub(crate) fn finish_turn(&mut self, out: &Outbox) {
        if !self.world.replication.added_links.is_empty() {
            self.serve_links();
        }
        let world = &mut self.world;
        self.replicator.detect_stall(world);
        self.requests.run_coalesced(world);
        if world.is_shutting_down() {
            world.orders.shutdown = Shutdown::Done;
            if let Some(bus) = &mut world.cluster {
                bus.finish(world.now);
            }
            keep_cold_values(world);
            return;
        }
        if world.scripts.busy.is_some() {
            self.continue_slow_script();
        }
        let world = &mut self.world;
        if world.scripts.busy.is_none() {
            world.keyspace.set_now(world.now);
            let stats = &mut world.observed.stats;
            stats.turns += 1;
            stats.counters = out.counters;
            if out.wants_threads {
                stats.thread_loads.clone_from(&out.thread_loads);
            }
            self.requests.count_turn(world.now.monotonic);
        }
        world.budget.renew();
        for duty in DUTIES {
            // Check before each duty: an earlier one may have suspended a script, and then some duties must wait.
            if duty.when & self.unmet_conditions() == 0 {
                (duty.run)(self);
            }
        }
    }

    /// When the first duty is due, if there is no event before.
    pub(crate) fn next_duty(&self) -> Micros {
        let unmet = self.unmet_conditions();
        let duties = DUTIES.iter().filter(|duty| duty.when & unmet == 0);
        duties.map(|duty| (duty.due)(self)).min().unwrap_or(NEVER)
    }

    fn unmet_conditions(&self) -> u8 {
        let world = &self.world;
        (u8::from(world.scripts.busy.is_some()) * BETWEEN_SCRIPTS)
            | (u8::from(world.cluster.is_none()) * IN_CLUSTER)
    }

    /// Runs a slice of the suspended script. If the script ends, its client goes on.
    #[cold]
    fn continue_slow_script(&mut self) {
        if let Some(conn) = run_script_slice(&mut self.world) {
            self.requests.resume_client(&mut self.world, conn);
        }
    }

    /// Answers the clients whose wait is over, and runs their next requests.
    fn end_waits(&mut self) {
        let world = &mut self.world;
        retry_due_clients(world);
        if world.blocked.has_work(world.now) && world.scripts.busy.is_none() {
            if answer_unblocked_clients(world) {
                self.migrator.cancel(world);
            }
            self.requests.resume_unblocked(world);
        }
        if world.scripts.busy.is_none() {
            // When the computation finishes, its client is resumed in the same turn.
            continue_computation(world);
            self.requests.resume_postponed(world);
        }
    }

    /// Executes the primary's changes, and then the requests that have waited for them, such as REPLICAOF.
    fn make_changes(&mut self) {
        let world = &mut self.world;
        self.replicator.make_changes(world);
        if may_leave_primary(world) {
            execute_received(world);
            self.requests.resume_after_changes(world);
        }
    }

    /// Runs the periodic work of all parts, `hz` times a second.
    fn run_cron(&mut self) {
        let world = &mut self.world;
        if !self.cron.begin_cycle(world) {
            return;
        }
        let begun = (world.stopwatch)();
        self.cron.look_after_server(world);
        self.expiry.on_cron(world);
        self.defrag.on_cron(world);
        if !world.is_loading() {
            check_memory_limit(world);
            if let Some(ended) = check_save(world) {
                self.replicator.on_save_ended(world, &ended);
            }
            begin_due_save(&mut world.ctx());
        }
        world.observed.stats.cron_nanos += (world.stopwatch)().saturating_sub(begun);
    }

    /// Loads some more of the dataset, or all of it again for DEBUG RELOAD.
    fn continue_loading(&mut self) {
        let world = &mut self.world;
        self.replicator.load_received_file(world, &mut self.loader);
        if let Some(loaded) = self.loader.turn(world) {
            self.replicator.on_loaded(world, loaded);
        }
        self.replicator.pace_snapshot(world, &self.loader);
        if let Some(conn) = self.loader.run_requested_reload(world) {
            self.requests.resume_client(world, conn);
        }
    }

    /// Talks to the primary and to the replicas, and ends a shutdown that has waited for the replicas.
    fn replicate(&mut self) {
        let world = &mut self.world;
        if world.scripts.busy.is_some() {
            return self.replicator.send_during_script(world);
        }
        self.replicator.maintain_role(world, &mut self.links);
        continue_shutdown(world, &mut self.requests);
        if self.replicator.answer_replicas(world) {
            self.node.announce_moves_again(world);
        }
        self.replicator.send_to_replicas(world);
        begin_last_save(world);
    }

    /// When [`Self::replicate`] must run next.
    fn next_replication(&self) -> Micros {
        let world = &self.world;
        match world.scripts.busy {
            Some(_) => NEVER,
            None => self.replicator.due(world).min(next_shutdown_step(world)),
        }
    }
}

/// Whether a request waits for the primary's changes, and they may run now. MIGRATE must not find its keys changed.
fn may_leave_primary(world: &World) -> bool {
    world.clients.postponed.awaits_changes()
        && !world.clients.has_write_pause(WritePause::Migration)
}

fn at_once_if(has_work: bool) -> Micros {
    if has_work { AT_ONCE } else { NEVER }
}
