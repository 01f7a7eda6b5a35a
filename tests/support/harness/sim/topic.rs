//! A topic for change data capture in memory, which is slow, fails and fences as a broker does.

use dovetail_base::hash_slot::slot_of;
use dovetail_base::rng::Rng;
use dovetail_base::slot_set::SlotSet;
use dovetail_seam::cdc::{
    Batch, ChangeSink, Event, Listed, Listing, RecordKey, Request, Session, Takeover, fingerprint,
};
use dovetail_seam::error::SeamError;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

thread_local! {
    static CURRENT: RefCell<Option<SimTopic>> = const { RefCell::new(None) };
}

/// A record in the topic.
#[derive(Clone, Debug)]
pub struct StoredRecord {
    /// The key.
    pub key: RecordKey,
    /// The envelope. `None` for a tombstone.
    pub value: Option<Vec<u8>>,
}

/// A handle to the topic.
#[derive(Clone, Debug)]
pub struct SimTopic(Rc<RefCell<Topic>>);

#[derive(Debug)]
struct Topic {
    records: Vec<StoredRecord>,
    writers: Vec<Writer>,
    rng: Rng,
    is_stalled: bool,
}

/// The broker's side of a session. It outlives its server, so requests can arrive late.
#[derive(Debug, Default)]
struct Writer {
    slots: SlotSet,
    requests: VecDeque<Request>,
    events: VecDeque<Event>,
    listing: VecDeque<Listing>,
    has_failed: bool,
    is_dropped: bool,
}

impl SimTopic {
    /// Creates an empty topic. From now on, the simulated servers of this thread that have a `cdc-url` publish to it.
    #[must_use]
    pub fn install(seed: u64) -> Self {
        let topic = Self(Rc::new(RefCell::new(Topic {
            records: Vec::new(),
            writers: Vec::new(),
            rng: Rng::new(seed),
            is_stalled: false,
        })));
        CURRENT.set(Some(topic.clone()));
        topic
    }

    pub(super) fn current() -> Self {
        CURRENT
            .with_borrow(Clone::clone)
            .expect("a topic is installed")
    }

    /// The sink for one server.
    #[must_use]
    pub fn sink(&self) -> Box<dyn ChangeSink> {
        Box::new(self.clone())
    }

    /// All records that were ever stored, in order.
    #[must_use]
    pub fn records(&self) -> Vec<StoredRecord> {
        self.0.borrow().records.clone()
    }

    /// The records that remain after a complete compaction, in order.
    #[must_use]
    pub fn compacted(&self) -> Vec<StoredRecord> {
        self.0.borrow().compacted().cloned().collect()
    }

    /// Whether requests wait. Afterwards, those of different sessions arrive in any order.
    pub fn set_stalled(&self, is_stalled: bool) {
        self.0.borrow_mut().is_stalled = is_stalled;
    }

    /// Ends all sessions. The topic keeps a random part of the batch that each was writing. Like the real sinks, it
    /// stores no record after it has lost one with the same key.
    pub fn fail_sessions(&self) {
        let topic = &mut *self.0.borrow_mut();
        for writer in topic.writers.iter_mut().filter(|writer| !writer.has_failed) {
            if let Some(Request::Write(batch)) = writer.requests.front() {
                let mut lost_keys = BTreeSet::new();
                for record in records_of(batch) {
                    if topic.rng.below(2) == 0 && !lost_keys.contains(&record.key) {
                        topic.records.push(record);
                    } else {
                        lost_keys.insert(record.key);
                    }
                }
            }
            writer.fail("the broker has failed");
        }
    }
}

fn records_of(batch: &Batch) -> impl Iterator<Item = StoredRecord> {
    batch.iter().map(|record| StoredRecord {
        key: RecordKey::parse(record.key).expect("a valid key"),
        value: record.value.map(<[u8]>::to_vec),
    })
}

impl Writer {
    fn fail(&mut self, why: &str) {
        self.has_failed = true;
        self.slots = SlotSet::default();
        self.requests.clear();
        self.events
            .push_back(Event::Failed(SeamError::invalid(why)));
    }
}

