//! Values of the types that modules add, such as JSON: how they are stored, and how commands reach them.
//!
//! Shape: such a value has the tag [`TAG_MODULE`]. It is either a boxed [`ModuleValue`], or packed into the record of
//! its key: one byte with the number of its type in [`ModuleTypes`], then the bytes of the value.

mod opaque;

pub use opaque::Opaque;

use super::restore::BuiltValue;
use super::{TAG_MODULE, Value};
use dovetail_memory::{Body, EntryMut, EntryRef, NewBody};
use dovetail_seam::value_type::{
    Damaged, ItemReader, LoadDirectory, ModuleId, ModuleType, ModuleValue, PACKED_BYTES_MAX,
    TypeName,
};
use std::any::Any;
use std::fmt;
use std::rc::Rc;

type TypeList = Vec<&'static ModuleType>;

/// The type of a module value that is stored in a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoredType {
    /// The name of the type, which TYPE returns.
    pub name: TypeName,
    /// The version of the value's format if the value is kept as an [`Opaque`]; `None` if this server has read it.
    pub opaque_version: Option<u16>,
}

impl StoredType {
    /// The type of a value, or of module aux data, that has `id` and is kept opaque, without being read.
    #[must_use]
    pub fn carried(id: ModuleId) -> Self {
        Self {
            name: id.name(),
            opaque_version: Some(id.version()),
        }
    }

    fn of(value: &dyn ModuleValue) -> Self {
        let id = value.id();
        Self {
            name: id.name(),
            opaque_version: (value as &dyn Any).is::<Opaque>().then(|| id.version()),
        }
    }
}

/// Why a server cannot have a list of module types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ModuleTypesError {
    /// Two types have this name.
    Duplicate(TypeName),
    /// There are more than 256 types.
    TooMany,
}

impl fmt::Display for ModuleTypesError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Duplicate(name) => write!(out, "two types of values are called {name}"),
            Self::TooMany => out.write_str("modules may add at most 256 types of values"),
        }
    }
}

impl std::error::Error for ModuleTypesError {}

/// The module types that a server knows. Values of all other types are kept as [`Opaque`].
#[derive(Clone, Debug, Default)]
pub struct ModuleTypes(Rc<TypeList>);

impl ModuleTypes {
    /// Collects `types`.
    ///
    /// # Errors
    /// When two types have the same name, or there are more than 256.
    pub fn new(
        types: impl IntoIterator<Item = &'static ModuleType>,
    ) -> Result<Self, ModuleTypesError> {
        let types: TypeList = types.into_iter().collect();
        for (number, it) in types.iter().enumerate() {
            if types[..number].iter().any(|other| other.name == it.name) {
                return Err(ModuleTypesError::Duplicate(it.name));
            }
        }
        if types.len() <= usize::from(u8::MAX) + 1 {
            Ok(Self(Rc::new(types)))
        } else {
            Err(ModuleTypesError::TooMany)
        }
    }

    /// The names of the types, in the order of their numbers.
    pub fn names(&self) -> impl Iterator<Item = TypeName> {
        self.0.iter().map(|module_type| module_type.name)
    }

    /// The list as the context of a store, through which each record reaches it.
    #[must_use]
    pub fn as_context(&self) -> Rc<dyn Any> {
        Rc::<TypeList>::clone(&self.0)
    }

    /// The type of the value in a new record with `tag` and `body`; `None` if it is no module value.
    #[must_use]
    pub fn type_of(&self, tag: u8, body: &NewBody<'_, Value>) -> Option<StoredType> {
        match (tag, body) {
            (TAG_MODULE, NewBody::Object(value)) => match &**value {
                Value::Module(value) => Some(StoredType::of(&**value)),
                _ => None,
            },
            (TAG_MODULE, NewBody::Bytes([number, ..]) | NewBody::Parts([[number, ..], ..])) => {
                Some(StoredType {
                    name: self.0[usize::from(*number)].name,
                    opaque_version: None,
                })
            }
            _ => None,
        }
    }

