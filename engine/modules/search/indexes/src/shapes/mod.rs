//! The geoshape index, for points and polygons. A search compares the bounding box of each geometry, and then the few
//! geometries that are left.

mod figure;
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
use figure::Figure;
use ring::Surface;
use std::cell::RefCell;
use std::rc::Rc;

pub(crate) static SHAPES: IndexType = IndexType {
    name: "shapes",
    kind: Kind::Shape,
    is_exact: true,
    open: |settings| {
        Box::new(Shapes {
            surface: if settings.is_spherical {
                Surface::Sphere
            } else {
                Surface::Plane
            },
            figures: Blocks::default(),
            docs: DocSet::new(),
            records: 0,
            bytes: 0,
            asked: RefCell::default(),
        })
    },
};

#[derive(Debug)]
struct Shapes {
    surface: Surface,
    figures: Blocks<Box<[Figure]>>,
    /// The documents that have geometries.
    docs: DocSet,
    /// The number of geometries, and their memory.
    records: usize,
    bytes: usize,
    /// The shape of the last condition with its geometry: a query may test many documents one by one.
    asked: RefCell<Option<(Shape, Rc<Figure>)>>,
}

fn bytes_of(figures: &[Figure]) -> usize {
    figures.iter().map(Figure::bytes).sum()
}

impl Shapes {
    fn figures_of(&self, doc: DocId) -> impl Iterator<Item = &Figure> {
        self.figures.get(doc).into_iter().flatten()
    }

    /// The relation and the geometry of `condition`.
    fn prepare(&self, condition: &Condition) -> Option<(Relation, Rc<Figure>)> {
        let Condition::Shape(relation, shape) = condition else {
            return None;
        };
        let mut asked = self.asked.borrow_mut();
        asked.take_if(|(known, _)| known != shape);
        let prepare = || (shape.clone(), Rc::new(Figure::new(shape, self.surface)));
        Some((*relation, Rc::clone(&asked.get_or_insert_with(prepare).1)))
    }
}

impl FieldIndex for Shapes {
    fn insert(&mut self, doc: DocId, values: &[Value<'_>]) {
        let figures = values.iter().filter_map(|value| match value {
            Value::Shape(shape) => Some(Figure::new(shape, self.surface)),
            _ => None,
        });
        let new: Box<[Figure]> = figures.collect();
        if new.is_empty() {
            self.docs.remove(doc);
        } else {
            self.docs.insert(doc);
        }
        let old = self.figures.slot(doc);
        self.records = self.records + new.len() - old.len();
        self.bytes = self.bytes + bytes_of(&new) - bytes_of(old);
        *old = new;
    }

    fn remove(&mut self, doc: DocId) {
        if self.docs.contains(doc) {
            self.insert(doc, &[]);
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
            let mut figures = self.figures_of(doc);
            if figures.any(|figure| figure.lies(relation, &given, steps)) {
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
        self.figures_of(doc)
            .any(|figure| figure.lies(relation, &given, &mut steps))
    }

    fn sizes(&self) -> Sizes {
        Sizes {
            words: 0,
            records: self.records as u64,
            bytes: (self.figures.bytes() + self.bytes) as u64,
        }
    }

    fn drain(&mut self, steps: &mut Steps) -> Progress {
        self.figures
            .drain(steps, |figures| 5 + bytes_of(figures) as u64 / 256)
    }

    fn check(&self) {
        let mut records = 0;
        let mut bytes = 0;
        for (_, figures) in self.figures.iter() {
            records += figures.len();
            bytes += bytes_of(figures);
        }
        assert_eq!((records, bytes), (self.records, self.bytes));
    }
}
