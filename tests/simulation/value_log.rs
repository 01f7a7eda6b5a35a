//! The store `log` alone, with checkpoints, on a disk that fails, fills up, and loses power at any request.
//!
//! A run has several lives. Each puts, removes and reads values and makes checkpoints, and ends in a crash, a power failure or a
//! shutdown. The next life starts from any checkpoint that the store must hold, and must find exactly its values.

use crate::seeds;
use dovetail_backends::cold::Compressed;
use dovetail_backends::cold::value_log::{FileId, LogSizes, LogStore};
use dovetail_base::Micros;
use dovetail_base::rng::Rng;
use dovetail_config::Compression;
use dovetail_seam::cold::{CheckpointEnd, Checkpoints, ColdStore, Handle, Refusal, StartFrom};
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::{BlockFaults, SimBlocks};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::Poll;

const LIVES: usize = 5;
/// The store has fewer values than this, so that removals keep up with puts, and compaction has work.
const VALUES_MAX: usize = 120;

type Model = BTreeMap<Handle, Rc<[u8]>>;

/// A checkpoint: its index, and the values that it must give.
#[derive(Clone, Default)]
struct Saved {
    index: Vec<u8>,
    model: Model,
}

/// How often the runs have met the cases that matter.
#[derive(Clone, Copy, Debug, Default)]
struct Coverage {
    starts_from_index: u64,
    failed_checkpoints: u64,
    commits_while_writes_fail: u64,
    copies_during_checkpoints: u64,
}

/// What outlasts a process.
struct Machine {
    rng: Rng,
    disk: SimBlocks,
    now: Micros,
    capacity: Option<u64>,
    /// The checkpoints that a start may use.
    usable: Vec<Saved>,
    /// Whether the store has had the time to protect a committed checkpoint from an empty start.
    is_protected: bool,
    coverage: Coverage,
}

/// One process.
struct Life<'m> {
    machine: &'m mut Machine,
    store: Compressed,
    model: Model,
    /// The running checkpoint, and whether its index is complete.
    running: Option<(Saved, bool)>,
    faults: BlockFaults,
    /// False if an earlier process has failed to sync the marker, which this one cannot know.
    can_protect: bool,
}

impl Machine {
    fn new(seed: u64, coverage: Coverage) -> Self {
        let mut rng = Rng::new(seed);
        let capacity = (rng.below(2) == 0).then(|| (200 + rng.below(300)) << 10);
        Self {
            rng,
            disk: SimBlocks::new(seed),
            now: Micros(0),
            capacity,
            usable: Vec::new(),
            is_protected: false,
            coverage,
        }
    }

    fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.rng.below(bound as u64)).expect("it is below a usize")
    }

    fn open(&self) -> Compressed {
        let log = LogStore::new(Box::new(self.disk.clone()), LogSizes::TINY);
        Compressed::new(Box::new(log))
    }

    /// A disk whose only fault is its capacity.
    fn sound(&self) -> BlockFaults {
        BlockFaults {
            capacity: self.capacity,
            ..BlockFaults::default()
        }
    }

    fn crash(&mut self, store: Compressed) {
        self.disk.kill(store);
        if self.below(3) > 0 {
            self.disk.lose_power();
        }
    }

    /// Starts a store. The first attempts may be cut short.
    fn start(&mut self) -> Life<'_> {
        self.disk.set_faults(self.sound());
        let chosen = self.below(self.usable.len().max(1));
        let saved = self.usable.drain(..).nth(chosen);
        self.usable.extend(saved.clone());
        if self.is_protected {
            let started = self.open().start(0, StartFrom::Empty);
            assert!(started.is_err(), "an empty start removes the only copy");
        }
        loop {
            let is_cut = self.below(4) == 0;
            if is_cut {
                self.disk.fail_after(self.rng.below(5));
            }
            let mut store = self.open();
            let mut index = saved.as_ref().map(|saved| &saved.index[..]);
            let from = index.as_mut().map(|index| StartFrom::Index(index));
            let nonce = self.rng.below(u64::MAX);
            let started = store.start(nonce, from.unwrap_or(StartFrom::Replaced));
            if is_cut {
                self.crash(store);
                continue;
            }
            started.expect("the store starts on a sound disk");
            self.coverage.starts_from_index += u64::from(saved.is_some());
            return Life {
                store,
                model: saved.unwrap_or_default().model,
                running: None,
                faults: self.sound(),
                can_protect: !self.disk.has_failed_to_sync(FileId::MARKER),
                machine: self,
            };
        }
    }
}

