//! Tests of keys, certificates and the codec. The files are in `tests/files`; their keys protect nothing.

use super::Credentials;
use super::certificate::user_names;
use super::codec::Codec;
use crate::tls::Progress;
use dovetail_config::{Secret, Text, Tls, TlsAuthClients, TlsClientUser};
use dovetail_seam::poller::PeerName;
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::kx_group;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, Error, HandshakeKind, NamedGroup, RootCertStore};
use std::io::IoSlice;
use std::path::PathBuf;
use std::sync::Arc;

mod pem_files;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/tls/crypto/tests/files/");

/// When the certificate in `rsa.crt` expires.
const EXPIRES: u64 = 4_951_426_150;

fn localhost() -> PeerName {
    PeerName::Given("localhost".to_owned())
}

fn file(name: &str) -> Text {
    Text::from(format!("{FOLDER}{name}").as_str())
}

/// A server with this certificate and key, which clients may use without one.
fn server(certificate: &str, key: &str) -> Tls {
    Tls {
        tls_port: 1,
        tls_cert_file: file(certificate),
        tls_key_file: file(key),
        tls_auth_clients: TlsAuthClients::No,
        ..Tls::default()
    }
}

/// The reason for which these settings are refused, without the directory.
fn refusal(tls: &Tls) -> String {
    let reason = Credentials::load(tls).unwrap_err();
    reason.replace(FOLDER, "")
}

#[test]
fn keys_are_read_in_every_usual_format() {
    for key in ["rsa-pkcs1.key", "rsa-pkcs8.key"] {
        Credentials::load(&server("rsa.crt", key)).unwrap();
    }
    Credentials::load(&server("ec.crt", "ec-sec1.key")).unwrap();
    let mut encrypted = server("rsa.crt", "rsa-encrypted.key");
    let expected = "tls-key-file rsa-encrypted.key: it is encrypted, and its password is not set";
    assert_eq!(refusal(&encrypted), expected);
    encrypted.tls_key_file_pass = Secret::from(b"wrong".to_vec());
    assert!(refusal(&encrypted).contains("password is wrong"));
    encrypted.tls_key_file_pass = Secret::from(b"secret".to_vec());
    Credentials::load(&encrypted).unwrap();
}

/// Java's keytool makes such keys.
#[test]
fn a_key_without_its_public_part_works_with_its_own_certificate() {
    let (mut client, mut own) = pair(|tls| tls.tls_key_file = file("ec-no-public.key"));
    exchange(&mut client, &mut own).unwrap();
    assert!(own.client_certificate().is_some());

    for another in ["rsa.crt", "authority.crt"] {
        let reason = refusal(&server(another, "ec-no-public.key"));
        assert!(reason.contains("not the key of the"), "{reason}");
    }
}

#[test]
fn wrong_files_are_refused_with_what_helps() {
    let mut no_key = server("rsa.crt", "rsa-pkcs1.key");
    no_key.tls_key_file = Text::default();
    for (tls, expected) in [
        (
            server("rsa.crt", "nosuch.key"),
            "tls-key-file nosuch.key: No such file or directory",
        ),
        (
            server("rsa-pkcs1.key", "rsa-pkcs1.key"),
            "tls-cert-file rsa-pkcs1.key: it has no certificate",
        ),
        (
            server("rsa.crt", "rsa.crt"),
            "tls-key-file rsa.crt: it has no private key",
        ),
        (
            server("rsa.crt", "rsa-old-encryption.key"),
            "openssl pkcs8 -topk8",
        ),
        (
            server("rsa.crt", "ec-sec1.key"),
            "tls-key-file ec-sec1.key: it is not the key of the certificate in rsa.crt",
        ),
        (no_key, "tls-cert-file is set, but tls-key-file is not"),
        (
            Tls {
                tls_port: 1,
                ..Tls::default()
            },
            "tls-port needs a certificate",
        ),
        (
            Tls {
                tls_auth_clients: TlsAuthClients::Yes,
                ..server("rsa.crt", "rsa-pkcs1.key")
            },
            "tls-auth-clients asks clients for a certificate, which this server could not verify",
        ),
    ] {
        let reason = refusal(&tls);
        assert!(reason.contains(expected), "{reason}");
    }
}

