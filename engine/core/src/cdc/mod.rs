//! Change data capture: keeps a topic equal to the dataset (decision 0054).
//!
//! Shape: the server publishes the *state* of keys, never commands, so publishing a key once more is always harmless. The
//! journal of the keyspace says which keys have changed. Whenever that is not enough, as after a failover, a crash, a flush or an
//! overflow, a *snapshot* compares the topic with the dataset and publishes the differences.
//!
//! | module | what it does |
//! | --- | --- |
//! | `publisher` | one session with the sink: claims slots, and turns changed keys into batches |
//! | `outbox` | holds requests back until a majority has confirmed them, and limits their memory |
//! | `snapshot` | compares the topic with the dataset |
//! | `large` | values that need several records |
//! | `reader` | reads values as elements |
//! | `envelope` | the JSON of the records |
//! | `schema` | their schema, for Kafka Connect |
//! | `status` | INFO, metrics and alerts |
//!
//! Invariants:
//! - Each key in a claimed slot is equal in the topic, or waits in the journal, or waits for a snapshot.
//! - A server publishes a key only while its session has claimed the slot, which fences every other writer, and the
//!   slot is not moving.
//! - In a linearizable shard, a request reaches the sink only after a majority has confirmed a round that began after
//!   the request was made.
//! - A command that does not describe its change to a large collection causes a rewrite of the whole value. It never
//!   causes a wrong one.

mod envelope;
mod large;
mod outbox;
mod publisher;
mod reader;
mod schema;
mod snapshot;
mod status;

pub(crate) use status::{CdcStatus, at_risk, info, lagging, omitting, uncounted_memory};

use crate::NEVER;
use crate::before_sleep::{Due, Trigger};
use crate::cluster::settled_slots;
use crate::server_state::ServerState;
use dovetail_base::Micros;
use dovetail_base::slot_set::{SLOTS, SlotSet};
use dovetail_config::Config;
use dovetail_dataset::keyspace::journal::SharedJournal;
use dovetail_seam::cdc::{ChangeSink, Takeover};
use dovetail_seam::error::SeamError;
use dovetail_seam::log_event::{self, LogLevel};
use publisher::Publisher;
use std::rc::Rc;

/// The time between the failure of a session and the next attempt.
const RETRY: Micros = Micros::from_secs(1);

/// Change data capture, if the server has a sink for it.
#[derive(Debug)]
pub(crate) struct Cdc(Option<Box<Feed>>);

impl Cdc {
    pub(crate) fn new(sink: Option<Box<dyn ChangeSink>>, server: &mut ServerState) -> Self {
        Self(sink.map(|sink| {
            server.stats.cdc_mut().stand_by();
            Box::new(Feed {
                sink,
                state: State::Standby,
                all_slots: (0..SLOTS).collect(),
                familiar_slots: None,
            })
        }))
    }

    /// Follows the role of this server, and publishes for one time slice.
    #[inline]
    pub(crate) fn tick(&mut self, server: &mut ServerState) {
        if let Some(feed) = &mut self.0 {
            feed.tick(server);
        }
    }

    /// When [`Self::tick`] must run next, unless the sink wakes the event loop.
    #[inline]
    pub(crate) fn due(&self, server: &ServerState) -> Due {
        let deadline = match self.0.as_deref().map(|feed| &feed.state) {
            None | Some(State::Standby) => NEVER,
            Some(State::Closed { retry_at }) => *retry_at,
            Some(State::Open(publisher)) => publisher.due(server),
        };
        // The journal also has the writes that are not propagated.
        Due::only_at(deadline).and_after(Trigger::Request, server.stats.cdc().is_on())
    }
}

#[derive(Debug)]
struct Feed {
    sink: Box<dyn ChangeSink>,
    state: State,
    all_slots: SlotSet,
    /// The slots that this server had at its start, or when its last claim succeeded. Empty after it has been a replica. It has
    /// no proof that it still owns these slots, whereas somebody has just given it any others.
    familiar_slots: Option<SlotSet>,
}

#[derive(Debug)]
enum State {
    /// This server has nothing to publish, and keeps no journal.
    Standby,
    /// The last session has failed. The journal goes on, so that short outages keep the reasons and times of changes.
    Closed {
        retry_at: Micros,
    },
    Open(Box<Publisher>),
}

