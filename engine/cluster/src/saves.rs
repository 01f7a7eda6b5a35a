//! Writes `nodes.conf`, and holds back what depends on it.
//!
//! Shape: another thread writes the file, and this node goes on meanwhile. What changes until that has ended is in the next
//! version. Each message waits for the version that has everything before it, and so does the view for the server. Replies
//! to clients do the same: the server compares [`ClusterBus::next_version`] and [`ClusterBus::saved_version`].
//! Invariant: no message and no view depends on something that a restart would forget, except for what other nodes say
//! about themselves, and repeat.

use crate::bus::ClusterBus;
use crate::host::BusEvent;
use crate::links::LinkId;
use crate::view::ClusterView;
use dovetail_base::{Micros, Now};
use dovetail_seam::host::HostError;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

/// The time between two attempts after the file could not be written.
const RETRY_PAUSE: Micros = Micros::from_secs(1);

/// A message that waits for the file.
#[derive(Debug)]
struct HeldMessage {
    link: LinkId,
    bytes: Vec<u8>,
    /// A vote, or a request for votes. It never leaves if the file cannot be written.
    is_vote: bool,
    /// The first message on its connection, which says who this node is. All others follow it.
    is_greeting: bool,
    /// The version that it waits for; `None` until the end of its turn.
    version: Option<u64>,
}

/// A version of the file that is being written.
#[derive(Debug)]
struct RunningSave {
    /// What a restart needs of it.
    lasting: String,
    last_vote_epoch: u64,
    /// What the server may see as soon as it is on disk.
    view: Option<Rc<ClusterView>>,
}

/// What the file contains, and what waits for it.
#[derive(Debug, Default)]
pub(crate) struct Saves {
    /// What a restart needs of the version that was written last; empty if that has failed.
    pub(crate) lasting: String,
    /// The epoch of the last vote that is in the file.
    last_vote_epoch: u64,
    /// The number of the latest version.
    begun: u64,
    /// The number of the latest one on disk.
    done: u64,
    running: Option<RunningSave>,
    error: Option<HostError>,
    retry_at: Micros,
    messages: VecDeque<HeldMessage>,
    /// How many bytes they have for each connection.
    held_bytes: BTreeMap<LinkId, usize>,
    /// The connections on which the greeting waits.
    greetings: BTreeSet<LinkId>,
    /// The present view, if the server must not see it yet.
    view: Option<Rc<ClusterView>>,
}

impl Saves {
    /// The state of a node that has just read its file.
    pub(crate) fn after_vote(last_vote_epoch: u64) -> Self {
        Self {
            last_vote_epoch,
            ..Self::default()
        }
    }

    /// Bytes of messages that wait for the file.
    pub(crate) fn held_bytes(&self) -> usize {
        self.held_bytes.values().sum()
    }

    /// Whether there are messages that no turn has judged yet.
    pub(crate) fn has_new_messages(&self) -> bool {
        let last = self.messages.back();
        last.is_some_and(|message| message.version.is_none())
    }

    /// A connection was closed.
    pub(crate) fn forget_link(&mut self, link: LinkId) {
        self.greetings.remove(&link);
        if self.held_bytes.remove(&link).is_some() {
            self.messages.retain(|message| message.link != link);
        }
    }

    /// The next message on this connection says who this node is. No other one overtakes it.
    pub(crate) fn expect_greeting(&mut self, link: LinkId) {
        self.greetings.insert(link);
    }

    /// The newest view, if the server has not seen it.
    pub(crate) fn newest_view(&self) -> Option<&Rc<ClusterView>> {
        let running = self.running.as_ref();
        (self.view.as_ref()).or_else(|| running?.view.as_ref())
    }

    /// Whether the next version cannot begin now.
    pub(crate) const fn is_running_or_failed(&self) -> bool {
        self.running.is_some() || self.error.is_some()
    }

    pub(crate) const fn error(&self) -> Option<&HostError> {
        self.error.as_ref()
    }
}

/// What the server asks.
impl ClusterBus {
    /// The version of the file with all changes until now, and those of the rest of this turn.
    #[must_use]
    pub const fn next_version(&self) -> u64 {
        self.saves.begun + 1
    }

