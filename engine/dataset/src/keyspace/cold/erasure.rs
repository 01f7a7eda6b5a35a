//! Erasure: removes the last traces of deleted values from the cold store and from the dictionaries, ahead of an AOF rewrite.
//!
//! Shape: the [`Stage`]s run in order, because each leaves dead values for the later ones. Each concerns only what existed when it
//! began, so clients that keep writing cannot keep it from ending.
//! Not here: when the steps run, and the rewrite (`core::persistence::erasure`).

use super::pages::PageSpill;
use super::{REMOVALS_PER_ITERATION, Tier};
use crate::keyspace::databases::Databases;
use crate::keyspace::{Db, Keyspace};
use crate::value::{Value, object_in_memory};
use dovetail_base::Micros;
use dovetail_memory::Store;
use dovetail_seam::cold::{ColdError, ColdResult, Erasing, Handle, Refusal};
use dovetail_seam::error::ErrorKind;
use dovetail_seam::value_type::{Page, PageWriter};

/// One step looks at this many pages of a value, and reads or rewrites at most this many of them.
const PAGES_PER_STEP: usize = 1024;
const DELTAS_PER_STEP: usize = 32;
/// An erasure fails if it has waited for something else than the disk for this many seconds, without any progress.
const PATIENCE_SECS: u32 = 60;

/// The result of a step of an [`Erasure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Erased {
    /// The next step can follow at once.
    More,
    /// Other work must advance first.
    Waiting,
    /// A checkpoint must free some space first.
    NeedsCheckpoint,
    /// The caller can go on.
    Done,
    /// Like `Done`, but the store cannot erase its files.
    Unsupported,
}

#[derive(Debug)]
enum Stage {
    /// The sweep converts the strings of the dictionaries, which consist of pieces of earlier values.
    Dictionaries,
    /// The base of a delta or of a draft still has the elements that were changed. `None` between two passes.
    Pages(Option<PagePass>),
    /// The store has yet to learn of some deleted values.
    Handles,
    /// The store copies the live values out of the files that have dead ones.
    Files,
}

/// The progress of an erasure.
#[derive(Debug)]
pub struct Erasure {
    stage: Stage,
    /// The amount of work that was left at the last wait, and the seconds since that has changed.
    left: u64,
    waited_secs: u32,
    next_second: Micros,
}

impl Erasure {
    /// Begins to erase the values that are deleted or overwritten by now. `None` if `keyspace` has no tier: no file has its
    /// dictionaries then.
    pub fn begin(keyspace: &Keyspace) -> Option<Self> {
        keyspace.tier()?.paging.borrow_mut().suspect_all();
        keyspace.taint_dictionaries();
        Some(Self {
            stage: Stage::Dictionaries,
            left: 0,
            waited_secs: 0,
            next_second: Micros(0),
        })
    }

    /// Takes the next step before the rewrite. No snapshot may run, and no dataset may be loading.
    ///
    /// # Errors
    /// Why some deleted values cannot be erased.
    pub fn prepare(&mut self, keyspace: &mut Keyspace) -> ColdResult<Erased> {
        let Some(tier) = keyspace.tier().cloned() else {
            return Ok(Erased::Done);
        };

        self.stage = match &mut self.stage {
            Stage::Dictionaries if keyspace.free_tainted_dictionaries()? => Stage::Pages(None),
            Stage::Dictionaries => return Ok(Erased::Waiting),
            Stage::Pages(_) if tier.paging.borrow().suspects() == 0 => Stage::Handles,
            Stage::Pages(Some(pass)) => match pass.step(&tier, &mut keyspace.dbs)? {
                Erased::Done => {
                    self.next_second = keyspace.now.monotonic.plus(Micros::from_secs(1));
                    Stage::Pages(None)
                }
                other => return Ok(other),
            },
            // A pass misses the pages of a key that is renamed meanwhile, and those that no key has any longer.
            Stage::Pages(None) if keyspace.now.monotonic < self.next_second => {
                return Ok(Erased::Waiting);
            }
            Stage::Pages(None) => {
                let why = "a reply or a transfer in progress still needs pages of deleted values";
                self.wait(tier.paging.borrow().suspects() as u64, keyspace, why)?;
                Stage::Pages(Some(PagePass::default()))
            }
            Stage::Handles if keyspace.flushed.handles() > 0 || tier.has_dead_handles() => {
                return Ok(Erased::Waiting);
            }
            Stage::Handles if tier.store().begin_erasure() => Stage::Files,
            Stage::Handles => return Ok(Erased::Unsupported),
            Stage::Files => {
                return Ok(match tier.store().poll_erasure()? {
                    Erasing::Copying => Erased::Waiting,
                    Erasing::NeedsCheckpoint => Erased::NeedsCheckpoint,
                    Erasing::Removing(_) | Erasing::Done => Erased::Done,
                });
            }
        };
        Ok(Erased::More)
    }

    /// Checks whether the emptied files are gone, after the rewrite has replaced the checkpoint that held them.
    ///
    /// # Errors
    /// When they stay.
    pub fn finish(&mut self, keyspace: &Keyspace) -> ColdResult<Erased> {
        let erasing = keyspace.tier().map(|tier| tier.store().poll_erasure());
        let Some(Erasing::Removing(bytes)) = erasing.transpose()? else {
            return Ok(Erased::Done);
        };
        let why = "files in tiered-dir cannot be removed, or an older checkpoint still needs them";
        self.wait(bytes, keyspace, why).map(|()| Erased::Waiting)
    }

