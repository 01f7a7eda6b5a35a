//! Dictionaries in checkpoints. A cold string stays compressed, so a start from a checkpoint needs its dictionary.
//!
//! Format of one field: `[number, 1 B] [length of the backend's name, 1 B] [name] [dictionary]`. The oldest dictionary comes
//! first. See `docs/internals/formats/checkpoint.md`.

use crate::keyspace::Keyspace;
use crate::keyspace::cold::ColdKeyError;
use dovetail_seam::error::SeamError;
use std::collections::BTreeMap;

/// No server has written more dictionaries than 64. A file with more than this many could use up their numbers.
const SAVED_MAX: usize = 128;

/// The fields with the dictionaries of `keyspace`.
pub(in crate::keyspace) fn saved_dictionaries(keyspace: &Keyspace) -> Vec<Vec<u8>> {
    let list = keyspace.common.compression.dictionaries.list();
    let fields = list.iter().map(|dictionary| {
        let name = dictionary.backend.name.as_bytes();
        let name_len = u8::try_from(name.len()).expect("the name of a backend is short");
        [&[dictionary.number, name_len], name, &dictionary.bytes].concat()
    });
    fields.collect()
}

/// The dictionaries of the checkpoint that is being loaded, by their numbers. One that cannot be opened fails the start only
/// if a cold key needs it.
#[derive(Debug, Default)]
pub(in crate::keyspace) struct SavedDictionaries(BTreeMap<u8, Result<(), ColdKeyError>>);

impl SavedDictionaries {
    /// Gives `keyspace` the dictionary in `field`, under its old number. No key may have been loaded yet.
    pub(in crate::keyspace) fn load(
        &mut self,
        keyspace: &mut Keyspace,
        field: &[u8],
    ) -> Result<(), ColdKeyError> {
        let (&[number, name_len], rest) = field.split_first_chunk().ok_or(ColdKeyError::Damaged)?;
        let split = rest.split_at_checked(name_len.into());
        let (name, bytes) = split.ok_or(ColdKeyError::Damaged)?;
        if keyspace.needs_dictionary(number) || self.0.len() >= SAVED_MAX {
            return Err(ColdKeyError::Damaged);
        }

        let name = String::from_utf8_lossy(name);
        let restored = keyspace.restore_dictionary(number, &name, bytes);
        let restored = restored.map_err(|why| ColdKeyError::NoDictionary {
            backend: name.into_owned(),
            why: why.to_string(),
        });
        self.0.insert(number, restored);
        Ok(())
    }

    /// Checks that a cold string which needs the dictionary with `number` can be read.
    pub(in crate::keyspace) fn check(&self, number: u8) -> Result<(), ColdKeyError> {
        let restored = self.0.get(&number).cloned();
        restored.unwrap_or(Err(ColdKeyError::Damaged))
    }
}

impl Keyspace {
    /// Adds a dictionary of the backend `name` under `number`, which no record needs.
    fn restore_dictionary(
        &mut self,
        number: u8,
        name: &str,
        bytes: &[u8],
    ) -> Result<(), SeamError> {
        let compression = &self.common.compression;
        let state = &mut *compression.state.borrow_mut();
        let backend = state.backends.iter().find(|backend| backend.name == name);
        let backend = backend.ok_or_else(|| SeamError::unsupported("this program lacks it"))?;
        let compressor = backend.start(bytes)?;
        compression
            .dictionaries
            .add(number, *backend, bytes, compressor);
        compression.is_in_use.set(true);

        // The dictionary may have replaced the current one, or be a newer one of the same backend.
        if let Some(current) = state.current.take() {
            state.current = Some(compression.newest_of(current.backend)?);
        }
        Ok(())
    }
}
