//! Parses `FIELDS numfields field ...` in the commands that accept options before and after it.

use super::Family;
use crate::options::{is, parse_positive};
use crate::{CmdError, Ctx, Options, refuse};
use dovetail_dataset::value::Kind;
use std::ops::Range;

/// Redis keeps the number of elements in an `int`.
const COUNT_MAX: usize = (1 << 31) - 1;

/// The list of elements in a request, which the caller looks for while it reads the options.
#[derive(Debug)]
pub struct ElementList<'f> {
    family: &'f Family,
    syntax: ListSyntax,
    /// The indexes of the elements among the arguments, once they are found.
    found: Option<Range<usize>>,
}

/// The commands differ in what the list holds, and in their errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListSyntax {
    /// HEXPIRE and its relatives: names.
    Expire,
    /// HGETEX: names.
    Get,
    /// HSETEX: names with values. SADDEX: members.
    Write,
}

impl<'f> ElementList<'f> {
    /// A list that has not been found yet.
    #[must_use]
    pub const fn new(family: &'f Family, syntax: ListSyntax) -> Self {
        Self {
            family,
            syntax,
            found: None,
        }
    }

    /// Consumes the list if it begins at the next argument. Returns whether it did.
    ///
    /// # Errors
    /// When the request has a second list, or the number of elements is wrong.
    pub fn parse_if_next(
        &mut self,
        ctx: &Ctx<'_>,
        options: &mut Options<'_>,
    ) -> Result<bool, CmdError> {
        let name = self.family.keyword;
        if !options.peek().is_some_and(|arg| is(arg, name)) {
            return Ok(false);
        }
        options.skip(1);

        if self.found.is_some() {
            let keyword = name.to_uppercase();
            let text = format!("ERR {keyword} keyword specified multiple times");
            return Err(CmdError::text(text));
        }
        if self.syntax == ListSyntax::Expire && options.left() < 2 {
            return refuse(match self.family.kind {
                Kind::Hash => "ERR FIELDS requires at least numfields and one field argument",
                _ => "ERR MEMBERS requires at least nummembers and one member argument",
            });
        }

        let count = options.next().ok_or_else(|| ctx.arity_error())?;
        let Some(count) = parse_positive(count).filter(|count| *count <= COUNT_MAX) else {
            return refuse(match (self.syntax, self.family.kind) {
                (ListSyntax::Expire, _) => "ERR Parameter `numFields` should be greater than 0",
                (_, Kind::Hash) => "ERR invalid number of fields",
                _ => "ERR invalid number of members",
            });
        };
        let len = match self.syntax {
            ListSyntax::Write => count.saturating_mul(self.family.width),
            ListSyntax::Expire | ListSyntax::Get => count,
        };
        if len > options.left() {
            return refuse("ERR wrong number of arguments");
        }

        let first = options.position();
        self.found = Some(first..first + len);
        options.skip(len);
        Ok(true)
    }

    /// The indexes of the elements among the arguments. Call it after the last option.
    ///
    /// # Errors
    /// When the request has no list.
    pub fn finish(self) -> Result<Range<usize>, CmdError> {
        self.found.ok_or_else(|| {
            let keyword = self.family.keyword.to_uppercase();
            CmdError::text(format!("ERR missing {keyword} argument"))
        })
    }
}

/// The error for an argument that is neither an option nor a part of the list.
#[must_use]
pub fn unknown_argument(arg: &[u8]) -> CmdError {
    CmdError::quoting("ERR unknown argument: ", arg, "")
}
