//! The directives `tls-protocols`, `tls-ciphers`, `tls-ciphersuites` and `tls-groups`, with the names that OpenSSL uses.
//!
//! Lists from hardening guides also name versions and ciphers that rustls lacks. Those are skipped, as OpenSSL skips what it
//! lacks, so a list never allows more than it says. If nothing remains, it is refused, because no client could connect.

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

const VERSIONS: &str = "TLSv1.2 TLSv1.3";

/// OpenSSL's names for sets that contain all supported ciphers.
const ALL: &[&str] = &[
    "DEFAULT", "HIGH", "ALL", "ECDHE", "EECDH", "kECDHE", "kEECDH", "ECDH", "AEAD",
];
/// OpenSSL's names for sets that contain no supported cipher, so that excluding these sets changes nothing.
const ABSENT: &[&str] = &[
    "MEDIUM", "LOW", "EXP", "EXPORT", "aNULL", "eNULL", "NULL", "ADH", "AECDH", "DH", "DHE", "EDH",
    "kDHE", "kEDH", "kRSA", "RSA", "PSK", "kPSK", "SRP", "DSS", "aDSS", "DES", "3DES", "RC2",
    "RC4", "IDEA", "SEED", "CAMELLIA", "ARIA", "MD5", "SHA", "SHA1", "SSLv3", "TLSv1", "CBC",
    "SHA256", "SHA384", "SSLv2", "AESCCM", "kECDH",
];
/// OpenSSL's names for other sets, each with the text that the names of its ciphers contain.
const PARTS: &[(&str, &str)] = &[
    ("AES", "-AES"),
    ("AESGCM", "-AES"),
    ("AES128", "-AES128-"),
    ("AES256", "-AES256-"),
    ("CHACHA20", "-CHACHA20-"),
    ("ECDSA", "-ECDSA-"),
    ("aECDSA", "-ECDSA-"),
    ("aRSA", "-RSA-"),
];

/// The TLS versions that `tls-protocols` allows.
///
/// # Errors
/// When the value is not valid. The error is a message for the operator.
pub(super) fn versions(words: &str) -> Result<Vec<&'static SupportedProtocolVersion>, String> {
    let mut versions = Vec::new();
    for word in words.split_whitespace() {
        match word.to_ascii_lowercase().as_str() {
            "tlsv1.2" => versions.push(&TLS12),
            "tlsv1.3" => versions.push(&TLS13),
            "tlsv1" | "tlsv1.1" => {}
            _ => return Err(unsupported("tls-protocols", word, VERSIONS)),
        }
    }
    if words.trim().is_empty() {
        versions.extend([&TLS13, &TLS12]);
    } else if versions.is_empty() {
        return Err(unsupported("tls-protocols", words, VERSIONS));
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
        "x25519" => Some(kx_group::X25519),
        "p-256" | "prime256v1" | "secp256r1" => Some(kx_group::SECP256R1),
        "p-384" | "secp384r1" => Some(kx_group::SECP384R1),
        _ => None,
    };
    let chosen: Vec<_> = names.filter_map(group).collect();
    if list.trim().is_empty() {
        Ok(DEFAULT_KX_GROUPS.to_vec())
    } else if chosen.is_empty() {
        Err(unsupported("tls-groups", list, "X25519:P-256:P-384"))
    } else {
        Ok(chosen)
    }
}

fn unsupported(directive: &str, value: &str, supported: &str) -> String {
    format!("{directive}: '{value}' is not supported. Leave it out, or use: {supported}")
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

    let refusal = |value| {
        let names: Vec<_> = supported.iter().map(|(name, _)| *name).collect();
        unsupported(directive, value, &names.join(":"))
    };

    // An item that begins with `@` or `+` only sorts the list.
    let items = list.split([':', ',', ' ']);
    for item in items.filter(|item| !item.is_empty() && !item.starts_with(['@', '+'])) {
        let excluded_set = item.strip_prefix(['!', '-']);
        for (cipher, suite) in supported {
            match (excluded_set, is_in(excluded_set.unwrap_or(item), cipher)) {
                (None, Some(true)) => chosen.push(*suite),
                (Some(_), Some(true)) => excluded.push(*suite),
                // To skip this could allow a cipher that the operator has forbidden.
                (Some(set), None) => return Err(refusal(set)),
                _ => {}
            }
        }
    }
    if chosen.is_empty() {
        return Err(refusal(list));
    }

    let mut unique = Vec::new();
    for suite in chosen {
        if !excluded.contains(&suite) && !unique.contains(&suite) {
            unique.push(suite);
        }
    }
    Ok(unique)
}

/// Whether `cipher` is in all the `sets`, which `+` joins. A set may be a single cipher. `None` if that is unknown.
fn is_in(sets: &str, cipher: &str) -> Option<bool> {
    sets.split('+').try_fold(true, |is_in_all, set| {
        let is_set = |name: &&str| name.eq_ignore_ascii_case(set);
        let is_in_set = if set.contains(['-', '_']) {
            is_set(&cipher)
        } else if ALL.iter().any(is_set) {
            true
        } else if ABSENT.iter().any(is_set) {
            false
        } else {
            cipher.contains(PARTS.iter().find(|(name, _)| is_set(name))?.1)
        };
        Some(is_in_all && is_in_set)
    })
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
    fn what_rustls_lacks_is_skipped() {
        assert_eq!(versions("TLSv1.1 TLSv1.2").unwrap(), [&TLS12]);
        assert_eq!(groups("X25519MLKEM768:X25519").unwrap().len(), 1);
        let count = |list| {
            names(list, "TLS_AES_128_CCM_SHA256:TLS_AES_128_GCM_SHA256").map(|all| all.len() - 1)
        };
        assert_eq!(
            count("ECDHE-RSA-AES128-GCM-SHA256:DHE-RSA-AES128-GCM-SHA256"),
            Ok(1)
        );
        assert_eq!(count("EECDH+AESGCM:EDH+AESGCM:!SHA1"), Ok(4));
        assert_eq!(count("HIGH:!AES128:!DES-CBC3-SHA"), Ok(4));
        assert!(count("HIGH:!UNKNOWN").is_err());
    }

    #[test]
    fn a_list_with_only_old_versions_or_ciphers_is_refused() {
        let error = versions("TLSv1.1").unwrap_err();
        assert!(error.contains("'TLSv1.1' is not supported"), "{error}");
        assert!(error.contains("use: TLSv1.2"), "{error}");
        let error = names("AES128-SHA", "").unwrap_err();
        assert!(error.contains("'AES128-SHA' is not supported"), "{error}");
        assert!(error.contains("ECDHE-RSA-AES128-GCM-SHA256"), "{error}");
        assert_eq!(versions("").unwrap().len(), 2);
        assert_eq!(versions("tlsv1.3").unwrap(), [&TLS13]);
    }
}
