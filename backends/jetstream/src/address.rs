//! The address of NATS servers, with the login and the files for TLS.

use anyhow::{Context as _, Result, bail, ensure};
use async_nats::{ConnectOptions, ServerAddr};
use percent_encoding::percent_decode_str;
use std::fmt;
use std::fs::File;
use std::path::PathBuf;

const SHAPE: &str = "a NATS address must be nats://host:port or tls://host:port, several separated by commas, and \
    may end with ?ca=FILE&cert=FILE&key=FILE";

/// The servers, how to log in to them, and the name of the log.
#[derive(Clone)]
pub struct Address {
    pub(crate) servers: Vec<ServerAddr>,
    pub(crate) name: String,
    /// The CAs to trust instead of the system's.
    authorities: Option<PathBuf>,
    identity: Option<Identity>,
}

/// The files of a client certificate.
#[derive(Clone)]
struct Identity {
    certificate: PathBuf,
    key: PathBuf,
}

impl fmt::Debug for Address {
    /// Leaves out the servers, which may have a password.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_tuple("Address").field(&self.name).finish()
    }
}

impl Address {
    /// Parses `nats://USER:PASSWORD@HOST:PORT,...?KEY=FILE&...`. No error quotes the text, because it may contain a
    /// password.
    pub(crate) fn parse(text: &str, name: &str) -> Result<Self> {
        let (servers, files) = text.split_once('?').unwrap_or((text, ""));
        let servers = servers.split(',').map(|server| {
            let server = server.trim().parse::<ServerAddr>().ok();
            server.filter(is_plain).context(SHAPE)
        });
        let servers = servers.collect::<Result<Vec<_>>>()?;
        check_logins(&servers)?;

        let (mut authorities, mut certificate, mut key) = (None, None, None);
        for option in files.split('&').filter(|text| !text.is_empty()) {
            let (option, path) = option.split_once('=').context(SHAPE)?;
            let file = match option {
                "ca" => &mut authorities,
                "cert" => &mut certificate,
                "key" => &mut key,
                _ => bail!(SHAPE),
            };
            let path = PathBuf::from(decode(path));
            File::open(&path).with_context(|| format!("cannot read the file in {option}="))?;
            *file = Some(path);
        }

        ensure!(
            certificate.is_some() == key.is_some(),
            "a client certificate needs both cert=FILE and key=FILE"
        );
        let identity = certificate.zip(key);
        Ok(Self {
            servers,
            name: name.to_owned(),
            authorities,
            identity: identity.map(|(certificate, key)| Identity { certificate, key }),
        })
    }

    /// The options for logging in. Each file also makes the client insist on TLS.
    pub(crate) fn options(&self) -> ConnectOptions {
        let mut options = ConnectOptions::new().name("dovetail");
        if let Some(authorities) = self.authorities.clone() {
            options = options.add_root_certificates(authorities);
        }
        if let Some(Identity { certificate, key }) = self.identity.clone() {
            options = options.add_client_certificate(certificate, key);
        }

        // The client ignores a login in the addresses. The first one applies to all servers.
        let mut servers = self.servers.iter();
        match servers.find_map(|server| Some((server.username()?, server.password()))) {
            Some((user, Some(password))) => {
                options.user_and_password(decode(user), decode(password))
            }
            Some((token, None)) => options.token(decode(token)),
            None => options,
        }
    }
}

/// Whether the URL is not a WebSocket URL, and has nothing after its port. If a password contains an unescaped `/` or `#`, the
/// parser reads its first part as the port, and the rest as a path or fragment.
fn is_plain(server: &ServerAddr) -> bool {
    let url = server.clone().into_inner();
    !server.is_websocket() && matches!(url.path(), "" | "/") && url.fragment().is_none()
}

/// Refuses a login that the client would not use.
fn check_logins(servers: &[ServerAddr]) -> Result<()> {
    let mut logins = servers
        .iter()
        .map(|server| (server.username(), server.password()))
        .filter(|login| *login != (None, None));
    let Some(first @ (user, _)) = logins.next() else {
        return Ok(());
    };

    ensure!(
        user.is_some(),
        "a password needs a user. For a token, write nats://TOKEN@host:port"
    );
    ensure!(
        logins.all(|login| login == first),
        "all NATS servers share one login, so write it only before the first"
    );
    Ok(())
}

fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_names_the_mistake_and_shows_no_password() {
        for (text, mistake) in [
            ("http://ann:secret@a", SHAPE),
            ("ws://ann:secret@a", SHAPE),
            ("nats://ann:a?secret=b@a", SHAPE),
            ("tls://ann:secret@a?pem=Cargo.toml", SHAPE),
            ("nats://ann:1/secret@a", SHAPE),
            ("nats://ann:1#secret@a", SHAPE),
            ("nats://:secret@a", "needs a user"),
            ("nats://ann:secret@a,nats://bob:secret@b", "one login"),
            ("tls://a?ca=secret", "cannot read the file in ca="),
            ("tls://a?cert=Cargo.toml", "needs both"),
        ] {
            let error = format!("{:#}", Address::parse(text, "shop").unwrap_err());
            assert!(error.contains(mistake), "{text}: {error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
