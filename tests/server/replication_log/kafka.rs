//! A broker of Kafka for one test, and a small client that damages what it stores.
//!
//! `DOVETAIL_KAFKA=host:port` names any broker; properties may follow, as in `replication-log`. Without it, and for tests
//! that kill or configure the broker, each test starts the Apache Kafka that `cargo x setup` has installed.

use std::fs::{self, OpenOptions};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::FileExt as _;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::deadline::{TIMEOUT, patiently};
use dovetail_tests::process::{TempDir, free_port, tail};
use dovetail_tests::setup::installed;
use dovetail_tests::{Server, until};

/// The keys of the requests.
const PRODUCE: i16 = 0;
const LIST_OFFSETS: i16 = 2;
const DELETE_TOPICS: i16 = 20;
const DELETE_RECORDS: i16 = 21;
const ALTER_CLIENT_QUOTAS: i16 = 49;

/// Stands for the offset at the end of a partition.
pub(crate) const LATEST: i64 = -1;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Any 16 bytes, in Base64.
const CLUSTER_ID: &str = "ZG92ZXRhaWwtdGVzdHMtMQ";

/// The settings of a single broker that is its own controller, and starts quickly.
const PROPERTIES: &str = "
node.id=1
process.roles=broker,controller
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL
log.dirs=data
log.cleaner.dedupe.buffer.size=16777216
log.index.size.max.bytes=1048576
group.initial.rebalance.delay.ms=0
offsets.topic.num.partitions=1
offsets.topic.replication.factor=1
transaction.state.log.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
";

pub(crate) struct Broker {
    address: String,
    /// The name of the log. Tests that share a broker have different ones.
    pub(crate) name: String,
    own: Option<Server>,
}

/// What lets the topics of transactions survive the loss of one of three brokers.
const REPLICATED: &str = "
transaction.state.log.replication.factor=3
transaction.state.log.min.isr=2
";

impl Broker {
    /// The broker that `DOVETAIL_KAFKA` names, or else a new one.
    pub(crate) fn any() -> Result<Self> {
        let Ok(address) = std::env::var("DOVETAIL_KAFKA") else {
            return Self::start();
        };
        let name = format!(
            "dovetail-test-{}",
            SystemTime::UNIX_EPOCH.elapsed()?.as_nanos()
        );
        Ok(Self {
            address,
            name,
            own: None,
        })
    }

    pub(crate) fn start() -> Result<Self> {
        Self::start_with(&[], "", &[])
    }

    /// Starts a broker with a plaintext port, these other `listeners`, more lines for its `server.properties`, and
    /// `scram_users` such as `SCRAM-SHA-256=[name=ann,password=secret]`.
    pub(crate) fn start_with(
        listeners: &[String],
        properties: &str,
        scram_users: &[&str],
    ) -> Result<Self> {
        let controller = format!("127.0.0.1:{}", free_port()?);
        let mut listeners = listeners.to_vec();
        listeners.insert(0, format!("CONTROLLER://{controller}"));
        let properties = format!("controller.quorum.voters=1@{controller}\n{properties}");
        Self::start_node(&listeners, &properties, scram_users)
    }

    /// Starts a cluster. Returns the broker that is also its controller, and the two others.
    pub(crate) fn start_three() -> Result<(Self, [Self; 2])> {
        let (first, shared) = Self::start_first_of_three()?;
        Ok((first, Self::start_other_two(&shared)?))
    }

    /// Starts the broker that is also the controller. Returns it with the properties that the others need.
    pub(crate) fn start_first_of_three() -> Result<(Self, String)> {
        let controller = format!("127.0.0.1:{}", free_port()?);
        let shared = format!("{REPLICATED}controller.quorum.voters=1@{controller}\n");
        let first = Self::start_node(&[format!("CONTROLLER://{controller}")], &shared, &[])?;
        Ok((first, shared))
    }

    pub(crate) fn start_other_two(shared: &str) -> Result<[Self; 2]> {
        let other = |id: u32| {
            let properties = format!("{shared}node.id={id}\nprocess.roles=broker");
            Self::start_node(&[], &properties, &[])
        };
        Ok([other(2)?, other(3)?])
    }

