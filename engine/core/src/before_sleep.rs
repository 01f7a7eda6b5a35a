//! The end of each iteration of the event loop (`beforeSleep` in Redis). Read [`Engine::before_sleep`] first.
//!
//! Each step runs in every iteration, and returns at once if it has nothing to do. The function after it says when it is due
//! next. The event loop sleeps until the earliest of these times, or until there is an event, so **a job without its deadline
//! stalls on an idle server**.
//!
//! A request can leave a script suspended, with the dataset changed only in part. So after requests have run, whatever changes
//! or shows the dataset checks `is_unit_suspended` again.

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
    begin_due_save, check_save, continue_backup, flush_aof, keep_history, next_aof_flush,
    next_snapshot_step, release_writers, report_listpack_form, run_scheduled_aof_switch,
    write_snapshot_slice,
};
use crate::replication::{execute_received, keep_aof_current, next_election_step, write_marker};
use crate::scripting::{next_relay, relay_to_children, run_script_slice};
use crate::server_state::ServerState;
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

        // These steps change the dataset.
        self.continue_suspended_unit(out);
        self.continue_migrations();
        self.resume_clients();
        self.run_background_jobs();
        self.apply_changes_of_primary();

        // Every change is in the AOF before a replica gets it, and in the stream before a client gets its reply.
        self.log_changes();
        self.replicate();
        track_unsynced_keys(&mut self.server);
        self.update_cluster();
        self.report_confirmed_changes();

        // These steps carry out what the others have asked for.
        self.start_io();
        self.close_clients();
        prepare_next_turns(&mut self.server);
    }

    /// When the first step is due, if there is no event before.
    pub(crate) fn next_step_due(&self) -> Micros {
        earliest([
            self.links.due(),
            self.deferred_shutdown_due(),
            self.migrations_due(),
            self.clients_due(),
            self.background_jobs_due(),
            self.changes_of_primary_due(),
            next_aof_flush(&self.server.persistence),
            self.replication_due(),
            self.cluster_due(),
            self.reports_due(),
            self.io_due(),
            at_once_if(has_clients_to_close(&self.server)),
        ])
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

    /// Runs a slice of a suspended script. Once there is none, the time of the keyspace goes on, and a shutdown can begin.
    #[inline]
    fn continue_suspended_unit(&mut self, out: &Outbox) {
        let server = &mut self.server;
        if server.is_unit_suspended() {
            run_script_slice(server);
        }
        if !server.is_unit_suspended() {
            server.keyspace.set_now(server.now);
            server.stats.count_iteration(out);
        }
        server.budget.renew();

        if self.deferred_shutdown_due() == AT_ONCE {
            execute_received(&mut self.server);
            begin_deferred_shutdown(&mut self.server);
        }
    }

    #[inline]
    fn deferred_shutdown_due(&self) -> Micros {
        let server = &self.server;
        if server.is_unit_suspended() {
            return NEVER;
        }
        next_deferred_shutdown(&server.shutdown, &server.persistence)
    }

    /// Reports failed attempts to connect, and advances MIGRATE and slot migrations. These can end the waits of clients.
    #[inline]
    fn continue_migrations(&mut self) {
        if may_migrate_keys(&self.server) {
            self.report_failed_connects();
            self.migrator.tick(&mut self.server);
        }
        if may_work_for_cluster(&self.server) {
            self.node.prepare_migrations(&mut self.server);
        }
    }

    #[inline]
    fn migrations_due(&self) -> Micros {
        let server = &self.server;
        if !may_migrate_keys(server) {
            return NEVER;
        }
        at_once_if(server.outbound.has_work()).min(self.migrator.due(server))
    }

    /// Lets the features wake the clients whose wait is over, and runs their requests.
    #[inline]
    fn resume_clients(&mut self) {
        let server = &mut self.server;
        server.clients.wake_stalled_readers(server.now.monotonic);
        Fetching::wake_readers(server);
        if !server.is_unit_suspended() {
            retry_due_clients(server);
            unblock_finished_flushes(server);
            if server.blocked.has_work(server.now) && answer_unblocked_clients(server) {
                self.migrator.cancel(server);
            }
            wake_paused_clients(server);
        }
        if may_work_for_cluster(server) {
            self.fanouts.tick(server);
        }
        run_ready_clients(server, &mut self.requests);

        // A few writers may fill the cold store again. The others then stay in their queue, instead of running in vain.
        for _ in 0..server.fetching.writers() {
            if Fetching::wake_writer(server).is_none() {
                break;
            }
            run_ready_clients(server, &mut self.requests);
        }

        run_slices_of_requests(server, &mut self.requests);
    }

    #[inline]
    fn clients_due(&self) -> Micros {
        let server = &self.server;
        if server.is_unit_suspended() {
            return server.clients.next_turn_due();
        }
        earliest([
            server.clients.next_turn_due(),
            next_end_of_wait(server),
            at_once_if(server.clients.any_awaits(Awaited::Slice)),
        ])
    }

    /// Gives a time slice to each job that has work (`server_state::slice`). No job runs a request.
    #[inline]
    fn run_background_jobs(&mut self) {
        if self.server.is_unit_suspended() {
            return;
        }
        self.run_cron();

        let server = &mut self.server;
        self.expiry.tick(server);
        evict_in_background(server);
        work_for_modules(server);
        self.defrag.tick(server);
        self.compression.tick(server);

        if let Some(ended) = write_snapshot_slice(server) {
            self.replicator.on_save_ended(server, &ended);
        }
        release_writers(server);
        free_memory(server);

        self.replicator.load_received_file(server, &mut self.loader);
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
    fn background_jobs_due(&self) -> Micros {
        let server = &self.server;
        if server.is_unit_suspended() {
            return NEVER;
        }
        earliest([
            server.cron.due(),
            at_once_if(self.expiry.has_work()),
            at_once_if(has_eviction_work(server)),
            next_module_work(server),
            self.defrag.due(),
            self.compression.due(),
            next_snapshot_step(server),
            at_once_if(has_memory_to_free(&server.keyspace)),
            self.loader.due(server),
            at_once_if(server.persistence.is_switch_scheduled()),
            at_once_if(server.persistence.is_backup_due()),
        ])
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
            begin_due_save(&mut server.ctx());
        }

        server.stats.add(
            Counter::CronNanos,
            (server.clock_ns)().saturating_sub(begun),
        );
    }

    /// Executes the primary's changes, and then the requests that have waited for them, such as REPLICAOF.
    #[inline]
    fn apply_changes_of_primary(&mut self) {
        let server = &mut self.server;
        if server.is_unit_suspended() {
            return;
        }

        self.replicator.make_changes(server);
        if may_leave_primary(&server.clients) {
            execute_received(server);
            server.clients.wake_all(Awaited::Changes);
        }
        run_ready_clients(server, &mut self.requests);
    }

    #[inline]
    fn changes_of_primary_due(&self) -> Micros {
        at_once_if(may_leave_primary(&self.server.clients) && !self.server.is_unit_suspended())
    }

    /// Passes the changes of this iteration to the AOF (group commit), and then to the backlog.
    #[inline]
    fn log_changes(&mut self) {
        let server = &mut self.server;
        announce_own_changes(server);
        write_marker(server);
        flush_aof(server);
    }

    /// Talks to the primary, the replicas and the targets of slot migrations, and ends a shutdown that has waited for them.
    #[inline]
    fn replicate(&mut self) {
        let server = &mut self.server;
        if server.is_unit_suspended() {
            return self.replicator.send_during_script(server);
        }

        if server.cluster.is_some() {
            self.node.continue_migrations(server);
        }
        self.replicator.maintain_role(server, &mut self.links);
        continue_shutdown(server, &mut self.requests);
        if self.replicator.answer_replicas(server) {
            self.node.announce_migrations_again(server);
        }
        self.replicator.send_to_replicas(server);
        begin_last_save(server);
    }

    #[inline]
    fn replication_due(&self) -> Micros {
        let server = &self.server;
        if server.is_unit_suspended() {
            return next_election_step(server);
        }
        self.replicator.due(server).min(next_shutdown_step(server))
    }

    /// Runs the cluster bus, which tells the other nodes the newest replication offset, and follows its decisions.
    #[inline]
    fn update_cluster(&mut self) {
        let server = &mut self.server;
        if server.cluster.is_some() {
            self.node.run_bus(server);
        }
        if may_work_for_cluster(server) {
            self.node.follow_cluster(server);
        }
    }

    /// Includes the work that the other steps do only in a cluster.
    #[inline]
    fn cluster_due(&self) -> Micros {
        let server = &self.server;
        if server.cluster.is_none() {
            return NEVER;
        }
        if server.is_unit_suspended() {
            return next_bus_tick(server);
        }
        earliest([
            self.node.next_migration_step(server),
            self.fanouts.due(server),
            self.node.next_deletion(server),
            next_bus_tick(server),
            self.node.next_view(server),
        ])
    }

    /// Serves WAIT, WAITAOF and change data capture. Only now is it known which changes are on disk and on the replicas.
    #[inline]
    fn report_confirmed_changes(&mut self) {
        let server = &mut self.server;
        if server.is_unit_suspended() {
            return;
        }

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

    #[inline]
    fn reports_due(&self) -> Micros {
        if self.server.is_unit_suspended() {
            return NEVER;
        }
        self.cdc.due(&self.server)
    }

    /// Starts the reads and writes of the cold store, and serves HTTP clients and debugged scripts.
    #[inline]
    fn start_io(&mut self) {
        let server = &mut self.server;
        self.store_driver.tick(server);
        self.http_clients.tick(server);
        relay_to_children(server);
    }

    #[inline]
    fn io_due(&self) -> Micros {
        earliest([
            self.store_driver.due(&self.server),
            self.http_clients.due(),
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

/// Whether MIGRATE may go on. A transaction or a script can be suspended for its own MIGRATE.
#[inline]
fn may_migrate_keys(server: &ServerState) -> bool {
    !server.is_unit_suspended() || server.migrate.holds_unit()
}

/// Whether this is a node of a cluster, and its keys and slots may change now.
#[inline]
fn may_work_for_cluster(server: &ServerState) -> bool {
    server.cluster.is_some() && !server.is_unit_suspended()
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
