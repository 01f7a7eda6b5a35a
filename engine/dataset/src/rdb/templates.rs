//! Reads hashes that share the names of their fields with others, as Redis 8.10 writes them.
//!
//! A file stores each list of names (a template) once, before the databases, and hashes refer to it by number. A
//! DUMP payload contains the list itself.

use super::error::{RdbErrorKind, StepResult};
use super::input::{Input, Source};
use super::value_types;
use super::values::DecodeContext;
use crate::value::restore::{BuiltValue, HashLoader, InvalidValue};
use crate::value::{Item, with_text};
use dovetail_memory::listpack::{Listpack, foreign};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The names of the fields of a hash.
type Names = Arc<[Box<[u8]>]>;

/// The templates of a snapshot by number. A template is a list of field names that several hashes share.
#[derive(Debug, Default)]
pub(crate) struct Templates {
    by_number: BTreeMap<u64, Names>,
}

impl Templates {
    /// Reads and stores one template: its number, then its field names.
    pub(super) fn add<S: Source>(&mut self, input: &mut Input<S>) -> StepResult<(), S::Error> {
        let number = input.length()?;
        let names = read_names(input)?;
        self.by_number.insert(number, names);
        Ok(())
    }

    fn get(&self, number: u64) -> Result<Names, InvalidValue> {
        let names = self.by_number.get(&number);
        names.map(Arc::clone).ok_or(InvalidValue::Template)
    }
}

/// Whether the RDB type byte `kind` stands for a hash whose field names are stored apart from its values.
pub(super) const fn is_template_hash(kind: u8) -> bool {
    matches!(
        kind,
        value_types::HASH_WITH_NAMES_LISTPACK..=value_types::HASH_BY_TEMPLATE
    )
}

/// Reads a hash whose field names come from a template (a shared list of names).
pub(super) fn read_hash<S: Source>(
    kind: u8,
    input: &mut Input<S>,
    context: &mut DecodeContext,
    out: &mut Vec<u8>,
) -> StepResult<BuiltValue, S::Error> {
    let own = match kind {
        value_types::HASH_WITH_NAMES_LISTPACK | value_types::HASH_WITH_NAMES => {
            Some(read_own_names(input)?)
        }
        _ => None,
    };
    let limits = &context.limits.hash;
    let hash = match kind {
        value_types::HASH_WITH_NAMES_LISTPACK | value_types::HASH_BY_TEMPLATE_LISTPACK => {
            let text = input.string()?;
            let pack = foreign::strip(input.bytes(&text)).map_err(InvalidValue::from)?;
            foreign::examine(pack, &|_| false, &mut |_| {}).map_err(InvalidValue::from)?;
            let mut values = Listpack::new(pack).iter();
            // The first element is the number of the template. It is ignored in a DUMP payload, which has the names
            // itself.
            let number = match values.next() {
                Some(Item::Int(number)) => number.cast_unsigned(),
                _ => return Err(InvalidValue::Template.into()),
            };
            let names = own.map_or_else(|| context.templates.get(number), Ok)?;
            let mut hash = HashLoader::new(names.len() as u64, limits);
            for name in names.iter() {
                let value = values.next().ok_or(InvalidValue::Unpaired)?;
                with_text(value, |value| hash.add(name, value, limits))?;
            }
            if values.next().is_some() {
                return Err(InvalidValue::Unpaired.into());
            }
            hash
        }
        _ => {
            let names = match own {
                Some(names) => names,
                None => context.templates.get(input.length()?)?,
            };
            let mut hash = HashLoader::new(names.len() as u64, limits);
            for name in names.iter() {
                let value = input.string()?;
                hash.add(name, input.bytes(&value), limits)?;
            }
            hash
        }
    };
    Ok(hash.finish(limits, &mut context.seen, out)?)
}

/// Reads the field names of a hash in a DUMP payload: either one listpack, or one string for each name.
fn read_own_names<S: Source>(input: &mut Input<S>) -> StepResult<Names, S::Error> {
    match input.length()? {
        0 => {
            let text = input.string()?;
            let pack = foreign::strip(input.bytes(&text)).map_err(InvalidValue::from)?;
            foreign::examine(pack, &|_| false, &mut |_| {}).map_err(InvalidValue::from)?;
            let names = Listpack::new(pack).iter();
            Ok(names
                .map(|name| with_text(name, |name| name.into()))
                .collect())
        }
        1 => read_names(input),
        _ => Err(RdbErrorKind::InvalidValue(InvalidValue::Template).into()),
    }
}

fn read_names<S: Source>(input: &mut Input<S>) -> StepResult<Names, S::Error> {
    let mut names: Vec<Box<[u8]>> = Vec::new();
    for _ in 0..input.length()? {
        let name = input.string()?;
        names.push(input.bytes(&name).into());
    }
    Ok(names.into())
}