    fn start_node(listeners: &[String], properties: &str, scram_users: &[&str]) -> Result<Self> {
        let (dir, port) = (TempDir::new()?, free_port()?);
        let address = format!("127.0.0.1:{port}");
        let plaintext = [format!("PLAINTEXT://{address}")];
        let listeners = [&plaintext, listeners].concat().join(",");
        let settings = format!("{PROPERTIES}listeners={listeners}\n{properties}");
        fs::write(dir.path().join("server.properties"), settings)?;

        let mut format = java(Jars::Broker, "kafka.tools.StorageTool")?;
        format.args([
            "format",
            "--config",
            "server.properties",
            "--cluster-id",
            CLUSTER_ID,
        ]);
        for user in scram_users {
            format.args(["--add-scram", user]);
        }
        run(format.current_dir(dir.path()))?;

        Ok(Self {
            address,
            name: "dovetail".to_owned(),
            own: Some(start_kafka(dir, port)?),
        })
    }

    /// The value of `replication-log`.
    pub(crate) fn addresses(&self) -> String {
        format!("kafka://{}", self.address)
    }

    pub(crate) fn process(&self) -> Result<&Server> {
        let own = self.own.as_ref();
        own.context("the test has not started this broker")
    }

    pub(crate) fn await_exit(&mut self) -> Result<()> {
        let kafka = self.own.as_mut().context("there is no broker")?;
        until("the end of Kafka", || kafka.poll_exit()).map(drop)
    }

    /// Kills the broker, unless it has ended, and starts it with its files.
    pub(crate) fn restart(&mut self) -> Result<()> {
        let kafka = self.own.take().context("there is no broker")?;
        let port = kafka.port();
        self.own = Some(start_kafka(kafka.into_dir(), port)?);
        Ok(())
    }

    /// Runs Kafka's tool for ACLs with these `arguments`.
    pub(crate) fn change_acls(&self, arguments: &str) -> Result<()> {
        let mut tool = java(Jars::Tools, "org.apache.kafka.tools.AclCommand")?;
        tool.args(["--bootstrap-server", &self.address]);
        run(tool.args(arguments.split(' ')))
    }

    /// Hides a record that is alone in its batch. No request can delete a record in the middle of a topic, so this turns
    /// it into a control record in the broker's file. Consumers skip those.
    pub(crate) fn hide_record(&self, topic: &str, offset: u64) -> Result<()> {
        // Positions in a record batch (Kafka's documentation, "Message Format").
        const LENGTH: usize = 8;
        const CRC: usize = 17;
        const ATTRIBUTES: usize = 21;
        const RECORDS: usize = 61;
        const IS_CONTROL: u8 = 0x20;

        let segment = format!("data/{}.{topic}-0/{:020}.log", self.name, 0);
        let path = self.process()?.dir().join(segment);
        let mut bytes = fs::read(&path)?;
        let mut start = 0;
        let batch = loop {
            let header = bytes.get(start..start + RECORDS);
            let header = header.with_context(|| format!("no batch begins at {offset}"))?;
            let rest = u32::from_be_bytes(header[LENGTH..LENGTH + 4].try_into()?);
            let end = start + LENGTH + 4 + usize::try_from(rest)?;
            if header.starts_with(&offset.to_be_bytes()) {
                break &mut bytes[start..end];
            }
            start = end;
        };

        // A control record needs a key of two bytes. The length of the key follows a varint and three bytes.
        let varint = batch[RECORDS..].iter().take_while(|byte| **byte >= 0x80);
        let key_length = RECORDS + varint.count() + 1 + 3;
        batch[key_length] = 2 * 2;
        batch[ATTRIBUTES + 1] |= IS_CONTROL;
        let crc = crc32c(&batch[ATTRIBUTES..]);
        batch[CRC..ATTRIBUTES].copy_from_slice(&crc.to_be_bytes());

        let file = OpenOptions::new().write(true).open(path)?;
        Ok(file.write_all_at(batch, start.try_into()?)?)
    }