#[test]
fn certificates_are_described_for_info() {
    let credentials = Credentials::load(&server("rsa.crt", "rsa-pkcs1.key")).unwrap();
    let found = credentials.certificates().server.clone().unwrap();
    assert_eq!(
        (found.serial.as_str(), found.expires_unix_secs),
        ("AB01", EXPIRES)
    );
    assert_eq!(credentials.certificates().client, None);
}

/// The users that the certificate in a file names in this field.
fn users_in(name: &str, field: TlsClientUser) -> Vec<String> {
    let der = CertificateDer::from_pem_file(format!("{FOLDER}{name}")).unwrap();
    let names = user_names(&der, field).into_iter();
    let names = names.map(|name| String::from_utf8(name.into()).unwrap());
    names.collect()
}

#[test]
fn a_certificate_names_its_user_in_the_first_common_name_or_in_uris() {
    use TlsClientUser::{CommonName, Off, Uri};
    assert_eq!(users_in("users.crt", CommonName), ["bob"]);
    assert_eq!(users_in("users.crt", Uri), ["urn:a", "urn:b"]);
    assert!(users_in("users.crt", Off).is_empty());
    assert_eq!(users_in("ec.crt", CommonName), ["test"]);
    assert!(users_in("ec.crt", Uri).is_empty());
    // Its name has two bytes for each character.
    assert!(users_in("wide-user.crt", CommonName).is_empty());
    let der = CertificateDer::from_pem_file(format!("{FOLDER}users.crt")).unwrap();
    for end in 0..der.len() {
        assert!(user_names(&der[..end], Uri).is_empty(), "{end}");
    }
}

/// The certificate repeats a part of its subject, and has an extension and a name whose identifiers are UUIDs.
#[test]
fn unusual_fields_of_a_certificate_do_not_hide_its_users() {
    assert_eq!(users_in("unusual.crt", TlsClientUser::CommonName), ["ann"]);
    assert_eq!(users_in("unusual.crt", TlsClientUser::Uri), ["urn:ann"]);
    Credentials::load(&server("unusual.crt", "ec-sec1.key")).unwrap();
}

#[test]
fn changed_files_are_noticed() {
    let folder = tempfile::tempdir().unwrap();
    let copy = |from: &str, to: &str| -> PathBuf {
        std::fs::copy(format!("{FOLDER}{from}"), folder.path().join(to)).unwrap();
        folder.path().join(to)
    };
    let path = |path: PathBuf| Text::from(path.to_str().unwrap());
    let mut tls = server("rsa.crt", "rsa-pkcs1.key");
    tls.tls_cert_file = path(copy("rsa.crt", "own.crt"));
    let credentials = Credentials::load(&tls).unwrap();
    assert!(!credentials.has_changed_files());
    copy("ec.crt", "own.crt");
    assert!(credentials.has_changed_files());
}

/// Both ends of a connection. The server's certificate is also the only trusted one.
fn pair(change: impl FnOnce(&mut Tls)) -> (Codec, Codec) {
    let mut tls = server("ec.crt", "ec-sec1.key");
    tls.tls_ca_cert_file = file("ec.crt");
    tls.tls_auth_clients = TlsAuthClients::Yes;
    change(&mut tls);
    let credentials = Credentials::load(&tls).unwrap();
    let host = ServerName::try_from("localhost").unwrap();
    let server = Codec::server(credentials.server().unwrap()).unwrap();
    let client = Codec::client(credentials.client(&localhost()).unwrap(), host).unwrap();
    (client, server)
}

