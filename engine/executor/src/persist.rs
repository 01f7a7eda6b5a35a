//! Persistence in a turn: changes go to the log and replicas, saves begin and end, replies wait until
//! their changes are safe, and a shutdown saves the dataset.

use super::turn::Shutdown;
use super::{CommandRunner, Engine};
use dovetail_base::{ConnId, Micros, Now};
use dovetail_config::{Changes, ShutdownOptions};
use dovetail_context::command::ctx::BackgroundSave;
use dovetail_context::command::{CmdError, roles};
use dovetail_context::conn::{Conn, SessionFlags};
use dovetail_context::observe::slowlog::RequestTimes;
use dovetail_context::persist::RunningSave;
use dovetail_resp::ReplyBuf;
use dovetail_seam::log_event::{self, LogLevel};
use dovetail_seam::machine::Outbox;
use dovetail_seam::persistence::SaveKind;

/// The connection id under which the server itself runs commands.
pub(super) const INTERNAL: ConnId = ConnId {
    slot: u32::MAX,
    generation: u32::MAX,
};

/// The error for a write that too few replicas have acknowledged within `replication-timeout`.
const TOO_FEW_REPLICAS: &[u8] =
    b"-NOREPLICAS The write is stored on this server, but too few replicas have acknowledged it \
    within replication-timeout: it may be lost if this server fails.\r\n";

impl Engine {
    /// Passes the changes of this turn to the log and to the stream for replicas, and lets the log write.
    pub(super) fn propagate_changes(&mut self, now: Now, out: &mut Outbox) {
        // The server has changed keys itself: expired ones, or a whole dataset that its primary sent.
        if self.keyspace.has_changes() {
            let may_change_keys = self.suspended_script.is_none();
            self.as_internal(now, |runner| {
                if may_change_keys {
                    runner.pass_on_changes();
                    runner.serve_ready_keys(out);
                }
                runner.send_broadcasts();
            });
        }
        if self.is_loading() {
            return;
        }
        if !self.persist.keeps_log() {
            (self.propagation).flush(&mut self.persist, &mut self.replication, now);
            return;
        }
        if self.persist.flush_delay_us > 0 && !self.propagation.complete_units().is_empty() {
            self.host.sleep(self.persist.flush_delay_us);
        }
        let begun = (self.stopwatch)();
        let was_syncing = self.persist.progress().pending_syncs > 0;
        (self.propagation).flush(&mut self.persist, &mut self.replication, now);
        let warning = self.persist.advance(now, &self.config);
        let taken = (self.stopwatch)().saturating_sub(begun);
        self.observed.stats.log_nanos += taken;
        self.report_log_write(now, taken / 1000, was_syncing);
        self.note_disk_time(taken / 1000);
        if let Some((event, line)) = warning {
            self.host.log(event, &line);
        }
    }

    /// Tells the latency monitor how long writing the append-only file has taken, and what else used the disk.
    fn report_log_write(&mut self, now: Now, micros: u64, was_syncing: bool) {
        let meanwhile = match self.persist.running_save() {
            _ if was_syncing => "aof-write-pending-fsync",
            Some(_) => "aof-write-active-child",
            None => "aof-write-alone",
        };
        let latency = &mut self.observed.latency;
        latency.note("aof-write", micros, now.unix_secs());
        latency.note(meanwhile, micros, now.unix_secs());
        let sync = std::mem::take(&mut self.persist.slowest_sync);
        latency.note("aof-fsync-always", sync.0, now.unix_secs());
    }

    /// Ends a background save that has finished, and begins one that is due.
    pub(super) fn maintain_saves(&mut self, now: Now) {
        if self.is_loading() {
            return;
        }
        self.check_save(now);
        let mut unused = ReplyBuf::new();
        let mut runner = self.runner_for(now, INTERNAL, &mut unused);
        let (persist, context) = runner.ctx.save_context();
        let changes = context.keyspace.change_count();
        if let Some(due) = persist.due(now, changes, context.config) {
            if let Some(why) = &due.why {
                context.host.log(log_event::SAVE_DUE, why);
            }
            // An error is logged there; the save is tried again when it is due again.
            drop(runner.start_save(due.purpose));
        }
    }

