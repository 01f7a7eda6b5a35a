//! Reads the arguments that several commands have in common, with the error texts of Redis.

use crate::text::utf8_lossy;
use dovetail_base::number::parse_i64;
use dovetail_command::options::{Options, is};
use std::ops::RangeInclusive;

/// The error texts for a missing or invalid value of an option.
pub(crate) const ABSENT: &str = "Expected an argument, but none provided";
pub(crate) const MALFORMED: &str = "Could not convert argument to expected type";
pub(crate) const OUT_OF_BOUNDS: &str = "Value is outside acceptable bounds";

/// The path of a value in a document, and the name of that value in the reply.
pub(crate) type Renamed<'a> = (&'a [u8], &'a [u8]);

/// The error for a `problem` with the value of `option`.
pub(crate) fn bad(option: &str, problem: &str) -> String {
    format!("Bad arguments for {option}: {problem}")
}

/// The error for an argument that is no option of `context`.
pub(crate) fn unknown(arg: &[u8], position: usize, context: &str) -> String {
    let arg = utf8_lossy(arg);
    format!("Unknown argument `{arg}` at position {position} for {context}")
}

/// `arg` as a whole number within `bounds`. The error is a problem for [`bad`].
pub(crate) fn whole_number(
    arg: Option<&[u8]>,
    bounds: RangeInclusive<usize>,
) -> Result<usize, &'static str> {
    let number = parse_i64(arg.ok_or(ABSENT)?).ok_or(MALFORMED)?;
    let number = usize::try_from(number).ok();
    number
        .filter(|number| bounds.contains(number))
        .ok_or(OUT_OF_BOUNDS)
}

/// Reads a count of at most `most`, and then that many arguments.
pub(crate) fn counted<'a>(
    options: &mut Options<'a>,
    most: usize,
) -> Result<Vec<&'a [u8]>, &'static str> {
    let count = whole_number(options.next(), 0..=most)?;
    (0..count).map(|_| options.next().ok_or(ABSENT)).collect()
}

/// Parses the list `path [AS name] ...` of `option`. Each path goes through `clean`, and is the default of its name.
pub(crate) fn renamed<'a>(
    list: Vec<&'a [u8]>,
    option: &str,
    clean: fn(&[u8]) -> &[u8],
) -> Result<Vec<Renamed<'a>>, String> {
    let mut argv = list.into_iter().peekable();
    let mut paths = Vec::new();
    let unnamed = || format!("{option} path AS name - must be accompanied with NAME");
    while let Some(path) = argv.next().map(clean) {
        paths.push(match argv.next_if(|arg| is(arg, "AS")) {
            Some(_) => (path, argv.next().ok_or_else(unnamed)?),
            None => (path, path),
        });
    }
    Ok(paths)
}
