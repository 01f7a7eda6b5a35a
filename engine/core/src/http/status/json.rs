//! Writes JSON text.

use dovetail_base::json::Quoted;
use std::fmt::{Display, Write as _};

/// A JSON text that is being written. The caller opens and closes objects and arrays in the right order.
#[derive(Debug, Default)]
pub(super) struct JsonText(String);

impl JsonText {
    /// Begins an object or an array with its opening bracket.
    pub(super) fn open(&mut self, bracket: char) -> &mut Self {
        self.separate();
        self.0.push(bracket);
        self
    }

    /// Ends an object or an array with its closing bracket.
    pub(super) fn close(&mut self, bracket: char) -> &mut Self {
        self.0.push(bracket);
        self
    }

    /// Writes the name of the next field of an object.
    pub(super) fn name(&mut self, name: &str) -> &mut Self {
        self.text(name);
        self.0.push(':');
        self
    }

    /// Writes a value without quotes: a number, `true`, `false` or `null`.
    pub(super) fn value(&mut self, value: impl Display) -> &mut Self {
        self.separate();
        // Writing to a string cannot fail.
        let _ = write!(self.0, "{value}");
        self
    }

    pub(super) fn text(&mut self, text: &str) -> &mut Self {
        self.value(Quoted(text))
    }

    /// Writes each name and number as a field of the current object.
    pub(super) fn numbers(&mut self, fields: &[(&str, u64)]) -> &mut Self {
        for (name, number) in fields {
            self.name(name).value(number);
        }
        self
    }

    pub(super) fn finish(self) -> String {
        self.0
    }

    fn separate(&mut self) {
        if !self.0.is_empty() && !self.0.ends_with(['{', '[', ':']) {
            self.0.push(',');
        }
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
}
