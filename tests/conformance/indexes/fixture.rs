//! An index beside a model of its documents; both get the same random changes.

use super::model::{DIMENSION, OwnedValue, Random};
use dovetail_base::rng::Rng;
use dovetail_seam::index::{
    Component, Compression, Condition, DocId, DocSet, FieldIndex, IndexType, Metric, Progress,
    Resume, Settings, Steps, VectorSettings,
};
use std::collections::BTreeMap;

/// The number of documents that may exist.
pub(super) const DOCS: u32 = 4000;

pub(super) struct Fixture {
    pub(super) backend: &'static IndexType,
    pub(super) index: Box<dyn FieldIndex>,
    pub(super) docs: BTreeMap<DocId, Vec<OwnedValue>>,
    pub(super) random: Random,
    /// The documents that have changed since the last search began.
    pub(super) changed: DocSet,
}

impl Fixture {
    /// An empty index. `seed` is given to the index; the changes are always the same.
    pub(super) fn new(backend: &'static IndexType, seed: u64) -> Self {
        Self::with_compression(backend, seed, None)
    }

    /// Like [`Self::new`]. With a `compression`, the index may be lossy.
    pub(super) fn with_compression(
        backend: &'static IndexType,
        seed: u64,
        compression: Option<Compression>,
    ) -> Self {
        let vector = Some(VectorSettings {
            links: 8,
            ef_construction: 40,
            ef_runtime: 20,
            compression,
            ..VectorSettings::new(Component::Float32, DIMENSION, Metric::L2)
        });
        Self {
            backend,
            index: (backend.open)(&Settings {
                seed,
                is_spherical: false,
                vector,
                may_be_lossy: compression.is_some(),
            }),
            docs: BTreeMap::new(),
            random: Random(Rng::new(41)),
            changed: DocSet::new(),
        }
    }

    /// An index that has got so many changes.
    pub(super) fn after(backend: &'static IndexType, changes: u32) -> Self {
        let mut fixture = Self::new(backend, 0);
        for _ in 0..changes {
            fixture.change(10);
        }
        fixture
    }

    /// The number of a document that may not exist. Some are far apart, as if few documents had the field.
    pub(super) fn any_doc(&mut self) -> DocId {
        match self.random.below(DOCS) {
            doc if doc % 8 == 0 => doc * 64,
            doc => doc,
        }
    }

    pub(super) fn put(&mut self, doc: DocId, owned: Vec<OwnedValue>) {
        let values: Vec<_> = owned.iter().map(OwnedValue::value).collect();
        if self.docs.contains_key(&doc) || self.random.below(2) == 0 {
            self.index.replace(doc, &values);
        } else {
            self.index.insert(doc, &values);
        }
        self.docs.insert(doc, owned);
    }

    /// Changes a document, or removes it in so many of 100 cases. Sometimes the index may then work.
    pub(super) fn change(&mut self, removals: u32) -> DocId {
        let doc = self.any_doc();
        if self.random.below(100) < removals {
            self.index.remove(doc);
            self.docs.remove(&doc);
        } else {
            let new = self.random.values(self.backend.kind);
            let values = match (self.docs.get(&doc), self.random.below(4)) {
                (Some(old), 0) => old.clone(),
                (Some(old), 1) if old.len() > 1 => old[1..].to_vec(),
                _ => new,
            };
            self.put(doc, values);
        }
        if self.index.has_work() && self.random.below(8) == 0 {
            self.index
                .work(&mut Steps(self.random.pick(&[1, 1, 30_000])));
        }
        self.changed.insert(doc);
        doc
    }

    pub(super) fn condition(&mut self) -> Condition {
        self.random.condition(self.backend.kind)
    }

    pub(super) fn meets(&self, doc: DocId, condition: &Condition) -> bool {
        let mut values = self.docs.get(&doc).into_iter().flatten();
        values.any(|value| value.meets(condition))
    }

    /// The documents of the model that meet `condition`.
    pub(super) fn expected(&self, condition: &Condition) -> DocSet {
        let meets = |values: &[OwnedValue]| values.iter().any(|value| value.meets(condition));
        let docs = self.docs.iter().filter(|(_, values)| meets(values));
        docs.map(|(&doc, _)| doc).collect()
    }

    /// Repeats `call` with few steps or with many, until it is done. With `has_changes`, documents change in between.
    pub(super) fn search(
        &mut self,
        has_changes: bool,
        mut call: impl FnMut(&dyn FieldIndex, &mut Resume, &mut Steps) -> Progress,
    ) {
        let mut from = None;
        let steps = Steps(self.random.pick(&[0, 1, 30, 1000, u64::MAX]));
        self.changed.clear();
        for _ in 0..1_000_000 {
            if call(&*self.index, &mut from, &mut { steps }) == Progress::Done {
                return;
            }
            if has_changes && self.changed.len() < 100 {
                self.change(30);
            }
        }
        panic!("the search does not advance");
    }

    pub(super) fn find(&mut self, has_changes: bool, condition: &Condition) -> DocSet {
        let mut found = DocSet::new();
        self.search(has_changes, |index, from, steps| {
            index.find(condition, from, steps, &mut found)
        });
        found
    }
}

/// Counts what searches have found of what they should.
#[derive(Default)]
pub(super) struct Recall {
    found: u64,
    expected: u64,
}

impl Recall {
    pub(super) fn count(&mut self, backend: &IndexType, found: u64, expected: u64) {
        assert!(
            found == expected || !backend.is_exact,
            "{found} of {expected} are found"
        );
        self.found += found;
        self.expected += expected;
    }

    /// Asserts that the searches had something to find, and that even an index that is not exact has found most.
    pub(super) fn assert_high(&self) {
        let Self { found, expected } = *self;
        assert!(
            expected > 100 && found * 10 >= expected * 9,
            "{found} of {expected} are found"
        );
    }
}
