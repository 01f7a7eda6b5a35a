//! Writes `nodes.conf`, and holds back the messages and views that depend on unsaved state.
//!
//! Shape: another thread writes the file, and this node goes on meanwhile. Changes during a write go into the next
//! version. Each message, and each view for the server, waits for the version that contains all earlier changes.
//! Replies to clients wait, too: the server compares `ClusterBus::next_version` and `ClusterBus::saved_version`.
//! Invariant: no message and no view depends on something that a restart would forget. The exception is what other
//! nodes announce about themselves, because they repeat it.

use crate::describe;
use crate::held::FileProgress;
use crate::ownership::Ownership;
use crate::state::NodeState;
use crate::view::ClusterView;
use dovetail_base::Micros;
use dovetail_seam::host::HostError;
use dovetail_seam::log_event;
use std::rc::Rc;

/// The time between two attempts after the file could not be written.
const RETRY_PAUSE: Micros = Micros::from_secs(1);
/// How long saving may be delayed for facts that other nodes announce about themselves. Without this delay, a node
/// of a new cluster would write `nodes.conf` once for each other node. After a crash, the nodes announce the facts
/// again.
pub(crate) const ANNOUNCED_SAVE_PAUSE: Micros = Micros::from_secs(1);

/// A version of `nodes.conf` that is being written.
#[derive(Debug)]
struct RunningSave {
    /// The text being written, without the fields that a restart does not need, such as PING times.
    lasting: String,
    last_vote_epoch: u64,
    /// The view that the server may see as soon as this version is on disk.
    view: Option<Rc<ClusterView>>,
}

/// The state of saving `nodes.conf`, and the views that wait for a save.
#[derive(Debug, Default)]
pub(crate) struct Saves {
    /// The last saved text, without the fields that a restart does not need; empty if saving has failed.
    lasting: String,
    /// The epoch of the last vote that is saved in `nodes.conf`.
    saved_vote_epoch: u64,
    /// The number of the latest version of `nodes.conf` whose save has begun.
    begun: u64,
    /// The number of the latest version on disk.
    done: u64,
    running: Option<RunningSave>,
    error: Option<HostError>,
    retry_at: Micros,
    /// The deadline for saving the facts that other nodes have announced about themselves.
    save_announced_at: Option<Micros>,
    /// Whether the process must exit, because `nodes.conf` cannot be written.
    is_finished: bool,
    /// The view that the server sees.
    view: Rc<ClusterView>,
    /// A newer view that the server must not see until `nodes.conf` is saved.
    pending_view: Option<Rc<ClusterView>>,
}

impl Saves {
    /// Creates the initial state. `saved_vote_epoch` is the `lastVoteEpoch` in `nodes.conf`.
    pub(crate) fn after_vote(saved_vote_epoch: u64) -> Self {
        Self {
            saved_vote_epoch,
            ..Self::default()
        }
    }

    pub(crate) const fn upcoming_version(&self) -> u64 {
        self.begun + 1
    }

    pub(crate) const fn version_on_disk(&self, state: &NodeState) -> u64 {
        if self.has_everything(state) {
            u64::MAX
        } else {
            self.done
        }
    }

    /// Whether nothing has to wait for a save: `nodes.conf` is up to date, or saving has failed.
    pub(crate) const fn has_everything(&self, state: &NodeState) -> bool {
        self.error.is_some() || (!state.is_unsaved && self.running.is_none())
    }

    #[cfg(test)]
    pub(crate) fn last_written(&self) -> &str {
        &self.lasting
    }

    /// Whether a save can begin now: none is running, and the last one has not failed.
    pub(crate) const fn is_idle(&self) -> bool {
        self.running.is_none() && self.error.is_none()
    }

    /// Whether the process must exit, because `nodes.conf` cannot be written.
    pub(crate) fn must_end(&self) -> bool {
        self.is_finished
    }

    /// The save error because of which the process must exit; `None` while it may run.
    pub(crate) fn fatal_error(&self) -> Option<&HostError> {
        self.error.as_ref().filter(|_| self.is_finished)
    }

    /// Schedules a save after a pause, because another node has announced new facts about itself.
    pub(crate) fn save_soon(&mut self, state: &NodeState) {
        let due = state.time().plus(ANNOUNCED_SAVE_PAUSE);
        self.save_announced_at.get_or_insert(due);
    }

    /// Writes `nodes.conf` and waits until it is on disk. Returns whether the file contains the current state.
    pub(crate) fn save(&mut self, state: &mut NodeState, ownership: &Ownership) -> bool {
        let running = self.running.take();
        if running.is_some() {
            // The running save changes the file, so the text of the last finished save is no longer valid.
            self.lasting.clear();
        }
        if let Some((text, mut save)) = self.take_version(state, ownership) {
            save.view = save.view.or(running.and_then(|running| running.view));
            let result = state.host.save(&text);
            self.end_save(state, save, result);
        }
        !state.is_unsaved
    }

    /// Like [`Self::save`], but writes the file even if it seems up to date.
    pub(crate) fn save_again(&mut self, state: &mut NodeState, ownership: &Ownership) -> bool {
        self.lasting.clear();
        self.save(state, ownership)
    }

    /// Saves `nodes.conf` a last time before the process exits, and sends the messages that waited for the save.
    pub(crate) fn save_last(&mut self, state: &mut NodeState, ownership: &Ownership) {
        if self.error.is_none() {
            self.save_again(state, ownership);
        }
        self.release_messages(state);
    }

