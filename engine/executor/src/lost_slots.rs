//! What happens when this node does not serve hash slots any more: its clients go to the new owner, and the keys are
//! deleted.

use super::slot_migration::TICK;
use super::{CommandRunner, Engine, NEVER};
use dovetail_base::hash_slot::slot_of;
use dovetail_base::{DbIndex, Micros, Now};
use dovetail_cluster::{ClusterView, SLOTS, SlotChange, SlotSet};
use dovetail_context::command::ctx::BlockedOn;
use dovetail_context::command::modes::unsubscribe;
use dovetail_context::command::{CmdError, CommandId};
use dovetail_context::conn::SessionFlags;
use dovetail_context::pubsub::Topic;
use dovetail_resp::Args;
use dovetail_seam::log_event;

/// Keys that are deleted in a turn.
const KEYS_PER_TURN: usize = 256;

impl Engine {
    /// Follows a view in which other nodes may have slots of this one, or in which the cluster works no more. `before`: the
    /// former view, if the node has followed one since its start.
    pub(super) fn leave_slots(
        &mut self,
        now: Now,
        before: Option<&ClusterView>,
        view: &ClusterView,
    ) {
        if self.pubsub.count(Topic::Shard) > 0 {
            self.end_shard_subscriptions(now);
        }
        self.fail_overtaken_imports(now, view);
        self.release_copies(now, view);
        let lost_by = |slots: fn(&ClusterView) -> &SlotSet| {
            before.map_or_else(SlotSet::default, |it| slots(it).without(slots(view)))
        };
        let former = before.map(|before| before.me().primary);
        // A former primary has the keys still, but does not serve them.
        let is_unserved = !lost_by(ClusterView::slots_of_me).is_empty();
        if former == Some(None) && (is_unserved || !view.is_ok) {
            self.redirect_blocked_clients(now);
        }
        let is_primary = view.me().primary.is_none();
        if is_primary || former == Some(view.me().primary) {
            let lost = lost_by(ClusterView::slots_of_shard);
            let lost = lost.iter().filter(|slot| view.owner(*slot).is_some());
            self.migrations.emptying.extend(lost);
        }
        let was_replica = former.is_some_and(|primary| primary.is_some());
        self.empty_returning_slots(now, was_replica, view);
        if is_primary && former != Some(None) {
            self.note_copies(now, view, before.is_none());
        }
        self.hide_arriving_keys(now);
        if is_primary && former != Some(None) {
            self.keep_foreign_keys(view);
        }
    }

    /// Slots whose keys were to be deleted, and that this node gets again: deletes these keys now, before others arrive. A
    /// replica has got the deletions from its primary, also if it has just replaced it.
    fn empty_returning_slots(&mut self, now: Now, was_replica: bool, view: &ClusterView) {
        let waiting = self.migrations.emptying.iter();
        let returning = |slot: &u16| view.has_copy_of(*slot) || view.importing.contains_key(slot);
        let returning: Vec<u16> = waiting.filter(returning).collect();
        if returning.is_empty() {
            return;
        }
        let has_deletions = was_replica || view.me().primary.is_some();
        for slot in returning {
            if has_deletions {
                self.migrations.emptying.remove(slot);
            } else {
                self.empty_slot_now(now, slot);
            }
        }
        // The changes of this turn are in the log and in the stream already.
        self.as_internal(now, |runner| runner.ctx.flush_propagation());
        self.hide_arriving_keys(now);
    }

    /// Deletes what is left in a slot that waits for that, because other keys will come.
    pub(super) fn empty_slot_now(&mut self, now: Now, slot: u16) {
        if self.migrations.emptying.remove(slot) && self.has_keys_in(slot) {
            self.as_internal(now, |runner| runner.delete_slot(slot, usize::MAX));
        }
    }

    /// After a start or a promotion, this node may have keys of a move that was interrupted. `nodes.conf` tells which of
    /// them are copies: their owner has sent them as a whole, or has got them so.
    ///
    /// After a start they are deleted, because this node would know if it had taken the slots over. A new primary may not
    /// know yet that the former one had done so: then it has the only copies. It keeps them until the owner shows that it
    /// has the keys.
    fn note_copies(&mut self, now: Now, view: &ClusterView, is_start: bool) {
        self.migrations.copies_since = now.monotonic;
        let Some(bus) = self.cluster.as_deref() else {
            return;
        };
        // The others wait for their deletion already.
        let copied = bus.copied_slots().without(&self.migrations.emptying);
        let copied = copied.iter();
        let copied = copied.filter(|slot| !view.is_mine(*slot) && view.owner(*slot).is_some());
        let copied: SlotSet = copied.filter(|slot| self.has_keys_in(*slot)).collect();
        if copied.is_empty() {
            return;
        }
        let plan = match is_start {
            true => "deletes",
            false => "does not show",
        };
        let line = format!(
            "A move of {} hash slots was interrupted. This node {plan} its copies of their keys, which belong to other \
             nodes",
            copied.len()
        );
        self.host.log(log_event::FOREIGN_KEYS, &line);
        match is_start {
            true => self.migrations.emptying.extend(copied.iter()),
            false => self.migrations.copies.extend(copied.iter()),
        }
    }