    /// The latest version that is on disk. `u64::MAX` if nothing waits for the file.
    #[must_use]
    pub const fn saved_version(&self) -> u64 {
        match self.is_settled() {
            true => u64::MAX,
            false => self.saves.done,
        }
    }

    /// Whether nothing waits for the file: it has everything, or this node goes on although it cannot be written.
    #[must_use]
    pub const fn is_settled(&self) -> bool {
        self.saves.error.is_some() || (!self.is_unsaved && self.saves.running.is_none())
    }

    /// The process ends after this turn. Waits until the file has everything, so that the last replies can leave, and another
    /// server can start with it.
    pub fn finish(&mut self, now: Now) {
        self.now = now;
        if self.saves.error.is_none() {
            self.saves.lasting.clear();
            self.save();
        }
        self.release_messages();
    }
}

/// Versions.
impl ClusterBus {
    /// Writes the file and waits until it is on disk. Returns whether it contains the present state.
    pub(crate) fn save(&mut self) -> bool {
        let running = self.saves.running.take();
        if running.is_some() {
            // The file will have that version, whatever it has now.
            self.saves.lasting.clear();
        }
        if let Some((text, mut save)) = self.take_version() {
            save.view = save.view.or(running.and_then(|running| running.view));
            let result = self.host.save(&text);
            self.end_save(save, result);
        }
        !self.is_unsaved
    }

    /// The next version of the file. `None` if a restart would not miss anything.
    fn take_version(&mut self) -> Option<(String, RunningSave)> {
        (self.is_unsaved, self.save_announced_at) = (false, None);
        let record = self.record();
        let lasting = record.lasting_text();
        if lasting == self.saves.lasting {
            // Several reasons to save can mean the same change, as when others confirm it. Each write costs two syncs.
            return None;
        }
        self.saves.begun += 1;
        let save = RunningSave {
            lasting,
            last_vote_epoch: self.last_vote_epoch,
            view: self.saves.view.take(),
        };
        Some((record.write(), save))
    }

    /// Notes the end of a save.
    pub(crate) fn take_finished_save(&mut self) {
        let Some(result) = self.host.finished_save() else {
            return;
        };
        match (self.saves.running.take(), result) {
            (Some(save), result) => self.end_save(save, result),
            (None, Err(why)) => self.on_save_failed(why),
            (None, Ok(())) => {}
        }
    }

    /// Ends the turn: begins to write the file if it lacks something, and lets go what does not wait for it. `has_news`: the
    /// view may have changed.
    pub(crate) fn end_turn_of_saves(&mut self, has_news: bool) {
        if has_news {
            self.saves.view = Some(Rc::new(self.make_view()));
        }
        // Before the next version takes the view along.
        self.show_newest_view(has_news);
        let is_vote = |message: &HeldMessage| message.is_vote;
        let may_try = self.saves.error.is_none()
            || self.time() >= self.saves.retry_at
            || self.saves.messages.iter().any(is_vote);
        if self.is_unsaved
            && self.saves.running.is_none()
            && may_try
            && let Some((text, save)) = self.take_version()
        {
            match self.host.start_save(&text) {
                Some(result) => self.end_save(save, result),
                None => self.saves.running = Some(save),
            }
        }
        self.show_newest_view(has_news);
        self.release_messages();
    }

    fn end_save(&mut self, save: RunningSave, result: Result<(), HostError>) {
        match result {
            Ok(()) => {
                self.saves.lasting = save.lasting;
                self.saves.last_vote_epoch = save.last_vote_epoch;
                self.saves.done = self.saves.begun;
                self.saves.error = None;
            }
            Err(why) => self.on_save_failed(why),
        }
        if let Some(view) = save.view.filter(|_| !self.is_finished) {
            self.show_view(view);
        }
    }

