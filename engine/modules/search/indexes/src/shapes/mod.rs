//! The geoshape index, for points and polygons. A search compares the bounding box of each geometry, and then the few
//! geometries that are left.

mod geometry;
mod ring;
#[cfg(test)]
mod tests;
mod wkt;

pub use wkt::parse;

use crate::blocks::Blocks;
use crate::search::{pause, resume};
use dovetail_seam::index::{
    Condition, DocId, DocSet, FieldIndex, IndexType, Kind, Progress, Relation, Resume, Shape,
    Sizes, Steps, Value,
};
use geometry::Geometry;
use ring::Surface;
use std::cell::RefCell;
use std::rc::Rc;

pub(crate) static SHAPES: IndexType = IndexType::new("shapes", Kind::Shape, |settings| {
    Box::new(Shapes {
        surface: if settings.is_spherical {
            Surface::Sphere
        } else {
            Surface::Plane
        },
        geometries: Blocks::default(),
        docs: DocSet::new(),
        records: 0,
        bytes: 0,
        asked: RefCell::default(),
    })
});

#[derive(Debug)]
struct Shapes {
    surface: Surface,
    geometries: Blocks<Box<[Geometry]>>,
    /// The documents that have geometries.
    docs: DocSet,
    /// The number of geometries, and their memory.
    records: usize,
    bytes: usize,
    /// The shape of the last condition with its geometry: a query may test many documents one by one.
    asked: RefCell<Option<(Shape, Rc<Geometry>)>>,
}

fn bytes_of(geometries: &[Geometry]) -> usize {
    geometries.iter().map(Geometry::bytes).sum()
}

impl Shapes {
    fn geometries_of(&self, doc: DocId) -> impl Iterator<Item = &Geometry> {
        self.geometries.get(doc).into_iter().flatten()
    }

    /// The relation and the geometry of `condition`.
    fn prepare(&self, condition: &Condition) -> Option<(Relation, Rc<Geometry>)> {
        let Condition::Shape(relation, shape) = condition else {
            return None;
        };
        let mut asked = self.asked.borrow_mut();
        asked.take_if(|(known, _)| known != shape);
        let prepare = || (shape.clone(), Rc::new(Geometry::new(shape, self.surface)));
        Some((*relation, Rc::clone(&asked.get_or_insert_with(prepare).1)))
    }
}

impl FieldIndex for Shapes {
    fn insert(&mut self, doc: DocId, values: &[Value<'_>]) {
        let geometries = values.iter().filter_map(|value| match value {
            Value::Shape(shape) => Some(Geometry::new(shape, self.surface)),
            _ => None,
        });
        let new: Box<[Geometry]> = geometries.collect();
        if new.is_empty() {
            self.docs.remove(doc);
        } else {
            self.docs.insert(doc);
        }
        let old = self.geometries.slot(doc);
        self.records = self.records + new.len() - old.len();
        self.bytes = self.bytes + bytes_of(&new) - bytes_of(old);
        *old = new;
    }

    fn remove(&mut self, doc: DocId) {
        if self.docs.contains(doc) {
            self.insert(doc, &[]);
            self.geometries
                .shrink_at(doc, |geometries| geometries.is_empty());
        }
    }

    /// A search looks at all geometries. So the estimate is their number, and a query asks other conditions first.
    fn estimate(&self, condition: &Condition) -> u64 {
        match condition {
            Condition::Shape(..) => self.records as u64,
            _ => 0,
        }
    }

    fn find(
        &self,
        condition: &Condition,
        from: &mut Resume,
        steps: &mut Steps,
        found: &mut DocSet,
    ) -> Progress {
        let Some((relation, given)) = self.prepare(condition) else {
            return Progress::Done;
        };

        let mut may_go_on = true;
        for doc in self.docs.range(resume::<DocId>(from)..) {
            if !may_go_on {
                return pause(from, doc);
            }
            let mut geometries = self.geometries_of(doc);
            if geometries.any(|geometry| geometry.lies(relation, &given, steps)) {
                found.insert(doc);
            }
            may_go_on = steps.spend(2);
        }
        Progress::Done
    }

    fn matches(&self, doc: DocId, condition: &Condition) -> bool {
        let Some((relation, given)) = self.prepare(condition) else {
            return false;
        };
        let mut steps = Steps::ALL;
        self.geometries_of(doc)
            .any(|geometry| geometry.lies(relation, &given, &mut steps))
    }

    fn sizes(&self) -> Sizes {
        Sizes {
            terms: 0,
            records: self.records as u64,
            bytes: (self.geometries.bytes() + self.bytes) as u64,
        }
    }

    fn drain(&mut self, steps: &mut Steps) -> Progress {
        self.geometries
            .drain(steps, |geometries| 5 + bytes_of(geometries) as u64 / 256)
    }

    fn check(&self) {
        let mut records = 0;
        let mut bytes = 0;
        for (_, geometries) in self.geometries.iter() {
            records += geometries.len();
            bytes += bytes_of(geometries);
        }
        assert_eq!((records, bytes), (self.records, self.bytes));
    }
}
