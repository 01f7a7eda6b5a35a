//! The commands of search. Each file has the rows of its commands.
//!
//! | module | commands |
//! | --- | --- |
//! | `define` | CREATE, ALTER, DROPINDEX, ALIAS*, SYN*, and the forms in which primaries send them |
//! | `inspect` | INFO, _LIST, TAGVALS, CONFIG |
//! | `search` | SEARCH, EXPLAIN, EXPLAINCLI |
//! | `aggregate` | AGGREGATE, CURSOR |
//! | `profile` | PROFILE |
//! | `spelling` | SPELLCHECK, DICT* |
//! | `suggest` | SUG* |
//! | `common` | what the handlers share |

mod aggregate;
mod common;
mod define;
mod inspect;
mod profile;
mod search;
mod spelling;
mod suggest;

use dovetail_context::command::Spec;

/// The rows of all commands.
pub(crate) const FAMILIES: &[&[Spec]] = &[
    define::SPECS,
    inspect::SPECS,
    search::SPECS,
    aggregate::SPECS,
    profile::SPECS,
    spelling::SPECS,
    suggest::SPECS,
];
