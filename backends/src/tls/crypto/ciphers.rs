//! The directives `tls-protocols`, `tls-ciphers`, `tls-ciphersuites` and `tls-groups`, with the names that OpenSSL uses.
//!
//! Old versions and ciphers are refused by name, because an operator who asks for them has old clients in mind,
//! which could not connect.

use rustls::SupportedCipherSuite;
use rustls::SupportedProtocolVersion;
use rustls::crypto::SupportedKxGroup;
use rustls::crypto::ring::{DEFAULT_KX_GROUPS, cipher_suite as suite, kx_group};
use rustls::version::{TLS12, TLS13};

/// The ciphers of TLS 1.2, the preferred one first.
static TLS12_CIPHERS: &[(&str, SupportedCipherSuite)] = &[
    (
        "ECDHE-ECDSA-AES256-GCM-SHA384",
        suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
    ),
    (
        "ECDHE-ECDSA-AES128-GCM-SHA256",
        suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
    ),
    (
        "ECDHE-ECDSA-CHACHA20-POLY1305",
        suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
    (
        "ECDHE-RSA-AES256-GCM-SHA384",
        suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
    ),
    (
        "ECDHE-RSA-AES128-GCM-SHA256",
        suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
    ),
    (
        "ECDHE-RSA-CHACHA20-POLY1305",
        suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
];

/// The cipher suites of TLS 1.3, the preferred one first.
static TLS13_SUITES: &[(&str, SupportedCipherSuite)] = &[
    ("TLS_AES_256_GCM_SHA384", suite::TLS13_AES_256_GCM_SHA384),
    ("TLS_AES_128_GCM_SHA256", suite::TLS13_AES_128_GCM_SHA256),
    (
        "TLS_CHACHA20_POLY1305_SHA256",
        suite::TLS13_CHACHA20_POLY1305_SHA256,
    ),
];

/// OpenSSL's names for sets that contain all supported ciphers.
const ALL: &[&str] = &["DEFAULT", "HIGH", "ALL", "ECDHE", "EECDH", "kECDHE", "AEAD"];
/// OpenSSL's names for sets that contain no supported cipher, so that excluding these sets changes nothing.
const ABSENT: &[&str] = &[
    "MEDIUM", "LOW", "EXP", "EXPORT", "aNULL", "eNULL", "NULL", "ADH", "AECDH", "DH", "DHE", "EDH",
    "kDHE", "kEDH", "kRSA", "RSA", "PSK", "kPSK", "SRP", "DSS", "aDSS", "DES", "3DES", "RC2",
    "RC4", "IDEA", "SEED", "CAMELLIA", "ARIA", "MD5", "SHA", "SHA1", "SSLv3", "TLSv1", "CBC",
];

/// The TLS versions that `tls-protocols` allows.
///
/// # Errors
/// When the value is not valid. The error is a message for the operator.
pub(super) fn versions(words: &str) -> Result<Vec<&'static SupportedProtocolVersion>, String> {
    let mut versions = Vec::new();
    for word in words.split_whitespace() {
        versions.push(match word.to_ascii_lowercase().as_str() {
            "tlsv1.2" => &TLS12,
            "tlsv1.3" => &TLS13,
            _ => {
                return Err(format!(
                    "tls-protocols: {word} is not supported. Use TLSv1.2, TLSv1.3 or both; clients need a TLS library \
                     that is not older than 2012"
                ));
            }
        });
    }
    if versions.is_empty() {
        versions.extend([&TLS13, &TLS12]);
    }
    Ok(versions)
}

/// The key exchange groups that `tls-groups` allows, in its order.
///
/// # Errors
/// When the value is not valid. The error is a message for the operator.
pub(super) fn groups(list: &str) -> Result<Vec<&'static dyn SupportedKxGroup>, String> {
    let names = list.split([':', ',', ' ']).filter(|name| !name.is_empty());
    let group = |name: &str| match name.to_ascii_lowercase().as_str() {
        "x25519" => Ok(kx_group::X25519),
        "p-256" | "prime256v1" | "secp256r1" => Ok(kx_group::SECP256R1),
        "p-384" | "secp384r1" => Ok(kx_group::SECP384R1),
        _ => Err(format!(
            "tls-groups: '{name}' is not supported. Leave it out, or use: X25519:P-256:P-384"
        )),
    };
    let chosen: Vec<_> = names.map(group).collect::<Result<_, _>>()?;
    Ok(if chosen.is_empty() {
        DEFAULT_KX_GROUPS.to_vec()
    } else {
        chosen
    })
}

