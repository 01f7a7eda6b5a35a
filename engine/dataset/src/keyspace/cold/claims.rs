//! Gives the values and pages of the store to the keys of a checkpoint that is being loaded.
//!
//! Invariant: whatever the checkpoint says, each handle has one owner: a record, or a [`Page`], which several values may share.

use super::{ColdKeyError, HandleSet, Tier};
use dovetail_base::DbIndex;
use dovetail_base::map::{Map, map};
use dovetail_seam::cold::Handle;
use dovetail_seam::value_type::{Page, PageInfo};
use std::collections::BTreeSet;
use std::fmt;

/// A key whose value, or pages of it, `dovetail-check` has declared lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The database of the key.
    pub db: DbIndex,
    /// The key.
    pub key: Box<[u8]>,
    /// How many pages its value lacks. `None` if nothing is left, so that the key is not loaded.
    pub pages: Option<usize>,
}

impl fmt::Display for Loss {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (key, DbIndex(db)) = (self.key.escape_ascii(), self.db);
        write!(out, "The key '{key}' in database {db} ")?;
        match self.pages {
            Some(pages) => write!(out, "has lost the elements of damaged pages: {pages}"),
            None => out.write_str("is not loaded: its value is damaged"),
        }
    }
}

/// Tracks which handles the loaded keys own. Drop it after the last key: it keeps shared pages
/// alive.
#[derive(Debug)]
pub(super) struct Claims {
    /// The values that no key has so far.
    pub(super) unclaimed: HandleSet,
    /// The values that `dovetail-check` has declared damaged. No key gets them, and the store need not have them.
    lost: BTreeSet<Handle>,
    /// The claimed pages that a later key may have too, because of COPY.
    shared: Map<Handle, Page>,
    /// The keys that have named a lost value.
    pub(super) losses: Vec<Loss>,
}

impl Claims {
    /// Begins with the values of the store.
    pub(super) fn new(unclaimed: HandleSet) -> Self {
        Self {
            unclaimed,
            lost: BTreeSet::new(),
            shared: map(0),
            losses: Vec::new(),
        }
    }

    /// Notes that the values with the little-endian `handles` are lost.
    pub(super) fn declare_lost(&mut self, handles: &[u8]) -> Result<(), ColdKeyError> {
        let (handles, []) = handles.as_chunks() else {
            return Err(ColdKeyError::Damaged);
        };
        self.lost.extend(
            handles
                .iter()
                .map(|bytes| Handle(u32::from_le_bytes(*bytes))),
        );
        Ok(())
    }

    pub(super) fn is_lost(&self, handle: Handle) -> bool {
        self.lost.contains(&handle)
    }

    /// Notes that `key` is skipped, because its whole value is lost.
    pub(super) fn note_lost_key(&mut self, db: DbIndex, key: &[u8]) {
        self.losses.push(Loss {
            db,
            key: key.into(),
            pages: None,
        });
    }

    /// Notes that `key` is loaded without this many `pages`.
    pub(super) fn note_lost_pages(&mut self, db: DbIndex, key: &[u8], pages: usize) {
        self.losses.push(Loss {
            db,
            key: key.into(),
            pages: Some(pages),
        });
    }

    /// The page for `info`; `None` if it is lost. `is_shared` says whether it had another owner when this key was saved.
    pub(super) fn page(
        &mut self,
        tier: &Tier,
        info: PageInfo,
        is_shared: bool,
    ) -> Result<Option<Page>, ColdKeyError> {
        if self.is_lost(info.handle) {
            return Ok(None);
        }
        self.claim(info.handle, is_shared, || {
            tier.paging.borrow_mut().add(info)
        })
        .map(Some)
    }

    /// Like [`Self::page`], for the page of `len` bytes that the delta with `info` makes from `base`.
    pub(super) fn delta(
        &mut self,
        tier: &Tier,
        info: PageInfo,
        is_shared: bool,
        base: &Page,
        len: u32,
    ) -> Result<Option<Page>, ColdKeyError> {
        if base.base().is_some() {
            return Err(ColdKeyError::Damaged);
        }
        if self.is_lost(info.handle) {
            return Ok(None);
        }
        let add = || tier.paging.borrow_mut().add_delta(info, base, len);
        self.claim(info.handle, is_shared, add).map(Some)
    }

    /// The page with `handle` that an earlier key shares, or else the new one that `add` makes.
    fn claim(
        &mut self,
        handle: Handle,
        is_shared: bool,
        add: impl FnOnce() -> Page,
    ) -> Result<Page, ColdKeyError> {
        if !self.unclaimed.remove(handle.0) {
            let page = self.shared.get(&handle).ok_or(ColdKeyError::NoValue)?;
            return Ok(page.clone());
        }
        let page = add();
        if is_shared {
            self.shared.insert(handle, page.clone());
        }
        Ok(page)
    }
}
