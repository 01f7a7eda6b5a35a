//! Sends a key whose value has cold pages. Each page is read, queued as commands and dropped, so the value may be larger than memory.

use crate::tiering::ColdPageReader;
use dovetail_aof::write;
use dovetail_base::number::Digits;
use dovetail_command::CmdError;
use dovetail_command::key_commands::{CommandOutput, write_key_part};
use dovetail_dataset::keyspace::cold::FrozenValue;
use dovetail_dataset::keyspace::{Entry, Keyspace};
use dovetail_dataset::value::rebuild::Arg;
use dovetail_dataset::value::table::Presize;
use dovetail_dataset::value::write_position::PartStart;
use dovetail_seam::value_type::Page;

/// A frozen copy of the key. The live value may lose and regain pages meanwhile.
#[derive(Debug)]
pub(super) struct PagedKey {
    value: FrozenValue,
    pages: ColdPageReader,
}

/// The queue for a target.
pub(super) struct Output<'o> {
    queue: &'o mut Vec<u8>,
    pages: Option<&'o mut ColdPageReader>,
    /// Taken by the first element that is written.
    presize: &'o mut Option<Presize>,
}

impl<'o> Output<'o> {
    pub(super) const fn new(queue: &'o mut Vec<u8>, presize: &'o mut Option<Presize>) -> Self {
        Self {
            queue,
            pages: None,
            presize,
        }
    }
}

impl CommandOutput for Output<'_> {
    fn buffer(&mut self) -> &mut Vec<u8> {
        self.queue
    }

    fn before_elements(&mut self, key: &[u8], first: &[Arg<'_>]) {
        let Some(presize) = self.presize.take() else {
            return;
        };
        let mut element = Vec::new();
        for arg in first {
            arg.with_text(key, |text| element.push(text.to_vec()));
        }

        let count = Digits::of_u64(presize.elements as u64);
        let mut argv = vec![b"PRESIZE", key, &presize.hasher, count.as_bytes()];
        argv.extend(element.iter().map(Vec::as_slice));
        write::optional(self.queue, &argv);
    }

    fn read_page(&mut self, page: &Page) -> Option<Vec<u8>> {
        self.pages.as_mut()?.read(page)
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
            pages: ColdPageReader::new(tier),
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
        output: Output<'_>,
        from: PartStart,
    ) -> Result<Option<PartStart>, CmdError> {
        let (entry, pages) = (self.value.entry(), Some(&mut self.pages));
        let mut output = Output {
            queue: &mut *output.queue,
            pages,
            presize: &mut *output.presize,
        };
        let next = write_key_part(&mut output, entry, from);
        self.pages.outcome(entry.key()).map(|()| next)
    }
}
