//! The seam for search: an index finds the documents whose values in one field meet a condition.
//!
//! An index knows documents only by their numbers, and nothing of keys, queries or replies. The numbers are dense: that
//! of a removed document is given to a later one. So an index can keep what it knows of each document in an array.
//!
//! Contract (`tests/conformance/indexes` checks it for every backend):
//! 1. A change is visible to the next call, whether or not [`FieldIndex::work`] has run since.
//! 2. [`FieldIndex::find`] gives exactly the documents for which [`FieldIndex::matches`] is true. Only an index whose
//!    [`IndexType::is_exact`] is false may miss some, there and in [`FieldIndex::nearest`].
//! 3. The index may change between two calls of a search. The search still finds each document that meets the condition
//!    and has not changed since the search began. It may or may not find the others.
//! 4. The work of a call is bounded: by the size of one document, or by the [`Steps`] that it gets.
//! 5. The same calls give the same results. An index uses no clock and no randomness of its own.
//! 6. A value or condition of another [`Kind`] never panics: it is ignored, or finds nothing.
//! 7. A cache only saves time. Whatever bytes [`FieldIndex::load_cache`] gets, the other points hold.
//! 8. Distances are exact, unless the index [is lossy](FieldIndex::is_lossy). Then they are lower bounds.

use std::any::Any;
use std::fmt::Debug;
use std::ops::{Bound, ControlFlow};
use std::rc::Rc;

/// The number of a document.
pub type DocId = u32;
/// A compressed set of documents.
pub type DocSet = roaring::RoaringBitmap;
/// A bit for each text field of a schema.
pub type TextFields = u128;

/// The work that a call may still do. A step takes about 10 ns: a document that is added to a set, or 32 bytes of a vector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Steps(pub u64);

impl Steps {
    /// No limit.
    pub const ALL: Self = Self(u64::MAX);

    /// Counts `steps` as done. Returns whether more may follow.
    #[inline]
    pub const fn spend(&mut self, steps: u64) -> bool {
        self.0 = self.0.saturating_sub(steps);
        self.0 > 0
    }
}

/// Whether a piece of work has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Progress {
    /// It is complete.
    Done,
    /// The steps are used up. Call again: each call advances, however few steps it gets.
    More,
}

/// Where a search continues. It begins as `None`, and only the index knows what it holds afterwards.
pub type Resume = Option<Box<dyn Any>>;

/// The kinds of values that can be indexed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// [`Value::Term`]; one index has all text fields of a schema.
    Text,
    /// [`Value::Tag`].
    Tag,
    /// [`Value::Number`].
    Number,
    /// [`Value::GeoPoint`].
    Geo,
    /// [`Value::Shape`].
    Shape,
    /// [`Value::Vector`].
    Vector,
}

/// A point on the earth, in degrees, or in a plane.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Point {
    /// The longitude.
    pub x: f64,
    /// The latitude.
    pub y: f64,
}

/// A shape. All its coordinates are finite.
#[derive(Clone, Debug, PartialEq)]
pub enum Shape {
    /// A single point.
    Point(Point),
    /// The outer ring, then the holes. Each ring has at least four points, and ends with its first one.
    Polygon(Vec<Vec<Point>>),
}

/// One value of a document in a field. A document may have several.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Value<'v> {
    /// One occurrence of a term. Those of a document come in the order of their positions.
    Term {
        /// The term as queries ask for it: in lower case, or a stem with its mark.
        term: &'v [u8],
        /// The number of the text field, below 128.
        field: u8,
        /// The position among the terms of the document, from 1. A term and its stem have the same.
        position: u32,
        /// The amount that the occurrence adds to [`Occurrences::frequency`].
        weight: u32,
    },
    /// A tag, compared byte by byte. It may be empty.
    Tag(&'v [u8]),
    /// A number, never NaN.
    Number(f64),
    /// A geo point within the limits of `GEOADD`.
    GeoPoint(Point),
    /// A shape.
    Shape(&'v Shape),
    /// The components of a vector, little-endian: exactly [`VectorSettings::bytes`].
    Vector(&'v [u8]),
}

/// Selects terms or tags.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pattern {
    /// The term itself.
    Exact(Vec<u8>),
    /// Terms that begin with it; an empty one selects all.
    Prefix(Vec<u8>),
    /// Terms that end with it.
    Suffix(Vec<u8>),
    /// Terms that contain it.
    Infix(Vec<u8>),
    /// `?` stands for one character, `*` for any number, and `\` makes the next one plain.
    Wildcard(Vec<u8>),
    /// Terms within this Levenshtein distance, from 1 to 4, counted in characters.
    Fuzzy(Vec<u8>, u8),
}

/// The spatial relation of a stored shape to the one in a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// It is inside the given one.
    Within,
    /// The given one is inside it.
    Contains,
    /// They have a point in common.
    Intersects,
    /// They have no point in common.
    Disjoint,
}

