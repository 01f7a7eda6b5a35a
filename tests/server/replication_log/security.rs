//! TLS, logins, permissions and compression with real brokers: what works, and what the errors say.
//!
//! Each address is tried with both the replication log and change data capture.

use std::fs;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::certificates::{Certificates, Validity};
use dovetail_tests::deadline::patiently;
use dovetail_tests::process::{TempDir, free_port, tail};
use dovetail_tests::replicas::ensure_same_digests;
use dovetail_tests::setup::subject;
use dovetail_tests::{Launch, Server, until};

use crate::cdc::await_field;
use crate::group::{await_state, follower, force_snapshot, launch};
use crate::kafka::{Broker, LATEST, run};
use crate::log::Place;
use crate::recovery::RENEWS_AFTER_LOSS;

/// Ann's password, `s3cret&1`, as it is written in an address. All passwords of these tests begin with [`SECRET`].
const PASSWORD: &str = "s3cret%261";
const SECRET: &str = "s3cret";
/// The fields of INFO that say why a broker cannot be used.
const LOG_PROBLEM: &str = "replication_log_problem";
const CDC_PROBLEM: &str = "cdc_problem";

/// An address, and the name of a log.
struct Access {
    address: String,
    name: String,
}

impl Access {
    fn new(address: &str, name: &str) -> Self {
        Self {
            address: address.to_owned(),
            name: name.to_owned(),
        }
    }

    fn with_capture(&self, launch: Launch) -> Launch {
        launch
            .option("cdc-url", &self.address)
            .option("cdc-topic", &format!("cdc-{}", self.name))
            .option("cdc-partitions", "1")
    }
}

impl Place for Access {
    fn addresses(&self) -> String {
        self.address.clone()
    }

    fn name(&self) -> &str {
        &self.name
    }
}

/// Checks that a snapshot and a change reach a follower and the topic, through each of the addresses.
fn ensure_each_replicates(addresses: &[String]) -> Result<()> {
    // A primary waits for seconds before it writes, so all start together.
    let mut pairs = Vec::new();
    for (number, address) in addresses.iter().enumerate() {
        let access = Access::new(address, &format!("log-{number}"));
        let launch = access.with_capture(launch(&access)?);
        pairs.push((launch.spawn(free_port()?)?, access));
    }

    for (mut primary, access) in pairs {
        await_publishing(&mut primary)?;
        // librdkafka does not compress what would not shrink.
        let write = format!("SET key {}", "x".repeat(10_000));
        primary.client()?.expect(&write, "+OK\r\n")?;

        let copy = follower(&access)?.start()?;
        patiently(|| ensure_same_digests(&[&primary, &copy])).context(access.address.clone())?;
        ensure_captured(&primary).context(access.address)?;
        ensure_no_password(&primary)?;
    }
    Ok(())
}

/// Checks that change data capture can write the keys of `primary` to its topic, and read them back.
fn ensure_captured(primary: &Server) -> Result<()> {
    let mut client = primary.client()?;
    await_field(primary, "cdc_caught_up", "1")?;
    let keys = client.say("DBSIZE")?.integer().context("no number")?;
    let records: i64 = client.info()?.parse("cdc_records")?;
    ensure!(keys > 0 && records >= keys);

    // Only a snapshot that finds the keys in the topic can delete them. Each gets a deletion and a tombstone.
    client.expect("FLUSHALL", "+OK\r\n")?;
    client.await_field("cdc_records", &(records + 2 * keys).to_string())
}

/// Starts primaries for each address, and checks that they report the cause next to the address.
fn ensure_each_fails(cases: &[(String, &str)]) -> Result<()> {
    let mut primaries = Vec::new();
    for (address, cause) in cases {
        // It takes two servers, because change data capture waits until the replication log has confirmed the data.
        let access = Access::new(address, "refused");
        let capturing = access.with_capture(Launch::new(&subject()?));
        for (launch, problem) in [(launch(&access)?, LOG_PROBLEM), (capturing, CDC_PROBLEM)] {
            primaries.push((launch.spawn(free_port()?)?, problem, address, cause));
        }
    }

    for (mut primary, problem, address, cause) in primaries {
        await_cause(&mut primary, problem, cause).with_context(|| address.clone())?;
    }
    Ok(())
}

fn await_publishing(primary: &mut Server) -> Result<()> {
    primary.wait_log("Ready to accept")?;
    await_state(primary, "publishing")
}

