//! Everything that needs rustls, and so the cargo feature `tls`. `no_crypto.rs` replaces it in other builds.
//!
//! | module | what it does |
//! | --- | --- |
//! | `credentials` | turns the directives `tls-*` into certificates and rules for new connections |
//! | `files`, `authorities`, `ciphers` | read what those directives name |
//! | `pem`, `keys`, `certificate_file`, `certificate` | parse those files |
//! | `verify` | verifies the certificates of clients and other servers |
//! | `codec` | encrypts and decrypts the bytes of one connection |
//! | `itself` | connects to the server with the same settings |
//! | `reason` | says in plain words why a connection has failed |

mod authorities;
mod certificate;
mod certificate_file;
mod ciphers;
mod codec;
mod credentials;
mod files;
mod itself;
mod keys;
mod pem;
mod reason;
#[cfg(test)]
mod tests;
mod verify;

pub use certificate_file::read_certificates;
pub(crate) use codec::Codec;
pub use credentials::Credentials;
pub use itself::encrypt_to_itself;
pub use keys::read_key;
pub(crate) use reason::reason;
pub use verify::server_verifier;
