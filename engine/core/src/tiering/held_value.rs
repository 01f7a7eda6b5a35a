//! Fetches values for work that sends one key after the other in the background: MIGRATE, and slot migrations.

use dovetail_base::DbIndex;
use dovetail_command::CmdError;
use dovetail_command::cold::unreadable;
use dovetail_dataset::keyspace::cold::{PageFetch, ReadMode, Tier, TieredKeyspace, paged_value};
use dovetail_dataset::keyspace::{Key, Keyspace};
use dovetail_dataset::value::Value;
use dovetail_seam::cold::{ColdError, ColdResult, Handle};
use dovetail_seam::value_type::Page;
use std::rc::Rc;

/// Keeps the value of one key hot: the key that is sent next, or that is being sent in parts.
#[derive(Debug, Default)]
pub(crate) struct HeldValue(Option<Hold>);

#[derive(Debug)]
struct Hold {
    tier: Rc<Tier>,
    /// The hash of the key.
    hash: u64,
    /// The handle of the value, if a read was started for it.
    read: Option<Handle>,
}

impl Hold {
    /// Installs the pages that have arrived, and starts to read the next ones. Returns whether the
    /// whole value is in memory.
    fn page_in(&mut self, keyspace: &mut Keyspace, db: DbIndex, key: &Key<'_>) -> ColdResult<bool> {
        let tier = &*self.tier;
        if self.read.is_some_and(|read| tier.is_reading(read)) {
            return Ok(false);
        }

        let Some(mut tiering) = TieredKeyspace::of(keyspace) else {
            return Ok(true);
        };
        let mut request_pages = |mode| {
            let mut fetch = PageFetch::new(tier, mode);
            if let Some(value) = tiering.paged_value(db, key) {
                value.page_in(&mut fetch);
            }
            fetch
        };

        // Before the first read, make sure that all pages fit into memory together.
        if self.read.is_none() {
            tier.ensure_fits(request_pages(ReadMode::Measure).missing_bytes)?;
        }

        let fetch = request_pages(ReadMode::Background);

        // `taken` counts the pages that have arrived since the last call.
        if self.read.is_some() && fetch.taken == 0 {
            // The reads have failed. A second attempt gets the reason.
            return tiering.fetch_now(db, key).map(|()| true);
        }
        self.read = fetch.reads.last().copied();
        Ok(self.read.is_none())
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.tier.unpin(self.hash);
    }
}

impl HeldValue {
    /// Keeps the value of the key `name` hot from now on, instead of the previous one. Returns false if the value is
    /// still being fetched: call it again when [`Self::is_awaited`] returns false. A collection keeps its cold pages, unless
    /// it is the value of a module: send a frozen copy of it.
    ///
    /// # Errors
    /// When the value cannot be read.
    pub(crate) fn hold(
        &mut self,
        keyspace: &mut Keyspace,
        db: DbIndex,
        name: &[u8],
    ) -> Result<bool, CmdError> {
        let Some(tier) = keyspace.tier().map(Rc::clone) else {
            return Ok(true);
        };

        // Pinning the key keeps its value from being spilled. Dropping the previous hold unpins that one.
        let key = keyspace.key(name);
        self.0.take_if(|hold| hold.hash != key.hash);
        let hold = self.0.get_or_insert_with(|| {
            tier.pin(key.hash);
            Hold {
                tier: Rc::clone(&tier),
                hash: key.hash,
                read: None,
            }
        });

        if let Some(Value::Module(_)) = keyspace.peek_db(db).peek(&key).and_then(paged_value) {
            return hold
                .page_in(keyspace, db, &key)
                .map_err(|error| unreadable(name, &error));
        }

        let Some(handle) = keyspace.peek_db(db).cold_handle(&key) else {
            return Ok(true);
        };
        // Start the read only once, not on each call.
        if hold.read.replace(handle) != Some(handle) {
            tier.start_fetch(db, handle);
        }
        if tier.is_reading(handle) {
            return Ok(false);
        }

        // The read has ended and the value is still cold, so the read has failed. A second attempt gets the reason.
        if let Some(mut tiering) = TieredKeyspace::of(keyspace) {
            tiering
                .fetch_now(db, &key)
                .map_err(|error| unreadable(name, &error))?;
        }
        Ok(true)
    }

    /// After [`Self::hold`], for a caller that needs a paged string in one piece: fetches its pages too. Returns false while
    /// that is in progress.
    ///
    /// # Errors
    /// When a page cannot be read, or the pages do not fit into memory.
    #[cfg(feature = "cdc")]
    pub(crate) fn page_in_string(
        &mut self,
        keyspace: &mut Keyspace,
        db: DbIndex,
        name: &[u8],
    ) -> Result<bool, CmdError> {
        let key = keyspace.key(name);
        let value = keyspace.peek_db(db).peek(&key).and_then(paged_value);
        let (Some(hold), Some(Value::PagedString(_))) = (&mut self.0, value) else {
            return Ok(true);
        };
        hold.page_in(keyspace, db, &key)
            .map_err(|error| unreadable(name, &error))
    }

    /// Whether the value is being fetched. The store wakes the event loop when that has ended.
    pub(crate) fn is_awaited(&self) -> bool {
        let hold = self.0.as_ref();
        hold.is_some_and(|hold| hold.read.is_some_and(|read| hold.tier.is_reading(read)))
    }

    /// Lets the value be spilled again.
    pub(crate) fn release(&mut self) {
        self.0 = None;
    }
}

/// Starts to fetch the value of the key `name` if it is cold, because it will be sent soon.
pub(crate) fn fetch_soon(keyspace: &Keyspace, db: DbIndex, name: &[u8]) {
    if let Some(tier) = keyspace.tier()
        && let Some(handle) = keyspace.peek_db(db).cold_handle(&keyspace.key(name))
    {
        tier.fetch_ahead(db, handle);
    }
}

/// Reads the pages of a value that is turned into commands.
#[derive(Debug)]
pub(crate) struct ColdPageReader {
    tier: Rc<Tier>,
    /// The number of pages that were read.
    pub(crate) read: usize,
    failure: Option<ColdError>,
}

impl ColdPageReader {
    pub(crate) fn new(tier: &Rc<Tier>) -> Self {
        Self {
            tier: Rc::clone(tier),
            read: 0,
            failure: None,
        }
    }

    /// The bytes of `page`. All clients wait unless it was read ahead.
    pub(crate) fn read(&mut self, page: &Page) -> Option<Vec<u8>> {
        self.read += 1;
        match self.tier.read_page(page) {
            Ok(bytes) => Some(bytes),
            Err(error) => {
                self.failure = Some(error);
                None
            }
        }
    }

    /// Reports a read that has failed.
    ///
    /// # Errors
    /// When a page of the key `name` could not be read.
    pub(crate) fn outcome(&self, name: &[u8]) -> Result<(), CmdError> {
        match &self.failure {
            Some(error) => Err(unreadable(name, error)),
            None => Ok(()),
        }
    }
}
