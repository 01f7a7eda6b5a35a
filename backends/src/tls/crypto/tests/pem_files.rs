//! Tests of PEM files as people save and join them, and as OpenSSL 3.0 writes them.

use super::{FOLDER, file, refusal, server};
use crate::tls::{Credentials, read_certificates, read_key};
use dovetail_config::{Secret, Text, Tls, TlsAuthClients};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::fs;

fn text_of(name: &str) -> String {
    fs::read_to_string(format!("{FOLDER}{name}")).unwrap()
}

/// What rustls reads from the clean file.
fn certificate(name: &str) -> CertificateDer<'static> {
    CertificateDer::from_pem_slice(text_of(name).as_bytes()).unwrap()
}

/// `text` as an editor, a shell or a web page may have saved it.
fn saved(text: &str, rng: &mut SmallRng) -> Vec<u8> {
    let mut pick = |choices: &[&'static str]| choices[rng.random_range(0..choices.len())];
    let mark = pick(&["", "\u{feff}"]);
    let title = pick(&["", "subject=CN = caf\u{e9}\n", "# from the wiki\n\n"]);
    let indent = pick(&["", "    ", "\t", "\u{a0}"]);
    let line_break = pick(&["\n", "\r\n", "\r", " \n", "\n\n", " ", ""]);
    let end = pick(&["", "\n", "\r\n"]);
    let lines: Vec<_> = text.lines().map(|line| [indent, line].concat()).collect();
    let text = [mark, title, &lines.join(line_break), end].concat();

    match rng.random_range(0..4) {
        0 => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        1 => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        _ => text.into_bytes(),
    }
}

#[test]
fn the_form_of_joined_files_never_changes_what_is_read() {
    let names = ["ec.crt", "ec-sec1.key", "rsa.crt", "authority.crt"];
    let texts = names.map(text_of);
    let chain = ["ec.crt", "rsa.crt", "authority.crt"].map(certificate);
    let key = PrivateKeyDer::from_pem_slice(texts[1].as_bytes()).unwrap();
    for seed in 0..200 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let joined: Vec<u8> = texts
            .iter()
            .flat_map(|text| saved(text, &mut rng))
            .collect();
        assert_eq!(read_certificates(&joined), Ok(chain.to_vec()), "{seed}");
        assert_eq!(read_key(&joined, b"").as_ref(), Ok(&key), "{seed}");
    }
}

#[test]
fn a_file_that_is_cut_off_or_has_lost_a_line_is_not_read_in_part() {
    let first = text_of("ec.crt");
    let second = text_of("issued.crt");
    for end in 1..second.trim_end().trim_end_matches('-').len() {
        let cut = [&first, &second[..end]].concat();
        assert!(read_certificates(cut.as_bytes()).is_err(), "{cut}");
    }

    let whole = first + &second;
    for lost in 0..whole.lines().count() {
        let mut lines: Vec<_> = whole.lines().collect();
        lines.remove(lost);
        let why = read_certificates(lines.join("\n").as_bytes()).unwrap_err();
        assert!(why.contains(" at line "), "{why}");
    }
}

#[test]
fn a_certificate_in_a_comment_and_text_about_certificates_are_skipped() {
    let disabled = format!("# {}\n", text_of("rsa.crt").replace('\n', "\n# "));
    let note = "Each one starts with -----BEGIN CERTIFICATE-----\n";
    let text = [&disabled, note, &text_of("ec.crt")].concat();
    assert_eq!(
        read_certificates(text.as_bytes()),
        Ok(vec![certificate("ec.crt")])
    );
}

#[test]
fn a_key_in_triple_des_is_read_and_an_older_one_gets_the_command_that_converts_it() {
    let with_password = |key| Tls {
        tls_key_file_pass: Secret::from(b"secret".to_vec()),
        ..server("ec.crt", key)
    };
    Credentials::load(&with_password("ec-3des.key")).unwrap();
    let why = refusal(&with_password("ec-pbes1.key"));
    assert!(why.contains("Convert it with: openssl pkcs8"), "{why}");
}

/// A server that asks its clients for certificates of this authority.
fn mutual(certificate: &str, authority: &str) -> Tls {
    Tls {
        tls_auth_clients: TlsAuthClients::Yes,
        tls_ca_cert_file: file(authority),
        ..server(certificate, "ec-sec1.key")
    }
}

#[test]
fn a_trusted_certificate_counts_for_what_its_settings_allow() {
    let read = read_certificates(text_of("ec-for-servers.crt").as_bytes());
    assert_eq!(read, Ok(vec![certificate("ec.crt")]));

    let mut for_servers = mutual("ec.crt", "ec-for-servers.crt");
    assert!(refusal(&for_servers).contains("other trust settings"));
    for_servers.tls_auth_clients = TlsAuthClients::No;
    for_servers.tls_replication = true;
    Credentials::load(&for_servers).unwrap();

    let mut for_clients = mutual("ec.crt", "ec-not-for-servers.crt");
    assert_eq!(Credentials::load(&for_clients).unwrap().own_refusal(), None);
    for_clients.tls_replication = true;
    assert!(refusal(&for_clients).contains("other trust settings"));
}

#[test]
fn a_directory_may_have_other_files_but_no_damaged_certificate() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| fs::write(folder.path().join(name), text).unwrap();
    let tls = Tls {
        tls_auth_clients: TlsAuthClients::Yes,
        tls_ca_cert_dir: Text::from(folder.path().to_str().unwrap()),
        ..server("issued.crt", "ec-sec1.key")
    };
    write("ca.crt", &text_of("authority.crt"));
    write("ca.key", &text_of("rsa-old-encryption.key"));
    write("list.crl", "-----BEGIN X509 CRL-----\n");
    write("README", "Ask the platform team.");
    assert_eq!(Credentials::load(&tls).unwrap().own_refusal(), None);

    write("new.crt", &text_of("rsa.crt")[..200]);
    let why = refusal(&tls);
    let expected = "new.crt: the CERTIFICATE at line 1 is cut off";
    assert!(why.contains(expected), "{why}");

    // This is valid DER, but no certificate.
    let other = text_of("rsa-pkcs8.key").replace("PRIVATE KEY", "CERTIFICATE");
    write("new.crt", &other);
    assert!(refusal(&tls).ends_with("new.crt: certificate number 1 is damaged"));
}

#[test]
fn a_server_knows_why_it_would_refuse_its_own_certificate() {
    let own_refusal = |tls: &Tls| {
        let credentials = Credentials::load(tls).unwrap();
        credentials.own_refusal().map(str::to_owned)
    };
    assert_eq!(own_refusal(&mutual("issued.crt", "authority.crt")), None);

    for (name, authority, cause) in [
        ("issued-version-1.crt", "authority.crt", "version 1"),
        ("issued-version-1.crt", "issued-version-1.crt", "version 1"),
        ("issued-as-authority.crt", "authority.crt", "CA:TRUE"),
        ("issued-with-sha1.crt", "authority.crt", "SHA-1"),
        ("issued.crt", "rsa.crt", "not issued by an authority"),
    ] {
        let mut tls = mutual(name, authority);
        let why = own_refusal(&tls).unwrap();
        assert!(why.contains(name) && why.contains(cause), "{why}");
        tls.tls_auth_clients = TlsAuthClients::No;
        assert_eq!(own_refusal(&tls), None);
    }

    let with_second_certificate = Tls {
        tls_client_cert_file: file("issued.crt"),
        tls_client_key_file: file("ec-sec1.key"),
        ..mutual("ec.crt", "authority.crt")
    };
    assert_eq!(own_refusal(&with_second_certificate), None);
}
