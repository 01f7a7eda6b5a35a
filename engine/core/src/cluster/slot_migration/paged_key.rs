//! Sends a key whose value has cold pages. Each page is read, queued as commands and dropped, so the value may be larger than memory.

use crate::tiering::PageSource;
use dovetail_command::CmdError;
use dovetail_command::key_commands::{CommandOutput, write_key_part};
use dovetail_dataset::keyspace::cold::FrozenValue;
use dovetail_dataset::keyspace::{Entry, Keyspace};
use dovetail_dataset::value::parts::PartStart;
use dovetail_seam::value_type::Page;

/// A frozen copy of the key. The live value may lose and regain pages meanwhile.
#[derive(Debug)]
pub(super) struct PagedKey {
    value: FrozenValue,
    pages: PageSource,
}

struct Output<'o> {
    queue: &'o mut Vec<u8>,
    pages: &'o mut PageSource,
}

impl CommandOutput for Output<'_> {
    fn buffer(&mut self) -> &mut Vec<u8> {
        self.queue
    }

    fn read_page(&mut self, page: &Page) -> Option<Vec<u8>> {
        self.pages.read(page)
    }
}

impl PagedKey {
    /// Where the first part begins.
    pub(super) const START: PartStart = PartStart::Page(0);

    /// `None` unless the value of `entry` has cold pages.
    pub(super) fn of(keyspace: &Keyspace, entry: Entry<'_>) -> Option<Self> {
        let tier = keyspace.tier()?;
        Some(Self {
            value: FrozenValue::of(tier, entry)?,
            pages: PageSource::new(tier),
        })
    }

    /// Starts to read the next pages. Returns whether the next part can be written.
    pub(super) fn read_ahead(&mut self) -> bool {
        self.value.read_ahead(self.pages.read)
    }

    /// Whether the next part waits for the store, which wakes the event loop.
    pub(super) fn is_awaited(&self) -> bool {
        self.value.awaited(self.pages.read).is_some()
    }

    /// Queues the part that begins at `from`. Returns where the next one begins.
    pub(super) fn add_part(
        &mut self,
        queue: &mut Vec<u8>,
        from: PartStart,
    ) -> Result<Option<PartStart>, CmdError> {
        let (entry, pages) = (self.value.entry(), &mut self.pages);
        let next = write_key_part(&mut Output { queue, pages }, entry, from);
        self.pages.outcome(entry.key()).map(|()| next)
    }
}
