//! Directives for encrypted connections (TLS).

use super::{COUNT, PORT};
use crate::choice::{TlsAuthClients, TlsCheckHostnames, TlsClientUser, choice};
use crate::directive::group;
use crate::setting::{Kind, Secret, Text};

group! {
    /// Encrypted connections (TLS).
    Tls at tls {
        /// Port to listen on for TLS connections, or 0 to disable it. Requires `tls-cert-file` and
        /// `tls-key-file`. Unless `tls-auth-clients` is `no`, it also requires `tls-ca-cert-file` or
        /// `tls-ca-cert-dir`. To accept only encrypted connections, also set `port 0`.
        tls_port: u16 = 0,
        "tls-port", PORT, Mutable(Certificates, Listeners, ClusterBus), Live;

        /// PEM file containing the server's certificate, followed by any intermediate CA certificates.
        tls_cert_file: Text = Text::default(),
        "tls-cert-file", Kind::Text, Mutable(Certificates), Live;

        /// File containing the private key for the server's certificate (RSA, ECDSA or Ed25519).
        tls_key_file: Text = Text::default(),
        "tls-key-file", Kind::Text, Mutable(Certificates), Live;

        /// Passphrase for `tls-key-file`.
        tls_key_file_pass: Secret = Secret::default(),
        "tls-key-file-pass", Kind::Secret, Mutable(Certificates), Live;

        /// File containing the certificate to present when connecting to other servers. If empty,
        /// `tls-cert-file` is used.
        tls_client_cert_file: Text = Text::default(),
        "tls-client-cert-file", Kind::Text, Mutable(Certificates), Live;

        /// File containing the private key for `tls-client-cert-file`.
        tls_client_key_file: Text = Text::default(),
        "tls-client-key-file", Kind::Text, Mutable(Certificates), Live;

        /// Passphrase for `tls-client-key-file`.
        tls_client_key_file_pass: Secret = Secret::default(),
        "tls-client-key-file-pass", Kind::Secret, Mutable(Certificates), Live;

        /// File containing trusted CA certificates.
        tls_ca_cert_file: Text = Text::default(),
        "tls-ca-cert-file", Kind::Text, Mutable(Certificates), Live;

        /// Directory containing trusted CA certificates.
        tls_ca_cert_dir: Text = Text::default(),
        "tls-ca-cert-dir", Kind::Text, Mutable(Certificates), Live;

        /// File containing Diffie-Hellman parameters.
        tls_dh_params_file: Text = Text::default(),
        "tls-dh-params-file", Kind::Text, Mutable, Ignored("key exchange uses elliptic curves (ECDHE), which need no parameter file");

        /// Whether clients must present a certificate. With `optional`, a certificate is not required, but is
        /// verified if presented.
        tls_auth_clients: TlsAuthClients = TlsAuthClients::Yes,
        "tls-auth-clients", choice::<TlsAuthClients>(), Mutable(Certificates), Live;

        /// Which field of a client certificate holds the user name: `CN` for the common name, or `URI` for
        /// the subject alternative names of that type. The client is logged in without a password as the
        /// first matching user that is enabled. If there is no such user, it remains the default user.
        tls_auth_clients_user: TlsClientUser = TlsClientUser::Off,
        "tls-auth-clients-user", choice::<TlsClientUser>(), Mutable(Certificates), Live;

        /// Whether to use TLS when connecting to the primary. If enabled, `replicaof` must point to the
        /// primary's TLS port. On a sentinel, this setting applies to connections to servers and other
        /// sentinels.
        tls_replication: bool = false,
        "tls-replication", Kind::Bool, Mutable(Certificates), Live;

        /// Whether cluster nodes connect to each other with TLS, and whether MIGRATE uses TLS. Each node then
        /// needs a certificate from an authority that the others trust.
        tls_cluster: bool = false,
        "tls-cluster", Kind::Bool, Mutable(Certificates, ClusterBus), Live;

        /// Whether another server's certificate must be for the name used to reach it. `auto` checks a host name
        /// that you have given, as in `replicaof`, if the certificate lists any host names. `yes` also checks
        /// IP addresses, and the names that Sentinel or the cluster bus supply. `no` accepts any certificate
        /// of a trusted CA, as Redis does.
        tls_check_hostnames: TlsCheckHostnames = TlsCheckHostnames::Auto,
        "tls-check-hostnames", choice::<TlsCheckHostnames>(), Mutable(Certificates), Live;

        /// Space-separated list of allowed TLS versions. `TLSv1.2` and `TLSv1.3` are supported, and both are
        /// allowed by default. Older versions in the list are skipped.
        tls_protocols: Text = Text::default(),
        "tls-protocols", Kind::Text, Mutable(Certificates), Live;

        /// Allowed TLS 1.2 ciphers, using OpenSSL names. If empty, all secure ciphers are allowed. Those that
        /// Dovetail lacks are skipped, here and in the next two lists, but one must remain.
        tls_ciphers: Text = Text::default(),
        "tls-ciphers", Kind::Text, Mutable(Certificates), Live;

        /// Allowed TLS 1.3 cipher suites. If empty, all are allowed.
        tls_ciphersuites: Text = Text::default(),
        "tls-ciphersuites", Kind::Text, Mutable(Certificates), Live;

        /// Colon-separated list of allowed key exchange groups, chosen from `X25519`, `P-256` and `P-384`. If
        /// empty, all are allowed.
        tls_groups: Text = Text::default(),
        "tls-groups", Kind::Text, Mutable(Certificates), Live;

        /// Whether the server's cipher preferences take priority over the client's.
        tls_prefer_server_ciphers: bool = false,
        "tls-prefer-server-ciphers", Kind::Bool, Mutable(Certificates), Live;

        /// Whether clients can resume TLS sessions.
        tls_session_caching: bool = true,
        "tls-session-caching", Kind::Bool, Mutable(Certificates), Live;

        /// Maximum number of TLS sessions cached for resumption; 0 means no limit.
        tls_session_cache_size: u32 = 20_480,
        "tls-session-cache-size", COUNT, Mutable(Certificates),
        Ignored("sessions are stored on the client, in encrypted tickets");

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