impl Life<'_> {
    fn below(&mut self, bound: usize) -> usize {
        self.machine.below(bound)
    }

    fn checkpoints(&mut self) -> &mut dyn Checkpoints {
        &mut self.store
    }

    fn any(&mut self) -> Option<Handle> {
        let at = self.below(self.model.len().max(1));
        self.model.keys().nth(at).copied()
    }

    /// Checks that the store has exactly the values of the model.
    fn check(&mut self) {
        let mut handles = Vec::new();
        self.store.handles(&mut |handle| handles.push(handle));
        assert!(handles.iter().eq(self.model.keys()), "the handles differ");
        handles.into_iter().for_each(|handle| self.read(handle));
    }

    fn read(&mut self, handle: Handle) {
        let mut value = Vec::new();
        match self.store.read_now(handle, &mut value) {
            Ok(()) => assert!(value == *self.model[&handle], "{handle:?} differs"),
            Err(error) => assert!(self.faults.failed_reads > 0, "{handle:?}: {error}"),
        }
    }

    fn put(&mut self) {
        let most = [100, 1500, 1500, 9000][self.below(4)];
        let mut value = vec![0; 1 + self.below(most)];
        let random = value.len() / (1 + self.below(2));
        self.machine.rng.fill(&mut value[..random]);
        if let Ok(handle) = self.store.put(&[&value]) {
            assert!(self.model.insert(handle, value.into()).is_none());
        }
    }

    fn remove(&mut self) {
        let may_remove = !matches!(self.running, Some((_, false)));
        if let Some(handle) = self.any().filter(|_| may_remove) {
            self.model.remove(&handle);
            self.store.remove(handle);
        }
    }

    /// Ends an iteration of the event loop, and sleeps for `most` or until something wakes the loop.
    fn tick(&mut self, most: Micros) {
        let copied = self.store.sizes().copied_bytes;
        let machine = &mut *self.machine;
        let due = self.store.tick(machine.now);
        let has_copied = self.store.sizes().copied_bytes > copied;
        machine.coverage.copies_during_checkpoints +=
            u64::from(has_copied && self.running.is_some());
        let wake = due.min(machine.disk.next_end().unwrap_or(Micros::NEVER));
        machine.now = wake.clamp(machine.now.plus(Micros(1)), machine.now.plus(most));
        if machine.disk.advance(machine.now) {
            self.store.tick(machine.now);
        }
    }

    fn run_for(&mut self, time: Micros) {
        let end = self.machine.now.plus(time);
        for _ in 0..100_000 {
            self.tick(time);
            if self.machine.now >= end {
                return;
            }
        }
        panic!("the store does not come to rest");
    }

    fn begin_checkpoint(&mut self) {
        let (index, model) = (Vec::new(), self.model.clone());
        self.running = Some((Saved { index, model }, false));
        self.checkpoints().begin();
    }

    /// Does a step of the running checkpoint. If that is durable then, it ends as `end`. Returns whether it has.
    fn advance_checkpoint(&mut self, end: CheckpointEnd, waits: bool) -> bool {
        let durable = match &mut self.running {
            None => return false,
            Some((saved, is_complete @ false)) => {
                *is_complete = !self.store.write_index(&mut saved.index);
                return false;
            }
            Some(_) if waits => Poll::Ready(self.store.wait_until_durable()),
            Some(_) => self.store.poll_durable(),
        };
        match durable {
            Poll::Ready(Ok(())) => self.end_checkpoint(end),
            Poll::Ready(Err(_)) => {
                self.machine.coverage.failed_checkpoints += 1;
                self.end_checkpoint(CheckpointEnd::Discarded);
            }
            Poll::Pending => {}
        }
        durable == Poll::Ready(Ok(()))
    }

    fn end_checkpoint(&mut self, end: CheckpointEnd) {
        let saved = self.running.take().map(|(saved, _)| saved);
        let machine = &mut *self.machine;
        if end == CheckpointEnd::Committed {
            machine.usable.clear();
            let is_failing = matches!(self.store.refusal(), Some(Refusal::Failed(_)));
            machine.coverage.commits_while_writes_fail += u64::from(is_failing);
        }
        if end != CheckpointEnd::Discarded {
            machine.usable.extend(saved);
        }
        self.checkpoints().end(end);
    }

    fn change_faults(&mut self) {
        let mut chance = || [0, 0, 0, 8, 60][self.below(5)];
        self.faults = BlockFaults {
            failed_reads: chance(),
            failed_writes: chance(),
            failed_syncs: chance(),
            ..self.machine.sound()
        };
        // Another program may take the rest of the disk.
        if self.below(5) == 0 {
            self.faults.capacity = Some(0);
        }
        self.machine.disk.set_faults(self.faults);
    }

    fn step(&mut self) {
        use CheckpointEnd::{Committed, Discarded, Possible};
        match self.below(200) {
            0..60 if self.model.len() < VALUES_MAX => self.put(),
            0..100 => self.remove(),
            100..150 => self.tick(Micros::from_millis(5)),
            150..155 => self.tick(Micros::from_secs(2)),
            155..160 => self.any().into_iter().for_each(|handle| self.read(handle)),
            160 => self.change_faults(),
            161 if self.below(4) == 0 => self.end_checkpoint(Discarded),
            162 if self.below(10) == 0 => {
                self.machine.usable.clear();
                self.machine.is_protected = false;
                self.checkpoints().release();
            }
            163..167 if self.running.is_none() => self.begin_checkpoint(),
            _ => {
                let end = [Committed, Committed, Committed, Possible, Discarded][self.below(5)];
                let waits = self.below(10) == 0;
                self.advance_checkpoint(end, waits);
            }
        }
    }

    /// When the faults end, checkpoints must succeed, and free a full disk that has few live values.
    fn recover(&mut self) {
        self.end_checkpoint(CheckpointEnd::Discarded);
        self.faults = self.machine.sound();
        self.machine.disk.set_faults(self.faults);
        while self.faults.capacity.is_some() && self.model.len() > 20 {
            self.remove();
        }
        for _ in 0..12 {
            let mut is_committed = false;
            self.begin_checkpoint();
            while self.running.is_some() {
                is_committed = self.advance_checkpoint(CheckpointEnd::Committed, true);
            }
            self.run_for(Micros::from_secs(5));
            let sizes = self.store.sizes();
            if is_committed && self.store.refusal().is_none() && sizes.checkpoint_bytes == 0 {
                assert!(self.machine.disk.used() <= sizes.disk_bytes, "files leak");
                self.machine.is_protected = self.can_protect;
                return self.check();
            }
        }
        let (refusal, sizes) = (self.store.refusal(), self.store.sizes());
        panic!("the store does not recover: {refusal:?}, {sizes:?}");
    }

    fn run(mut self) {
        self.check();
        let compression = [Compression::None, Compression::Lz4][self.below(2)];
        self.store
            .set_compression(compression)
            .expect("each build has these codecs");
        let limit = [0, 0, 400 << 10][self.below(3)];
        self.store.set_limit(limit);
        self.change_faults();
        for _ in 0..self.below(1000) {
            self.step();
        }
        if self.below(3) == 0 {
            self.recover();
        }
        self.machine.disk.fail_after(self.machine.rng.below(40));
        for _ in 0..self.below(1000) {
            if !self.machine.disk.has_stopped() {
                self.step();
            }
        }
        if self.below(5) == 0 {
            // A shutdown, which the power failure may interrupt.
            self.end_checkpoint(CheckpointEnd::Discarded);
            drop(self.store);
            self.store = self.machine.open();
        }
        self.machine.crash(self.store);
    }
}

#[test]
fn each_start_has_exactly_the_values_of_its_checkpoint() {
    let coverage = Cell::new(Coverage::default());
    seeds::hold(200, 50, &|seed| {
        seeds::catch(|| {
            let mut machine = Machine::new(seed, coverage.get());
            (0..LIVES).for_each(|_| machine.start().run());
            machine.start().check();
            coverage.set(machine.coverage);
            Ok(())
        })
    });
    let met = coverage.get();
    let counts = [
        met.starts_from_index,
        met.failed_checkpoints,
        met.commits_while_writes_fail,
        met.copies_during_checkpoints,
    ];
    let is_one_seed = std::env::var("DOVETAIL_SEED").is_ok();
    assert!(
        is_one_seed || counts.iter().all(|&it| it > by_depth(0, 20)),
        "{met:?}"
    );
}
