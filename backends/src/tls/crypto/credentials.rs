//! Certificates, keys and rules for new connections, made from the directives `tls-*`.
//!
//! Invariant: a set of credentials is complete and consistent. A connection keeps the set that it began with, so
//! replacing the set disturbs no client.

use super::authorities::Authorities;
use super::certificate::{Fields, user_names};
use super::certificate_file::{Purpose, read_certificates};
use super::ciphers;
use super::codec::{Codec, ServerRules};
use super::files::Files;
use super::keys::{read_key, with_public_part};
use super::reason::reason;
use super::verify::{ClientVerifier, ServerVerifier, Trust};
use crate::tls::errors::NO_AUTHORITY;
use dovetail_base::{Endpoint, ListenerPurpose};
use dovetail_config::{Text, Tls, TlsAuthClients, TlsCheckHostnames, TlsClientUser};
use dovetail_seam::host::{Certificate, TlsCertificates};
use dovetail_seam::poller::{CertificateUsers, PeerName, SystemError};
use rustls::crypto::{CryptoProvider, GetRandomFailed, ring};
use rustls::pki_types::{PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{
    NoServerSessionStorage, ParsedCertificate, ProducesTickets, WebPkiClientVerifier,
};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    ClientConfig, NamedGroup, RootCertStore, ServerConfig, SupportedProtocolVersion, TicketRotator,
};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

/// Certificates, keys and rules for new connections.
#[derive(Debug)]
pub struct Credentials {
    /// The TLS configuration for incoming clients; `None` without `tls-port`.
    server: Option<ServerRules>,
    /// The TLS configuration for incoming connections of other cluster nodes, which must present a certificate.
    for_nodes: Option<ServerRules>,
    /// The TLS configuration for outgoing connections; `None` if no certificate authority is trusted.
    client: Option<ClientRules>,
    /// The field of a client's certificate that names its user.
    client_user: TlsClientUser,
    certificates: TlsCertificates,
    own_refusal: Option<String>,
    files: Files,
}

/// The TLS configurations for the two kinds of [`PeerName`]. Each has its own sessions, because a resumed one is not checked.
#[derive(Debug)]
struct ClientRules {
    given: Arc<ClientConfig>,
    supplied: Arc<ClientConfig>,
}

impl ClientRules {
    fn new(
        check: TlsCheckHostnames,
        config: impl Fn(TlsCheckHostnames) -> Result<Arc<ClientConfig>, String>,
    ) -> Result<Self, String> {
        let of_supplied = match check {
            TlsCheckHostnames::Auto => TlsCheckHostnames::No,
            _ => check,
        };
        Ok(Self {
            given: config(check)?,
            supplied: config(of_supplied)?,
        })
    }
}

/// A certificate with its chain and its key.
type Identity = Arc<CertifiedKey>;

impl Credentials {
    /// Reads all files that `tls` names.
    ///
    /// # Errors
    /// With the text for the operator: what is missing or wrong, and what helps.
    pub fn load(tls: &Tls) -> Result<Self, String> {
        let mut files = Files::default();
        let provider = Arc::new(CryptoProvider {
            cipher_suites: ciphers::suites(
                &tls.tls_ciphers.to_text(),
                &tls.tls_ciphersuites.to_text(),
            )?,
            kx_groups: ciphers::groups(&tls.tls_groups.to_text())?,
            ..cryptography()
        });
        let versions = ciphers::versions(&tls.tls_protocols.to_text())?;

        let own = own_identity(tls, &mut files)?;
        let authorities = Authorities::read(tls, &mut files)?;
        let trust = authorities.trust(Purpose::Servers, &provider);
        if let Err(needed) = &trust
            && (tls.tls_replication || tls.tls_cluster)
        {
            return Err(format!(
                "tls-replication and tls-cluster need {needed}, to verify the certificates of other servers"
            ));
        }

        // rustls would prefer the curve P-384, which takes five times as long as the others. So a handshake
        // first tries without it, and starts over with it if the client supports no other group.
        let without_p384 = without_p384(&provider);
        let rules = |auth, own| {
            let verifier = client_verifier(auth, &authorities, &provider)?;
            let config = |provider| server_config(tls, own, &verifier, provider, &versions);
            Ok::<_, String>(ServerRules {
                usual: config(&without_p384)?,
                with_p384: config(&provider)?,
            })
        };
        let server = match (&own, tls.tls_port) {
            (_, 0) => None,
            (None, _) => {
                return Err(
                    "tls-port needs a certificate: set tls-cert-file and tls-key-file".into(),
                );
            }
            (Some(own), _) => Some(rules(tls.tls_auth_clients, own)?),
        };

        // Other nodes of the cluster must always show a certificate, whatever `tls-auth-clients` says.
        let for_nodes = match &own {
            Some(own) if tls.tls_cluster => Some(rules(TlsAuthClients::Yes, own)?),
            _ => None,
        };

        let outgoing = outgoing_identity(tls, &mut files)?;
        let certificates = TlsCertificates {
            server: own.as_ref().and_then(for_info),
            client: outgoing.as_ref().and_then(for_info),
            authority: authorities.first_to_expire(),
            has_refused_files: false,
        };

        let identity = outgoing.or_else(|| own.clone());
        let verifies_clients = server.is_some() && tls.tls_auth_clients != TlsAuthClients::No;
        let own_refusal = match &identity {
            Some(identity) if verifies_clients || tls.tls_cluster => {
                let verifier = client_verifier(TlsAuthClients::Yes, &authorities, &provider)?;
                refusal_as_client(tls, identity, &*verifier)
            }
            _ => None,
        };
        let client = match trust {
            Ok(trust) => Some(ClientRules::new(tls.tls_check_hostnames, |check| {
                client_config(check, identity.clone(), trust.clone(), &provider, &versions)
            })?),
            Err(_) => None,
        };

        Ok(Self {
            server,
            for_nodes,
            client,
            client_user: tls.tls_auth_clients_user,
            certificates,
            own_refusal,
            files,
        })
    }