    /// Notes that some work is `left`. Fails with `why` if that amount has stayed the same for too long.
    fn wait(&mut self, left: u64, keyspace: &Keyspace, why: &'static str) -> ColdResult<()> {
        if std::mem::replace(&mut self.left, left) != left {
            self.waited_secs = 0;
        }
        // The seconds are counted one by one, because the time for which a snapshot pauses the erasure must not count.
        if keyspace.now.monotonic >= self.next_second {
            self.next_second = keyspace.now.monotonic.plus(Micros::from_secs(1));
            self.waited_secs += 1;
        }
        if self.waited_secs > PATIENCE_SECS {
            return Err(ColdError::new(ErrorKind::Locked, why));
        }
        Ok(())
    }
}

/// A pass over all paged values. It writes each page with a delta in full, and clears the others of suspicion.
#[derive(Debug, Default)]
struct PagePass {
    db: usize,
    cursor: u64,
    /// Set once the scan of `db` has ended.
    is_scanned: bool,
    /// The keys that the scan has found, and the position in the last of them.
    keys: Vec<Vec<u8>>,
    position: u64,
    /// The reads for the next pages, if they have begun.
    reads: Option<Vec<Handle>>,
}

impl PagePass {
    fn step(&mut self, tier: &Tier, dbs: &mut Databases) -> ColdResult<Erased> {
        let Some(db) = dbs.get_mut(self.db) else {
            return Ok(Erased::Done);
        };
        let Some(name) = self.keys.last() else {
            self.search(db);
            return Ok(Erased::More);
        };
        let mut reads = self.reads.iter().flatten();
        if reads.any(|handle| tier.is_reading(*handle)) {
            return Ok(Erased::Waiting);
        }
        if self.reads.is_some() && !tier.has_room_to_rewrite()? {
            return Ok(Erased::Waiting);
        }

        // The same pages are visited twice: first to start the reads of those with a delta, and then to rewrite them.
        let has_read = self.reads.take().is_some();
        let (mut pages, mut deltas, mut reads) = (0, 0, Vec::new());
        let mut rewritten = Ok(true);
        let mut visit = |page: &mut Page| {
            // A base is cleared if another key has it as a page. Its elements are not deleted then.
            let base = page.base().map(Page::handle);
            match base.filter(|base| tier.paging.borrow().is_suspect(*base)) {
                Some(_) if has_read => {
                    rewritten = tier.rewrite_page(page);
                    deltas += 1;
                }
                Some(_) => {
                    tier.prefetch_page(page);
                    reads.extend(page.handles());
                    deltas += 1;
                }
                None => tier.paging.borrow_mut().clear_suspect(page.handle()),
            }
            pages += 1;
            pages < PAGES_PER_STEP && deltas < DELTAS_PER_STEP && rewritten == Ok(true)
        };
        let next = pageable_at(db, name)
            .and_then(Value::pageable_mut)
            .and_then(|value| value.visit_pages(self.position, &mut visit));

        if !rewritten? || !reads.is_empty() {
            self.reads = Some(reads);
        } else if let Some(position) = next {
            self.position = position;
        } else {
            self.keys.truncate(self.keys.len() - 1);
            self.position = 0;
        }
        Ok(Erased::More)
    }

    /// Looks for values that can have pages in the next bucket, or goes on to the next database.
    fn search(&mut self, db: &Db) {
        if !self.is_scanned && db.store().objects() > 0 {
            self.cursor = db.store().scan(self.cursor, &mut |entry| {
                if object_in_memory(entry).and_then(Value::pageable).is_some() {
                    self.keys.push(entry.key().to_vec());
                }
            });
            self.is_scanned = self.cursor == 0;
        } else {
            *self = Self {
                db: self.db + 1,
                ..Self::default()
            };
        }
    }
}

/// The value of the key `name` if it is in memory, for a change of its pages.
fn pageable_at<'d>(db: &'d mut Db, name: &[u8]) -> Option<&'d mut Value> {
    object_in_memory(db.stored(name)?)?;
    let hash = db.hasher.hash(name);
    db.store_mut()
        .object_to_page(Store::<Value>::locator(hash), Some((hash, name)))
}

impl Tier {
    /// Whether the store takes a value now; false if it is busy.
    ///
    /// # Errors
    /// When it is full or has failed.
    pub(in crate::keyspace) fn has_room_to_rewrite(&self) -> ColdResult<bool> {
        match self.make_room() {
            Ok(()) => Ok(true),
            Err(Refusal::Busy) => Ok(false),
            Err(Refusal::Failed(error)) => Err(error),
            Err(Refusal::Full) => Err(store_is_full()),
        }
    }

    /// Replaces `page`, which has a delta, by one without. Returns false if the store is busy.
    fn rewrite_page(&self, page: &mut Page) -> ColdResult<bool> {
        let bytes = self.read_page(page)?;
        let base_kept = page.base().map_or(0, |base| base.info().kept_bytes);
        let kept = (base_kept as usize + page.info().kept_bytes as usize)
            .saturating_sub(Page::MEMORY_BYTES);
        match PageSpill::new(self, 1).write(&bytes, kept) {
            Some(whole) => *page = whole,
            // The store has room only for shorter values.
            None if self.has_room_to_rewrite()? => return Err(store_is_full()),
            None => return Ok(false),
        }
        Ok(true)
    }

    /// Removes dropped values from the store. Returns whether it still has any.
    fn has_dead_handles(&self) -> bool {
        self.remove_dropped(REMOVALS_PER_ITERATION);
        !self.dropped.borrow().is_empty() || self.reads.borrow().values().any(|it| it.is_dropped)
    }
}

fn store_is_full() -> ColdError {
    let why = "the cold store has reached tiered-max-disk";
    ColdError::new(ErrorKind::NoSpace, why)
}
