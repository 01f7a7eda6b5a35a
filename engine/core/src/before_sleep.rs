//! The hooks that run at the end of each iteration of the event loop (`beforeSleep` in Redis), and when each is due next.
//!
//! Shape: a row for each hook. All of them run at the end of every iteration, in the order of the rows, and each
//! returns at once if it has nothing to do. The same row says when its hook is due next: the event loop
//! sleeps until the earliest of these times, or until there is an event. Long work runs in slices, which share one budget
//! (`server_state::slice`).

use crate::blocking::{
    announce_own_changes, answer_unblocked_clients, next_end_of_wait, retry_due_clients,
    unblock_finished_flushes, unblock_satisfied_waits,
};
use crate::client::{
    Clients, WritePause, close_marked_connections, has_clients_to_close, limit_clients,
};
use crate::cluster::next_bus_tick;
use crate::evict::{check_memory_limit, evict_in_background, has_eviction_work};
use crate::memory::{free_memory, has_memory_to_free};
use crate::modules::{next_module_work, work_for_modules};
use crate::persistence::{
    begin_due_save, check_save, continue_backup, flush_aof, keep_history, next_aof_flush,
    next_snapshot_step, release_writers, run_scheduled_aof_switch, write_snapshot_slice,
};
use crate::replication::{execute_received, keep_aof_current, next_election_step, write_marker};
use crate::scripting::{next_relay, relay_to_children, run_script_slice};
use crate::shutdown::{
    begin_deferred_shutdown, begin_last_save, continue_shutdown, finish_shutdown,
    next_deferred_shutdown, next_shutdown_step,
};
use crate::stats::Counter;
use crate::{AT_ONCE, Engine, NEVER, alerts, client, scripting, stats, tracking};
use dovetail_base::Micros;
use dovetail_seam::machine::Outbox;

/// The value of `Hook::when` for a hook that runs in every iteration.
const ALWAYS: u8 = 0;
/// The hook waits while a script is suspended: it would change or show a dataset that the script has changed only in part.
const BETWEEN_SCRIPTS: u8 = 1;
/// Only a node of a cluster has the hook.
const IN_CLUSTER: u8 = 2;
/// Like [`BETWEEN_SCRIPTS`], but the hook runs for a transaction or a script that is suspended for its own MIGRATE.
const BETWEEN_SCRIPTS_OR_FOR_MIGRATE: u8 = 4;

/// Work at the end of an iteration.
struct Hook {
    /// The conditions under which the hook runs, as bits such as `IN_CLUSTER`.
    when: u8,
    /// Does the work that can be done now.
    run: fn(&mut Engine),
    /// When the hook must run again if there is no event before. [`NEVER`]: only an event or another hook makes new work.
    due: fn(&Engine) -> Micros,
}