impl Topic {
    fn compacted(&self) -> impl Iterator<Item = &StoredRecord> {
        let records = self.records.iter().enumerate();
        let last: BTreeMap<&RecordKey, usize> = records
            .clone()
            .map(|(index, record)| (&record.key, index))
            .collect();
        let kept = records
            .filter(move |(index, record)| last[&record.key] == *index && record.value.is_some());
        kept.map(|(_, record)| record)
    }

    /// Lets each writer carry out a random number of its requests.
    fn advance(&mut self) {
        for index in 0..self.writers.len() {
            while !self.is_stalled
                && !self.writers[index].requests.is_empty()
                && self.rng.below(4) > 0
                && self.serve(index)
            {}
        }
    }

    /// Carries out the next request of a writer. Returns false if that must wait.
    fn serve(&mut self, index: usize) -> bool {
        match self.writers[index].requests.pop_front() {
            Some(Request::Claim(slots, takeover)) => return self.claim(index, slots, takeover),
            Some(Request::Write(batch)) => {
                let writer = &mut self.writers[index];
                for record in records_of(&batch) {
                    assert!(
                        writer.slots.has(slot_of(&record.key.name)),
                        "{record:?} is in no claimed slot"
                    );
                    self.records.push(record);
                }
                writer.events.push_back(Event::Written);
            }
            Some(Request::List(slots)) => {
                let records = self
                    .compacted()
                    .filter(|record| slots.has(slot_of(&record.key.name)));
                let listed = records.map(|record| Listed {
                    key: record.key.clone(),
                    fingerprint: record.value.as_deref().and_then(fingerprint),
                });
                let listed: Vec<Listed> = listed.collect();
                let parts = listed.chunks(7).map(|part| Listing::Records(part.to_vec()));
                self.writers[index].listing = parts.chain([Listing::End]).collect();
            }
            None => {}
        }
        true
    }

    fn claim(&mut self, index: usize, slots: SlotSet, takeover: Takeover) -> bool {
        let is_rival =
            |other: usize| other != index && !self.writers[other].slots.common(&slots).is_empty();
        let rivals: Vec<usize> = (0..self.writers.len())
            .filter(|other| is_rival(*other))
            .collect();
        let has_live_rival = rivals.iter().any(|rival| !self.writers[*rival].is_dropped);

        let writer = &mut self.writers[index];
        if takeover == Takeover::WhenSilent && has_live_rival {
            if writer.is_dropped {
                writer.fail("the session is closed");
            } else {
                writer.events.push_back(Event::Contested);
                writer.requests.push_front(Request::Claim(slots, takeover));
            }
            return false;
        }

        writer.slots = slots;
        writer.events.push_back(Event::Claimed);
        for rival in rivals {
            self.writers[rival].fail("another server has taken over");
        }
        true
    }
}

impl ChangeSink for SimTopic {
    fn open(&mut self) -> Box<dyn Session> {
        let writers = &mut self.0.borrow_mut().writers;
        writers.push(Writer::default());
        Box::new(SimSession {
            topic: self.clone(),
            index: writers.len() - 1,
            is_draining: false,
        })
    }
}

#[derive(Debug)]
struct SimSession {
    topic: SimTopic,
    index: usize,
    /// The last call of `next_event` has returned an event. The broker makes progress only once in each iteration.
    is_draining: bool,
}

impl Session for SimSession {
    fn request(&mut self, request: Request) {
        let writer = &mut self.topic.0.borrow_mut().writers[self.index];
        if !writer.has_failed {
            writer.requests.push_back(request);
        }
    }

    fn next_event(&mut self) -> Option<Event> {
        let mut topic = self.topic.0.borrow_mut();
        if !self.is_draining {
            topic.advance();
        }
        let event = topic.writers[self.index].events.pop_front();
        self.is_draining = event.is_some();
        event
    }

    fn next_listing(&mut self) -> Option<Listing> {
        self.topic.0.borrow_mut().writers[self.index]
            .listing
            .pop_front()
    }
}

impl Drop for SimSession {
    fn drop(&mut self) {
        // A failed assertion can have left the topic borrowed.
        if let Ok(mut topic) = self.topic.0.try_borrow_mut() {
            topic.writers[self.index].is_dropped = true;
        }
    }
}