/// The condition that a search places on a document. One of its values must meet it.
#[derive(Clone, Debug, PartialEq)]
pub enum Condition {
    /// It has this tag, or this term in any text field.
    Term(Vec<u8>),
    /// It has a number between the bounds. The lower one may be above the upper one.
    Range(Bound<f64>, Bound<f64>),
    /// It has a geo point within so many metres of the centre.
    Circle(Point, f64),
    /// It has a shape with this relation to this one.
    Shape(Relation, Shape),
    /// It has a vector within `radius` of this one.
    Near {
        /// As in [`Value::Vector`].
        vector: Vec<u8>,
        /// The largest distance, itself included.
        radius: f64,
        /// An index that is not exact looks this share beyond the radius; `None` for [`VectorSettings::epsilon`].
        epsilon: Option<f64>,
    },
}

/// A term or tag that some documents have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TermInfo<'w> {
    /// Its bytes.
    pub text: &'w [u8],
    /// Stands for it in [`FieldIndex::occurrences`] as long as a document has it. Then another term may get the number.
    pub id: u32,
    /// The number of documents that have it.
    pub documents: u64,
}

/// How a term occurs in one document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Occurrences {
    /// The sum of the weights, in all fields; 1 for a tag.
    pub frequency: u32,
    /// The fields that have it; all bits for a tag.
    pub fields: TextFields,
}

/// A search for the documents whose vectors are nearest to one.
#[derive(Clone, Copy, Debug)]
pub struct Nearest<'n> {
    /// As in [`Value::Vector`].
    pub vector: &'n [u8],
    /// The number of documents that are wanted.
    pub count: usize,
    /// How many candidates an index that is not exact keeps; `None` for [`VectorSettings::ef_runtime`].
    pub effort: Option<usize>,
    /// Only these documents may be results. The search returns `count` of them if so many have a vector.
    pub among: Option<&'n DocSet>,
}

/// The direction of a sort.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// The lowest value comes first.
    Ascending,
    /// The highest value comes first.
    Descending,
}

/// Numbers in sorted order, each with a document that has it.
pub type Numbers<'i> = Box<dyn Iterator<Item = (f64, DocId)> + 'i>;

