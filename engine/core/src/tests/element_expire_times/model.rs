//! A plain model of hashes and sets whose elements have expire times.

use std::collections::BTreeMap;
use std::fmt::Write;

/// The value and the expire time of an element. The value of a member is empty.
type Element = (String, Option<u64>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Collection {
    pub(super) is_hash: bool,
    pub(super) elements: BTreeMap<String, Element>,
}

/// The effect of a write on the expire times of its elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NewExpireTime {
    None,
    Kept,
    At(u64),
}

/// All keys. An element is gone at its expire time, and a key with its last element.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Model {
    pub(super) now: u64,
    pub(super) keys: BTreeMap<String, Collection>,
}

/// An array of integers as a reply.
pub(super) fn integers(numbers: &[i64]) -> String {
    let mut reply = format!("*{}\r\n", numbers.len());
    for number in numbers {
        let _written = write!(reply, ":{number}\r\n");
    }
    reply
}

/// A bulk string as a reply, or null.
pub(super) fn bulk(text: Option<&str>) -> String {
    text.map_or("$-1\r\n".to_owned(), |text| {
        format!("${}\r\n{text}\r\n", text.len())
    })
}

impl Model {
    pub(super) fn set_now(&mut self, now: u64) {
        self.now = now;
        for collection in self.keys.values_mut() {
            let elements = &mut collection.elements;
            elements.retain(|_, (_, expire_time)| expire_time.is_none_or(|at| at >= now));
        }
        self.drop_empty();
    }

    pub(super) fn drop_empty(&mut self) {
        self.keys.retain(|_, it| !it.elements.is_empty());
    }

    pub(super) fn elements(&self, key: &str) -> BTreeMap<String, Element> {
        let found = self.keys.get(key);
        found.map_or_else(BTreeMap::new, |it| it.elements.clone())
    }

    pub(super) fn element(&mut self, key: &str, element: &str) -> Option<&mut Element> {
        self.keys.get_mut(key)?.elements.get_mut(element)
    }

    /// Writes an element. Returns whether it is new.
    pub(super) fn write(
        &mut self,
        (key, is_hash): (&str, bool),
        element: &str,
        value: &str,
        expire_time: NewExpireTime,
    ) -> bool {
        let collection = self.keys.entry(key.to_owned()).or_insert(Collection {
            is_hash,
            elements: BTreeMap::new(),
        });
        let old = collection.elements.get(element).cloned();
        let new = match expire_time {
            NewExpireTime::None => None,
            NewExpireTime::Kept => old.as_ref().and_then(|old| old.1),
            NewExpireTime::At(at) => Some(at),
        };
        let element = element.to_owned();
        collection.elements.insert(element, (value.to_owned(), new));
        old.is_none()
    }

    /// Removes an element. Returns whether it existed.
    pub(super) fn remove(&mut self, key: &str, element: &str) -> bool {
        let found = self.keys.get_mut(key);
        let was_there = found.is_some_and(|it| it.elements.remove(element).is_some());
        self.drop_empty();
        was_there
    }

    /// HPEXPIREAT and SPEXPIREAT.
    pub(super) fn expire(
        &mut self,
        key: &str,
        at: u64,
        condition: &str,
        names: &[String],
    ) -> String {
        let now = self.now;
        let mut answers = Vec::new();
        for name in names {
            let Some((_, expire_time)) = self.element(key, name) else {
                answers.push(-2);
                continue;
            };
            let fits = match condition {
                "NX" => expire_time.is_none(),
                "XX" => expire_time.is_some(),
                "GT" => expire_time.is_some_and(|old| at > old),
                "LT" => expire_time.is_none_or(|old| at < old),
                _ => true,
            };
            if !fits {
                answers.push(0);
            } else if at <= now {
                self.remove(key, name);
                answers.push(2);
            } else {
                *expire_time = Some(at);
                answers.push(1);
            }
        }
        integers(&answers)
    }

    /// HPERSIST and SPERSIST.
    pub(super) fn persistence(&mut self, key: &str, names: &[String]) -> String {
        let mut answers = Vec::new();
        for name in names {
            answers.push(match self.element(key, name) {
                None => -2,
                Some((_, expire_time)) => match expire_time.take() {
                    None => -1,
                    Some(_) => 1,
                },
            });
        }
        integers(&answers)
    }

    /// HPEXPIRETIME and SPEXPIRETIME.
    pub(super) fn expire_times(&mut self, key: &str, names: &[String]) -> String {
        let mut answers = Vec::new();
        for name in names {
            let expire_time = self.element(key, name).map(|found| found.1);
            answers.push(match expire_time {
                None => -2,
                Some(None) => -1,
                Some(Some(at)) => i64::try_from(at).unwrap(),
            });
        }
        integers(&answers)
    }
}