    fn on_save_failed(&mut self, why: HostError) {
        self.saves.lasting.clear();
        self.is_unsaved = true;
        self.saves.retry_at = self.time().plus(RETRY_PAUSE);
        let follows = match self.settings.ends_without_file {
            true => "This node ends, because after a restart it could vote twice",
            false => "It goes on, but does not vote until the file can be written",
        };
        if self.saves.error.as_ref() != Some(&why) {
            let line = format!("Cannot write the cluster configuration file: {why}. {follows}");
            self.host.log(BusEvent::Save, &line);
        }
        self.saves.error = Some(why);
        self.is_finished |= self.settings.ends_without_file;
        let waiting = self.saves.messages.len();
        let held_bytes = &mut self.saves.held_bytes;
        self.saves.messages.retain(|message| {
            if message.is_vote {
                forget_bytes(held_bytes, message);
            }
            !message.is_vote
        });
        if self.saves.messages.len() < waiting {
            self.election = None;
        }
        // No node has heard of a later vote: this one may still give it.
        self.last_vote_epoch = self.saves.last_vote_epoch;
    }
}

/// Views.
impl ClusterBus {
    /// Shows the present view to the server, if it depends on nothing that the file lacks. A server that shall do less than
    /// before need not wait: after a restart, the other nodes would tell it again.
    fn show_newest_view(&mut self, is_new: bool) {
        let Some(view) = self.saves.view.take() else {
            return;
        };
        if self.is_settled() || (is_new && view.allows_no_more_than(self.present_view())) {
            if let Some(running) = &mut self.saves.running {
                running.view = None;
            }
            self.show_view(view);
            return;
        }
        if is_new && let Some(less) = self.present_view().without_lost_slots(&view) {
            if let Some(running) = &mut self.saves.running {
                // It still has these slots.
                running.view = None;
            }
            self.show_view(Rc::new(less));
        }
        self.saves.view = Some(view);
    }
}

/// Messages.
impl ClusterBus {
    /// Sends a message as soon as the file has everything that it may tell.
    pub(crate) fn send_when_saved(&mut self, link: LinkId, bytes: Vec<u8>, is_vote: bool) {
        let is_first = !self.saves.held_bytes.contains_key(&link);
        self.hold(HeldMessage {
            link,
            bytes,
            is_vote,
            is_greeting: is_first && self.saves.greetings.contains(&link),
            version: None,
        });
    }

    /// Sends a message that tells nothing of this node. It waits for the greeting only.
    pub(crate) fn send_in_order(&mut self, link: LinkId, bytes: &[u8]) {
        if !self.saves.greetings.contains(&link) {
            return self.send_bytes(link, bytes);
        }
        self.hold(HeldMessage {
            link,
            bytes: bytes.to_vec(),
            is_vote: false,
            is_greeting: false,
            version: Some(0),
        });
    }

    fn hold(&mut self, message: HeldMessage) {
        let link = message.link;
        if !self.links.is_open(link) {
            return;
        }
        let held = self.saves.held_bytes.entry(link).or_default();
        *held += message.bytes.len();
        let waiting = *held + self.links.unsent(link);
        self.saves.messages.push_back(message);
        self.limit_unsent(link, waiting);
    }

    fn release_messages(&mut self) {
        if self.saves.messages.is_empty() || self.is_finished {
            return;
        }
        let needed = self.saves.begun + u64::from(self.is_unsaved);
        let (done, goes_on) = (self.saves.done, self.saves.error.is_some());
        // A change may have turned out to be none. Then there is no further version.
        let is_complete = !self.is_unsaved && self.saves.running.is_none();
        let (mut ready, mut waiting) = (Vec::new(), VecDeque::new());
        for mut message in self.saves.messages.drain(..) {
            let version = *message.version.get_or_insert(needed);
            let is_saved = version <= done || is_complete || (goes_on && !message.is_vote);
            if is_saved && message.is_greeting {
                self.saves.greetings.remove(&message.link);
            }
            match is_saved && !self.saves.greetings.contains(&message.link) {
                true => {
                    forget_bytes(&mut self.saves.held_bytes, &message);
                    ready.push(message);
                }
                false => waiting.push_back(message),
            }
        }
        self.saves.messages = waiting;
        for message in ready {
            self.send_bytes(message.link, &message.bytes);
        }
    }
}

/// A message does not wait any more.
fn forget_bytes(held: &mut BTreeMap<LinkId, usize>, message: &HeldMessage) {
    if let Some(bytes) = held.get_mut(&message.link) {
        *bytes -= message.bytes.len();
        if *bytes == 0 {
            held.remove(&message.link);
        }
    }
}
