//! How a handler gets the result of a long computation; see [`dovetail_connections::computation`].

use super::{Ctx, Wait};
use bytes::Bytes;
use dovetail_connections::SessionFlags;
use dovetail_connections::computation::{Computation, Steps};
use dovetail_dataset::value::string::INLINE_BYTES_MAX;
use dovetail_resp::{Args, OwnedArgs};
use std::any::Any;
use std::ops::Range;

/// If the strings have at most this many bytes in total, the result is computed at once. That takes about 0.1 ms.
pub const AT_ONCE_BYTES: usize = 256 << 10;
/// A computation restarts if an input string changes (its key expires, or a script writes it undeclared). After this
/// many attempts it runs to its end at once, blocking other clients.
const ATTEMPTS_MAX: u8 = 3;

impl Ctx<'_> {
    /// Runs the computation `steps` on `strings`: the values of the keys at the indexes `keys`, followed by other
    /// arguments. Returns the finished `steps`, which hold the result.
    ///
    /// Returns `None` if the computation takes long. The handler must then return without a reply and without any
    /// change. The command runs again when the result is ready.
    pub fn compute<S: Steps>(
        &mut self,
        args: &Args<'_>,
        keys: Range<usize>,
        strings: Vec<Bytes>,
        mut steps: S,
    ) -> Option<S> {
        debug_assert!(keys.len() <= strings.len(), "each key has one string");
        let mut attempt = 1;
        if self.clients.has_result_for(self.conn)
            && let Some(done) = self.clients.end_computation()
        {
            attempt = done.attempt + 1;
            let is_current = done.is_result_of(self.db, args, &strings);
            let result: Box<dyn Any> = done.steps;
            if is_current && let Ok(result) = result.downcast() {
                self.effects().computed_ns = done.nanos;
                return Some(*result);
            }
        }
        let bytes = strings.iter().map(Bytes::len).sum::<usize>();
        let may_wait = match self.replays_records() {
            true => (self.session().flags).intersects(SessionFlags::LONE_CHANGE),
            false => self.may_block(),
        };
        let may_wait = may_wait && attempt <= ATTEMPTS_MAX;
        if bytes <= AT_ONCE_BYTES || !may_wait {
            while !steps.advance(&strings) {}
            return Some(steps);
        }
        let mut hashes = Vec::new();
        let db = self.keyspace.peek_db(self.db);
        for (word, string) in keys.zip(&strings) {
            let key = self.keyspace.key(args.get(word));
            // Undo the counted hit or miss: the command looks the key up again when it reruns.
            db.uncount_lookup(db.peek(&key).is_some());
            if string.len() > INLINE_BYTES_MAX {
                hashes.push(key.hash);
            }
        }
        hashes.sort_unstable();
        self.wait(Wait::Computation(Box::new(Computation {
            client: self.conn,
            request: OwnedArgs::copy_of(args),
            db: self.db,
            strings,
            keys: hashes,
            steps: Box::new(steps),
            attempt,
            nanos: 0,
            is_complete: false,
        })));
        None
    }
}
