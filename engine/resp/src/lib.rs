//! The Redis protocol, RESP2 and RESP3: parses requests, writes replies, and parses the replies of other
//! servers.
//!
//! Source: the Redis serialization protocol specification,
//! <https://redis.io/docs/latest/develop/reference/protocol-spec/>.

#![forbid(unsafe_code)]

mod args;
mod buf;
mod header;
mod http;
mod meter;
mod parser;
mod reply;
mod spare;
pub mod split_args;
mod value;

pub use args::{Args, OwnedArgs, Span};
pub use buf::{Mark, ReplyBuf};
pub use header::{HeaderError, split_header};
pub use http::{HTTP_WARNING, is_http};
pub use meter::{OutputAccount, OutputMemory, OutputMeter};
pub use parser::{LARGE_ARG_BYTES, Limits, Parser, ProtocolError, Stop};
pub use reply::{Protocol, Reply};
pub use spare::SpareBuffers;
pub use value::{BadReply, Value, ValueReader};