    /// Creates the codec for a connection that a listener has accepted. `None` if its port is off.
    pub(crate) fn accept(&self, purpose: ListenerPurpose) -> Option<Codec> {
        let rules = match purpose {
            ListenerPurpose::TlsClusterBus => self.for_nodes.clone(),
            _ => self.server(),
        };
        Codec::server(rules?).ok()
    }

    /// Creates the codec for an outgoing connection to `host`.
    pub(crate) fn connect(&self, peer: &Endpoint, host: &PeerName) -> Result<Codec, SystemError> {
        let config = self.client(host).ok_or(NO_AUTHORITY)?;
        let address = match peer {
            Endpoint::Ip(address) => ServerName::from(address.ip()),
            Endpoint::Unix(_) => ServerName::from(IpAddr::V4(Ipv4Addr::LOCALHOST)),
        };
        // Fall back to the IP address: a host name that is not valid in DNS cannot be in a certificate.
        let name = ServerName::try_from(host.as_str().to_owned()).unwrap_or(address);
        Codec::client(config, name).map_err(|error| reason(&error))
    }

    /// The rules for clients that connect.
    pub(super) fn server(&self) -> Option<ServerRules> {
        self.server.clone()
    }

    /// The rules for connections to the server `host`.
    pub(super) fn client(&self, host: &PeerName) -> Option<Arc<ClientConfig>> {
        let rules = self.client.as_ref()?;
        Some(Arc::clone(match host {
            PeerName::Given(_) => &rules.given,
            PeerName::Supplied(_) => &rules.supplied,
        }))
    }

    /// The user names in a client's certificate. `None` without a certificate, or if `tls-auth-clients-user` is off.
    pub(crate) fn users_of(&self, client: &Codec) -> Option<Box<CertificateUsers>> {
        if self.client_user == TlsClientUser::Off {
            return None;
        }
        let names = user_names(client.client_certificate()?, self.client_user);
        Some(Box::new(CertificateUsers { names }))
    }

    /// The certificates, for INFO.
    #[must_use]
    pub const fn certificates(&self) -> &TlsCertificates {
        &self.certificates
    }

    /// Why this server would refuse its own certificate from a client, such as a replica with the same files. `None` if it
    /// would accept it, or asks for no certificates.
    #[must_use]
    pub fn own_refusal(&self) -> Option<&str> {
        self.own_refusal.as_deref()
    }

    /// Whether a certificate or key file has changed on disk since it was read, so that a reload is needed.
    #[must_use]
    pub fn has_changed_files(&self) -> bool {
        self.files.have_changed()
    }
}

/// The provider of all cryptographic algorithms for rustls: the `ring` library.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but needs only a C compiler: see decision 0013"
)]
fn cryptography() -> CryptoProvider {
    ring::default_provider()
}

fn for_info(identity: &Identity) -> Option<Certificate> {
    let facts = Fields::read(identity.cert.first()?)?;
    Some(facts.for_info())
}