    /// The type that loads values with `id`. Without one, they are kept as [`Opaque`].
    #[must_use]
    pub fn reader_of(&self, id: ModuleId) -> Option<&'static ModuleType> {
        let (name, version) = (id.name(), id.version());
        let mut types = self.0.iter().copied();
        types.find(|candidate| candidate.name == name && candidate.versions.contains(&version))
    }

    /// Makes the value that a snapshot stores as `id` and `items`. A packed value is appended to `out`.
    pub(crate) fn load(
        &self,
        id: ModuleId,
        mut items: ItemReader,
        out: &mut Vec<u8>,
    ) -> Result<BuiltValue, Damaged> {
        let value = match self.reader_of(id) {
            None => {
                let mut all = Vec::with_capacity(items.left());
                all.extend(std::iter::from_fn(|| items.any_item()));
                Box::new(Opaque::new(id, all))
            }
            Some(module_type) => {
                let value = (module_type.load)(id.version(), &mut items)?;
                if items.left() > 0 {
                    return Err(Damaged("there are items after its end"));
                }
                value
            }
        };

        let Some(bytes) = value.packed() else {
            return Ok(BuiltValue::object(TAG_MODULE, Value::Module(value)));
        };
        out.push(self.number(value.id().name(), bytes));
        Ok(BuiltValue::in_buffer(TAG_MODULE, bytes, out))
    }

    /// The function that loads the directories of values with `id`, if this server has one.
    pub(crate) fn directory_loader(&self, id: ModuleId) -> Option<LoadDirectory> {
        directory_loader_in(&self.0, id)
    }

    /// Calls `put` with the body of a record for `value`.
    pub(crate) fn with_body<R>(
        &self,
        value: Box<dyn ModuleValue>,
        put: impl FnOnce(NewBody<'_, Value>) -> R,
    ) -> R {
        match value.packed() {
            Some(bytes) => put(NewBody::Parts(&[
                &[self.number(value.id().name(), bytes)],
                bytes,
            ])),
            None => put(Value::Module(value).into_body()),
        }
    }

    /// The first byte of a record in which a value of the type `name` is packed as `bytes`.
    pub(crate) fn number(&self, name: TypeName, bytes: &[u8]) -> u8 {
        debug_assert!(bytes.len() <= PACKED_BYTES_MAX, "a packed value is small");
        let number = self
            .0
            .iter()
            .position(|module_type| module_type.name == name);
        let number = number.and_then(|number| u8::try_from(number).ok());
        number.expect("the type of a packed value is in the list of its module")
    }
}

fn directory_loader_in(types: &TypeList, id: ModuleId) -> Option<LoadDirectory> {
    let mut types = types.iter();
    let found = types.find(|candidate| {
        candidate.name == id.name() && candidate.versions.contains(&id.version())
    });
    found?.load_directory
}

/// Whether the server that has `entry` can load the directories of values with `id`.
pub(crate) fn can_load_directory(entry: EntryRef<'_, Value>, id: ModuleId) -> bool {
    let types = entry.context().downcast_ref();
    types.is_some_and(|types| directory_loader_in(types, id).is_some())
}

/// The type and the bytes of the value of `entry`, if it is a packed module value.
#[inline]
fn packed_with_type(entry: EntryRef<'_, Value>) -> Option<(&'static ModuleType, &[u8])> {
    let (TAG_MODULE, Body::Bytes([number, bytes @ ..])) = (entry.tag(), entry.body()) else {
        return None;
    };
    let types: &TypeList = entry.context().downcast_ref()?;
    Some((types[usize::from(*number)], bytes))
}

/// The value of `entry` if it is a boxed `T`; `None` for a packed value and for another type.
#[must_use]
#[inline]
pub fn boxed<T: ModuleValue>(entry: EntryRef<'_, Value>) -> Option<&T> {
    match entry.body() {
        Body::Object(Value::Module(value)) => (&**value as &dyn Any).downcast_ref(),
        _ => None,
    }
}