impl Feed {
    #[inline(never)]
    fn tick(&mut self, server: &mut ServerState) {
        let Some(slots) = self
            .slots_to_publish(server)
            .filter(|slots| !slots.is_empty())
        else {
            return self.stand_by(server);
        };
        let journal = journal_of(server);

        let may_open = match &self.state {
            State::Standby => true,
            State::Closed { retry_at } => *retry_at <= server.now.monotonic,
            // A claim can wait forever for a slot that this server has lost meanwhile.
            State::Open(publisher) => publisher.awaits_lost_slots(&slots),
        };
        if may_open {
            let publisher = Publisher::new(self.sink.open(), Rc::clone(&journal));
            self.state = State::Open(Box::new(publisher));
        }

        let takeover = self.takeover(server, &slots);
        if let State::Open(publisher) = &mut self.state {
            match publisher.tick(server, &slots, takeover) {
                Ok(()) if publisher.slots() == &slots => self.familiar_slots = Some(slots),
                Ok(()) => {}
                Err(error) => self.fail(server, &error),
            }
        }

        let publisher = match &self.state {
            State::Open(publisher) => Some(&**publisher),
            _ => None,
        };
        status::update(server, &journal, publisher);
    }

    /// The slots whose keys this server should publish now. `None` unless it is a primary whose data count.
    fn slots_to_publish(&mut self, server: &ServerState) -> Option<SlotSet> {
        let replication = &server.replication;
        if replication.is_replica() {
            self.familiar_slots = Some(SlotSet::default());
            return None;
        }
        // A restarted primary may still get lost data back from its replicas. Until then, it must not delete them in the topic.
        if server.is_loading_any() || replication.may_lack_data() || !outbox::leads(replication) {
            return None;
        }

        let slots = match server.cluster.as_deref().map(|bus| bus.present_view()) {
            None => self.all_slots.clone(),
            Some(view) if view.is_ok => settled_slots(view, &server.migrations),
            // The view may be out of date, so keep the present slots but claim no others.
            Some(view) => match &self.state {
                State::Open(publisher) => {
                    settled_slots(view, &server.migrations).common(publisher.slots())
                }
                _ => return None,
            },
        };
        self.familiar_slots.get_or_insert_with(|| slots.clone());
        Some(slots)
    }

    /// Whether this server has a better right to `slots` than any other that writes them.
    fn takeover(&self, server: &ServerState, slots: &SlotSet) -> Takeover {
        let is_familiar =
            |familiar: &SlotSet| familiar == slots || slots.without(familiar).is_empty();
        if !server.replication.is_linearizable()
            && self.familiar_slots.as_ref().is_some_and(is_familiar)
        {
            Takeover::WhenSilent
        } else {
            Takeover::Now
        }
    }

    fn stand_by(&mut self, server: &mut ServerState) {
        if matches!(self.state, State::Standby) {
            return;
        }
        self.state = State::Standby;
        server.keyspace.stop_journal();
        server.stats.cdc_mut().stand_by();
        let line = "Change data capture has stopped, because this server is no longer the primary of any keys";
        server.host.log(log_event::CDC, line);
    }

    fn fail(&mut self, server: &mut ServerState, error: &SeamError) {
        let retry_at = server.now.monotonic.plus(RETRY);
        self.state = State::Closed { retry_at };
        report_problem(server, &error.to_string());
    }
}

/// The journal of the keyspace, which is started if necessary. It gets half of `cdc-buffer-size`.
fn journal_of(server: &mut ServerState) -> SharedJournal {
    let limit = half_buffer(&server.config);
    let Some(journal) = server.keyspace.journal() else {
        return server.keyspace.start_journal(limit);
    };
    journal.borrow_mut().set_limit(limit);
    Rc::clone(journal)
}

fn half_buffer(config: &Config) -> usize {
    let mut bytes = config.cdc.buffer_size;
    if bytes == dovetail_config::Cdc::DEFAULT_BUFFER_SIZE {
        bytes = config.fit_buffer(bytes);
    }
    usize::try_from(bytes / 2).unwrap_or(usize::MAX)
}

/// Shows `problem` in INFO, and logs it unless it is known already.
fn report_problem(server: &mut ServerState, problem: &str) {
    if server.stats.cdc_mut().set_problem(problem) {
        let line = format!("Change data capture cannot publish, and keeps trying: {problem}");
        server.host.log(log_event::CDC.at(LogLevel::Warning), &line);
    }
}

fn report_warning(server: &mut ServerState, warning: Option<String>) {
    if let Some(new) = server.stats.cdc_mut().set_warning(warning) {
        let line = format!("The topic of change data capture is at risk. {new}");
        server.host.log(log_event::CDC.at(LogLevel::Warning), &line);
    }
}
