//! The RDB encoding of a vector set, which is that of Redis. It has the links, so loading does not search.
//!
//! ```text
//! dimension, number of elements, quantization | M << 8, flags
//! with the flag PROJECTION: the dimension of the input, the matrix as a string
//! for each element:
//!   name; with the flag ATTRIBUTES: attributes; the quantized components as a string
//!   the count of the following numbers
//!   id, highest level | LINKS_VERSION << 24
//!   for each level from 0: count of links, room for links, the linked ids, the farthest link
//!   range << 32 | length, as the bits of floats
//! ```
//!
//! The farthest link is its distance, as the bits of a float, `<< 32`, and its index. Redis 8.0 did not write it.
//! Invariant: elements are saved in the order of their nodes, and links in theirs. So a loaded set has the same graph.

#[cfg(test)]
mod tests;

use crate::projection::Projection;
use crate::set::{DIMENSION_MAX, ELEMENTS_MAX, Element, M_DEFAULT, M_RANGE, VectorSet};
use crate::vector::{Quantization, Vector, VectorFormat};
use dovetail_indexes::vectors::hnsw::{LEVEL_MAX, Node};
use dovetail_seam::value_type::{
    Damaged, ItemReader, ItemWriter, ModuleId, ModuleType, ModuleValue, Position, TypeName,
};
use std::collections::BTreeMap;
use std::ops::Bound;

const NAME: TypeName = TypeName::new("vectorset");

/// The type of vector sets.
pub(crate) static TYPE: ModuleType =
    ModuleType::new(NAME, 0..=0, |_, items| Ok(Box::new(load(items)?)));

/// The flag for a set with a projection.
const PROJECTION: u64 = 1;
/// The flag for a set in which some element has attributes.
const ATTRIBUTES: u64 = 2;
/// The version of an element's numbers. Version 0 lacks the farthest links.
const LINKS_VERSION: u64 = 1;
/// An element's second number has its top level in this many low bits, and the version above them.
const LEVEL_BITS: u32 = 24;
/// The first number of a [`Position`] is 0 for the matrix, and then counts this many sections for each element: its
/// name, its attributes, and the rest. The second number is the next byte of a string.
const SECTIONS: usize = 3;

/// The number of `quantization` in files.
fn code_of(quantization: Quantization) -> u64 {
    match quantization {
        Quantization::None => 0,
        Quantization::Q8 => 1,
        Quantization::Binary => 2,
    }
}

/// The id with which `node` is saved.
fn id_of(node: Node) -> u64 {
    u64::from(node) + 1
}

/// The quantization and M, as one number.
fn settings(set: &VectorSet) -> u64 {
    code_of(set.format().quantization) | (set.m() as u64) << 8
}

fn save_header(set: &VectorSet, out: &mut dyn ItemWriter) {
    out.unsigned(set.format().dimension as u64);
    out.unsigned(set.len() as u64);
    out.unsigned(settings(set));
    let attributes = ATTRIBUTES * u64::from(set.with_attributes() > 0);
    out.unsigned(attributes | set.projection().map_or(0, |_| PROJECTION));
    if let Some(projection) = set.projection() {
        out.unsigned(projection.input() as u64);
    }
}

/// Writes the vector and the links of `node`.
fn save_node(set: &VectorSet, node: Node, out: &mut dyn ItemWriter) {
    let graph = set.graph();
    let vector = set.vector(node);
    let top = graph.level(node);

    let mut numbers = vec![id_of(node), top as u64 | LINKS_VERSION << LEVEL_BITS];
    for level in 0..=top {
        let links = graph.neighbours(node, level);
        // A node may have M links on each level of the HNSW graph, and twice as many on level 0.
        let room = if level == 0 { 2 * set.m() } else { set.m() };
        numbers.extend([links.len() as u64, room as u64]);
        // The distance of the farthest link is in the upper 32 bits, and its index in the lower ones.
        let mut farthest = 0;
        for (index, near) in links.enumerate() {
            numbers.push(id_of(near.node()));
            farthest = farthest.max(u64::from(near.distance().to_bits()) << 32 | index as u64);
        }
        numbers.push(farthest);
    }
    numbers.push(u64::from(vector.range().to_bits()) << 32 | u64::from(vector.length().to_bits()));

    out.text(vector.stored());
    out.unsigned(numbers.len() as u64);
    for number in numbers {
        out.unsigned(number);
    }
}