    /// Deletes the copies whose owners have claimed the slots since this node has noted them. An owner deletes its keys only
    /// after it has heard that the slots belong to another node, and then it does not claim them any more.
    pub(super) fn delete_needless_copies(&mut self, now: Now) {
        let (migrations, next) = (
            &mut self.migrations,
            &mut self.slot_moves.next_look_at_copies,
        );
        let Some(bus) = self.cluster.as_deref() else {
            return;
        };
        let is_replica = bus.present_view().me().primary.is_some();
        if migrations.copies.is_empty() || is_replica || *next > now.monotonic {
            return;
        }
        *next = now.monotonic.plus(TICK);
        let needless = bus.claimed_since(&migrations.copies, migrations.copies_since);
        if needless.is_empty() {
            return;
        }
        migrations.copies = migrations.copies.without(&needless);
        migrations.emptying.extend(needless.iter());
        self.hide_arriving_keys(now);
    }

    /// Shows the copies of keys whose slots this node or its primary owns now. Deletes those whose slots arrive by SETSLOT,
    /// because their owner sends the keys.
    fn release_copies(&mut self, now: Now, view: &ClusterView) {
        let copies = self.migrations.copies.iter();
        let own: Vec<u16> = copies.filter(|slot| view.has_copy_of(*slot)).collect();
        let copies = self.migrations.copies.iter();
        let arriving = copies.filter(|slot| view.importing.contains_key(slot));
        let arriving: Vec<u16> = arriving.collect();
        for slot in own.iter().chain(&arriving) {
            self.migrations.copies.remove(*slot);
        }
        self.migrations.emptying.extend(arriving);
        if !own.is_empty() {
            self.hide_arriving_keys(now);
        }
    }

    /// After a start or a promotion, this node may have keys of slots that belong to others. They may exist nowhere else: a
    /// move was interrupted, or the dataset is older than the cluster. So it keeps them, and marks their slots as arriving,
    /// as Redis does. Operators see that in CLUSTER NODES, and `redis-cli --cluster fix` finishes the move.
    fn keep_foreign_keys(&mut self, view: &ClusterView) {
        let migrations = &self.migrations;
        let is_copy = |slot| migrations.emptying.has(slot) || migrations.copies.has(slot);
        let is_kept = |slot: &u16| !is_copy(*slot) && self.has_keys_in(*slot);
        let foreign = (0..SLOTS).filter(|slot| !view.is_mine(*slot) && is_kept(slot));
        let foreign = foreign.filter(|slot| !view.importing.contains_key(slot));
        let foreign: Vec<_> = foreign
            .filter_map(|slot| Some((slot, view.owner(slot)?.id)))
            .collect();
        let Some(bus) = self.cluster.as_deref_mut().filter(|_| !foreign.is_empty()) else {
            return;
        };
        for (slot, owner) in &foreign {
            // The bus knows the owner, from which it has made the view.
            let _ignored = bus.set_slot(*slot, SlotChange::Importing(*owner), true);
        }
        let line = format!(
            "This node has keys in {} hash slots that belong to other nodes. It keeps them, and marks the slots as \
             arriving. redis-cli --cluster fix moves the keys to their owners",
            foreign.len()
        );
        self.host.log(log_event::FOREIGN_KEYS, &line);
    }

    /// Replies to clients that wait for keys which other nodes have now.
    fn redirect_blocked_clients(&mut self, now: Now) {
        for (conn, command, args) in self.blocked.waiting_for_keys() {
            let error = self.as_client(now, conn, |runner| {
                runner.redirection_of_blocked(command, &args.args())
            });
            if let Some(error) = error {
                self.finish_blocked_command(now, conn, Err(error), None);
            }
        }
    }

    /// Ends the subscriptions to shard channels whose slots belong to other nodes, and tells the subscribers.
    fn end_shard_subscriptions(&mut self, now: Now) {
        let Some(bus) = self.cluster.as_deref() else {
            return;
        };
        let view = bus.view();
        let names = self.pubsub.names(Topic::Shard).into_iter();
        let lost = names.filter(|name| !view.has_copy_of(slot_of(name)));
        for name in lost.cloned().collect::<Vec<_>>() {
            for conn in self.pubsub.subscribers(Topic::Shard, &name).to_vec() {
                self.as_client(now, conn, |runner| {
                    unsubscribe(&mut runner.ctx, Topic::Shard, &name);
                    let (_, _, left) = runner.ctx.session().subscription_counts();
                    let reply = &mut runner.ctx.reply;
                    reply.push(3);
                    reply.bulk(b"sunsubscribe");
                    reply.bulk(&name);
                    reply.count(left);
                });
            }
        }
    }

    /// When keys of lost slots must be deleted. After a restart, this node must know that it has lost them.
    pub(super) fn next_deletion(&self) -> Micros {
        match self.migrations.emptying.is_empty()
            || self.copies_other_node()
            // This node may own some of these slots by now.
            || self.next_view() != NEVER
            || self.clients.are_writes_paused()
            || !self.is_cluster_settled()
        {
            true => NEVER,
            false => self.slot_moves.deletions.next(),
        }
    }

