//! The slot map of a cluster that runs elsewhere.

use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use dovetail_base::hash_slot::SLOTS;
use dovetail_testkit::Value;

use crate::record::add_new;

/// The primaries of a cluster and their slots.
#[derive(Debug)]
pub(super) struct SlotMap {
    /// The host and the port of each primary. The host is empty if the cluster does not announce one.
    pub(super) primaries: Vec<(String, u16)>,
    /// For each slot, an index into `primaries`.
    pub(super) owners: Arc<[usize]>,
}

impl SlotMap {
    /// Reads the reply to `CLUSTER SLOTS`. Fails unless every slot has an owner.
    pub(super) fn parse(reply: &Value) -> Result<Self> {
        let mut primaries = Vec::new();
        let mut owners = vec![None; usize::from(SLOTS)];
        for range in reply.elements() {
            let malformed = || format!("CLUSTER SLOTS has the entry {range}");
            let number = |value: &Value| {
                let number = value
                    .integer()
                    .and_then(|number| u16::try_from(number).ok());
                number.with_context(malformed)
            };
            let [first, last, primary, ..] = range.elements() else {
                bail!(malformed());
            };
            let [host, port, ..] = primary.elements() else {
                bail!(malformed());
            };

            let primary = (host.text().replace('?', ""), number(port)?);
            add_new(&mut primaries, [primary.clone()]);
            let slots = owners.get_mut(usize::from(number(first)?)..=usize::from(number(last)?));
            let owner = primaries.iter().position(|other| *other == primary);
            slots.with_context(malformed)?.fill(owner);
        }

        let owners: Option<_> = owners.into_iter().collect();
        let owners = owners.context("some hash slots of the cluster have no primary")?;
        Ok(Self { primaries, owners })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(ranges: &[(i64, i64, i64)]) -> Result<SlotMap> {
        let entry = |&(first, last, port): &(i64, i64, i64)| {
            let primary = Value::Array(vec![Value::bulk("h"), Value::Integer(port)]);
            Value::Array(vec![Value::Integer(first), Value::Integer(last), primary])
        };
        SlotMap::parse(&Value::Array(ranges.iter().map(entry).collect()))
    }

    #[test]
    fn primary_with_several_ranges_is_one_node() {
        let map = map(&[(0, 9, 1), (10, 10, 2), (11, 16_383, 1)]).unwrap();
        assert_eq!(map.primaries, [("h".to_owned(), 1), ("h".to_owned(), 2)]);
        assert_eq!(map.owners[9..12], [0, 1, 0]);
    }

    #[test]
    fn map_with_missing_or_impossible_slots_is_refused() {
        assert!(map(&[(0, 9, 1)]).is_err());
        assert!(map(&[(0, 16_384, 1)]).is_err());
    }
}
