//! JSON text (RFC 8259): it is parsed into packed values, and printed from values of any form.

mod narrow;
mod parse;
mod print;

#[cfg(test)]
mod tests;

pub(crate) use narrow::Narrow;
pub(crate) use parse::{Parsed, parse, parse_first};
pub use print::print;
pub(crate) use print::{
    Printer, Style, brackets, print_name, print_number, print_run, print_string, print_string_part,
    text_of,
};
