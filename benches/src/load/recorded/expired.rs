//! The keys that have expired in the original, and that the replay has yet to remove.
//!
//! A server removes such keys in passing. A request for each would add a wakeup, system calls and perhaps an fsync, and so could
//! double the cost of a rate limiter. Instead, they leave with the next write, or with a request that would otherwise find them.

use dovetail_testkit::value::write_request;

/// This many keys get a step of their own, so that they delay no request for long.
const MAX_KEYS: usize = 32;

#[derive(Default)]
pub(super) struct Expired {
    /// The ID, the database and the name of each key.
    keys: Vec<(u64, u32, Vec<u8>)>,
}

impl Expired {
    pub(super) fn add(&mut self, id: u64, db: u32, name: Vec<u8>) {
        self.keys.push((id, db, name));
    }

    pub(super) const fn is_full(&self) -> bool {
        self.keys.len() >= MAX_KEYS
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = u64> {
        self.keys.iter().map(|&(id, ..)| id)
    }

    /// The commands that remove the keys, and their number. They begin and end in the database `own_db`.
    pub(super) fn removal(&self, own_db: u32) -> (Vec<u8>, u32) {
        let (mut bytes, mut commands) = (Vec::new(), 0);
        let mut write = |args: &[&[u8]]| {
            write_request(args, &mut bytes);
            commands += 1;
        };

        let mut selected = own_db;
        for &(_, db, ref name) in &self.keys {
            if std::mem::replace(&mut selected, db) != db {
                write(&[b"SELECT", db.to_string().as_bytes()]);
            }
            // XX spares a key that has lost its TTL in a way that the arguments do not show.
            write(&[b"PEXPIRE", name, b"0", b"XX"]);
        }
        if selected != own_db {
            write(&[b"SELECT", own_db.to_string().as_bytes()]);
        }
        (bytes, commands)
    }
}