/// Exchanges messages until both ends are silent. Returns what each has received.
fn exchange(client: &mut Codec, server: &mut Codec) -> Result<(Vec<u8>, Vec<u8>), Error> {
    let mut by_client = Vec::new();
    let mut by_server = Vec::new();
    client.receive(&mut [], &mut by_client)?;
    while !client.outgoing.is_empty() || !server.outgoing.is_empty() {
        let mut sent = std::mem::take(&mut client.outgoing);
        server.receive(&mut sent, &mut by_server)?;
        let mut sent = std::mem::take(&mut server.outgoing);
        client.receive(&mut sent, &mut by_client)?;
    }
    Ok((by_client, by_server))
}

#[test]
fn each_connection_brings_one_ticket_for_the_next() {
    let mut tls = server("ec.crt", "ec-sec1.key");
    tls.tls_ca_cert_file = file("ec.crt");
    let rules = Credentials::load(&tls).unwrap();
    // A client of rustls begins with P-384 the first time, and is told to begin again.
    for expected in [
        HandshakeKind::FullWithHelloRetryRequest,
        HandshakeKind::Resumed,
    ] {
        let host = ServerName::try_from("localhost").unwrap();
        let mut client = ClientConnection::new(rules.client(&localhost()).unwrap(), host).unwrap();
        let mut server = Codec::server(rules.server().unwrap()).unwrap();
        while client.wants_write() {
            let mut sent = Vec::new();
            client.write_tls(&mut sent).unwrap();
            server.receive(&mut sent, &mut Vec::new()).unwrap();
            let answer = std::mem::take(&mut server.outgoing);
            let mut answer = &answer[..];
            while !answer.is_empty() {
                client.read_tls(&mut answer).unwrap();
                client.process_new_packets().unwrap();
            }
        }
        assert_eq!(client.handshake_kind(), Some(expected));
        assert_eq!(client.tls13_tickets_received(), 1);
    }
}

#[test]
fn keys_are_exchanged_by_x25519_unless_the_client_knows_only_p384() {
    let (mut client, mut server) = pair(|_| ());
    exchange(&mut client, &mut server).unwrap();
    assert_eq!(server.key_exchange(), Some(NamedGroup::X25519));
    let credentials = Credentials::load(&self::server("ec.crt", "ec-sec1.key")).unwrap();
    let mut roots = RootCertStore::empty();
    let root = CertificateDer::from_pem_file(format!("{FOLDER}ec.crt")).unwrap();
    roots.add(root).unwrap();
    let provider = CryptoProvider {
        kx_groups: vec![kx_group::SECP384R1],
        ..CryptoProvider::clone(credentials.server().unwrap().usual.crypto_provider())
    };
    let config = ClientConfig::builder_with_provider(Arc::new(provider));
    let config = config.with_safe_default_protocol_versions().unwrap();
    let config = config.with_root_certificates(roots).with_no_client_auth();
    let host = ServerName::try_from("localhost").unwrap();
    let mut client = Codec::client(Arc::new(config), host).unwrap();
    let mut server = Codec::server(credentials.server().unwrap()).unwrap();
    let ended = exchange(&mut client, &mut server);
    assert_eq!(
        server.key_exchange(),
        Some(NamedGroup::secp384r1),
        "{ended:?}"
    );
}

#[test]
fn one_self_signed_certificate_serves_both_ends() {
    for protocols in ["TLSv1.2", "TLSv1.3"] {
        let (mut client, mut server) = pair(|tls| tls.tls_protocols = Text::from(protocols));
        exchange(&mut client, &mut server).unwrap();
        let sent: Vec<u8> = (0..100_000_u32).map(|at| at.to_le_bytes()[0]).collect();
        let mut records = Vec::new();
        client.send(&sent, &mut records).unwrap();
        // In pieces that cut records, headers included.
        let mut received = Vec::new();
        for piece in records.chunks_mut(1001) {
            server.receive(piece, &mut received).unwrap();
        }
        assert!(received == sent, "{protocols}");
        let mut last = Vec::new();
        client.finish(&mut last);
        let end = server.receive(&mut last, &mut received).unwrap();
        let expected = Progress {
            is_open: true,
            is_at_end: true,
        };
        assert_eq!(end, expected);
        // The other direction is still open.
        let mut reply = Vec::new();
        let mut received = Vec::new();
        server.send(b"reply", &mut reply).unwrap();
        client.receive(&mut reply, &mut received).unwrap();
        assert_eq!(received, b"reply");
    }
}