/// The cipher suites that `tls-ciphers` (TLS 1.2) and `tls-ciphersuites` (TLS 1.3) allow.
///
/// # Errors
/// When a value is not valid. The error is a message for the operator.
pub(super) fn suites(ciphers: &str, suites: &str) -> Result<Vec<SupportedCipherSuite>, String> {
    let mut chosen = choose("tls-ciphersuites", suites, TLS13_SUITES)?;
    chosen.extend(choose("tls-ciphers", ciphers, TLS12_CIPHERS)?);
    Ok(chosen)
}

/// Parses an OpenSSL cipher list: names of ciphers and of sets, separated by colons. A leading `!` or `-` excludes
/// one.
fn choose(
    directive: &str,
    list: &str,
    supported: &[(&str, SupportedCipherSuite)],
) -> Result<Vec<SupportedCipherSuite>, String> {
    let mut chosen = Vec::new();
    let mut excluded = Vec::new();
    let list = match list.trim() {
        "" => "DEFAULT",
        list => list,
    };

    for item in list.split([':', ',', ' ']).filter(|item| !item.is_empty()) {
        let (is_excluded, name) = match item.strip_prefix(['!', '-']) {
            Some(name) => (true, name),
            None => (false, item),
        };
        let has_name = |other: &&str| other.eq_ignore_ascii_case(name);
        let target = if is_excluded {
            &mut excluded
        } else {
            &mut chosen
        };

        if let Some((_, suite)) = supported.iter().find(|(other, _)| has_name(other)) {
            target.push(*suite);
        } else if ALL.iter().any(has_name) {
            target.extend(supported.iter().map(|(_, suite)| *suite));
        } else if name.starts_with('@') || is_excluded && ABSENT.iter().any(has_name) {
            // Ignore `@` keywords, which only sort the list, and exclusions of ciphers that are not supported
            // anyway.
        } else {
            let names: Vec<_> = supported.iter().map(|(other, _)| *other).collect();
            return Err(format!(
                "{directive}: '{name}' is not supported. Leave it out, or use: {}",
                names.join(":")
            ));
        }
    }

    let mut unique = Vec::new();
    for suite in chosen {
        if !excluded.contains(&suite) && !unique.contains(&suite) {
            unique.push(suite);
        }
    }
    Ok(unique)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(ciphers: &str, suites_of_13: &str) -> Result<Vec<String>, String> {
        let chosen = suites(ciphers, suites_of_13)?;
        let names = chosen.iter().map(|suite| format!("{:?}", suite.suite()));
        Ok(names.collect())
    }

    #[test]
    fn groups_have_the_names_of_openssl() {
        let names = |list| {
            let groups = groups(list)?;
            let names = groups.iter().map(|group| format!("{:?}", group.name()));
            Ok::<_, String>(names.collect::<Vec<_>>().join(" "))
        };
        assert_eq!(groups("").unwrap().len(), DEFAULT_KX_GROUPS.len());
        assert_eq!(names("P-256:x25519"), Ok("secp256r1 X25519".to_owned()));
        assert!(names("X25519MLKEM768").is_err_and(|error| error.contains("X25519MLKEM768")));
    }

    #[test]
    fn lists_of_openssl_choose_and_exclude_ciphers() {
        let all = names("", "").unwrap();
        assert_eq!(all.len(), 9);
        assert_eq!(names("DEFAULT:!MEDIUM:!aNULL", "").unwrap(), all);
        let one = names("ECDHE-RSA-AES128-GCM-SHA256", "TLS_AES_128_GCM_SHA256");
        let expected = [
            "TLS13_AES_128_GCM_SHA256",
            "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
        ];
        assert_eq!(one.unwrap(), expected);
        let without = names("HIGH:!ECDHE-RSA-AES128-GCM-SHA256", "").unwrap();
        assert_eq!(without.len(), 8);
    }

    #[test]
    fn old_versions_and_ciphers_are_refused_by_name() {
        let error = versions("TLSv1.1 TLSv1.2").unwrap_err();
        assert!(error.contains("TLSv1.1 is not supported"), "{error}");
        assert!(error.contains("Use TLSv1.2"), "{error}");
        let error = names("AES128-SHA", "").unwrap_err();
        assert!(error.contains("'AES128-SHA' is not supported"), "{error}");
        assert!(error.contains("ECDHE-RSA-AES128-GCM-SHA256"), "{error}");
        assert_eq!(versions("").unwrap().len(), 2);
        assert_eq!(versions("tlsv1.3").unwrap(), [&TLS13]);
    }
}