    /// Checks whether the background save has finished. If so, replicas that wait for its snapshot get it.
    pub(super) fn check_save(&mut self, now: Now) {
        let mut unused = ReplyBuf::new();
        let mut runner = self.runner_for(now, INTERNAL, &mut unused);
        let (persist, mut context) = runner.ctx.save_context();
        if let Some(ended) = persist.poll_save(&mut context) {
            if ended
                .save
                .as_ref()
                .is_some_and(|save| save.purpose == SaveKind::Base)
            {
                let latency = &mut self.observed.latency;
                latency.note("aof-rename", ended.taken_over_in.0, now.unix_secs());
            }
            self.end_snapshot_for_replicas(now, &ended);
        }
    }

    /// Sends the delayed replies whose changes are safe now, as the configuration asks for.
    pub(super) fn send_delayed_replies(
        &mut self,
        send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize,
    ) {
        let progress = self.persist.progress();
        let (logged, has_trouble) = (progress.released, progress.failure.is_some());
        let released = logged.min(self.replication.released());
        let timeout = u64::from(self.config.replication.replication_timeout_ms);
        let overdue = self.cron.now().minus(Micros::from_millis(timeout));
        let unlogged = self.persist.error_for_unlogged_writes();
        let saved = self.saved_cluster_version();
        let mut delayed_conns = std::mem::take(&mut self.delayed_conns);
        delayed_conns.retain(|id| {
            let Some(conn) = self.clients.get_mut(*id) else {
                return false;
            };
            if self.replication.waits_for_acks()
                && conn
                    .delayed
                    .time_out(overdue, logged, released, TOO_FEW_REPLICAS)
            {
                self.observed.stats.ack_timeouts += 1;
            }
            if let Some(error) = &unlogged {
                conn.delayed.refuse_unlogged(logged, error.as_bytes());
            }
            let ready = conn.delayed.release(released, has_trouble, saved);
            let is_over = conn.delayed.is_empty();
            let flags = conn.session.flags;
            self.clients.update_memory(*id);
            if flags.intersects(SessionFlags::CLOSE_ASAP) {
                return false;
            }
            if !ready.is_empty() {
                self.send_replies(*id, ready, send);
            }
            if is_over && flags.intersects(SessionFlags::CLOSE_AFTER_REPLY) {
                self.clients.to_close.push(*id);
            }
            !is_over
        });
        self.delayed_conns = delayed_conns;
    }

    /// Whether replies of this turn may have to wait: for the log, for replicas, or for `nodes.conf`.
    #[inline]
    pub(super) fn may_delay_replies(&self) -> bool {
        !self.delayed_conns.is_empty()
            || self.persist.progress().released < self.propagation.last_record_end()
            || (self.replication.waits_for_acks()
                && self.replication.released() < self.propagation.last_record_end())
            || !self.is_cluster_settled()
    }

    /// The offset that the log and replicas must reach before this connection's replies may be sent, or
    /// `None` if they may be sent now. It is 0 for those that wait for something else.
    pub(super) fn delay_until(&self, id: ConnId) -> Option<u64> {
        let conn = self.clients.get(id)?;
        let until = match conn.session.flags.intersects(SessionFlags::REPLICA) {
            true => None,
            false => self.required_offset(conn),
        };
        // Replies keep their order: after a delayed reply the next ones are delayed too.
        let must_wait =
            !conn.delayed.is_empty() || conn.delayed.awaits_cluster(self.saved_cluster_version());
        until.or_else(|| must_wait.then_some(0))
    }

