//! Reads hashes that share the names of their fields with others, as Redis 8.10 writes them.
//!
//! A file stores each list of names (a template) once, before the databases, and hashes refer to it by number. A
//! DUMP payload contains the list itself.

use super::error::StepResult;
use super::input::Input;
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
pub(super) struct Templates(BTreeMap<u64, Names>);

impl Templates {
    /// Reads and stores one template: its number, then its field names.
    pub(super) fn add(&mut self, input: &mut Input<'_>) -> StepResult<()> {
        self.0.insert(input.length()?, read_names(input)?);
        Ok(())
    }

    fn get(&self, number: u64) -> Result<Names, InvalidValue> {
        self.0.get(&number).cloned().ok_or(InvalidValue::Template)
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
pub(super) fn read_hash(
    kind: u8,
    input: &mut Input<'_>,
    context: &mut DecodeContext,
    out: &mut Vec<u8>,
) -> StepResult<BuiltValue> {
    let own_names = match kind {
        value_types::HASH_WITH_NAMES_LISTPACK | value_types::HASH_WITH_NAMES => {
            Some(read_own_names(input)?)
        }
        _ => None,
    };

    let limits = &context.limits.hash;
    let hash = match kind {
        value_types::HASH_WITH_NAMES_LISTPACK | value_types::HASH_BY_TEMPLATE_LISTPACK => {
            let mut values = read_listpack(input)?.iter();
            // The first element is the number of the template. It is ignored in a DUMP payload, which has the names
            // itself.
            let number = match values.next() {
                Some(Item::Int(number)) => number.cast_unsigned(),
                _ => return Err(InvalidValue::Template.into()),
            };
            let names = match own_names {
                Some(names) => names,
                None => context.templates.get(number)?,
            };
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
            let names = match own_names {
                Some(names) => names,
                None => context.templates.get(input.length()?)?,
            };
            let mut hash = HashLoader::new(names.len() as u64, limits);
            for name in names.iter() {
                hash.add(name, input.string()?, limits)?;
            }
            hash
        }
    };

    Ok(hash.finish(limits, &mut context.seen, out)?)
}

/// Reads the field names of a hash in a DUMP payload: either one listpack, or one string for each name.
fn read_own_names(input: &mut Input<'_>) -> StepResult<Names> {
    match input.length()? {
        0 => {
            let names = read_listpack(input)?.iter();
            Ok(names
                .map(|name| with_text(name, |name| name.into()))
                .collect())
        }
        1 => read_names(input),
        _ => Err(InvalidValue::Template.into()),
    }
}

/// Reads a listpack and checks all its elements.
fn read_listpack<'i>(input: &'i mut Input<'_>) -> StepResult<Listpack<'i>> {
    let pack = input.listpack()?;
    foreign::examine(pack, &|_| false, &mut |_| {})?;
    Ok(Listpack::new(pack))
}

fn read_names(input: &mut Input<'_>) -> StepResult<Names> {
    let mut names: Vec<Box<[u8]>> = Vec::new();
    for _ in 0..input.length()? {
        names.push(input.string()?.into());
    }
    Ok(names.into())
}
