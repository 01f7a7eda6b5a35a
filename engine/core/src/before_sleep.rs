//! The end of each iteration of the event loop (`beforeSleep` in Redis). Read [`Engine::before_sleep`] first.
//!
//! Each step returns at once if it has nothing to do. The function after it says when it is due next. The event loop sleeps
//! until the earliest of these times, or until there is an event, so **a job without its deadline stalls on an idle server**.
//! [`Engine::check_deadlines`] finds such a job if it works on the keyspace. An iteration that has only run data commands
//! skips most steps until then (`dormant`), unless their [`Due`] says otherwise.
//!
//! A request can leave a script suspended, with the dataset changed only in part. The iteration then ends as `suspended`
//! says. So only the steps that run requests are followed by that question, and the other steps never see a suspended script.

mod dormant;
mod due;
mod suspended;

pub(crate) use dormant::DormantSteps;
pub(crate) use due::{Due, Trigger};

use crate::blocking::{
    announce_own_changes, answer_unblocked_clients, next_end_of_wait, retry_due_clients,
    unblock_finished_flushes, unblock_satisfied_waits,
};
use crate::client::{
    Awaited, Clients, WritePause, close_marked_connections, has_clients_to_close, limit_clients,
    prepare_next_turns, run_ready_clients, run_slices_of_requests, wake_paused_clients,
};
use crate::cluster::next_bus_tick;
use crate::dispatch::track_unsynced_keys;
use crate::evict::{check_memory_limit, evict_in_background, has_eviction_work};
use crate::memory::{free_memory, has_memory_to_free};
use crate::modules::{next_module_work, work_for_modules};
use crate::persistence::{
    begin_due_save, check_save, continue_backup, flush_aof, keep_history, keep_room_for_aof,
    next_aof_flush, next_snapshot_step, release_writers, report_listpack_form,
    run_scheduled_aof_switch, write_snapshot_slice,
};
use crate::replication::{execute_received, keep_aof_current, write_marker};
use crate::scripting::{next_relay, relay_to_children, run_script_slice};
use crate::shutdown::{
    begin_deferred_shutdown, begin_last_save, continue_shutdown, finish_shutdown,
    next_deferred_shutdown, next_shutdown_step,
};
use crate::stats::Counter;
use crate::tiering::Fetching;
use crate::{AT_ONCE, Engine, NEVER, alerts, client, scripting, stats, tracking};
use dovetail_base::Micros;
use dovetail_seam::machine::Outbox;

impl Engine {
    /// Ends an iteration after all its events were handled. The event loop then sends the replies.
    pub(crate) fn before_sleep(&mut self, out: &Outbox) {
        self.finish_events();
        if self.server.shutdown.is_requested() {
            return finish_shutdown(&mut self.server);
        }

        self.server.budget.renew();
        run_script_slice(&mut self.server);
        if self.server.is_unit_suspended() {
            return self.serve_during_suspension();
        }

        self.advance_time(out);
        self.run_steps();
    }

    /// The steps of an iteration that does not begin with a suspended script.
    #[inline]
    fn run_steps(&mut self) {
        // These steps change the dataset.
        if !self.skips_dormant_steps() {
            self.start_deferred_shutdown();
            self.continue_migrations();
            self.resume_clients();
            if self.server.is_unit_suspended() {
                return self.end_suspended_iteration();
            }
            self.run_cron();
        }
        self.run_keyspace_jobs();
        // Ask again each time: the jobs and the changes can leave work for the other steps.
        if self.server.dormant_steps.has_received_changes() && self.skips_dormant_steps() {
            self.replicator.make_changes(&mut self.server);
            if self.server.is_unit_suspended() {
                return self.end_suspended_iteration();
            }
        }
        if self.skips_dormant_steps() && self.pass_on_changes() {
            free_memory(&mut self.server);
            return self.close_clients();
        }
        self.run_background_jobs();
        self.apply_changes_of_primary();
        if self.server.is_unit_suspended() {
            return self.end_suspended_iteration();
        }

        // Every change is in the AOF before a replica gets it, and in the stream before a client gets its reply.
        announce_own_changes(&mut self.server);
        self.log_changes();
        self.maintain_role();
        if self.server.is_unit_suspended() {
            return self.end_suspended_iteration();
        }
        self.serve_replicas();
        track_unsynced_keys(&mut self.server);
        self.update_cluster();
        self.report_confirmed_changes();

        // These steps carry out what the others have asked for.
        self.store_driver.tick(&mut self.server);
        self.serve_other_clients();
        self.close_clients();
        prepare_next_turns(&mut self.server);
    }