    /// The offset up to which changes must be safe that this turn's replies may show.
    fn required_offset(&self, conn: &Conn) -> Option<u64> {
        let end = self.propagation.last_record_end();
        let is_answered = self.persist.has_log_given_up() && !conn.delayed.has_new_write_replies();
        let last_write = match is_answered {
            // The client knows that its last write is not in the log.
            true => 0,
            false => conn.session.last_write_offset,
        };
        let until = self.persist.delays_until(end, last_write);
        // Changes that no replica has are lost if this server fails now. So replies that show data wait. Replies
        // without data do not: a new replica's handshake would wait for that replica itself.
        let is_alone = self.replication.waits_for_acks()
            && self.replication.released() < end
            && !conn.delayed.is_unrelated(conn.output.len());
        until.max(is_alone.then_some(end))
    }

    /// Delays this turn's replies of a connection until its changes are safe up to offset `until`.
    pub(super) fn delay_replies(&mut self, id: ConnId, until: u64) {
        let now = self.cron.now();
        if let Some(conn) = self.clients.get_mut(id) {
            let replies = std::mem::take(&mut conn.output);
            if conn.delayed.is_empty() {
                self.delayed_conns.push(id);
            }
            let own = conn.session.last_write_offset;
            conn.delayed.push(now, until, own, replies);
            self.clients.update_memory(id);
            self.observed.late.sample(id, RequestTimes::default());
        }
    }

    /// Whether this connection has delayed replies, which must be sent before it is closed.
    pub(super) fn is_close_delayed(&self, id: ConnId) -> bool {
        let conn = self.clients.get(id);
        conn.is_some_and(|conn| {
            !conn.delayed.is_empty() || (!conn.output.is_empty() && self.delay_until(id).is_some())
        })
    }

    /// Ends the process after a signal. Waits first until the replicas have all changes, and until periodic work
    /// goes on if DEBUG PAUSE-CRON has stopped it. If the log has no base yet, waits for that too: systemd, which
    /// sends the signal, cannot see a refusal.
    pub(super) fn shut_down_by_signal(&mut self, now: Now, options: ShutdownOptions) {
        let progress = self.persist.progress();
        let is_first_base = progress.needs_base && progress.failure.is_none();
        if is_first_base && !options.force && self.persist.load.is_none() {
            let line = "Writing initial AOF. The server stops when the log is complete, or at once after \
                        SHUTDOWN FORCE.";
            self.host.log(log_event::STOP_WAITS, line);
            self.persist.shutdown_after_rewrite = Some(options);
            return;
        }
        if self.cron.paused && self.replication.pending_shutdown.is_none() {
            self.as_internal(now, |runner| {
                roles::schedule_shutdown(&mut runner.ctx, options, Micros(0));
            });
            return;
        }
        if !self.as_internal(now, |runner| {
            roles::defer_shutdown(&mut runner.ctx, options)
        }) {
            self.shut_down_now(now, options);
        }
    }

    /// Saves the dataset if needed, and ends the process after this turn.
    pub(super) fn shut_down_now(&mut self, now: Now, options: ShutdownOptions) {
        let mut unused = ReplyBuf::new();
        let mut runner = self.runner_for(now, INTERNAL, &mut unused);
        if runner.prepare_shutdown(options).is_ok() {
            self.shutdown = Shutdown::Requested(options);
        } else {
            let line =
                "Errors trying to shut down the server. Check the logs for more information.";
            self.host.log(log_event::STOP_REFUSED, line);
        }
    }
}