/// Like [`boxed`], for changing the value in place.
#[inline]
pub fn boxed_mut<'e, T: ModuleValue>(entry: &'e mut EntryMut<'_, Value>) -> Option<&'e mut T> {
    match entry.object_mut()? {
        Value::Module(value) => (&mut **value as &mut dyn Any).downcast_mut(),
        _ => None,
    }
}

/// The bytes of the value of `entry` if it is a packed value of the type `wanted`.
#[must_use]
#[inline]
pub fn packed<'e>(entry: EntryRef<'e, Value>, wanted: &ModuleType) -> Option<&'e [u8]> {
    let (found, bytes) = packed_with_type(entry)?;
    std::ptr::eq(found, wanted).then_some(bytes)
}

/// Changes the length of a packed value to `len`, and returns its bytes for changing them in place. Added bytes are
/// zero. `None` if `entry` holds no packed value.
#[inline]
pub fn resize_packed<'e>(entry: &'e mut EntryMut<'_, Value>, len: usize) -> Option<&'e mut [u8]> {
    debug_assert!(len <= PACKED_BYTES_MAX, "a packed value is small");
    let bytes = match (entry.tag(), entry.body()) {
        (TAG_MODULE, Body::Bytes(old)) if old.len() == 1 + len => entry.bytes_mut(),
        (TAG_MODULE, _) => entry.resize_bytes(1 + len),
        _ => None,
    };
    bytes?.get_mut(1..)
}

/// The name of the type of the value of `entry`; `None` if it is no module value.
#[must_use]
pub fn name_of(entry: EntryRef<'_, Value>) -> Option<TypeName> {
    if entry.tag() != TAG_MODULE {
        return None;
    }
    if let Some(stub) = entry.stub() {
        let types: &TypeList = entry.context().downcast_ref()?;
        return Some(types[usize::from(stub.note)].name);
    }
    match entry.body() {
        Body::Object(Value::Module(value)) => Some(value.id().name()),
        _ => packed_with_type(entry).map(|(found, _)| found.name),
    }
}

/// The number of the type of the hot value of `entry`, which the record keeps while the value is cold. `None` if it is
/// no module value, or an opaque one.
pub(crate) fn number_of(entry: EntryRef<'_, Value>) -> Option<u8> {
    match (entry.tag(), entry.body()) {
        (TAG_MODULE, Body::Bytes(bytes)) => bytes.first().copied(),
        (TAG_MODULE, Body::Object(Value::Module(value))) => {
            let stored = StoredType::of(&**value);
            let types: &TypeList = entry.context().downcast_ref()?;
            let is_known = stored.opaque_version.is_none();
            let number = types
                .iter()
                .position(|module_type| is_known && module_type.name == stored.name);
            u8::try_from(number?).ok()
        }
        _ => None,
    }
}

/// The keys that the value of `entry` is linked with; see [`ModuleValue::linked_keys`].
#[must_use]
pub fn linked_keys(entry: EntryRef<'_, Value>) -> Vec<Box<[u8]>> {
    if entry.is_cold() {
        return Vec::new();
    }
    match entry.body() {
        Body::Object(Value::Module(value)) => value.linked_keys(),
        _ => Vec::new(),
    }
}

/// Calls `with` with the module value of `entry`, of whatever type. A packed value is unpacked for the call.
///
/// # Panics
/// When `entry` holds no module value.
pub fn with_value<R>(entry: EntryRef<'_, Value>, with: impl FnOnce(&dyn ModuleValue) -> R) -> R {
    if let Body::Object(Value::Module(value)) = entry.body() {
        return with(&**value);
    }
    let (found, bytes) = packed_with_type(entry).expect("the key holds a module value");
    let unpack = found
        .unpack
        .expect("a type with packed values can unpack them");
    with(&*unpack(bytes))
}