/// Waits until the log of the server and the field `problem` of INFO have named the cause.
fn await_cause(server: &mut Server, problem: &str, cause: &str) -> Result<()> {
    server.wait_log("Ready to accept")?;
    server.wait_log(cause)?;

    let mut client = server.client()?;
    let named = client.await_info(&format!("the cause `{cause}` in {problem}"), |info| {
        Ok(info.get(problem).is_some_and(|text| text.contains(cause)))
    });
    named.with_context(|| tail(&server.log()))?;
    ensure_no_password(server)
}

fn ensure_no_password(server: &Server) -> Result<()> {
    let info = server.client()?.info()?;
    for text in [info.to_string(), server.log()] {
        ensure!(!text.contains(SECRET), "a password is in: {text}");
    }
    Ok(())
}

/// A CA whose certificate `server` is valid for `localhost`, but not for `127.0.0.1`.
fn authority() -> Result<Certificates> {
    let certificates = Certificates::new()?;
    certificates.issue("server", &["localhost"], Validity::Valid)?;
    Ok(certificates)
}

/// A Kafka broker with a port for each protocol. Ann may do everything, and Eve only what a test allows.
struct SecureKafka {
    broker: Broker,
    certificates: Certificates,
    /// Requires a client certificate.
    ssl: u16,
    /// Offers all three mechanisms.
    sasl_ssl: u16,
    /// Offers only PLAIN.
    sasl_plaintext: u16,
}

impl SecureKafka {
    fn start() -> Result<Self> {
        let certificates = authority()?;
        for line in [
            "openssl pkcs12 -export -in server.crt -inkey server.key -out server.p12 -passout pass:changeit",
            "keytool -importcert -noprompt -file ca.crt -keystore ca.p12 -storepass changeit",
        ] {
            let (tool, arguments) = line.split_once(' ').context("no arguments")?;
            let mut command = Command::new(tool);
            run(command
                .args(arguments.split(' '))
                .current_dir(certificates.dir()))?;
        }

        let [ssl, sasl_ssl, sasl_plaintext] = [free_port()?, free_port()?, free_port()?];
        let listeners = [
            format!("SSL://localhost:{ssl}"),
            format!("SASL_SSL://localhost:{sasl_ssl}"),
            format!("SASL_PLAINTEXT://localhost:{sasl_plaintext}"),
        ];
        let folder = certificates.dir().display();
        let plain = r#"org.apache.kafka.common.security.plain.PlainLoginModule required user_ann="s3cret&1" user_eve="s3cret";"#;
        let scram = "org.apache.kafka.common.security.scram.ScramLoginModule required;";
        let properties = format!(
            "ssl.keystore.location={folder}/server.p12
             ssl.keystore.password=changeit
             ssl.truststore.location={folder}/ca.p12
             ssl.truststore.password=changeit
             ssl.client.auth=required
             sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512
             listener.name.sasl_ssl.plain.sasl.jaas.config={plain}
             listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config={scram}
             listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config={scram}
             listener.name.sasl_plaintext.sasl.enabled.mechanisms=PLAIN
             listener.name.sasl_plaintext.plain.sasl.jaas.config={plain}
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
             super.users=User:ANONYMOUS;User:ann;User:CN=client"
        );

        let scram_users = [
            "SCRAM-SHA-256=[name=ann,password=s3cret&1]",
            "SCRAM-SHA-512=[name=ann,password=s3cret&1]",
        ];
        Ok(Self {
            broker: Broker::start_with(&listeners, &properties, &scram_users)?,
            certificates,
            ssl,
            sasl_ssl,
            sasl_plaintext,
        })
    }

    /// The address of `port` for a client that trusts the CA.
    fn encrypted(&self, port: u16, protocol: &str) -> String {
        let ca = self.certificates.text("ca.crt");
        format!("kafka://localhost:{port}?security.protocol={protocol}&ssl.ca.location={ca}")
    }

    /// The address for a client with the certificate `client` of `issuer`.
    fn with_certificate(&self, issuer: &Certificates) -> String {
        let address = self.encrypted(self.ssl, "ssl");
        let [certificate, key] = ["client.crt", "client.key"].map(|file| issuer.text(file));
        format!("{address}&ssl.certificate.location={certificate}&ssl.key.location={key}")
    }

