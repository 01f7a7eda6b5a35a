//! The configuration file, the ACL file, and the directives that concern the process.

use super::HostError;
use dovetail_config::Config;

/// Carries out CONFIG SET, CONFIG REWRITE, ACL LOAD and ACL SAVE in the process.
///
/// ```
/// use dovetail_seam::host::{ConfigHost, HostError};
///
/// /// Keeps the configuration file in memory.
/// struct InMemory(Vec<u8>);
///
/// impl ConfigHost for InMemory {
///     fn rewrite_config(&mut self, edit: &mut dyn FnMut(&[u8]) -> Vec<u8>) -> Result<(), HostError> {
///         self.0 = edit(&self.0);
///         Ok(())
///     }
/// }
///
/// let mut host = InMemory(b"port 7777\n".to_vec());
/// host.rewrite_config(&mut |old| [old, b"appendonly yes\n"].concat())?;
/// assert_eq!(host.0, b"port 7777\nappendonly yes\n");
/// # Ok::<(), HostError>(())
/// ```
pub trait ConfigHost {
    /// Applies those directives of a changed configuration that concern the process, such as the log level,
    /// the directory and the descriptor limit. Makes a relative `dir` absolute.
    ///
    /// # Errors
    /// When a value cannot be applied. Nothing has changed then.
    fn reconfigure(&mut self, _config: &mut Config) -> Result<(), HostError> {
        Ok(())
    }
    /// Passes the text of the configuration file to `edit`, and replaces the file atomically with the result.
    ///
    /// # Errors
    /// When there is no file, or it cannot be read or written.
    fn rewrite_config(&mut self, _edit: &mut dyn FnMut(&[u8]) -> Vec<u8>) -> Result<(), HostError> {
        Err(HostError::unsupported(
            "The server is running without a config file",
        ))
    }
    /// Reads the file with the users, which `aclfile` names.
    ///
    /// # Errors
    /// The error text of the system.
    fn read_acl_file(&mut self, _path: &[u8]) -> Result<Vec<u8>, HostError> {
        Err(HostError::unsupported("there are no files here"))
    }
    /// The text of the ACL file that the next start will find. `None` if it is unknown, as with a pipe, whose read could wait
    /// forever.
    fn peek_acl_file(&mut self, path: &[u8]) -> Option<Vec<u8>> {
        self.read_acl_file(path).ok()
    }
    /// Replaces the ACL file atomically.
    ///
    /// # Errors
    /// The error text of the system. The old file stays.
    fn write_acl_file(&mut self, _path: &[u8], _text: &[u8]) -> Result<(), HostError> {
        Err(HostError::unsupported("there are no files here"))
    }
}