/// Bytes in which a shift by any length of a record or a piece shows.
fn numbered(len: usize) -> Vec<u8> {
    (0..=250).cycle().take(len).collect()
}

#[test]
fn records_are_decrypted_wherever_a_read_ends() {
    for protocols in ["TLSv1.2", "TLSv1.3"] {
        let (mut client, mut server) = pair(|tls| tls.tls_protocols = Text::from(protocols));
        exchange(&mut client, &mut server).unwrap();
        let idle_memory = server.memory();
        let sent = numbered(20 + 16_384);

        // The cuts fall into both headers, around the end of the short record, and before the end of the full one.
        let cuts = (0..60).chain(16_440..16_448);
        for (first, second) in cuts.flat_map(|cut| [(cut, 1), (cut, 48)]) {
            let mut records = Vec::new();
            client.send(&sent, &mut records).unwrap();
            client.send(b"next", &mut records).unwrap();
            let (first, rest) = records.split_at_mut(first);
            let (second, third) = rest.split_at_mut(second.min(rest.len()));

            let mut received = Vec::new();
            for read in [first, second, third] {
                server.receive(read, &mut received).unwrap();
            }
            assert!(received.strip_suffix(b"next") == Some(&sent), "{protocols}");
            assert_eq!(server.memory(), idle_memory);
        }
    }
}

#[test]
fn short_and_long_pieces_are_sent_in_order() {
    let (mut client, mut server) = pair(|_| {});
    exchange(&mut client, &mut server).unwrap();
    let all = numbered(200_000);
    let mut joined = b"an earlier reply".to_vec();

    for long in [32_767, 32_768, 33_791, 33_792, 33_793, 65_536] {
        for lengths in [
            &[long][..],
            &[9, long, 2],
            &[long, long],
            &[1, 20_000, long, 3, long],
        ] {
            let mut rest = all.as_slice();
            let pieces: Vec<_> = lengths
                .iter()
                .map(|len| IoSlice::new(rest.split_off(..*len).unwrap()))
                .collect();

            let (mut records, mut received) = (Vec::new(), Vec::new());
            server
                .send_pieces(&pieces, &mut joined, &mut records)
                .unwrap();
            client.receive(&mut records, &mut received).unwrap();
            assert!(received == all[..lengths.iter().sum()], "{lengths:?}");
        }
    }
}

#[test]
fn a_damaged_record_is_an_error_with_an_alert_for_the_peer() {
    let (mut client, mut server) = pair(|_| {});
    exchange(&mut client, &mut server).unwrap();
    let mut records = Vec::new();
    client.send(b"SET a b", &mut records).unwrap();
    if let Some(last) = records.last_mut() {
        *last ^= 1;
    }
    let mut received = Vec::new();
    let error = server.receive(&mut records, &mut received).unwrap_err();
    assert_eq!((error, received), (Error::DecryptError, Vec::new()));
    let mut alert = std::mem::take(&mut server.outgoing);
    let error = client.receive(&mut alert, &mut Vec::new()).unwrap_err();
    assert!(matches!(error, Error::AlertReceived(_)), "{error}");
}

#[test]
fn a_handshake_message_in_very_many_records_is_refused() {
    // A ClientHello may be split into records of any size. This one has 60 KiB, and each record carries 4 bytes.
    let record = |content: [u8; 4]| [&[22, 3, 1, 0, 4], &content[..]].concat();
    let (_, mut server) = pair(|_| {});
    let plain = &mut Vec::new();
    server.receive(&mut record([1, 0, 0xf0, 0]), plain).unwrap();

    let error = server
        .receive(&mut record([0; 4]).repeat(15_000), plain)
        .unwrap_err();
    assert_eq!(
        error,
        rustls::InvalidMessage::HandshakePayloadTooLarge.into()
    );
}
