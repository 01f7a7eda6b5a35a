//! The attributes after a part of a query: `=>{$name: value; ...}`.

use super::lexer::Kind;
use super::parser::Parser;
use super::terms::{TERMS, is_expansion};
use super::{Node, Proximity, Test};
use crate::text::{PHONETIC_MARK, utf8_lossy};
use dovetail_base::number::{parse_double, parse_i64};
use dovetail_seam::index::{Condition, Pattern};

/// A name and its value.
pub(super) type Attribute<'q> = (&'q [u8], &'q [u8]);

impl<'q> Parser<'q> {
    /// Reads a list of attributes that begins at the current `=>`.
    pub(super) fn attributes(&mut self) -> Result<Vec<Attribute<'q>>, String> {
        self.lexer.advance();
        self.require(b'{')?;
        let mut all = Vec::new();
        loop {
            if self.kind() == Kind::Parameter {
                let name = self.lexer.advance().text;
                self.require(b':')?;
                let value = self.take(TERMS)?;
                all.push((name, self.value(value)?));
            }
            if !self.eat(b';') {
                return self.require(b'}').map(|()| all);
            }
        }
    }

    /// Reads a list of attributes, and gives them to the part before it.
    pub(super) fn attributes_of(&mut self, node: Option<&mut Node>) -> Result<(), String> {
        let mut attributes = self.attributes()?;
        let Some(node) = node else {
            return Ok(());
        };
        if let Test::Field {
            field,
            condition: Condition::Near { epsilon, .. },
            distance_as,
        } = &mut node.test
        {
            let given = self.range_options(*field, &mut attributes, distance_as)?;
            *epsilon = given.or(*epsilon);
        }
        attributes
            .into_iter()
            .try_for_each(|attribute| self.set(node, attribute))
    }

    /// Sets one of the attributes that every part can have.
    pub(super) fn set(&self, node: &mut Node, attribute: Attribute<'_>) -> Result<(), String> {
        let (name, value) = attribute;
        let invalid = || {
            format!(
                "Invalid value ({}) for `{}`",
                utf8_lossy(value),
                utf8_lossy(name)
            )
        };
        let truth = || match &value.to_ascii_lowercase()[..] {
            b"true" | b"1" => Ok(true),
            b"false" | b"0" => Ok(false),
            _ => Err(invalid()),
        };

        // Slop and order apply only to an intersection that is no phrase. Elsewhere they are
        // ignored.
        let mut without_effect = Proximity::default();
        let proximity = match &mut node.test {
            Test::And(_, proximity) if !proximity.is_phrase => proximity,
            _ => &mut without_effect,
        };

        match &name.to_ascii_lowercase()[..] {
            b"weight" => {
                let weight = parse_double(value).filter(|weight| *weight >= 0.0);
                let weight = weight.ok_or_else(invalid)?;
                match &mut node.test {
                    // Stems and synonyms do not get the weight of their term.
                    Test::Or(parts) if is_expansion(parts) => parts[0].weight = weight,
                    _ => node.weight = weight,
                }
            }
            b"slop" => {
                proximity.slop = match parse_i64(value) {
                    Some(-1) => self.reading.proximity.slop,
                    Some(slop @ 0..) => Some(u32::try_from(slop).unwrap_or(u32::MAX)),
                    _ => return Err(invalid()),
                };
            }
            b"inorder" => proximity.is_in_order = truth()? || self.reading.proximity.is_in_order,
            b"phonetic" => {
                let is_on = truth()?;
                if !self.set_phonetic(node, is_on)? && is_on {
                    return Err("field does not support phonetics".to_owned());
                }
            }
            _ => return Err(format!("Invalid attribute {}", utf8_lossy(name))),
        }
        Ok(())
    }

    /// Removes the phonetic codes from the terms below `node`, unless `is_on`. Returns whether the
    /// query looks for one of these terms in a field with PHONETIC.
    fn set_phonetic(&self, node: &mut Node, is_on: bool) -> Result<bool, String> {
        self.spend(2)?;
        let is_code = |part: &Node| matches!(&part.test, Test::Term(Pattern::Exact(term), _) if term.first() == Some(&PHONETIC_MARK));
        if let Test::Or(parts) = &mut node.test
            && !is_on
            && is_expansion(parts)
            && let Some(position) = parts.iter().rposition(is_code)
        {
            parts.remove(position);
        }

        let parts = match &mut node.test {
            Test::Term(_, fields) => return Ok(self.has_phonetic(*fields)),
            Test::And(parts, _) | Test::Or(parts) => &mut parts[..],
            Test::Not(part) | Test::Optional(part) => std::slice::from_mut(&mut **part),
            _ => return Ok(false),
        };
        let mut has_phonetic = false;
        for part in parts {
            has_phonetic |= self.set_phonetic(part, is_on)?;
        }
        Ok(has_phonetic)
    }
}