/// The TLS client configuration for connecting to this server itself. It trusts only the certificate in `tls`.
///
/// # Errors
/// When the settings or their files are not valid. The error is a message for the operator.
pub(super) fn client_of_itself(tls: &Tls) -> Result<Arc<ClientConfig>, String> {
    let provider = Arc::new(cryptography());
    let own = own_identity(tls, &mut Files::default())?;
    let own = own.ok_or("tls-cert-file and tls-key-file are not set")?;
    let trust = Trust {
        roots: Arc::new(RootCertStore::empty()),
        certificates: own.cert.iter().take(1).cloned().collect(),
        algorithms: provider.signature_verification_algorithms,
    };
    let versions = ciphers::versions(&tls.tls_protocols.to_text())?;
    client_config(
        TlsCheckHostnames::No,
        Some(own),
        trust,
        &provider,
        &versions,
    )
}

/// The certificate of this server.
fn own_identity(tls: &Tls, files: &mut Files) -> Result<Option<Identity>, String> {
    let settings = IdentitySettings {
        certificate_directive: "tls-cert-file",
        certificate: &tls.tls_cert_file,
        key_directive: "tls-key-file",
        key: &tls.tls_key_file,
        password: tls.tls_key_file_pass.expose(),
    };
    read_identity(settings, files)
}

/// The certificate that this server presents to other servers, if it is not its usual one.
fn outgoing_identity(tls: &Tls, files: &mut Files) -> Result<Option<Identity>, String> {
    let settings = IdentitySettings {
        certificate_directive: "tls-client-cert-file",
        certificate: &tls.tls_client_cert_file,
        key_directive: "tls-client-key-file",
        key: &tls.tls_client_key_file,
        password: tls.tls_client_key_file_pass.expose(),
    };
    read_identity(settings, files)
}

/// The files of a certificate and its key, with the directives that name them.
#[derive(Clone, Copy)]
struct IdentitySettings<'a> {
    certificate_directive: &'static str,
    certificate: &'a Text,
    key_directive: &'static str,
    key: &'a Text,
    password: &'a [u8],
}

/// Reads a certificate and its key. `None` if neither file is set.
fn read_identity(
    settings: IdentitySettings<'_>,
    files: &mut Files,
) -> Result<Option<Identity>, String> {
    let IdentitySettings {
        certificate_directive,
        certificate,
        key_directive,
        key,
        password,
    } = settings;
    match (certificate.is_empty(), key.is_empty()) {
        (true, true) => return Ok(None),
        (false, false) => {}
        (true, false) => {
            return Err(format!(
                "{key_directive} is set, but {certificate_directive} is not"
            ));
        }
        (false, true) => {
            return Err(format!(
                "{certificate_directive} is set, but {key_directive} is not"
            ));
        }
    }

    let bad_certificate = |why: &str| format!("{certificate_directive} {certificate}: {why}");
    let pem = files
        .read(certificate)
        .map_err(|why| bad_certificate(&why))?;
    let chain = read_certificates(&pem).map_err(|why| bad_certificate(&why))?;
    let fields = chain.first().and_then(|own| Fields::read(own));
    let fields = fields.ok_or_else(|| bad_certificate("the certificate is damaged"))?;

    let bad_key = |why: &str| format!("{key_directive} {key}: {why}");
    let pem = files.read(key).map_err(|why| bad_key(&why))?;
    let der = read_key(&pem, password).map_err(|why| bad_key(&why))?;
    let signer_of = |der: &PrivateKeyDer<'_>| ring::sign::any_supported_type(der).ok();
    let signer = signer_of(&der)
        .or_else(|| signer_of(&with_public_part(&der, fields.public_key)?))
        .ok_or_else(|| {
            bad_key(&format!(
                "it is not the key of the certificate in {certificate}, or this kind of key is not supported. Use RSA \
                 with 2048 to 4096 bits, ECDSA with P-256 or P-384, or Ed25519"
            ))
        })?;

    let public_key = signer.public_key();
    if public_key.is_some_and(|public| public.as_ref() != fields.public_key) {
        let why = format!("it is not the key of the certificate in {certificate}");
        return Err(bad_key(&why));
    }
    Ok(Some(Arc::new(CertifiedKey::new(chain, signer))))
}

/// Why `verifier` refuses a client that shows `identity`, which is what this server shows to others.
fn refusal_as_client(
    tls: &Tls,
    identity: &Identity,
    verifier: &dyn ClientCertVerifier,
) -> Option<String> {
    let (certificate, intermediates) = identity.cert.split_first()?;
    // A certificate that is trusted itself passes the verifier, but the handshake must still be able to parse it.
    let error = ParsedCertificate::try_from(certificate)
        .and_then(|_| verifier.verify_client_cert(certificate, intermediates, UnixTime::now()))
        .err()?;

    let file = if tls.tls_client_cert_file.is_empty() {
        format!("tls-cert-file {}", tls.tls_cert_file)
    } else {
        format!("tls-client-cert-file {}", tls.tls_client_cert_file)
    };
    Some(format!("{file}: {}", reason(&error)))
}

