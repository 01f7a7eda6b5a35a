//! Writes the JSON that the programs print about themselves: log lines, the status page and reports.
//!
//! Not here: the documents of the JSON module, Lua's `cjson`, and the records of change data capture, which can be binary.

use std::fmt::{self, Display, Write as _};

/// A JSON text that is being written. The caller opens and closes objects and arrays in the right order.
#[derive(Debug, Default)]
pub struct JsonText {
    text: String,
    /// The number of open objects and arrays.
    depth: usize,
    is_indented: bool,
}

impl JsonText {
    /// A text that has each field and each element on a line of its own. The default has no white space.
    #[must_use]
    pub fn indented() -> Self {
        Self {
            is_indented: true,
            ..Self::default()
        }
    }

    /// Begins an object or an array with its opening bracket.
    pub fn open(&mut self, bracket: char) -> &mut Self {
        self.separate();
        self.text.push(bracket);
        self.depth += 1;
        self
    }

    /// Ends an object or an array with its closing bracket.
    pub fn close(&mut self, bracket: char) -> &mut Self {
        self.depth -= 1;
        if !self.text.ends_with(['{', '[']) {
            self.break_line();
        }
        self.text.push(bracket);
        self
    }

    /// Writes the name of the next field of an object.
    pub fn name(&mut self, name: &str) -> &mut Self {
        self.text(name);
        self.text
            .push_str(if self.is_indented { ": " } else { ":" });
        self
    }

    /// Writes a value without quotes: a number, `true`, `false` or `null`.
    pub fn value(&mut self, value: impl Display) -> &mut Self {
        self.separate();
        // Writing to a string cannot fail.
        let _ = write!(self.text, "{value}");
        self
    }

    /// Writes a string.
    pub fn text(&mut self, text: &str) -> &mut Self {
        self.value(Quoted(text))
    }

    /// Writes a field of the current object.
    pub fn field(&mut self, name: &str, value: impl Scalar) -> &mut Self {
        value.write(self.name(name));
        self
    }

    /// Writes each name and number as a field of the current object.
    pub fn numbers(&mut self, fields: &[(&str, u64)]) -> &mut Self {
        for (name, number) in fields {
            self.field(name, number);
        }
        self
    }

    /// Returns the text, which does not end with a line break.
    #[must_use]
    pub fn finish(self) -> String {
        self.text
    }

    /// Writes what precedes a name or an element. The value of a field follows its name directly.
    fn separate(&mut self) {
        if self.text.is_empty() || self.text.ends_with([':', ' ']) {
            return;
        }
        if !self.text.ends_with(['{', '[']) {
            self.text.push(',');
        }
        self.break_line();
    }

    fn break_line(&mut self) {
        if self.is_indented {
            self.text.push('\n');
            self.text.push_str(&"  ".repeat(self.depth));
        }
    }
}

/// A value that is written as a JSON number, string, boolean or `null`.
pub trait Scalar {
    /// Appends this value to `json`.
    fn write(&self, json: &mut JsonText);
}

macro_rules! unquoted_scalars {
    ($($type:ty),+) => {$(
        impl Scalar for $type {
            fn write(&self, json: &mut JsonText) {
                json.value(self);
            }
        }
    )+};
}

unquoted_scalars!(bool, u8, u16, u32, u64, i64, usize);

impl Scalar for str {
    fn write(&self, json: &mut JsonText) {
        json.text(self);
    }
}

impl Scalar for String {
    fn write(&self, json: &mut JsonText) {
        json.text(self);
    }
}

/// A string in which quotes, backslashes and bytes that are not printable ASCII are escaped as in Rust.
impl Scalar for [u8] {
    fn write(&self, json: &mut JsonText) {
        json.text(&self.escape_ascii().to_string());
    }
}

impl<T: Scalar> Scalar for Option<T> {
    fn write(&self, json: &mut JsonText) {
        match self {
            Some(value) => value.write(json),
            None => {
                json.value("null");
            }
        }
    }
}

impl<T: Scalar + ?Sized> Scalar for &T {
    fn write(&self, json: &mut JsonText) {
        T::write(self, json);
    }
}

/// Displays a text as a JSON string: in quotes, and with escapes.
struct Quoted<'a>(&'a str);

impl Display for Quoted<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_char('"')?;
        for letter in self.0.chars() {
            match letter {
                '"' | '\\' | '\n' | '\r' | '\t' => write!(out, "{}", letter.escape_default())?,
                '\0'..' ' => write!(out, "\\u{:04x}", u32::from(letter))?,
                _ => out.write_char(letter)?,
            }
        }
        out.write_char('"')
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_separated_and_texts_escaped() {
        let mut json = JsonText::default();
        json.open('{').name("a").open('[').value(1).value(true);
        json.text("x\"\\\n:").close(']');
        json.name("b").open('{').close('}');
        json.numbers(&[("c", 2)]).close('}');
        let expected = r#"{"a":[1,true,"x\"\\\n:"],"b":{},"c":2}"#;
        assert_eq!(json.finish(), expected);
    }

    #[test]
    fn a_text_that_ends_with_a_bracket_is_followed_by_a_comma() {
        let mut json = JsonText::default();
        json.open('[').text("[").text("{").close(']');
        assert_eq!(json.finish(), r#"["[","{"]"#);
    }

    #[test]
    fn indented_text_has_a_line_for_each_value() {
        let mut json = JsonText::indented();
        json.open('{').field("none", None::<bool>);
        json.name("empty").open('[').close(']');
        json.name("list").open('[').value(-1).value(true).close(']');
        json.field("text", "a\"b\\c\n\x01");
        json.field("bytes", b"\0\xff\\".as_slice()).close('}');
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
        assert_eq!(json.finish(), expected);
    }
}