impl CommandRunner<'_> {
    /// Starts a child that writes a snapshot, or a new base for the append-only log.
    ///
    /// # Errors
    /// Why that was not possible; it was logged.
    pub(super) fn start_save(&mut self, purpose: SaveKind) -> Result<(), String> {
        self.ctx.flush_propagation();
        let (persist, mut context) = self.ctx.save_context();
        let started = persist.start(purpose, &mut context);
        // The file may be loaded without the changes before it: the next change must name its database.
        self.ctx.propagation.force_select();
        if started.is_ok() {
            self.report_fork();
        }
        started
    }

    /// Tells the latency monitor how long the fork for the save that has just begun has blocked the process.
    pub(super) fn report_fork(&mut self) {
        let begun = self.ctx.persist.running_save();
        if begun.is_none_or(RunningSave::is_in_slices) {
            return;
        }
        let (micros, now) = (self.ctx.persist.last_fork_us, self.ctx.now.unix_secs());
        self.ctx.observed.latency.note("fork", micros, now);
    }

    /// Runs BGSAVE or BGREWRITEAOF, and replies.
    pub(super) fn begin_background(&mut self, what: BackgroundSave) {
        let is_executing = self.ctx.session().flags.intersects(SessionFlags::EXECUTING);
        let under_way = self.ctx.persist.running_save().map(|save| save.purpose());
        let persist = &mut self.ctx.persist;
        let answer = match (what, under_way) {
            (BackgroundSave::Save | BackgroundSave::ScheduledSave, Some(SaveKind::Snapshot)) => {
                Err(CmdError::fixed("ERR Background save already in progress"))
            }
            (BackgroundSave::Save, Some(_)) if !is_executing => Err(CmdError::fixed(
                "ERR Another child process is active (AOF?): can't BGSAVE right now. Use BGSAVE \
                 SCHEDULE in order to schedule a BGSAVE whenever possible.",
            )),
            (BackgroundSave::LogRewrite, Some(SaveKind::Base)) => Err(CmdError::fixed(
                "ERR Background append only file rewriting already in progress",
            )),
            (BackgroundSave::LogRewrite, _) if is_executing || under_way.is_some() => {
                persist.rewrite_scheduled = true;
                Ok("Background append only file rewriting scheduled")
            }
            (BackgroundSave::LogRewrite, _) => match self.start_save(SaveKind::Base) {
                Ok(()) => Ok("Background append only file rewriting started"),
                Err(_) => Err(CmdError::fixed(
                    "ERR Can't execute an AOF background rewriting. Please check the server logs \
                     for more information.",
                )),
            },
            _ if is_executing || under_way.is_some() => {
                persist.snapshot_scheduled = true;
                Ok("Background saving scheduled")
            }
            _ => match self.start_save(SaveKind::Snapshot) {
                Ok(()) => Ok("Background saving started"),
                Err(why) => Err(CmdError::text(format!(
                    "ERR Can't save in background: {why}"
                ))),
            },
        };
        match answer {
            Ok(line) => self.ctx.reply.simple(line),
            Err(error) => self.reply_with_error(&error),
        }
    }

    /// Runs CONFIG SET appendonly, and replies. If the log cannot be switched, undoes all `changes` of that
    /// command.
    pub(super) fn switch_log(&mut self, changes: Changes) {
        let session = self.ctx.session();
        if session.flags.intersects(SessionFlags::EXECUTING) {
            // A log must not begin inside a transaction: switch at the end of the turn.
            self.ctx.persist.switch_scheduled = true;
            if self.ctx.config.persistence.appendonly && !self.ctx.persist.keeps_log() {
                let line = "AOF was enabled during a transaction. An AOF background was scheduled to start \
                            when possible.";
                self.ctx.host.log(log_event::REWRITE_SCHEDULED, line);
            }
            self.ctx.reply.ok();
            return;
        }
        match self.try_switch() {
            Ok(()) => self.ctx.reply.ok(),
            Err(why) => {
                let on = self.ctx.config.persistence.appendonly;
                let has_new_password = changes.contains("requirepass");
                changes.revert(self.ctx.config);
                if has_new_password {
                    self.ctx.apply_requirepass();
                }
                if let Err(refusal) = self.ctx.host.reconfigure(self.ctx.config) {
                    let line = format!("Cannot restore the old configuration: {refusal}");
                    self.ctx.host.log(log_event::CONFIG_RESTORE_FAILED, &line);
                }
                self.ctx.persist.apply(self.ctx.config);
                let word = if on { "on" } else { "off" };
                let text = format!(
                    "ERR CONFIG SET failed (possibly related to argument 'appendonly') - Unable to \
                     turn {word} AOF: {why}"
                );
                self.reply_with_error(&CmdError::text(text));
            }
        }
    }

    /// Begins a new log after a full resync: the old one belongs to the dataset that was replaced.
    pub(super) fn restart_log(&mut self) {
        if !self.ctx.persist.keeps_log() {
            return;
        }
        let end = self.ctx.propagation.end_offset();
        let (persist, mut context) = self.ctx.save_context();
        persist.kill_rewrite(&mut context);
        if let Err(error) = persist.switch(context.now, end, context.config) {
            let line = format!("Can't begin a new AOF after a full resync: {error}");
            context.host.log(log_event::AOF_SWITCH_FAILED, &line);
        }
        persist.rewrite_scheduled = true;
    }

    /// Begins or ends the log, as `appendonly` says.
    ///
    /// # Errors
    /// Why that is not possible.
    fn try_switch(&mut self) -> Result<(), String> {
        let is_on = self.ctx.config.persistence.appendonly;
        if is_on == self.ctx.persist.keeps_log() {
            return Ok(());
        }
        if self.ctx.persist.load.is_some() {
            return Err("the dataset is being loaded".to_owned());
        }
        self.ctx.flush_propagation();
        // A rewrite that is running would become the base of the old log.
        let (persist, mut context) = self.ctx.save_context();
        persist.kill_rewrite(&mut context);
        let (now, end) = (self.ctx.now, self.ctx.propagation.end_offset());
        match self.ctx.persist.switch(now, end, self.ctx.config) {
            Ok(None) => {}
            Ok(Some(lost)) => {
                let line = format!(
                    "The AOF was turned off, but its last changes could not be written: {lost}"
                );
                self.ctx.host.log(log_event::AOF_CHANGES_LOST, &line);
            }
            Err(error) => {
                let word = if is_on { "on" } else { "off" };
                let line = format!("Can't turn the AOF {word}: {error}");
                self.ctx.host.log(log_event::AOF_SWITCH_FAILED, &line);
                return Err(error.to_string());
            }
        }
        self.ctx.update_recording();
        self.ctx.propagation.force_select();
        if !is_on {
            return Ok(());
        }
        if self.ctx.persist.running_save().is_some() {
            let line = "AOF was enabled but there is already another background operation. An AOF \
                        background was scheduled to start when possible.";
            self.ctx.host.log(log_event::REWRITE_SCHEDULED, line);
            self.ctx.persist.rewrite_scheduled = true;
            return Ok(());
        }
        self.start_save(SaveKind::Base).inspect_err(|_| {
            // A log without a base cannot be loaded: turn it off again.
            self.ctx.config.persistence.appendonly = false;
            if let Err(error) = self.ctx.persist.switch(now, end, self.ctx.config) {
                let line = format!("Can't turn the AOF off again: {error}");
                self.ctx.host.log(log_event::AOF_SWITCH_FAILED, &line);
            }
            self.ctx.update_recording();
            self.ctx.config.persistence.appendonly = true;
        })
    }

    /// Switches the log at the end of a turn, after a transaction asked for it.
    pub(super) fn run_scheduled_log_switch(&mut self) {
        self.ctx.persist.switch_scheduled = false;
        if self.try_switch().is_err() {
            let on = self.ctx.config.persistence.appendonly;
            self.ctx.config.persistence.appendonly = !on;
        }
    }

    /// Saves the dataset if needed and closes the log, before the process ends.
    ///
    /// # Errors
    /// If changes would be lost. The reason was logged, and the server continues.
    pub(super) fn prepare_shutdown(&mut self, options: ShutdownOptions) -> Result<(), ()> {
        let log = |runner: &mut Self, event, line: &str| runner.ctx.host.log(event, line);
        log(
            self,
            log_event::STOP_REQUESTED.at(LogLevel::Notice),
            "User requested shutdown...",
        );
        if options.safe && !options.force && self.serves_slots() {
            let line = "This node serves hash slots, and no replica has taken over. Without it, the cluster may fail, so \
                        the server goes on. SHUTDOWN FORCE ends it.";
            log(self, log_event::STOP_REFUSED, line);
            return Err(());
        }
        if self.ctx.persist.load.is_none() {
            let progress = self.ctx.persist.progress();
            if progress.needs_base {
                if !options.force {
                    log(
                        self,
                        log_event::STOP_REFUSED,
                        "Writing initial AOF, can't exit.",
                    );
                    return Err(());
                }
                log(
                    self,
                    log_event::STOP_FORCED,
                    "Writing initial AOF. Exit anyway.",
                );
            }
            self.save_before_shutdown(options)?;
            self.close_log(options)?;
        }
        let line = "Redis is now ready to exit, bye bye...";
        log(self, log_event::STOPPED, line);
        Ok(())
    }

    /// Whether hash slots of a cluster depend on this server.
    fn serves_slots(&self) -> bool {
        let view = self.ctx.cluster.as_ref().map(|bus| bus.present_view());
        view.is_some_and(|view| view.me().primary.is_none() && !view.slots_of_me().is_empty())
    }

    /// Ends the save in the background, if there is one: the process ends soon, and saves what there is by then.
    pub(super) fn cancel_running_save(&mut self) {
        let (persist, mut context) = self.ctx.save_context();
        if let Some(under_way) = persist.running_save() {
            let line = match under_way.purpose() {
                _ if under_way.is_in_slices() => "A save is running in slices. Cancelling it!",
                SaveKind::Snapshot => "There is a child saving an .rdb. Killing it!",
                SaveKind::Base => "There is a child rewriting the AOF. Killing it!",
            };
            context
                .host
                .log(log_event::SAVE_KILLED.at(LogLevel::Warning), line);
            persist.cancel_save(&mut context);
        }
    }

    fn save_before_shutdown(&mut self, options: ShutdownOptions) -> Result<(), ()> {
        self.cancel_running_save();
        let (persist, mut context) = self.ctx.save_context();
        if !persist.saves_at_end(options, context.config) {
            return Ok(());
        }
        let line = "Saving the final RDB snapshot before exiting.";
        context.host.log(log_event::SAVE_STARTED, line);
        if persist.save_blocking(&mut context).is_ok() {
            return Ok(());
        }
        let (line, done) = match options.force {
            true => ("Error trying to save the DB, exiting anyway.", Ok(())),
            false => ("Error trying to save the DB, can't exit.", Err(())),
        };
        context.host.log(log_event::SAVE_FAILED, line);
        done
    }

    fn close_log(&mut self, options: ShutdownOptions) -> Result<(), ()> {
        if !self.ctx.persist.keeps_log() {
            return Ok(());
        }
        self.ctx.flush_propagation();
        let line = "Calling fsync() on the AOF file.";
        self.ctx.host.log(log_event::AOF_CLOSING, line);
        let Err(error) = self.ctx.persist.close(self.ctx.now) else {
            if let Some(position) = self.ctx.replication.position()
                && !self.ctx.propagation.has_diverged()
                && let Err(error) = self
                    .ctx
                    .persist
                    .write_log_position(position, self.ctx.config)
            {
                let line = format!(
                    "The next start needs a full resync, because the replication offset can't be saved: {error}"
                );
                self.ctx.host.log(log_event::AOF_CLOSE_FAILED, &line);
            }
            return Ok(());
        };
        let line = format!("The AOF can't be closed: {error}");
        self.ctx.host.log(log_event::AOF_CLOSE_FAILED, &line);
        if options.force { Ok(()) } else { Err(()) }
    }
}