/// Writes a section, or its next part. Returns the byte at which it continues, if it is not complete.
fn save_section(
    set: &VectorSet,
    Position(section, from): Position,
    out: &mut dyn ItemWriter,
) -> Option<usize> {
    let Some(section) = section.checked_sub(1) else {
        return out.text_from(set.projection()?.matrix(), from);
    };
    let node = Node::try_from(section / SECTIONS).expect("a set has no more nodes");
    match section % SECTIONS {
        0 => out.text_from(set.name(node), from),
        1 if set.with_attributes() == 0 => None,
        1 => out.text_from(set.attributes(node).unwrap_or_default(), from),
        _ => {
            save_node(set, node, out);
            None
        }
    }
}

impl ModuleValue for VectorSet {
    fn id(&self) -> ModuleId {
        const { ModuleId::new(NAME, 0) }
    }

    fn save(&self, mut at: Position, out: &mut dyn ItemWriter) -> Option<Position> {
        if at == Position::START {
            save_header(self, out);
        }
        loop {
            let next = save_section(self, at, out);
            at = next.map_or(Position(at.0 + 1, 0), |next| Position(at.0, next));
            if at.0 > SECTIONS * self.len() {
                return None;
            }
            if out.is_full() {
                return Some(at);
            }
        }
    }

    fn duplicate(&self) -> Box<dyn ModuleValue> {
        Box::new(self.clone())
    }

    /// Leaves out the links and the numbers of the nodes, which depend on the order of the changes.
    fn digest(&self, feed: &mut dyn FnMut(&[u8])) {
        let mut text = |text: &[u8]| {
            feed(&(text.len() as u64).to_le_bytes());
            feed(text);
        };
        text(&(self.format().dimension as u64).to_le_bytes());
        text(&settings(self).to_le_bytes());
        text(self.projection().map_or(&[], Projection::matrix));
        for node in self.range(Bound::Unbounded, Bound::Unbounded) {
            text(self.name(node));
            text(self.attributes(node).unwrap_or_default());
            text(self.vector(node).0);
        }
    }
}

/// The ids of a set that is being loaded. A link may lead to a later element, so the graph first stores a *label* for it: the
/// id in 32 bits.
#[derive(Default)]
struct Labels {
    /// The label and the node of each element so far.
    nodes: Vec<(u32, Node)>,
    /// The labels of the ids that are too large to be their own.
    of_large_ids: BTreeMap<u64, u32>,
}

impl Labels {
    /// The first label of a large id. Redis reaches it only after that many additions.
    const FIRST_LARGE: u32 = 1 << 31;

    fn of(&mut self, id: u64) -> Result<u32, Damaged> {
        if let Ok(label @ ..Self::FIRST_LARGE) = u32::try_from(id) {
            return Ok(label);
        }
        let next = u64::from(Self::FIRST_LARGE) + self.of_large_ids.len() as u64;
        let next = u32::try_from(next).map_err(|_| Damaged("there are too many ids"))?;
        Ok(*self.of_large_ids.entry(id).or_insert(next))
    }

    /// Replaces the labels in the graph of `set`, which has all its elements.
    fn resolve(mut self, set: &mut VectorSet) -> Result<(), Damaged> {
        self.nodes.sort_unstable();
        let nodes = self.nodes;
        if nodes.windows(2).any(|pair| pair[0].0 == pair[1].0) {
            return Err(Damaged("two elements have the same id"));
        }

        set.finish_loading(|label| {
            // Usually the ids have no gaps, and no search is needed.
            let guess = nodes.get(label.wrapping_sub(1) as usize);
            if let Some(&(_, node)) = guess.filter(|entry| entry.0 == label) {
                return Ok(node);
            }
            let found = nodes.binary_search_by_key(&label, |entry| entry.0);
            let index = found.map_err(|_| Damaged("a link leads to no element"))?;
            Ok(nodes[index].1)
        })
    }
}