    /// Passes the changes of an iteration whose other steps are dormant to the AOF, and then to the replicas. Returns whether
    /// those steps stay dormant.
    #[inline]
    fn pass_on_changes(&mut self) -> bool {
        if !self.has_changes_to_pass_on() {
            return true;
        }

        let server = &mut self.server;
        flush_aof(server);
        self.replicator.stream_changes(server);

        let due = Due::first([
            next_aof_flush(&server.persistence),
            self.replicator.stream_due(server),
        ]);
        self.extend_dormancy(due)
    }

    /// When the first step is due, if there is no event before.
    #[inline]
    pub(crate) fn next_step_due(&self) -> Micros {
        let server = &self.server;
        earliest([
            self.keyspace_jobs_due(),
            at_once_if(has_memory_to_free(&server.keyspace)),
            at_once_if(has_clients_to_close(server)),
            self.dormant_steps_due(),
        ])
    }

    /// When the first of the steps is due that can be dormant.
    fn other_steps_due(&self) -> Due {
        let server = &self.server;
        Due::first([
            self.links.due(server),
            Due::only_at(next_deferred_shutdown(
                &server.shutdown,
                &server.persistence,
            )),
            Due::only_at(self.migrate_due()),
            self.clients_due(),
            Due::only_at(server.cron.due()),
            self.background_jobs_due(),
            Due::only_at(at_once_if(may_leave_primary(&server.clients))),
            next_aof_flush(&server.persistence),
            self.replication_due(),
            self.cluster_due(),
            self.cdc.due(server),
            self.store_driver.due(server),
            self.other_clients_due(),
        ])
    }

    /// Asserts that no job on the keyspace and no skipped step has work left if the event loop is about to sleep. It runs them
    /// once more, so call it only in a simulation, right after `end_iteration`.
    ///
    /// Jobs that poll a disk, a socket or the cold store are left out: a second poll can find new work for them.
    ///
    /// # Panics
    /// When a job has work but no deadline, or a dormant step has work.
    pub fn check_deadlines(&mut self) {
        let server = &self.server;
        let may_run_jobs = server.shutdown.is_running()
            && !server.is_unit_suspended()
            && server.keyspace.tier().is_none();
        if !cfg!(debug_assertions) || !may_run_jobs || self.next_step_due() <= server.now.monotonic
        {
            return;
        }

        let skipped = self.server.dormant_steps;
        self.server.budget.take_last_worker();
        self.run_keyspace_jobs();
        free_memory(&mut self.server);
        if self.server.cluster.is_some() {
            self.node.delete_keys(&mut self.server);
        }

        let job = self.server.budget.take_last_worker();
        assert_eq!(job, None, "a job has work, but the event loop would sleep");

        self.check_dormant_steps(skipped);
    }

    /// Handles the events of replication links, which have no sockets in the poller, and runs the collected requests.
    #[inline]
    fn finish_events(&mut self) {
        if self.server.replication.has_link() {
            self.serve_links();
        }
        let server = &mut self.server;
        if server.replication.has_stream() {
            keep_aof_current(server);
        }

        // Check whether the process was frozen, as by SIGSTOP, before the collected requests write.
        self.replicator.detect_stall(server);
        self.requests.run_cross_client_batch(server);
    }

    /// Lets the time of the keyspace go on, and counts the iteration. Neither happens while a script is suspended.
    #[inline]
    fn advance_time(&mut self, out: &Outbox) {
        let server = &mut self.server;
        server.keyspace.set_now(server.now);
        server.stats.count_iteration(out);
    }

    /// Begins a shutdown that has waited for a script, for the primary's changes, or for the first AOF.
    #[inline]
    fn start_deferred_shutdown(&mut self) {
        let server = &mut self.server;
        if next_deferred_shutdown(&server.shutdown, &server.persistence) == AT_ONCE {
            execute_received(server);
            begin_deferred_shutdown(server);
        }
    }

    /// Advances MIGRATE and slot migrations. These can end the waits of clients.
    #[inline]
    fn continue_migrations(&mut self) {
        self.continue_migrate();
        if self.server.cluster.is_some() {
            self.node.prepare_migrations(&mut self.server);
        }
    }

