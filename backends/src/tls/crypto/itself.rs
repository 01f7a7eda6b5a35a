//! The TLS connection with which the health check connects to the server, using the server's own settings.

use super::credentials::client_of_itself;
use dovetail_config::Tls;
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, StreamOwned};
use std::io::{Read, Write};
use std::net::TcpStream;

/// Encrypts a new connection to the server with the settings `tls`. The server must present its own certificate.
///
/// # Errors
/// With the text for the operator, when the certificate and its key cannot be read.
pub fn encrypt_to_itself(tls: &Tls, socket: TcpStream) -> Result<impl Read + Write, String> {
    let rules = client_of_itself(tls)?;
    let address = socket.peer_addr().map_err(|error| error.to_string())?;
    let name = ServerName::IpAddress(address.ip().into());
    let session = ClientConnection::new(rules, name).map_err(|error| error.to_string())?;
    Ok(StreamOwned::new(session, socket))
}