/// The index of a field.
///
/// Runs a search to its end in slices, with any index. `server/examples/index/main.rs` implements one.
///
/// ```
/// use dovetail_seam::index::{Condition, DocSet, FieldIndex, Progress, Steps};
///
/// fn find_all(index: &dyn FieldIndex, condition: &Condition) -> DocSet {
///     let mut found = DocSet::new();
///     let mut from = None;
///     // The server runs other commands between two slices, and these may change the index.
///     while index.find(condition, &mut from, &mut Steps(1000), &mut found) == Progress::More {}
///     assert!(found.iter().all(|doc| index.matches(doc, condition)));
///     found
/// }
/// ```
pub trait FieldIndex: Debug {
    /// Adds the `values` of a document that the index does not have. There is at least one.
    fn insert(&mut self, doc: DocId, values: &[Value<'_>]);

    /// Removes a document, if the index has it.
    fn remove(&mut self, doc: DocId);

    /// Replaces the `values` of a document, which the index may not have. Most writes change one field of a document, so an
    /// index for which a change costs much should first compare them with those that it has.
    fn replace(&mut self, doc: DocId, values: &[Value<'_>]) {
        self.remove(doc);
        self.insert(doc, values);
    }

    /// About how many documents meet `condition`. It decides what a query asks first, and must cost next to nothing.
    fn estimate(&self, condition: &Condition) -> u64;

    /// Adds documents that meet `condition` to `found`.
    fn find(
        &self,
        condition: &Condition,
        from: &mut Resume,
        steps: &mut Steps,
        found: &mut DocSet,
    ) -> Progress;

    /// Whether one document meets `condition`.
    fn matches(&self, doc: DocId, condition: &Condition) -> bool;

    /// Numbers: all different pairs of a number and a document, if the index can produce them lazily in order. `SORTBY`
    /// then reads only the first few, instead of ranking all hits.
    fn numbers(&self, _direction: Direction) -> Option<Numbers<'_>> {
        None
    }

    /// Text and tags: calls `visit` with the terms that `pattern` selects, in the order of their bytes, until it breaks.
    fn terms(
        &self,
        _pattern: &Pattern,
        _from: &mut Resume,
        _steps: &mut Steps,
        _visit: &mut dyn FnMut(TermInfo<'_>) -> ControlFlow<()>,
    ) -> Progress {
        Progress::Done
    }

    /// Text and tags: how the term with this [`TermInfo::id`] occurs in a document. Appends its positions in rising
    /// order to `positions`, if that is given.
    fn occurrences(
        &self,
        _doc: DocId,
        _word: u32,
        _positions: Option<&mut Vec<u32>>,
    ) -> Option<Occurrences> {
        None
    }

    /// Text: loads what [`Self::occurrences`] will read of these documents into the CPU cache.
    fn prefetch(&self, _docs: &[DocId]) {}

    /// Vectors: whether it keeps them only in a compressed form. That needs [`Settings::may_be_lossy`].
    ///
    /// Each distance of such an index is a lower bound of the true one, also in [`Condition::Near`]. So it finds a few
    /// documents too many, and the server *reranks* them: it reads their vectors from their keys. The answer may change
    /// to false, and never to true.
    fn is_lossy(&self) -> bool {
        false
    }

    /// Vectors: when it is done, `found` has the nearest documents with their distances, the nearest first, each once.
    /// A lossy index gives all documents that may be among the nearest, so perhaps more than [`Nearest::count`].
    /// Every call of one search gets the same `found`, which is empty at first.
    fn nearest(
        &self,
        _search: Nearest<'_>,
        _from: &mut Resume,
        _steps: &mut Steps,
        _found: &mut Vec<(DocId, f64)>,
    ) -> Progress {
        Progress::Done
    }

    /// Vectors: the distance between `vector` and the nearest vector of a document.
    fn distance(&self, _doc: DocId, _vector: &[u8]) -> Option<f64> {
        None
    }

    /// Vectors: an upper bound of the true distance, if a lossy index knows one. It spares the server reading the key.
    fn max_distance(&self, _doc: DocId, _vector: &[u8]) -> Option<f64> {
        None
    }

    /// Whether [`Self::work`] has something to do.
    fn has_work(&self) -> bool {
        false
    }

    /// Does work that a change has left for later, such as linking new vectors into a graph.
    fn work(&mut self, _steps: &mut Steps) {}

    /// While `defers` is true, all keys are scanned and no query begins. The index should keep its [`Self::work`] for
    /// afterwards, because queries wait for the scan.
    fn defer_work(&mut self, _defers: bool) {}

    /// The next part of a cache for snapshots: of what would take long to compute again. `None` after the last one. A
    /// part takes a fraction of a millisecond, and the index may change between two.
    fn save_cache(&self, _from: &mut Resume) -> Option<Rc<[u8]>> {
        None
    }

    /// Takes a part of a cache, before any call of [`Self::work`]. It comes from a file, so it may be damaged. The
    /// documents have other numbers now, and may have other values.
    fn load_cache(&mut self, _part: Rc<[u8]>) {}

    /// The counts and the memory use of the index. Must cost O(1).
    fn sizes(&self) -> Sizes;

    /// Frees a part of the index. When it is done, dropping the index is quick. Nothing else is called in between.
    fn drain(&mut self, steps: &mut Steps) -> Progress;

    /// Asserts that the index is consistent. Only tests call it.
    fn check(&self) {}
}

/// The counts and the memory use of an index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sizes {
    /// Different terms or tags.
    pub terms: u64,
    /// Pairs of a document and one of its different terms, or of a document and one of its other values.
    pub records: u64,
    /// About how many bytes of memory it takes.
    pub bytes: u64,
}

/// The type of the components of a vector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Component {
    /// IEEE 754 with 32 bits.
    Float32,
    /// IEEE 754 with 64 bits.
    Float64,
    /// The upper half of a `Float32`.
    BFloat16,
    /// IEEE 754 with 16 bits.
    Float16,
    /// A signed byte.
    Int8,
    /// An unsigned byte.
    Uint8,
}

/// The distance between two vectors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Metric {
    /// The sum of the squared differences.
    L2,
    /// One minus the inner product; it can be negative.
    InnerProduct,
    /// One minus the cosine of their angle.
    Cosine,
}