    /// Deletes the oldest records, as retention does.
    pub(crate) fn delete_records_before(&self, topic: &str, offset: i64) -> Result<()> {
        let one = 1_i32.to_be_bytes();
        let body = [
            &one[..],
            &self.topic(topic)?,
            &one,
            &0_i32.to_be_bytes(),
            &offset.to_be_bytes(),
            &10_000_i32.to_be_bytes(),
        ];
        let reply = self.request(DELETE_RECORDS, 0, &body.concat())?;
        ensure!(reply.ends_with(&[0, 0]), "{}", reply.escape_ascii());
        Ok(())
    }

    pub(crate) fn count_records(&self, topic: &str) -> Result<u64> {
        const NO_REPLICA: i32 = -1;
        const EARLIEST: i64 = -2;

        let offset_at = |time: i64| {
            let one = 1_i32.to_be_bytes();
            let body = [
                &NO_REPLICA.to_be_bytes()[..],
                &one,
                &self.topic(topic)?,
                &one,
                &0_i32.to_be_bytes(),
                &time.to_be_bytes(),
            ];
            let reply = self.request(LIST_OFFSETS, 1, &body.concat())?;
            // After an error, the offset is -1.
            let offset = i64::from_be_bytes(*reply.last_chunk().context("no offset")?);
            u64::try_from(offset).with_context(|| reply.escape_ascii().to_string())
        };
        let first = offset_at(EARLIEST)?;
        Ok(offset_at(LATEST)? - first)
    }

    pub(crate) fn delete_topic(&self, topic: &str) -> Result<()> {
        let timeout_ms = 10_000_i32.to_be_bytes();
        let body = [&1_i32.to_be_bytes()[..], &self.topic(topic)?, &timeout_ms];
        let reply = self.request(DELETE_TOPICS, 1, &body.concat())?;
        ensure!(reply.ends_with(&[0, 0]), "{}", reply.escape_ascii());
        Ok(())
    }

    /// Sets a quota for all that the servers write.
    pub(crate) fn limit_producers(&self, bytes_per_second: u32) -> Result<()> {
        let one = 1_i32.to_be_bytes();
        let body = [
            &one[..],
            &one,
            &string("client-id")?,
            &string("dovetail")?,
            &one,
            &string("producer_byte_rate")?,
            &f64::from(bytes_per_second).to_be_bytes(),
            // Neither remove the quota, nor only validate it.
            &[0, 0],
        ];
        let reply = self.request(ALTER_CLIENT_QUOTAS, 0, &body.concat())?;
        // The error code follows the correlation id, the throttle time and a count.
        ensure!(
            reply.get(12..14) == Some(&[0, 0]),
            "{}",
            reply.escape_ascii()
        );
        Ok(())
    }

    /// Writes a record without headers. The broker must lead the partition.
    pub(crate) fn produce(&self, topic: &str, value: &str) -> Result<()> {
        let batch = batch(value.as_bytes())?;
        let topic = self.topic(topic)?;
        let one = 1_i32.to_be_bytes();
        let body = [
            // No transactional id, and acks=all.
            &[0xff; 4][..],
            &10_000_i32.to_be_bytes(),
            &one,
            &topic,
            &one,
            &0_i32.to_be_bytes(),
            &i32::try_from(batch.len())?.to_be_bytes(),
            &batch,
        ];
        let reply = self.request(PRODUCE, 3, &body.concat())?;
        // The error code follows the correlation id, two counts, the topic and the partition.
        let error = reply.get(16 + topic.len()..18 + topic.len());
        ensure!(error == Some(&[0, 0]), "{}", reply.escape_ascii());
        Ok(())
    }

    fn topic(&self, ending: &str) -> Result<Vec<u8>> {
        string(&format!("{}.{ending}", self.name))
    }