    /// Deletes some keys of lost slots, if it is time.
    pub(super) fn delete_lost_keys(&mut self, now: Now) {
        let migrations = &self.migrations;
        let has_foreign_keys = !migrations.emptying.is_empty() || !migrations.copies.is_empty();
        if has_foreign_keys && self.copies_other_node() {
            return self.forget_emptied_slots(now);
        }
        if self.next_deletion() > now.monotonic {
            return;
        }
        let begun = (self.stopwatch)();
        self.delete_some_lost_keys(now);
        let taken = (self.stopwatch)().saturating_sub(begun);
        self.slot_moves.deletions.rest(now, taken);
    }

    /// A replica gets the deletions from its primary. Until the last one, it must know that these keys are only copies: it may
    /// replace the primary before.
    fn forget_emptied_slots(&mut self, now: Now) {
        let is_empty = |slot: &u16| !self.has_keys_in(*slot);
        let emptying = self.migrations.emptying.iter().take_while(is_empty);
        let copies = self.migrations.copies.iter().take_while(is_empty);
        let emptied: SlotSet = emptying.chain(copies).collect();
        if emptied.is_empty() {
            return;
        }
        self.migrations.emptying = self.migrations.emptying.without(&emptied);
        self.migrations.copies = self.migrations.copies.without(&emptied);
        self.hide_arriving_keys(now);
    }

    /// Deletes some keys of slots that belong to other nodes: this node has given them away, or a move to it has failed.
    fn delete_some_lost_keys(&mut self, now: Now) {
        let mut budget = KEYS_PER_TURN;
        for slot in self.migrations.emptying.iter().collect::<Vec<_>>() {
            if self.has_keys_in(slot) {
                let deleted = self.as_internal(now, |runner| runner.delete_slot(slot, budget));
                budget -= deleted;
            }
            if budget == 0 {
                return;
            }
            self.migrations.emptying.remove(slot);
        }
        self.hide_arriving_keys(now);
    }

    /// When CLUSTER FLUSHSLOT must go on.
    pub(super) fn next_slot_flush(&self) -> Micros {
        match self.migrations.flushes.is_empty() || self.clients.are_writes_paused() {
            true => NEVER,
            false => Micros(0),
        }
    }

    /// Removes some keys of a slot that a client empties. Writes to the slot wait, so that it is empty when the client gets
    /// its reply.
    pub(super) fn continue_slot_flush(&mut self, now: Now) {
        if self.next_slot_flush() == NEVER {
            return;
        }
        if self.replication.is_replica() {
            // The clients have got an error when the role changed.
            self.migrations.flushes.clear();
        }
        if let Some(slot) = self.migrations.flushes.front().copied() {
            self.as_internal(now, |runner| runner.delete_slot(slot, KEYS_PER_TURN));
            if !self.has_keys_in(slot) {
                self.migrations.flushes.pop_front();
                let end = self.propagation.last_record_end();
                for conn in self.blocked.waiting_for(&BlockedOn::SlotFlush { slot }) {
                    self.finish_blocked_command(now, conn, Ok(()), Some(end));
                }
            }
        }
        self.hold_slots();
    }

    /// Whether the cluster says that this node is a replica.
    fn copies_other_node(&self) -> bool {
        let me = (self.cluster.as_deref()).and_then(|bus| bus.present_view().nodes.first());
        me.is_some_and(|me| me.primary.is_some())
    }

    /// Whether a hash slot has keys here.
    pub(super) fn has_keys_in(&self, slot: u16) -> bool {
        let mut dbs = self.keyspace.iter().filter(|db| !db.is_empty());
        dbs.any(|db| db.count_in_slot(slot) > 0)
    }
}

impl CommandRunner<'_> {
    /// The error for a client that waits for keys, if this node does not serve them any more. A slot that only begins to
    /// leave is still served.
    fn redirection_of_blocked(&mut self, command: CommandId, args: &Args<'_>) -> Option<CmdError> {
        let flags = self.ctx.session().flags;
        let view = self.ctx.cluster.as_deref()?.view();
        let mut is_here = view.is_ok;
        self.each_key(command, args, &mut |key| {
            is_here &= view.is_mine(slot_of(key))
        });
        match is_here {
            true => None,
            false => {
                let is_asking = flags.intersects(SessionFlags::ASKED);
                self.judge_slots(flags, is_asking, command, args).err()
            }
        }
    }

    /// Deletes up to `most` keys of a slot in all databases. Returns how many there were.
    fn delete_slot(&mut self, slot: u16, most: usize) -> usize {
        let mut deleted = 0;
        for index in 0..self.ctx.keyspace.count() {
            let Ok(index) = u32::try_from(index) else {
                break;
            };
            let keyspace = &mut self.ctx.keyspace;
            deleted += keyspace.remove_in_slot(DbIndex(index), slot, most - deleted);
        }
        self.pass_on_changes();
        deleted
    }
}