const HOOKS: &[Hook] = &[
    Hook {
        when: BETWEEN_SCRIPTS,
        run: |engine| {
            if next_deferred_shutdown(&engine.server.shutdown, &engine.server.persistence)
                == AT_ONCE
            {
                execute_received(&mut engine.server);
                begin_deferred_shutdown(&mut engine.server);
            }
        },
        due: |engine| next_deferred_shutdown(&engine.server.shutdown, &engine.server.persistence),
    },
    // This row only sets a wakeup time. Replication links are served before all hooks, like the events of sockets.
    Hook {
        when: ALWAYS,
        run: |_| {},
        due: |engine| engine.links.due(),
    },
    Hook {
        when: BETWEEN_SCRIPTS_OR_FOR_MIGRATE,
        run: Engine::report_failed_connects,
        due: |engine| at_once_if(engine.server.outbound.has_work()),
    },
    Hook {
        when: BETWEEN_SCRIPTS_OR_FOR_MIGRATE,
        run: |engine| engine.migrator.tick(&mut engine.server),
        due: |engine| engine.migrator.due(&engine.server),
    },
    Hook {
        when: BETWEEN_SCRIPTS | IN_CLUSTER,
        run: |engine| engine.node.prepare_migrations(&mut engine.server),
        due: |engine| engine.node.next_migration_step(&engine.server),
    },
    Hook {
        when: ALWAYS,
        run: |engine| engine.requests.resume_fetched(&mut engine.server),
        due: |_| NEVER,
    },
    Hook {
        when: BETWEEN_SCRIPTS,
        run: Engine::end_waits,
        due: |engine| next_end_of_wait(&engine.server),
    },
    Hook {
        when: BETWEEN_SCRIPTS | IN_CLUSTER,
        run: |engine| engine.fanouts.tick(&mut engine.server),
        due: |engine| engine.fanouts.due(&engine.server),
    },
    Hook {
        when: BETWEEN_SCRIPTS,
        run: |engine| engine.requests.resume_yielded(&mut engine.server),
        due: |engine| at_once_if(engine.server.clients.postponed().wants_slice()),
    },
    Hook {
        when: BETWEEN_SCRIPTS,
        run: Engine::run_cron,
        due: |engine| engine.server.cron.due(),
    },
    Hook {
        when: BETWEEN_SCRIPTS,
        run: |engine| engine.expiry.tick(&mut engine.server),
        due: |engine| at_once_if(engine.expiry.has_work()),
    },
    Hook {
        when: BETWEEN_SCRIPTS,
        run: |engine| evict_in_background(&mut engine.server),
        due: |engine| at_once_if(has_eviction_work(&engine.server)),
    },
    Hook {
        when: BETWEEN_SCRIPTS,
        run: |engine| work_for_modules(&mut engine.server),
        due: |engine| next_module_work(&engine.server),
    },
    Hook {
        when: BETWEEN_SCRIPTS,
        run: |engine| engine.defrag.tick(&mut engine.server),
        due: |engine| engine.defrag.due(),
    },
    Hook {
        when: BETWEEN_SCRIPTS,
        run: |engine| engine.compression.tick(&mut engine.server),
        due: |engine| engine.compression.due(),
    },
    Hook {
        when: BETWEEN_SCRIPTS,
        run: |engine| {
            if let Some(ended) = write_snapshot_slice(&mut engine.server) {
                engine.replicator.on_save_ended(&mut engine.server, &ended);
            }
            release_writers(&mut engine.server);
        },
        due: |engine| next_snapshot_step(&engine.server),
    },
    Hook {
        when: BETWEEN_SCRIPTS,
        run: |engine| free_memory(&mut engine.server.keyspace, &mut *engine.server.host),
        due: |engine| at_once_if(has_memory_to_free(&engine.server.keyspace)),
    },
    Hook {
        when: BETWEEN_SCRIPTS,
        run: Engine::continue_loading,
        due: |engine| engine.loader.due(&engine.server),
    },
    Hook {
        when: BETWEEN_SCRIPTS,
        run: |engine| {
            run_scheduled_aof_switch(&mut engine.server);
            if let Some(conn) = continue_backup(&mut engine.server) {
                engine.requests.resume_client(&mut engine.server, conn);
            }
        },
        due: |engine| {
            let persistence = &engine.server.persistence;
            at_once_if(persistence.is_switch_scheduled() || persistence.is_backup_due())
        },
    },
    Hook {
        when: BETWEEN_SCRIPTS | IN_CLUSTER,
        run: |engine| engine.node.delete_keys(&mut engine.server),
        due: |engine| engine.node.next_deletion(&engine.server),
    },
    // The primary's changes must be in the AOF of this iteration, and every change must be in the stream before
    // replicas are served and before clients get their replies.
    Hook {
        when: BETWEEN_SCRIPTS,
        run: Engine::make_changes,
        due: |engine| at_once_if(may_leave_primary(&engine.server.clients)),
    },
    Hook {
        when: ALWAYS,
        run: |engine| {
            announce_own_changes(&mut engine.server);
            write_marker(&mut engine.server);
            flush_aof(&mut engine.server);
        },
        due: |engine| next_aof_flush(&engine.server.persistence),
    },
    // The target of a slot migration must see the dataset after all changes of this iteration.
    Hook {
        when: BETWEEN_SCRIPTS | IN_CLUSTER,
        run: |engine| engine.node.continue_migrations(&mut engine.server),
        due: |_| NEVER,
    },
    Hook {
        when: ALWAYS,
        run: Engine::replicate,
        due: Engine::next_replication,
    },
    // Run the cluster bus after replication, so that the other nodes learn the newest replication offset.
    Hook {
        when: IN_CLUSTER,
        run: |engine| engine.node.run_bus(&mut engine.server),
        due: |engine| next_bus_tick(&engine.server),
    },
    Hook {
        when: BETWEEN_SCRIPTS | IN_CLUSTER,
        run: |engine| engine.node.follow_cluster(&mut engine.server),
        due: |engine| engine.node.next_view(&engine.server),
    },
    // WAIT and WAITAOF come this late because only now is it known which changes are on disk and on the replicas.
    Hook {
        when: BETWEEN_SCRIPTS,
        run: |engine| {
            engine.end_installed_save();
            unblock_satisfied_waits(&mut engine.server);
        },
        due: |_| NEVER,
    },
    // Change data capture must see the newest role, hash slots and confirmations.
    Hook {
        when: BETWEEN_SCRIPTS,
        run: |engine| engine.cdc.tick(&mut engine.server),
        due: |engine| engine.cdc.due(&engine.server),
    },
    // The store for cold values comes after all hooks that run commands, so that it starts their reads in this iteration.
    Hook {
        when: ALWAYS,
        run: |engine| engine.store_driver.tick(&mut engine.server),
        due: |engine| engine.store_driver.due(&engine.server),
    },
    Hook {
        when: ALWAYS,
        run: |engine| engine.http_clients.tick(&mut engine.server),
        due: |engine| engine.http_clients.due(),
    },
    Hook {
        when: ALWAYS,
        run: |engine| relay_to_children(&mut engine.server),
        due: |engine| next_relay(&engine.server),
    },
    Hook {
        when: ALWAYS,
        run: |engine| {
            limit_clients(&mut engine.server);
            for conn in close_marked_connections(&mut engine.server) {
                engine.on_closed(conn);
            }
        },
        due: |engine| at_once_if(has_clients_to_close(&engine.server)),
    },
];

