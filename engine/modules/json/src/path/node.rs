//! The view of a document that paths are evaluated on, and an owned value that has this view.

/// A JSON number. Integers and floats are different types, but `1` equals `1.0` in a filter.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Number {
    /// An integer that fits into an `i64`.
    Signed(i64),
    /// An integer above `i64::MAX`.
    Unsigned(u64),
    /// A finite float.
    Float(f64),
}

/// The type of a value, with its content if it is a scalar.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum View<'a> {
    /// `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A number.
    Number(Number),
    /// A string: valid UTF-8, without escapes.
    String(&'a [u8]),
    /// An array.
    Array,
    /// An object.
    Object,
}

/// A reference to one value of a document.
///
/// Paths recurse once for each level of a document, so the depth of documents must have a limit.
/// `child_count`, `member` and `element` may take linear time in a container with at most 2,048
/// children, as they do in a packed one. The limits of a path rely on this bound.
///
/// ```
/// use dovetail_json::path::{Node, Value};
///
/// fn depth<'a>(node: impl Node<'a>) -> usize {
///     node.children().map(|(_, child)| 1 + depth(child)).max().unwrap_or(0)
/// }
///
/// let document = Value::Object(vec![(b"tags".to_vec(), Value::Array(vec![Value::Null]))]);
/// assert_eq!(depth(&document), 2);
/// ```
pub trait Node<'a>: Copy {
    /// Returns the type of the value, with its content if it is a scalar.
    fn view(self) -> View<'a>;

    /// Returns the number of elements of an array or members of an object, and 0 for a scalar.
    fn child_count(self) -> usize;

    /// Returns the position and the value of the member `name`, if this is an object that has it.
    fn member(self, name: &[u8]) -> Option<(usize, Self)>;

    /// Returns the element at `position`, if this is an array that has it.
    fn element(self, position: usize) -> Option<Self>;

    /// Returns the children in order, each with its name. The elements of an array have empty
    /// names, and a scalar has no children.
    fn children(self) -> impl Iterator<Item = (&'a [u8], Self)>;
}

/// A value outside of any document: a literal in a path, or the result of a computed path.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A number.
    Number(Number),
    /// A string: valid UTF-8, without escapes.
    String(Vec<u8>),
    /// An array.
    Array(Vec<Self>),
    /// An object: its members in order, with different names.
    Object(Vec<(Vec<u8>, Self)>),
}

impl<'a> Node<'a> for &'a Value {
    fn view(self) -> View<'a> {
        match self {
            Value::Null => View::Null,
            Value::Bool(value) => View::Bool(*value),
            Value::Number(number) => View::Number(*number),
            Value::String(text) => View::String(text),
            Value::Array(_) => View::Array,
            Value::Object(_) => View::Object,
        }
    }

    fn child_count(self) -> usize {
        match self {
            Value::Array(elements) => elements.len(),
            Value::Object(members) => members.len(),
            _ => 0,
        }
    }

    fn member(self, name: &[u8]) -> Option<(usize, Self)> {
        let Value::Object(members) = self else {
            return None;
        };
        let position = members.iter().position(|member| member.0 == name)?;
        Some((position, &members[position].1))
    }

    fn element(self, position: usize) -> Option<Self> {
        match self {
            Value::Array(elements) => elements.get(position),
            _ => None,
        }
    }

    fn children(self) -> impl Iterator<Item = (&'a [u8], Self)> {
        (0..).map_while(move |position| match self {
            Value::Array(elements) => elements.get(position).map(|value| (&[][..], value)),
            Value::Object(members) => members
                .get(position)
                .map(|(name, value)| (&name[..], value)),
            _ => None,
        })
    }
}