    fn request(&self, key: i16, version: i16, body: &[u8]) -> Result<Vec<u8>> {
        // The correlation id is 0, and the id of the client is empty.
        let request = [
            &key.to_be_bytes()[..],
            &version.to_be_bytes(),
            &[0; 6],
            body,
        ]
        .concat();
        let mut stream = TcpStream::connect(self.address.split('?').next().unwrap_or_default())?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(&[&i32::try_from(request.len())?.to_be_bytes()[..], &request].concat())?;
        let mut len = [0; 4];
        stream.read_exact(&mut len)?;
        let mut reply = vec![0; u32::from_be_bytes(len).try_into()?];
        stream.read_exact(&mut reply)?;
        Ok(reply)
    }
}

/// A string in Kafka's protocol.
fn string(text: &str) -> Result<Vec<u8>> {
    Ok([&i16::try_from(text.len())?.to_be_bytes(), text.as_bytes()].concat())
}

/// The parts of Kafka that are installed separately.
#[derive(Clone, Copy)]
enum Jars {
    Broker,
    Tools,
}

/// A command that runs a class of Kafka, in a JVM that starts with little CPU time.
fn java(jars: Jars, class: &str) -> Result<Command> {
    let (folder, setup) = match jars {
        Jars::Broker => ("kafka/jars", "cargo x setup"),
        Jars::Tools => ("kafka-tools/jars", "cargo x setup --kafka"),
    };
    let folder = installed()?.join(folder);
    ensure!(folder.is_dir(), "{class} is missing: `{setup}` installs it");

    let mut command = Command::new("java");
    command.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m"]);
    command.arg("-XX:-UsePerfData");
    command.arg("-cp").arg(folder.join("*")).arg(class);
    command.stdin(Stdio::null());
    Ok(command)
}

pub(crate) fn run(command: &mut Command) -> Result<()> {
    let output = command.output()?;
    let printed = [output.stdout, output.stderr].concat();
    let printed = String::from_utf8_lossy(&printed);
    ensure!(output.status.success(), "{command:?}: {}", tail(&printed));
    Ok(())
}

fn start_kafka(dir: TempDir, port: u16) -> Result<Server> {
    let mut command = java(Jars::Broker, "kafka.Kafka")?;
    command.arg("server.properties");
    let mut kafka = Server::spawn(command, dir, port)?;

    // After a restart, the log also has the lines of the earlier runs.
    let starts = |log: &str| log.matches("Kafka Server started").count();
    let earlier = starts(&kafka.log());
    let mut has_started = || {
        // The log is long, and the JVM needs the CPU time more.
        thread::sleep(POLL_INTERVAL);
        kafka.assert_alive()?;
        Ok((starts(&kafka.log()) > earlier).then_some(()))
    };
    patiently(|| until("the start of Kafka", &mut has_started))
        .with_context(|| tail(&kafka.log()))?;
    Ok(kafka)
}

/// A record batch with one short value.
fn batch(value: &[u8]) -> Result<Vec<u8>> {
    // A varint below 64 is one byte: twice its value. The byte 1 is -1, for a missing key.
    let varint = |number: usize| u8::try_from(i8::try_from(2 * number)?);
    let record = [
        &[varint(value.len() + 6)?, 0, 0, 0, 1, varint(value.len())?],
        value,
        &[0],
    ]
    .concat();
    let now_ms = i64::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_millis())?.to_be_bytes();
    // Attributes and last offset; first and last time; no producer, epoch or sequence; the count.
    let checked = [
        &[0; 6][..],
        &now_ms,
        &now_ms,
        &[0xff; 14],
        &1_i32.to_be_bytes(),
        &record,
    ]
    .concat();
    let len = i32::try_from(checked.len() + 9)?.to_be_bytes();
    // Offset, length, no leader epoch, version 2.
    Ok([
        &[0; 8][..],
        &len,
        &[0xff; 4],
        &[2],
        &crc32c(&checked).to_be_bytes(),
        &checked,
    ]
    .concat())
}

fn crc32c(bytes: &[u8]) -> u32 {
    let shift = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78);
    !bytes
        .iter()
        .fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), shift))
}
