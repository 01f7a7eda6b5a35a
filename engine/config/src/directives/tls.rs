//! Directives for encrypted connections (TLS).

use super::{COUNT, PORT};
use crate::choice::{TlsAuthClients, TlsClientUser, choice};
use crate::directive::group;
use crate::setting::{Kind, Secret, Text};

const NO_DH: &str = "Dovetail exchanges keys over elliptic curves (ECDHE), which need no parameter file. Leave this \
    setting out.";

group! {
    /// Encrypted connections (TLS).
    Tls at tls {
        /// Port to listen on for TLS connections; 0 for none. It needs `tls-cert-file` and `tls-key-file`, and unless
        /// `tls-auth-clients` is `no`, also `tls-ca-cert-file` or `tls-ca-cert-dir`. With `port 0` the server accepts
        /// encrypted connections only.
        tls_port: u16 = 0,
        "tls-port", PORT, Mutable(Certificates, Listeners, ClusterBus), Live;

        /// File with the server's certificate in PEM format, followed by those of intermediate CAs.
        tls_cert_file: Text = Text::default(),
        "tls-cert-file", Kind::Text, Mutable(Certificates), Live;

        /// File with the private key of the server's certificate: RSA, ECDSA or Ed25519.
        tls_key_file: Text = Text::default(),
        "tls-key-file", Kind::Text, Mutable(Certificates), Live;

        /// Password of the private key.
        tls_key_file_pass: Secret = Secret::default(),
        "tls-key-file-pass", Kind::Secret, Mutable(Certificates), Live;

        /// File with the certificate that this server uses for connections to other servers; empty for
        /// `tls-cert-file`.
        tls_client_cert_file: Text = Text::default(),
        "tls-client-cert-file", Kind::Text, Mutable(Certificates), Live;

        /// File with the private key of that certificate.
        tls_client_key_file: Text = Text::default(),
        "tls-client-key-file", Kind::Text, Mutable(Certificates), Live;

        /// Password of that private key.
        tls_client_key_file_pass: Secret = Secret::default(),
        "tls-client-key-file-pass", Kind::Secret, Mutable(Certificates), Live;

        /// File with the certificates of trusted certificate authorities.
        tls_ca_cert_file: Text = Text::default(),
        "tls-ca-cert-file", Kind::Text, Mutable(Certificates), Live;

        /// Directory with the certificates of trusted certificate authorities.
        tls_ca_cert_dir: Text = Text::default(),
        "tls-ca-cert-dir", Kind::Text, Mutable(Certificates), Live;

        /// File with Diffie-Hellman parameters.
        tls_dh_params_file: Text = Text::default(),
        "tls-dh-params-file", Kind::Text, Mutable(Certificates), Missing(NO_DH);

        /// Whether clients must present a certificate; `optional` verifies one if the client presents it.
        tls_auth_clients: TlsAuthClients = TlsAuthClients::Yes,
        "tls-auth-clients", choice::<TlsAuthClients>(), Mutable(Certificates), Live;

        /// Which field of a client certificate holds the user name: `CN` for the common name, or `URI` for
        /// the subject alternative names of that type. The client is logged in without a password as the
        /// first matching user that is enabled. If there is no such user, it remains the default user.
        tls_auth_clients_user: TlsClientUser = TlsClientUser::Off,
        "tls-auth-clients-user", choice::<TlsClientUser>(), Mutable(Certificates), Live;

        /// Whether this server connects to its primary with TLS. `replicaof` then names the TLS port. For a sentinel:
        /// whether it connects to servers and other sentinels with TLS.
        tls_replication: bool = false,
        "tls-replication", Kind::Bool, Mutable(Certificates), Live;

        /// Whether cluster nodes connect to each other with TLS, and whether MIGRATE uses TLS. Each node then
        /// needs a certificate from an authority that the others trust.
        tls_cluster: bool = false,
        "tls-cluster", Kind::Bool, Mutable(Certificates, ClusterBus), Live;

        /// Whether this server checks that the certificate of another server contains the host name or address by
        /// which it connects. Otherwise it accepts every certificate of a trusted authority, as Redis does. Turn it
        /// on if that authority also issues certificates to others. Sentinel connects by address, so certificates
        /// then need the addresses.
        tls_check_hostnames: bool = false,
        "tls-check-hostnames", Kind::Bool, Mutable(Certificates), Live;

        /// Allowed versions of TLS, separated by spaces: `TLSv1.2` and `TLSv1.3`, which are also the default.
        tls_protocols: Text = Text::default(),
        "tls-protocols", Kind::Text, Mutable(Certificates), Live;

        /// Allowed ciphers of TLS 1.2, as OpenSSL names them; empty allows all that are secure.
        tls_ciphers: Text = Text::default(),
        "tls-ciphers", Kind::Text, Mutable(Certificates), Live;

        /// Allowed cipher suites of TLS 1.3; empty allows all.
        tls_ciphersuites: Text = Text::default(),
        "tls-ciphersuites", Kind::Text, Mutable(Certificates), Live;

        /// Allowed key exchange groups, separated by colons: `X25519`, `P-256` and `P-384`; empty allows all.
        tls_groups: Text = Text::default(),
        "tls-groups", Kind::Text, Mutable(Certificates), Live;

        /// Whether the server's cipher preferences take priority over the client's.
        tls_prefer_server_ciphers: bool = false,
        "tls-prefer-server-ciphers", Kind::Bool, Mutable(Certificates), Live;

        /// Whether clients may resume a TLS session.
        tls_session_caching: bool = true,
        "tls-session-caching", Kind::Bool, Mutable(Certificates), Live;

        /// Number of TLS sessions that the server keeps for clients to resume; 0 is no limit.
        tls_session_cache_size: u32 = 20_480,
        "tls-session-cache-size", COUNT, Mutable(Certificates),
        Later("clients keep their sessions themselves, in encrypted tickets");

        /// Minimum number of seconds for which a client can resume a TLS session. The server discards the key
        /// after twice this time.
        tls_session_cache_timeout_secs: u32 = 300,
        "tls-session-cache-timeout", COUNT, Mutable(Certificates), Live;

        /// How often the server checks the certificate and key files for changes, in seconds; 0 never checks.
        /// New connections use the new files. If those are invalid, the server logs a warning and keeps the
        /// old ones.
        tls_auto_reload_interval_secs: u32 = 60,
        "tls-auto-reload-interval", COUNT, Mutable(Certificates), Live;
    }
}

impl Tls {
    /// Whether the server accepts or opens encrypted connections.
    #[must_use]
    pub const fn is_used(&self) -> bool {
        self.tls_port != 0 || self.tls_replication || self.tls_cluster
    }
}