/// The compression that the schema of a vector field asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compression {
    /// `COMPRESSION`, such as `SQ8` or `LVQ8`.
    pub name: &'static str,
    /// `REDUCE`: the number of components after a dimensionality reduction.
    pub reduce: Option<usize>,
    /// `TRAINING_THRESHOLD`: the number of vectors from which a method may learn.
    pub training_threshold: Option<usize>,
}

/// The attributes of a vector field.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct VectorSettings {
    /// `TYPE`.
    pub component: Component,
    /// `DIM`: the number of components, from 1 to 32,768.
    pub dimension: usize,
    /// `DISTANCE_METRIC`.
    pub metric: Metric,
    /// `M`: the links of a node in a graph.
    pub links: usize,
    /// `EF_CONSTRUCTION`: the number of candidates among which the links of a new node are chosen.
    pub ef_construction: usize,
    /// `EF_RUNTIME`: see [`Nearest::effort`].
    pub ef_runtime: usize,
    /// `EPSILON`: see [`Condition::Near`].
    pub epsilon: f64,
    /// Set only for components that are floats.
    pub compression: Option<Compression>,
}

impl VectorSettings {
    /// The settings of a field that has only the mandatory attributes.
    #[must_use]
    pub const fn new(component: Component, dimension: usize, metric: Metric) -> Self {
        Self {
            component,
            dimension,
            metric,
            links: 16,
            ef_construction: 200,
            ef_runtime: 10,
            epsilon: 0.01,
            compression: None,
        }
    }

    /// The length of a vector in bytes.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.dimension
            * match self.component {
                Component::Float64 => 8,
                Component::Float32 => 4,
                Component::BFloat16 | Component::Float16 => 2,
                Component::Int8 | Component::Uint8 => 1,
            }
    }
}

/// The settings with which an index is created.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Settings {
    /// Seeds hash tables, so that clients cannot choose terms that collide. No result may depend on it.
    pub seed: u64,
    /// For [`Kind::Shape`]: whether points are on the earth instead of in a plane.
    pub is_spherical: bool,
    /// Set for [`Kind::Vector`].
    pub vector: Option<VectorSettings>,
    /// For [`Kind::Vector`]: whether the index [may compress](FieldIndex::is_lossy) its vectors. It is true if the schema
    /// asks for that, or if the server reads the keys quickly: they are hashes, and none is cold.
    pub may_be_lossy: bool,
}

/// A backend of this seam.
#[derive(Debug)]
#[non_exhaustive]
pub struct IndexType {
    /// The name in lower case. For vectors it is the algorithm in `FT.CREATE`; for other kinds the first backend is used.
    pub name: &'static str,
    /// The kind of values that it indexes.
    pub kind: Kind,
    /// Whether its searches find everything.
    pub is_exact: bool,
    /// Makes an empty index.
    pub open: fn(&Settings) -> Box<dyn FieldIndex>,
}

impl IndexType {
    /// An index whose searches find every match.
    #[must_use]
    pub const fn new(
        name: &'static str,
        kind: Kind,
        open: fn(&Settings) -> Box<dyn FieldIndex>,
    ) -> Self {
        Self {
            name,
            kind,
            is_exact: true,
            open,
        }
    }

    /// Declares that a search may miss matches, as one in a graph of vectors does.
    #[must_use]
    pub const fn approximate(mut self) -> Self {
        self.is_exact = false;
        self
    }
}