    /// Reports failed attempts to connect, and advances the MIGRATE command.
    #[inline]
    fn continue_migrate(&mut self) {
        self.report_failed_connects();
        self.migrator.tick(&mut self.server);
    }

    #[inline]
    fn migrate_due(&self) -> Micros {
        let server = &self.server;
        at_once_if(server.outbound.has_work()).min(self.migrator.due(server))
    }

    /// Lets the features wake the clients whose wait is over, and runs their requests.
    #[inline]
    fn resume_clients(&mut self) {
        self.wake_readers();

        let server = &mut self.server;
        retry_due_clients(server);
        unblock_finished_flushes(server);
        if server.blocked.has_work(server.now) && answer_unblocked_clients(server) {
            self.migrator.cancel(server);
        }
        wake_paused_clients(server);
        if server.cluster.is_some() {
            self.fanouts.tick(server);
        }

        self.run_woken_clients();
        run_slices_of_requests(&mut self.server, &mut self.requests);
    }

    /// Wakes the clients that have stopped reading their replies, and those whose cold values have been read.
    #[inline]
    fn wake_readers(&mut self) {
        let server = &mut self.server;
        server.clients.wake_stalled_readers(server.now.monotonic);
        Fetching::wake_readers(server);
    }

    /// Runs the requests of the ready clients, and of the writers for which the cold store has room again.
    #[inline]
    fn run_woken_clients(&mut self) {
        let server = &mut self.server;
        run_ready_clients(server, &mut self.requests);

        // A few writers may fill the cold store again. The others then stay in their queue, instead of running in vain.
        for _ in 0..server.fetching.writers() {
            if Fetching::wake_writer(server).is_none() {
                break;
            }
            run_ready_clients(server, &mut self.requests);
        }
    }

    #[inline]
    fn clients_due(&self) -> Due {
        let server = &self.server;
        let deadline = earliest([
            server.clients.next_turn_due(),
            next_end_of_wait(server),
            at_once_if(server.clients.any_awaits(Awaited::Slice)),
        ]);
        let polls = server.is_unit_suspended() || server.outputs.has_delayed_replies();
        Due::only_at(deadline).and_after(Trigger::Request, polls)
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
        report_listpack_form(server);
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
            keep_history(server);
            keep_room_for_aof(server);
            begin_due_save(&mut server.ctx());
        }

