//! Builds indented JSON text from its parts.

use dovetail_base::json::Quoted;

/// The text of a JSON value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Json(pub(crate) String);

/// An object with these members: `object! { "name": value, ... }`. Each value is converted to [`Json`].
macro_rules! object {
    ($($name:tt: $value:expr),+ $(,)?) => {
        Json::block('{', [$(format!("\"{}\": {}", $name, Json::from($value).0)),+], '}')
    };
}
pub(crate) use object;

impl Json {
    /// Puts `items` between two brackets, one on each line.
    pub(crate) fn block(open: char, items: impl IntoIterator<Item = String>, close: char) -> Self {
        let items = Vec::from_iter(items).join(",\n").replace('\n', "\n  ");
        Self(if items.is_empty() {
            format!("{open}{close}")
        } else {
            format!("{open}\n  {items}\n{close}")
        })
    }

    /// An array.
    pub(crate) fn list(items: impl IntoIterator<Item: Into<Self>>) -> Self {
        Self::block('[', items.into_iter().map(|item| item.into().0), ']')
    }
}

macro_rules! convert {
    ($($type:ty),+ => |$value:ident| $shown:expr) => {$(
        impl From<$type> for Json {
            fn from($value: $type) -> Self {
                Self($shown.to_string())
            }
        }
    )+};
}

convert!(bool, u8, u64, i64, usize => |value| value);
convert!(&str, &String => |text| Quoted(text));
convert!(String => |text| Quoted(&text));
convert!(&std::path::PathBuf => |path| Quoted(&path.to_string_lossy()));
// Converts bytes to a JSON string. Backslashes and bytes that are not printable ASCII are escaped as in Rust.
convert!(&[u8] => |bytes| Quoted(&bytes.escape_ascii().to_string()));

impl<T: Into<Self>> From<Option<T>> for Json {
    fn from(value: Option<T>) -> Self {
        value.map_or_else(|| Self("null".to_owned()), Into::into)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_written_as_json() {
        let value = object! {
            "none": None::<bool>,
            "empty": Json::list([true; 0]),
            "list": Json::list([Json::from(-1_i64), Json::from(true)]),
            "text": "a\"b\\c\n\x01",
            "bytes": b"\0\xff\\".as_slice(),
        };
        let expected = r#"{
  "none": null,
  "empty": [],
  "list": [
    -1,
    true
  ],
  "text": "a\"b\\c\n\u0001",
  "bytes": "\\x00\\xff\\\\"
}"#;
        assert_eq!(value.0, expected);
    }
}
