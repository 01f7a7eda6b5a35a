//! Checks the properties for TLS and SASL, and finds the system's CA certificates.
//!
//! librdkafka ignores `ssl.*` and `sasl.*` unless `security.protocol` turns them on. It would then send the data in plain
//! text, although the operator has named a CA. So such an address is refused.

use anyhow::{Context as _, Result, bail, ensure};
use rdkafka::ClientConfig;
use std::env;
use std::fs::File;

/// The mechanisms that need no further library. Kerberos needs Cyrus SASL, and OAuth needs curl.
const MECHANISMS: [&str; 3] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"];
/// The value of `ssl.ca.location` with which librdkafka searches the places where Linux systems keep their CAs.
const PROBE: &str = "probe";

/// Checks that all security properties take effect, and that their files can be read. No error quotes a value.
pub(crate) fn check(config: &ClientConfig) -> Result<()> {
    let protocol = protocol(config);
    for (key, value) in config.config_map() {
        let is_about_tls = key.starts_with("ssl.") || key.starts_with("enable.ssl.");
        if is_about_tls && !protocol.ends_with("ssl") {
            bail!("{key} has no effect unless security.protocol is ssl or sasl_ssl");
        }
        if key.starts_with("sasl.") && !protocol.starts_with("sasl") {
            bail!("{key} has no effect unless security.protocol is sasl_ssl or sasl_plaintext");
        }
        if key.contains("sasl.kerberos.") || key.contains("sasl.oauthbearer.") {
            bail!("{key} has no effect, because Kerberos and OAuth are not supported");
        }
        // OpenSSL would report a missing file as "BIO lib".
        if key.starts_with("ssl.") && key.ends_with(".location") && value != PROBE {
            File::open(value).with_context(|| format!("cannot read the file in {key}"))?;
        }
    }

    let has = |file: &str| {
        let mut keys = ["location", "pem"].into_iter();
        keys.any(|form| config.get(&format!("ssl.{file}.{form}")).is_some())
    };
    ensure!(
        has("certificate") == has("key"),
        "a client certificate needs both ssl.certificate.location and ssl.key.location"
    );

    if protocol.starts_with("sasl") {
        let mechanism = config.get("sasl.mechanism");
        ensure!(
            mechanism.is_some_and(|name| MECHANISMS.contains(&name)),
            "sasl.mechanism must be one of {}",
            MECHANISMS.join(", ")
        );
        for key in ["sasl.username", "sasl.password"] {
            ensure!(config.get(key).is_some(), "SASL needs the property {key}");
        }
    }
    Ok(())
}

/// Trusts the system's CAs, unless the operator has chosen others.
///
/// OpenSSL only knows where they are on the system that built it, and a static binary runs on other systems too.
pub(crate) fn find_system_authorities(config: &mut ClientConfig) {
    let is_chosen = config.get("ssl.ca.location").is_some()
        || config.get("ssl.ca.pem").is_some()
        || env::var_os("SSL_CERT_FILE").is_some()
        || env::var_os("SSL_CERT_DIR").is_some();
    if protocol(config).ends_with("ssl") && !is_chosen {
        config.set("ssl.ca.location", PROBE);
    }
}

fn protocol(config: &ClientConfig) -> String {
    let protocol = config.get("security.protocol").unwrap_or("plaintext");
    protocol.trim().to_ascii_lowercase()
}