    /// Builds the next version of `nodes.conf`. `None` if nothing that a restart needs has changed.
    fn take_version(
        &mut self,
        state: &mut NodeState,
        ownership: &Ownership,
    ) -> Option<(String, RunningSave)> {
        state.is_unsaved = false;
        self.save_announced_at = None;

        let record = describe::make_record(state, ownership);
        let lasting = record.lasting_text();
        if lasting == self.lasting {
            // The text is unchanged, as when other nodes only confirm a change. Skip the write, which costs two
            // syncs.
            return None;
        }

        self.begun += 1;
        let save = RunningSave {
            lasting,
            last_vote_epoch: state.last_vote_epoch,
            view: self.pending_view.take(),
        };
        Some((record.write(), save))
    }

    /// Processes the result of the background save, if it has finished.
    pub(crate) fn take_finished_save(&mut self, state: &mut NodeState) {
        let Some(result) = state.host.finished_save() else {
            return;
        };
        match (self.running.take(), result) {
            (Some(save), result) => self.end_save(state, save, result),
            (None, Err(why)) => self.on_save_failed(state, why),
            (None, Ok(())) => {}
        }
    }

    /// Ends the iteration: begins to write `nodes.conf` if it is outdated, and releases the messages and the view that do
    /// not wait for it. `has_news`: the view may have changed.
    pub(crate) fn end_iteration(
        &mut self,
        state: &mut NodeState,
        ownership: &Ownership,
        has_news: bool,
    ) {
        state.is_unsaved |= self
            .save_announced_at
            .is_some_and(|due| due <= state.time());

        if has_news {
            self.pending_view = Some(Rc::new(describe::make_view(state, ownership)));
        }
        // Give the server the new view of the cluster now if possible: once the next save starts, the view must wait
        // for it.
        self.show_newest_view(state, has_news);

        let may_try =
            self.error.is_none() || state.time() >= self.retry_at || state.held.has_votes();
        if state.is_unsaved
            && self.running.is_none()
            && may_try
            && let Some((text, save)) = self.take_version(state, ownership)
        {
            match state.host.start_save(&text) {
                Some(result) => self.end_save(state, save, result),
                None => self.running = Some(save),
            }
        }

        self.show_newest_view(state, has_news);
        self.release_messages(state);
    }

    fn end_save(
        &mut self,
        state: &mut NodeState,
        save: RunningSave,
        result: Result<(), HostError>,
    ) {
        match result {
            Ok(()) => {
                self.lasting = save.lasting;
                self.saved_vote_epoch = save.last_vote_epoch;
                self.done = self.begun;
                self.error = None;
            }
            Err(why) => self.on_save_failed(state, why),
        }
        if let Some(view) = save.view.filter(|_| !self.is_finished) {
            self.show_view(view);
        }
    }

    /// Logs a failed write of `nodes.conf`, schedules the next attempt, and takes back the votes that it would
    /// have recorded.
    fn on_save_failed(&mut self, state: &mut NodeState, why: HostError) {
        self.lasting.clear();
        state.is_unsaved = true;
        self.retry_at = state.time().plus(RETRY_PAUSE);

        let consequence = if state.settings.ends_without_file {
            "This node ends, because after a restart it could vote twice"
        } else {
            "It goes on, but does not vote until the file can be written"
        };
        if self.error.as_ref() != Some(&why) {
            let line = format!("Cannot write the cluster configuration file: {why}. {consequence}");
            state.host.log(log_event::CLUSTER_FILE_FAILED, &line);
        }
        self.error = Some(why);
        self.is_finished |= state.settings.ends_without_file;

        if state.held.drop_votes() {
            state.failover.cancel_election();
        }
        // Roll back to the last saved vote. Later votes were never sent, so this node may still vote in their
        // epochs.
        state.last_vote_epoch = self.saved_vote_epoch;
    }

    fn release_messages(&mut self, state: &mut NodeState) {
        if self.is_finished {
            return;
        }
        // Release all messages if nothing is left to save: a change that leaves the text as it was never gets a new
        // version.
        let is_complete = !state.is_unsaved && self.running.is_none();
        let file = FileProgress {
            needed: self.begun + u64::from(state.is_unsaved),
            done: if is_complete { u64::MAX } else { self.done },
            has_failed: self.error.is_some(),
        };
        state.send_saved(file);
    }

    /// The view of the cluster with which the server currently answers commands.
    #[inline]
    pub(crate) fn shown_view(&self) -> &Rc<ClusterView> {
        &self.view
    }

    /// The newest view of the cluster, even if it is still held back from the server until `nodes.conf` is saved.
    pub(crate) fn latest_view(&self) -> &Rc<ClusterView> {
        let running = self.running.as_ref().and_then(|save| save.view.as_ref());
        self.pending_view.as_ref().or(running).unwrap_or(&self.view)
    }

    /// Gives the server this view, if it differs from the one that the server has.
    pub(crate) fn show_view(&mut self, view: Rc<ClusterView>) {
        if self.view != view {
            self.view = view;
        }
    }

    /// Gives the pending view to the server if `nodes.conf` has all the state in it. A view in which this node only
    /// loses slots or the primary role need not wait: after a restart, the other nodes would report that loss again.
    fn show_newest_view(&mut self, state: &mut NodeState, is_new: bool) {
        let Some(view) = self.pending_view.take() else {
            return;
        };

        let is_safe =
            self.has_everything(state) || (is_new && view.allows_no_more_than(&self.view));
        let shown = if is_safe {
            Some(view)
        } else {
            // Show the lost slots at once, and keep the rest pending.
            let reduced = is_new.then(|| self.view.without_lost_slots(&view));
            self.pending_view = Some(view);
            reduced.flatten().map(Rc::new)
        };

        if let Some(shown) = shown {
            if let Some(running) = &mut self.running {
                // Discard the older view that waits for the running save: it would give lost slots back to this node.
                running.view = None;
            }
            self.show_view(shown);
        }
    }
}