/// Runs `$body` for each row of [`HOOKS`], in order. Unlike a loop, this makes each row a constant, so the compiler
/// inlines its functions. Sixty indirect calls per iteration are slow after a sleep, when no branch is predicted.
macro_rules! for_each_hook {
    (|$hook:ident| $body:block) => {
        for_each_hook!($hook $body 0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23 24 25 26 27 28 29 30 31)
    };
    ($hook:ident $body:block $($row:literal)*) => {{
        const { assert!([$($row),*].len() == HOOKS.len(), "`for_each_hook` lists the number of each row") };
        $({
            let $hook = const { &HOOKS[$row] };
            $body
        })*
    }};
}

impl Engine {
    /// Ends a save as soon as its file is installed, instead of in the next cron cycle. The new base file may satisfy
    /// WAITAOF, and that client must not see the rewrite still in progress.
    fn end_installed_save(&mut self) {
        let server = &mut self.server;
        if server.persistence.is_installing_save()
            && !server.is_loading()
            && let Some(ended) = check_save(server)
        {
            self.replicator.on_save_ended(server, &ended);
        }
    }

    /// Ends an iteration after all its events were handled.
    pub(crate) fn before_sleep(&mut self, out: &Outbox) {
        // Replication links have no sockets in the poller, so their events are handled here.
        if self.server.replication.has_link() {
            self.serve_links();
        }
        if self.server.replication.has_stream() {
            keep_aof_current(&mut self.server);
        }

        let server = &mut self.server;
        // Check whether the process was frozen, as by SIGSTOP, before the collected requests write.
        self.replicator.detect_stall(server);
        self.requests.run_cross_client_batch(server);

        if server.shutdown.is_requested() {
            finish_shutdown(server);
            return;
        }
        if server.scripts.busy.is_some() {
            self.continue_slow_script();
        }

        // A suspended script must see the same time when it continues.
        let server = &mut self.server;
        if server.scripts.busy.is_none() {
            server.keyspace.set_now(server.now);
            server.stats.count_iteration(out);
        }

        // Background jobs share a time budget for each iteration.
        server.budget.renew();
        for_each_hook!(|hook| {
            // Check before each hook: an earlier one may have suspended a script, and then some hooks must wait.
            if hook.when & self.unmet_conditions() == 0 {
                (hook.run)(self);
            }
        });
    }

    /// When the first hook is due, if there is no event before.
    pub(crate) fn next_hook_due(&self) -> Micros {
        let unmet = self.unmet_conditions();
        let mut first = NEVER;
        for_each_hook!(|hook| {
            if hook.when & unmet == 0 {
                first = first.min((hook.due)(self));
            }
        });
        first
    }

