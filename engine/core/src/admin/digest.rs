//! DEBUG DIGEST: equal datasets have equal digests, in whatever order they were written.

use dovetail_command::CmdError;
use dovetail_command::cold::with_value;
use dovetail_command::options::db_indexes;
use dovetail_dataset::keyspace::{Entry, Keyspace};
use dovetail_dataset::value::rebuild::{AddCommand, Arg, CommandSink, ExpireTimeCommand, Order};
use dovetail_dataset::value::{Item, Kind, commands_of, kind_of, module, with_text};
use sha1_smol::Sha1;

/// A digest; all zeros for an empty dataset or a missing key.
pub(super) type Digest = [u8; 20];

/// Combines two digests by XOR, so the order of additions does not matter.
fn add(sum: &mut Digest, other: Digest) {
    for (byte, other) in sum.iter_mut().zip(other) {
        *byte ^= other;
    }
}

/// The state for computing the digest of one value, element by element.
struct ValueDigest {
    sha: Sha1,
    /// The sum of the digests of all elements whose order does not count.
    unordered: Digest,
    order: Order,
}

impl CommandSink for ValueDigest {
    fn begin(&mut self, command: AddCommand) {
        self.order = command.order;
    }

    fn element(&mut self, words: &[Arg<'_>]) {
        let mut sha = Sha1::new();
        for word in words {
            match word {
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

    fn command(&mut self, words: &[Arg<'_>]) {
        self.element(words);
    }

    fn restore(&mut self, entry: Entry<'_>) {
        module::with_value(entry, |value| {
            feed(&mut self.sha, value.id().name().as_str().as_bytes());
            value.digest(&mut |bytes| self.sha.update(bytes));
        });
    }

    fn expire_time(&mut self, command: ExpireTimeCommand, at: u64, element: Item<'_>) {
        let mut sha = Sha1::new();
        feed(&mut sha, command.name.as_bytes());
        feed(&mut sha, &at.to_le_bytes());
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
fn digest(prefix: &[&[u8]], entry: Entry<'_>) -> Digest {
    let mut sha = Sha1::new();
    prefix.iter().for_each(|part| feed(&mut sha, part));
    let mut value = ValueDigest {
        sha,
        unordered: Digest::default(),
        order: Order::Kept,
    };
    match kind_of(entry) {
        // The commands of a module value may depend on its history; its own digest does not.
        Kind::Module => value.restore(entry),
        _ => commands_of(entry, &mut value),
    }
    let mut sha = value.sha;
    sha.update(&value.unordered);
    feed(&mut sha, &entry.expire_time().unwrap_or(0).to_le_bytes());
    sha.digest().bytes()
}

pub(super) fn of_value(entry: Entry<'_>) -> Digest {
    digest(&[], entry)
}

/// The digest of all keys of all databases.
pub(super) fn of_all(keyspace: &Keyspace) -> Result<Digest, CmdError> {
    let mut sum = Digest::default();
    let mut failure = None;
    for index in db_indexes(keyspace) {
        let of_key = |entry: Entry<'_>| digest(&[&index.0.to_le_bytes(), entry.key()], entry);
        let mut cursor = 0;
        while failure.is_none() {
            let mut visit = |entry: Entry<'_>| match with_value(keyspace, entry, of_key) {
                Ok(digest) => add(&mut sum, digest),
                Err(error) => failure = Some(error),
            };
            cursor = keyspace.peek_db(index).scan(cursor, &mut visit);
            if cursor == 0 {
                break;
            }
        }
    }
    failure.map_or(Ok(sum), Err)
}

/// The digest as 40 hex digits.
pub(super) fn hex(digest: Digest) -> String {
    digest.iter().map(|byte| format!("{byte:02x}")).collect()
}