    /// Adds ACLs for Eve. `arguments` name operations, and the prefixes of resources.
    fn allow_eve(&self, arguments: &str) -> Result<()> {
        self.broker.change_acls(&format!(
            "--add --allow-principal User:eve --resource-pattern-type prefixed {arguments}"
        ))
    }

    fn as_ann(&self, mechanism: &str, password: &str) -> String {
        self.encrypted(self.sasl_ssl, "sasl_ssl") + &login(mechanism, "ann", password)
    }
}

fn login(mechanism: &str, user: &str, password: &str) -> String {
    format!("&sasl.mechanism={mechanism}&sasl.username={user}&sasl.password={password}")
}

fn unencrypted(port: u16, mechanism: &str, user: &str, password: &str) -> String {
    format!("kafka://localhost:{port}?security.protocol=sasl_plaintext")
        + &login(mechanism, user, password)
}

#[test]
fn each_login_and_each_codec_works_on_own_kafka() -> Result<()> {
    let kafka = SecureKafka::start()?;
    ensure_each_replicates(&[
        kafka.with_certificate(&kafka.certificates) + "&compression.type=gzip",
        kafka.as_ann("PLAIN", PASSWORD) + "&compression.type=snappy",
        kafka.as_ann("SCRAM-SHA-256", PASSWORD) + "&compression.type=lz4",
        kafka.as_ann("SCRAM-SHA-512", PASSWORD) + "&compression.type=zstd",
        unencrypted(kafka.sasl_plaintext, "PLAIN", "ann", PASSWORD),
    ])
}

#[test]
fn each_wrong_setting_is_named_on_own_kafka() -> Result<()> {
    let kafka = SecureKafka::start()?;
    let plaintext = kafka.broker.process()?.port();
    let bare = |port| format!("kafka://localhost:{port}");
    let right = kafka.as_ann("PLAIN", PASSWORD);
    let other_authority = authority()?;

    ensure_each_fails(&[
        (
            kafka.as_ann("PLAIN", SECRET),
            "check sasl.username and sasl.password",
        ),
        (
            kafka.as_ann("SCRAM-SHA-512", SECRET),
            "check sasl.username and sasl.password",
        ),
        (bare(kafka.ssl) + "?security.protocol=ssl", "unknown CA"),
        (right.replace("localhost", "127.0.0.1"), "another host name"),
        (
            kafka.encrypted(kafka.ssl, "ssl"),
            "wants a client certificate",
        ),
        (
            kafka.with_certificate(&other_authority),
            "wants a client certificate",
        ),
        (kafka.encrypted(plaintext, "ssl"), "does not use TLS"),
        (bare(kafka.ssl), "requires TLS"),
        (bare(kafka.sasl_plaintext), "requires a login"),
        (
            unencrypted(plaintext, "PLAIN", "ann", PASSWORD),
            "does not use SASL",
        ),
        (
            unencrypted(kafka.sasl_plaintext, "SCRAM-SHA-256", "ann", PASSWORD),
            "does not offer this sasl.mechanism",
        ),
    ])
}

/// Also proves that the ACLs in the guide are enough.
#[test]
fn each_missing_acl_is_named_on_own_kafka() -> Result<()> {
    let mut kafka = SecureKafka::start()?;
    "shop".clone_into(&mut kafka.broker.name);
    let address = unencrypted(kafka.sasl_plaintext, "PLAIN", "eve", SECRET);
    let access = Access::new(&address, "shop");
    let mut primary = launch(&access)?.spawn(free_port()?)?;

    for (operation, resource, cause) in [
        ("Describe", "--topic", "Describe on the topic"),
        ("Create", "--topic", "Create on the topic"),
        ("Write", "--topic", "Write on the topic"),
        ("Read", "--topic", "Read on the topic"),
        (
            "Write",
            "--transactional-id",
            "Write on the transactional ID",
        ),
    ] {
        let cause = format!("needs an ACL that allows {cause}");
        await_cause(&mut primary, LOG_PROBLEM, &cause)?;
        kafka.allow_eve(&format!("--operation {operation} {resource} shop."))?;
    }

    await_publishing(&mut primary)?;
    primary.client()?.expect("SET key 1", "+OK\r\n")?;
    force_snapshot(&primary)?;
    await_publishing(&mut primary)?;
    let copy = follower(&access)?.start()?;
    patiently(|| ensure_same_digests(&[&primary, &copy]))?;

    // The ACL for deleting old snapshots is optional.
    let output = primary.log();
    ensure!(!output.contains("cannot delete from"), "{output}");

    // So is the one for reading the retention.
    kafka.broker.delete_records_before("snapshots", LATEST)?;
    primary.wait_log(RENEWS_AFTER_LOSS)?;
    until("a new snapshot", || {
        Ok((kafka.broker.count_records("snapshots")? > 0).then_some(()))
    })
}

