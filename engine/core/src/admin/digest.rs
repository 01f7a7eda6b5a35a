//! DEBUG DIGEST: equal datasets have equal digests, in whatever order they were written.

use crate::tiering::ColdPageReader;
use dovetail_command::CmdError;
use dovetail_command::cold::with_value;
use dovetail_command::options::db_indexes;
use dovetail_dataset::keyspace::cold::paged_value;
use dovetail_dataset::keyspace::{Entry, Keyspace};
use dovetail_dataset::value::rebuild::{AddCommand, Arg, CommandSink, ExpireTimeCommand, Order};
use dovetail_dataset::value::string::{PagedString, as_paged};
use dovetail_dataset::value::{Item, Kind, Value, commands_of, kind_of, module, with_text};
use dovetail_seam::value_type::Page;
use sha1_smol::Sha1;

/// A digest; all zeros for an empty dataset or a missing key.
pub(crate) type Digest = [u8; 20];

/// Combines two digests by XOR, so the order of additions does not matter.
fn add(sum: &mut Digest, other: Digest) {
    for (byte, other) in sum.iter_mut().zip(other) {
        *byte ^= other;
    }
}

/// The state for computing the digest of one value, element by element.
struct ValueDigest<'p> {
    sha: Sha1,
    /// The sum of the digests of all elements whose order does not count.
    unordered: Digest,
    order: Order,
    pages: Option<&'p mut ColdPageReader>,
}

impl ValueDigest<'_> {
    /// Has the same effect as the one element of a string without pages.
    fn paged_string(&mut self, text: &PagedString) {
        let mut sha = Sha1::new();
        sha.update(&(text.len() as u64).to_le_bytes());

        // The page reader keeps the reason if a part cannot be read.
        let mut offset = 0;
        while offset < text.len()
            && let Some(part) = text.read_part(offset, &mut |page| self.read_page(page))
        {
            sha.update(&part);
            offset += part.len();
        }
        self.sha.update(&sha.digest().bytes());
    }
}

impl CommandSink for ValueDigest<'_> {
    fn begin(&mut self, command: AddCommand) {
        self.order = command.order;
    }

    fn element(&mut self, args: &[Arg<'_>]) {
        let mut sha = Sha1::new();
        for arg in args {
            match arg {
                Arg::Item(item) => with_text(*item, |text| feed(&mut sha, text)),
                // Adding 0.0 turns -0 into 0: both are the same score.
                Arg::Score(score) => feed(&mut sha, &(score + 0.0).to_le_bytes()),
                // Leave out the key name, so that equal values have equal digests under any key.
                Arg::Key => feed(&mut sha, b""),
            }
        }
        let element = sha.digest().bytes();
        match self.order {
            Order::Kept => self.sha.update(&element),
            Order::Any => add(&mut self.unordered, element),
        }
    }

    fn command(&mut self, args: &[Arg<'_>]) {
        self.element(args);
    }

    fn read_page(&mut self, page: &Page) -> Option<Vec<u8>> {
        self.pages.as_mut()?.read(page)
    }

    fn restore(&mut self, entry: Entry<'_>) {
        module::with_value(entry, |value| {
            feed(&mut self.sha, value.id().name().as_str().as_bytes());
            value.digest(&mut |bytes| self.sha.update(bytes));
        });
    }

    fn expire_time(&mut self, command: ExpireTimeCommand, expire_time: u64, element: Item<'_>) {
        let mut sha = Sha1::new();
        feed(&mut sha, command.name.as_bytes());
        feed(&mut sha, &expire_time.to_le_bytes());
        with_text(element, |text| feed(&mut sha, text));
        add(&mut self.unordered, sha.digest().bytes());
    }
}

/// Hashes `part` together with its length, so that the boundaries between parts affect the digest.
fn feed(sha: &mut Sha1, part: &[u8]) {
    sha.update(&(part.len() as u64).to_le_bytes());
    sha.update(part);
}

/// Computes one digest over the parts in `prefix`, the value of `entry` and its expire time.
fn digest(prefix: &[&[u8]], entry: Entry<'_>, pages: Option<&mut ColdPageReader>) -> Digest {
    let mut sha = Sha1::new();
    for part in prefix {
        feed(&mut sha, part);
    }
    let mut value = ValueDigest {
        sha,
        unordered: Digest::default(),
        order: Order::Kept,
        pages,
    };

    match kind_of(entry) {
        // The commands of a module value may depend on its history; its own digest does not.
        Kind::Module => value.restore(entry),
        Kind::String if let Some(text) = as_paged(entry) => value.paged_string(text),
        _ => commands_of(entry, &mut value),
    }

    let mut sha = value.sha;
    sha.update(&value.unordered);
    feed(&mut sha, &entry.expire_time().unwrap_or(0).to_le_bytes());
    sha.digest().bytes()
}

/// Like [`digest`], for a value that may be cold. A paged value is read page by page, unless it is the value of a module.
pub(crate) fn of_value(
    keyspace: &Keyspace,
    prefix: &[&[u8]],
    entry: Entry<'_>,
) -> Result<Digest, CmdError> {
    let needs_whole = |value: &Value| matches!(value, Value::Module(_));
    let is_paged = paged_value(entry).is_some_and(|value| !needs_whole(value));
    if is_paged && let Some(tier) = keyspace.tier() {
        let mut pages = ColdPageReader::new(tier);
        let digest = digest(prefix, entry, Some(&mut pages));
        return pages.outcome(entry.key()).map(|()| digest);
    }
    with_value(keyspace, entry, |entry| digest(prefix, entry, None))
}

/// The digest of all keys of all databases.
pub(super) fn of_all(keyspace: &Keyspace) -> Result<Digest, CmdError> {
    let mut sum = Digest::default();
    let mut failure = None;
    for index in db_indexes(keyspace) {
        let of_key =
            |entry: Entry<'_>| of_value(keyspace, &[&index.0.to_le_bytes(), entry.key()], entry);
        let mut cursor = 0;
        while failure.is_none() {
            let mut visit = |entry: Entry<'_>| match of_key(entry) {
                Ok(digest) => add(&mut sum, digest),
                Err(error) => failure = Some(error),
            };
            cursor = keyspace.peek_db(index).scan(cursor, &mut visit);
            if cursor == 0 {
                break;
            }
        }
    }
    match failure {
        Some(error) => Err(error),
        None => Ok(sum),
    }
}

/// The digest as 40 hex digits.
pub(super) fn hex(digest: Digest) -> String {
    digest.iter().map(|byte| format!("{byte:02x}")).collect()
}