        server.stats.add(
            Counter::CronNanos,
            (server.clock_ns)().saturating_sub(begun),
        );
    }

    /// Gives a time slice to each job that works on the keyspace and has work (`server_state::slice`).
    #[inline]
    fn run_keyspace_jobs(&mut self) {
        let server = &mut self.server;
        self.expiry.tick(server);
        evict_in_background(server);
        work_for_modules(server);
        self.defrag.tick(server);
        self.compression.tick(server);
    }

    #[inline]
    fn keyspace_jobs_due(&self) -> Micros {
        let server = &self.server;
        earliest([
            at_once_if(self.expiry.has_work()),
            at_once_if(has_eviction_work(server)),
            next_module_work(server),
            self.defrag.due(),
            self.compression.due(),
        ])
    }

    /// Advances each of the other jobs that has work. No job runs a request.
    #[inline]
    fn run_background_jobs(&mut self) {
        let server = &mut self.server;
        if let Some(ended) = write_snapshot_slice(server) {
            self.replicator.on_save_ended(server, &ended);
        }
        release_writers(server);
        free_memory(server);

        self.replicator.replace_dataset(server, &mut self.loader);
        if let Some(loaded) = self.loader.tick(server) {
            self.replicator.on_loaded(server, loaded);
        }
        self.replicator.pace_snapshot(server, &self.loader);
        self.loader.run_requested_reload(server);

        run_scheduled_aof_switch(server);
        continue_backup(server);
        if server.cluster.is_some() {
            self.node.delete_keys(server);
        }
    }

    #[inline]
    fn background_jobs_due(&self) -> Due {
        let server = &self.server;
        Due::first([
            next_snapshot_step(server),
            self.loader.due(server),
            Due::only_at(at_once_if(server.persistence.is_switch_scheduled())),
            Due::only_at(at_once_if(server.persistence.is_backup_due())),
        ])
    }

    /// Executes the primary's changes, and then the requests that have waited for them, such as REPLICAOF.
    #[inline]
    fn apply_changes_of_primary(&mut self) {
        let server = &mut self.server;
        self.replicator.make_changes(server);
        if may_leave_primary(&server.clients) {
            execute_received(server);
            server.clients.wake_all(Awaited::Changes);
        }
        run_ready_clients(server, &mut self.requests);
    }

    /// Passes the changes of this iteration to the AOF (group commit), and then to the backlog.
    #[inline]
    fn log_changes(&mut self) {
        write_marker(&mut self.server);
        flush_aof(&mut self.server);
    }

    /// Talks to the primary and the targets of slot migrations, and ends a shutdown that has waited for the replicas. A
    /// shutdown runs the requests that it has paused, so this step can leave a script suspended.
    #[inline]
    fn maintain_role(&mut self) {
        let server = &mut self.server;
        if server.cluster.is_some() {
            self.node.continue_migrations(server);
        }
        self.replicator.maintain_role(server, &mut self.links);
        continue_shutdown(server, &mut self.requests);
    }

    /// Begins resyncs, and sends the replicas what they lack.
    #[inline]
    fn serve_replicas(&mut self) {
        let server = &mut self.server;
        if self.replicator.answer_replicas(server) {
            self.node.announce_migrations_again(server);
        }
        self.replicator.send_to_replicas(server);
        begin_last_save(server);
    }

    #[inline]
    fn replication_due(&self) -> Due {
        let server = &self.server;
        Due::first([self.replicator.due(server), next_shutdown_step(server)])
    }

    /// Runs the cluster bus, which tells the other nodes the newest replication offset, and follows its decisions.
    #[inline]
    fn update_cluster(&mut self) {
        let server = &mut self.server;
        if server.cluster.is_some() {
            self.node.run_bus(server);
            self.node.follow_cluster(server);
        }
    }

    /// Includes the work that the other steps do only in a cluster.
    #[inline]
    fn cluster_due(&self) -> Due {
        let server = &self.server;
        if server.cluster.is_none() {
            return Due::only_at(NEVER);
        }

        let deadline = earliest([
            self.node.next_migration_step(server),
            self.fanouts.due(server),
            self.node.next_deletion(server),
            next_bus_tick(server),
            self.node.next_view(server),
        ]);
        // The bus announces the replication offset. A migration follows all writes, and `nodes.conf` is polled.
        let is_busy = !server.migrations.is_idle() || !server.is_cluster_settled();
        Due::only_at(deadline)
            .and_after(Trigger::Change, true)
            .and_after(Trigger::Request, is_busy)
    }

    /// Serves WAIT, WAITAOF and change data capture. Only now is it known which changes are on disk and on the replicas.
    #[inline]
    fn report_confirmed_changes(&mut self) {
        let server = &mut self.server;
        // A new base file may satisfy WAITAOF, and that client must not see the rewrite still in progress.
        if server.persistence.is_installing_save()
            && !server.is_loading()
            && let Some(ended) = check_save(server)
        {
            self.replicator.on_save_ended(server, &ended);
        }
        unblock_satisfied_waits(server);
        self.cdc.tick(server);
    }

    /// Serves HTTP clients, and the clients that debug a script in a child process.
    #[inline]
    fn serve_other_clients(&mut self) {
        self.http_clients.tick(&mut self.server);
        relay_to_children(&mut self.server);
    }

    #[inline]
    fn other_clients_due(&self) -> Due {
        Due::first([
            Due::only_at(self.http_clients.due()),
            next_relay(&self.server),
        ])
    }

    /// Closes the connections that use too much memory, or were marked for closing.
    #[inline]
    fn close_clients(&mut self) {
        limit_clients(&mut self.server);
        for conn in close_marked_connections(&mut self.server) {
            self.on_closed(conn);
        }
    }
}

/// Whether a request waits for the primary's changes, and they may run now. MIGRATE must not find its keys changed.
#[inline]
fn may_leave_primary(clients: &Clients) -> bool {
    clients.any_awaits(Awaited::Changes) && !clients.has_write_pause(WritePause::Migration)
}

#[inline]
fn earliest<const N: usize>(deadlines: [Micros; N]) -> Micros {
    deadlines.into_iter().fold(NEVER, Micros::min)
}

fn at_once_if(has_work: bool) -> Micros {
    if has_work { AT_ONCE } else { NEVER }
}