/// Also proves that the ACLs in the guide are enough.
#[test]
fn each_missing_acl_of_change_data_capture_is_named_on_own_kafka() -> Result<()> {
    let kafka = SecureKafka::start()?;
    let address = unencrypted(kafka.sasl_plaintext, "PLAIN", "eve", SECRET);
    let launch = Access::new(&address, "shop").with_capture(Launch::new(&subject()?));
    let mut primary = launch.spawn(free_port()?)?;

    for (cause, acls) in [
        (
            "Describe on the topic",
            "--operation Create --operation Write --operation Read --topic cdc-shop",
        ),
        (
            "DescribeConfigs on the topic",
            "--operation DescribeConfigs --topic cdc-shop",
        ),
        (
            "Write on the transactional ID",
            "--operation Write --transactional-id cdc-shop.",
        ),
    ] {
        let cause = format!("needs an ACL that allows {cause}");
        await_cause(&mut primary, CDC_PROBLEM, &cause)?;
        kafka.allow_eve(acls)?;
    }

    primary.client()?.expect("SET key 1", "+OK\r\n")?;
    ensure_captured(&primary)
}

/// Starts NATS with JetStream, and with more lines for its configuration file.
pub(crate) fn start_nats(settings: &str) -> Result<Server> {
    let (dir, port) = (TempDir::new()?, free_port()?);
    configure_nats(dir.path(), settings)?;
    let mut command = dovetail_tests::nats::server_command();
    command.args(format!("-c nats.conf -a 127.0.0.1 -p {port}").split(' '));

    let mut nats = Server::spawn(command, dir, port)?;
    nats.wait_log("Server is ready")?;
    Ok(nats)
}

/// JetStream is turned on in the file, because a reload would turn it off if only the command line had it.
pub(crate) fn configure_nats(dir: &std::path::Path, settings: &str) -> Result<()> {
    let text = format!("jetstream {{ store_dir: \".\" }}\n{settings}");
    Ok(fs::write(dir.join("nats.conf"), text)?)
}

#[test]
fn nats_takes_certificates_and_passwords_and_each_mistake_is_named() -> Result<()> {
    let certificates = authority()?;
    let [ca, certificate, key] =
        ["ca.crt", "client.crt", "client.key"].map(|file| certificates.text(file));
    let folder = certificates.dir().display();
    let nats = start_nats(&format!(
        r#"tls {{ cert_file: "{folder}/server.crt", key_file: "{folder}/server.key", ca_file: "{ca}", verify: true, timeout: 60 }}
           authorization {{ timeout: 60, users: [
               {{ user: ann, password: "s3cret&1" }}
               {{ user: eve, password: s3cret, permissions: {{ publish: {{ deny: "$JS.API.>" }} }} }}
           ] }}"#
    ))?;
    let with_token = start_nats(r#"authorization { timeout: 60, token: "s3cret&1" }"#)?;

    let server = format!("tls://ann:{PASSWORD}@localhost:{}", nats.port());
    let right = format!("{server}?ca={ca}&cert={certificate}&key={key}");
    let token = format!("nats://{PASSWORD}@127.0.0.1:{}", with_token.port());
    ensure_each_replicates(&[right.clone(), token.clone()])?;

    let as_eve = right.replace(&format!("ann:{PASSWORD}"), "eve:s3cret");
    ensure_each_fails(&[
        (right.replace(PASSWORD, SECRET), "authentication has failed"),
        (token.replace(PASSWORD, SECRET), "authentication has failed"),
        (server.clone(), "unknown CA"),
        (server.replace("tls://", "nats://"), "unknown CA"),
        (right.replace("localhost", "127.0.0.1"), "not valid for"),
        (format!("{server}?ca={ca}"), "wants a client certificate"),
        (token.replace("nats://", "tls://"), "does not offer it"),
        (as_eve, "Permissions Violation for Publish"),
    ])
}