/// What verifies the certificates of clients. `auth` says whether they need one.
fn client_verifier(
    auth: TlsAuthClients,
    authorities: &Authorities,
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<dyn ClientCertVerifier>, String> {
    if auth == TlsAuthClients::No {
        return Ok(WebPkiClientVerifier::no_client_auth());
    }
    let trust = authorities.trust(Purpose::Clients, provider).map_err(|needed| {
        format!(
            "tls-auth-clients asks clients for a certificate, which this server could not verify: set {needed}, or \
             tls-auth-clients no"
        )
    })?;

    let roots = Arc::clone(&trust.roots);
    let issued = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(provider));
    let issued = match auth {
        TlsAuthClients::Optional => issued.allow_unauthenticated(),
        _ => issued,
    };
    let issued = issued.build().map_err(|error| error.to_string())?;
    Ok(Arc::new(ClientVerifier { trust, issued }))
}

/// The rustls configuration for incoming connections: the server's certificate, the verification of
/// clients, and session tickets.
fn server_config(
    tls: &Tls,
    own: &Identity,
    verifier: &Arc<dyn ClientCertVerifier>,
    provider: &Arc<CryptoProvider>,
    versions: &[&'static SupportedProtocolVersion],
) -> Result<Arc<ServerConfig>, String> {
    let builder = ServerConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(versions)
        .map_err(|_| NO_CIPHER_LEFT)?
        .with_client_cert_verifier(Arc::clone(verifier));

    let own = SingleCertAndKey::from(Arc::clone(own));
    let mut config = builder.with_cert_resolver(Arc::new(own));
    config.ignore_client_order = tls.tls_prefer_server_ciphers;

    // Clients keep their sessions themselves, in encrypted tickets: this server needs no memory for them.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    if tls.tls_session_caching {
        let lifetime = tls.tls_session_cache_timeout_secs.max(1);
        let tickets = TicketRotator::new(lifetime, || Ok(Box::new(Tickets::new()?)));
        config.ticketer = Arc::new(tickets.map_err(|error| error.to_string())?);
        // A client uses each ticket once, and gets a new one with each connection.
        config.send_tls13_tickets = 1;
    } else {
        config.send_tls13_tickets = 0;
    }
    Ok(Arc::new(config))
}

const NO_CIPHER_LEFT: &str = "tls-ciphers or tls-ciphersuites leaves no cipher for a version of TLS that tls-protocols allows";

/// The rustls configuration for connections to other servers. `identity` is the certificate to show.
fn client_config(
    host_check: TlsCheckHostnames,
    identity: Option<Identity>,
    trust: Trust,
    provider: &Arc<CryptoProvider>,
    versions: &[&'static SupportedProtocolVersion],
) -> Result<Arc<ClientConfig>, String> {
    let verifier = ServerVerifier { trust, host_check };
    let builder = ClientConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(versions)
        .map_err(|_| NO_CIPHER_LEFT)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));

    let config = match identity {
        Some(identity) => {
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))
        }
        None => builder.with_no_client_auth(),
    };
    Ok(Arc::new(config))
}

/// Encrypts session tickets with one random key. The rotator makes a new one when the key is old.
#[derive(Debug)]
struct Tickets(Arc<dyn ProducesTickets>);

impl Tickets {
    fn new() -> Result<Self, GetRandomFailed> {
        ring::Ticketer::new().map(Self).map_err(|_| GetRandomFailed)
    }
}

impl ProducesTickets for Tickets {
    fn enabled(&self) -> bool {
        self.0.enabled()
    }

    fn lifetime(&self) -> u32 {
        self.0.lifetime()
    }

    fn encrypt(&self, plain: &[u8]) -> Option<Vec<u8>> {
        self.0.encrypt(plain)
    }

    fn decrypt(&self, cipher: &[u8]) -> Option<Vec<u8>> {
        self.0.decrypt(cipher)
    }
}

/// `provider` without the curve P-384, unless it has no other one.
fn without_p384(provider: &Arc<CryptoProvider>) -> Arc<CryptoProvider> {
    let mut narrower = CryptoProvider::clone(provider);
    narrower
        .kx_groups
        .retain(|group| group.name() != NamedGroup::secp384r1);
    if narrower.kx_groups.is_empty() {
        Arc::clone(provider)
    } else {
        Arc::new(narrower)
    }
}
