//! The error replies of the JSON commands. The texts are those of Redis, odd grammar and missing codes included.

use crate::path::PathError;
use dovetail_command::CmdError;
use std::borrow::Cow;

/// Makes an error that need not begin with a code such as `ERR`.
pub(super) const fn error(text: &'static str) -> CmdError {
    CmdError::Text(Cow::Borrowed(text))
}

pub(super) const WRONG_KEY_TYPE: CmdError = CmdError::Conflict("Existing key has wrong Redis type");
pub(super) const NO_KEY: CmdError =
    CmdError::Conflict("ERR could not perform this operation on a key that doesn't exist");
pub(super) const NO_PATH: CmdError = CmdError::Conflict("ERR Path does not exist");
pub(super) const NO_ARRAY: CmdError = CmdError::Conflict("ERR Path does not exist or not an array");
pub(super) const NO_OBJECT: CmdError =
    CmdError::Conflict("ERR Path does not exist or not an object");
pub(super) const EXPECTED_STRING: CmdError =
    CmdError::Conflict("WRONGTYPE wrong type of path value - expected string");
pub(super) const NOT_AT_ROOT: CmdError =
    CmdError::Conflict("ERR new objects must be created at the root");
pub(super) const NOT_INTEGER: CmdError = error("Couldn't parse as integer");
pub(super) const NOT_UTF8: CmdError = error("Couldn't parse as UTF-8 string");
pub(super) const WRONG_REPLY_FORMAT: CmdError = error("ERR wrong reply format");
pub(super) const FORMAT_NEEDS_RESP3: CmdError =
    error("ERR FORMAT argument is not supported on RESP2");
pub(super) const TOO_DEEP: CmdError = error("ERR recursion limit exceeded");
/// No client gets this error: see [`replay`](super::replay).
pub(super) const NEEDS_AUTHOR: CmdError =
    error("ERR the effect of the path depends on which server has written it");
pub(super) const GROWS_TOO_MUCH: CmdError =
    error("ERR the command would add more to the document than proto-max-bulk-len allows");
pub(super) const REPLY_TOO_LONG: CmdError =
    error("ERR the reply is longer than proto-max-bulk-len or the limits of the client allow");

impl From<PathError> for CmdError {
    fn from(error: PathError) -> Self {
        Self::text(error.to_string())
    }
}
