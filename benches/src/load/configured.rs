//! Remembers which directives a benchmark has set, so that only those are restored on a remote server.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use dovetail_engine::command::options::is;

use crate::record::add_new;

/// The arguments of each CONFIG SET, in lower case. All clones share them.
#[derive(Clone, Default)]
pub(crate) struct Configured(Arc<Mutex<Vec<String>>>);

impl Configured {
    /// Notes a command before it is sent. The values are noted too, because those of a command line may consist of several words.
    pub(crate) fn note(&self, command: impl IntoIterator<Item = impl AsRef<[u8]>>) {
        let mut args = command.into_iter();
        let mut next_is = |word| args.next().is_some_and(|arg| is(arg.as_ref(), word));
        if next_is("config") && next_is("set") {
            let words = args.map(|arg| String::from_utf8_lossy(arg.as_ref()).to_lowercase());
            add_new(&mut self.locked(), words);
        }
    }

    /// The noted words, from the last to the first.
    pub(crate) fn latest_first(&self) -> Vec<String> {
        self.locked().iter().rev().cloned().collect()
    }

    fn locked(&self) -> MutexGuard<'_, Vec<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl std::fmt::Debug for Configured {
    /// Leaves out the words, which may be passwords.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Configured").finish_non_exhaustive()
    }
}