/// Reads a set from its items.
fn load(items: &mut ItemReader) -> Result<VectorSet, Damaged> {
    let dimension: usize = items.number()?;
    let len: usize = items.number()?;
    let settings = items.number::<u32>()?;
    let flags = items.unsigned()?;
    // The lowest byte of `settings` is the quantization, and the rest is M.
    let quantization = [Quantization::None, Quantization::Q8, Quantization::Binary]
        .into_iter()
        .find(|quantization| code_of(*quantization) == u64::from(settings & 0xff))
        .ok_or(Damaged("the quantization is unknown"))?;
    let m = match settings as usize >> 8 {
        0 => M_DEFAULT,
        m => m,
    };

    if !(1..=DIMENSION_MAX).contains(&dimension)
        || !M_RANGE.contains(&m)
        || !(1..=ELEMENTS_MAX).contains(&len)
    {
        return Err(Damaged(
            "the dimension, M or the number of elements is out of range",
        ));
    }
    if flags & !(PROJECTION | ATTRIBUTES) != 0 {
        return Err(Damaged("a flag is unknown"));
    }

    let mut projection = None;
    if flags & PROJECTION != 0 {
        let loaded = Projection::load(items.number()?, dimension, items.text()?);
        projection = Some(loaded.ok_or(Damaged("the matrix has the wrong size"))?);
    }

    let format = VectorFormat {
        dimension,
        quantization,
    };
    let mut set = VectorSet::new(format, m, projection);
    let mut labels = Labels::default();
    for node in (0..).take(len) {
        let label = load_element(&mut set, &mut labels, items, flags & ATTRIBUTES != 0)?;
        labels.nodes.push((label, node));
    }
    labels.resolve(&mut set)?;
    Ok(set)
}

/// Reads one element into `set`: its name, attributes and vector, and its links on each level. Returns its label.
fn load_element(
    set: &mut VectorSet,
    labels: &mut Labels,
    items: &mut ItemReader,
    has_attributes: bool,
) -> Result<u32, Damaged> {
    let name = items.text()?.into();
    let attributes = if has_attributes {
        items.text()?
    } else {
        Vec::new()
    };
    let attributes = attributes.into();
    let stored = items.text()?;
    if stored.len() != set.format().stored_bytes() {
        return Err(Damaged("a vector has the wrong size"));
    }

    let count = items.number::<usize>()?;
    let left = items.left();
    let label = labels.of(items.unsigned()?)?;
    let levels = read_links(items, labels)?;
    let floats = items.unsigned()?;
    if left - items.left() != count {
        return Err(Damaged("an element has the wrong count of numbers"));
    }

    // Two `f32`: the largest absolute component of the unit vector, and the original length.
    let [range, length] = [floats >> 32, floats & 0xffff_ffff]
        .map(|bits| f32::from_bits(bits.try_into().unwrap_or_default()));
    let vector = VectorFormat::assemble(stored, range, length);
    if !set.load(Element { name, attributes }, Vector(&vector), &levels) {
        return Err(Damaged("two elements have the same name"));
    }
    Ok(label)
}

/// Reads the top level of an element, and then the labels of its neighbours on each level.
fn read_links(items: &mut ItemReader, labels: &mut Labels) -> Result<Vec<Vec<u32>>, Damaged> {
    let version_and_level = items.unsigned()?;
    let version = version_and_level >> LEVEL_BITS;
    let top = version_and_level & ((1 << LEVEL_BITS) - 1);
    if version > LINKS_VERSION || top > LEVEL_MAX as u64 {
        return Err(Damaged(
            "the version or the level of an element is out of range",
        ));
    }

    let mut levels = Vec::new();
    for _ in 0..=top {
        let links = items.unsigned()?;
        let _room = items.unsigned()?;
        let linked = (0..links).map(|_| labels.of(items.unsigned()?));
        levels.push(linked.collect::<Result<_, _>>()?);
        if version > 0 {
            let _farthest = items.unsigned()?;
        }
    }
    Ok(levels)
}
