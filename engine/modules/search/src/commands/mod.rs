//! The commands of search. Each file has the rows of its commands.
//!
//! | module | commands |
//! | --- | --- |
//! | `define` | CREATE, ALTER, DROPINDEX, ALIAS*, SYN*, and the forms in which primaries send them |
//! | `inspect` | INFO, _LIST, CONFIG, and the row of TAGVALS |
//! | `documents` | GET, MGET, DEL |
//! | `tags` | TAGVALS |
//! | `search` | SEARCH, EXPLAIN, EXPLAINCLI |
//! | `aggregate` | AGGREGATE, CURSOR |
//! | `hybrid` | HYBRID |
//! | `batches` | the rows of AGGREGATE and HYBRID on their way from the shards of a cluster |
//! | `profile` | PROFILE |
//! | `spelling` | SPELLCHECK, DICT* |
//! | `suggest` | SUG* |
//! | `cluster` | _SHARD*, and how the other commands use all shards of a cluster |
//! | `stats` | the counters of INFO |
//! | `building` | how a request waits until its index is built |
//! | `time_limit` | how a query ends at its TIMEOUT |
//! | `valkey` | replies for the client libraries of Valkey |
//! | `common` | what the handlers share |

mod aggregate;
mod batches;
mod building;
mod cluster;
mod common;
mod define;
mod documents;
mod hybrid;
mod inspect;
mod profile;
mod search;
mod spelling;
mod stats;
mod suggest;
mod tags;
mod time_limit;
mod valkey;

use dovetail_command::Spec;

/// The rows of all commands.
pub(crate) const FAMILIES: &[&[Spec]] = &[
    define::SPECS,
    inspect::SPECS,
    documents::SPECS,
    search::SPECS,
    aggregate::SPECS,
    hybrid::SPECS,
    profile::SPECS,
    spelling::SPECS,
    suggest::SPECS,
    cluster::SPECS,
    cluster::CHANGE_SPECS,
    cluster::COPY_SPECS,
];