    fn unmet_conditions(&self) -> u8 {
        let server = &self.server;
        let is_suspended = server.scripts.busy.is_some();
        let holds_migrations = is_suspended && !server.migrate.holds_unit();
        (u8::from(is_suspended) * BETWEEN_SCRIPTS)
            | (u8::from(holds_migrations) * BETWEEN_SCRIPTS_OR_FOR_MIGRATE)
            | (u8::from(server.cluster.is_none()) * IN_CLUSTER)
    }

    /// Runs a slice of the suspended script. If the script ends, its client goes on.
    #[cold]
    fn continue_slow_script(&mut self) {
        if let Some(conn) = run_script_slice(&mut self.server) {
            self.requests.resume_client(&mut self.server, conn);
        }
    }

    /// Answers the clients whose wait is over, and runs their next requests.
    #[inline]
    fn end_waits(&mut self) {
        let server = &mut self.server;
        retry_due_clients(server);
        unblock_finished_flushes(server);
        if server.blocked.has_work(server.now) && server.scripts.busy.is_none() {
            if answer_unblocked_clients(server) {
                self.migrator.cancel(server);
            }
            self.requests.resume_unblocked(server);
        }
        if server.scripts.busy.is_none() {
            self.requests.run_computations(server);
            self.requests.resume_postponed(server);
        }
    }

    /// Executes the primary's changes, and then the requests that have waited for them, such as REPLICAOF.
    #[inline]
    fn make_changes(&mut self) {
        let server = &mut self.server;
        self.replicator.make_changes(server);
        if may_leave_primary(&server.clients) {
            execute_received(server);
            self.requests.resume_after_changes(server);
        }
    }

    /// Runs the periodic work of all features, `hz` times a second.
    #[inline]
    fn run_cron(&mut self) {
        let server = &mut self.server;
        let (now, databases) = (server.now.monotonic, server.keyspace.count());
        if !server.cron.begin_cycle(now, &server.config, databases) {
            return;
        }

        let begun = (server.clock_ns)();
        alerts::on_cron(server);
        stats::on_cron(server);
        client::on_cron(server);
        tracking::on_cron(server);
        scripting::on_cron(server);
        self.expiry.on_cron(server);
        if server.cron.visits_databases() {
            self.defrag.on_cron(server);
        }
        self.compression.on_cron(server);
        self.trimmer.on_cron(server);

        if !server.is_loading() {
            check_memory_limit(server);
            if let Some(ended) = check_save(server) {
                self.replicator.on_save_ended(server, &ended);
            }
            keep_history(&mut server.ctx());
            begin_due_save(&mut server.ctx());
        }

        server.stats.add(
            Counter::CronNanos,
            (server.clock_ns)().saturating_sub(begun),
        );
    }

    /// Loads some more of the dataset, or all of it again for DEBUG RELOAD.
    #[inline]
    fn continue_loading(&mut self) {
        let server = &mut self.server;
        self.replicator.load_received_file(server, &mut self.loader);
        if let Some(loaded) = self.loader.tick(server) {
            self.replicator.on_loaded(server, loaded);
        }
        self.replicator.pace_snapshot(server, &self.loader);
        if let Some(conn) = self.loader.run_requested_reload(server) {
            self.requests.resume_client(server, conn);
        }
    }

    /// Talks to the primary and to the replicas, and ends a shutdown that has waited for the replicas.
    #[inline]
    fn replicate(&mut self) {
        let server = &mut self.server;
        if server.scripts.busy.is_some() {
            return self.replicator.send_during_script(server);
        }
        self.replicator.maintain_role(server, &mut self.links);
        continue_shutdown(server, &mut self.requests);
        if self.replicator.answer_replicas(server) {
            self.node.announce_migrations_again(server);
        }
        self.replicator.send_to_replicas(server);
        begin_last_save(server);
    }

    /// When [`Self::replicate`] must run next.
    #[inline]
    fn next_replication(&self) -> Micros {
        let server = &self.server;
        match server.scripts.busy {
            Some(_) => next_election_step(server),
            None => self.replicator.due(server).min(next_shutdown_step(server)),
        }
    }
}

/// Whether a request waits for the primary's changes, and they may run now. MIGRATE must not find its keys changed.
fn may_leave_primary(clients: &Clients) -> bool {
    clients.postponed().awaits_changes() && !clients.has_write_pause(WritePause::Migration)
}

fn at_once_if(has_work: bool) -> Micros {
    if has_work { AT_ONCE } else { NEVER }
}
