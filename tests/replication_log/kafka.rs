//! A broker of Kafka for one test, and a small client that damages what it stores.
//!
//! `DOVETAIL_KAFKA=host:port` names any broker; properties may follow, as in `replication-log`. Without it, and for tests
//! that kill the broker, each test starts Tansu.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::time::SystemTime;

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::deadline::TIMEOUT;
use dovetail_tests::process::{TempDir, free_port};
use dovetail_tests::setup::installed;
use dovetail_tests::{Server, until};

/// The keys of the requests.
const PRODUCE: i16 = 0;
const DELETE_TOPICS: i16 = 20;

/// Deletes a record in the SQLite database of Tansu, which has no request for that.
const DELETE_RECORD: &str = "
import sqlite3, sys
db = sqlite3.connect('tansu.db', timeout=20)
deleted = db.execute('''delete from record where offset_id = ? and topition in
    (select p.id from topition p join topic t on p.topic = t.id where t.name = ?)''', (int(sys.argv[1]), sys.argv[2]))
assert deleted.rowcount == 1
db.commit()";

pub(crate) struct Broker {
    address: String,
    /// The name of the log. Tests that share a broker have different ones.
    pub(crate) name: String,
    tansu: Option<Server>,
}

impl Broker {
    /// The broker that `DOVETAIL_KAFKA` names, or else a new Tansu.
    pub(crate) fn any() -> Result<Self> {
        let Ok(address) = std::env::var("DOVETAIL_KAFKA") else {
            return Self::tansu();
        };
        let name = format!(
            "dovetail-test-{}",
            SystemTime::UNIX_EPOCH.elapsed()?.as_nanos()
        );
        Ok(Self {
            address,
            name,
            tansu: None,
        })
    }

    pub(crate) fn tansu() -> Result<Self> {
        let port = free_port()?;
        Ok(Self {
            address: format!("127.0.0.1:{port}"),
            name: "dovetail".to_owned(),
            tansu: Some(start_tansu(TempDir::new()?, port)?),
        })
    }

    /// The value of `replication-log`.
    pub(crate) fn addresses(&self) -> String {
        match self.tansu {
            // Tansu 0.6.0 cannot commit a transaction.
            Some(_) => format!("kafka://{}?dovetail.commit=false", self.address),
            None => format!("kafka://{}", self.address),
        }
    }

    pub(crate) fn process(&self) -> Result<&Server> {
        self.tansu
            .as_ref()
            .context("the test has not started this broker")
    }

    /// Kills the broker, unless it has ended, and starts it with its files.
    pub(crate) fn restart(&mut self) -> Result<()> {
        let port = self.process()?.port();
        let dir = self.tansu.take().context("there is no broker")?.into_dir();
        self.tansu = Some(start_tansu(dir, port)?);
        Ok(())
    }

    pub(crate) fn delete_record(&self, topic: &str, offset: u64) -> Result<()> {
        let mut python = Command::new("python3");
        python.args([
            "-c",
            DELETE_RECORD,
            &offset.to_string(),
            &format!("{}.{topic}", self.name),
        ]);
        let status = python.current_dir(self.process()?.dir()).status()?;
        ensure!(status.success(), "there is no record {offset} in {topic}");
        Ok(())
    }

    pub(crate) fn delete_topic(&self, topic: &str) -> Result<()> {
        let timeout_ms = 10_000_i32.to_be_bytes();
        let body = [&1_i32.to_be_bytes()[..], &self.topic(topic)?, &timeout_ms];
        let reply = self.request(DELETE_TOPICS, 1, &body.concat())?;
        ensure!(reply.ends_with(&[0, 0]), "{}", reply.escape_ascii());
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
        let name = format!("{}.{ending}", self.name);
        Ok([&i16::try_from(name.len())?.to_be_bytes(), name.as_bytes()].concat())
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

fn start_tansu(dir: TempDir, port: u16) -> Result<Server> {
    let program = installed()?.join("kafka/bin/tansu");
    ensure!(
        program.is_file(),
        "Tansu is missing: `cargo x setup --kafka` installs it"
    );
    let url = format!("tcp://127.0.0.1:{port}");
    let mut command = Command::new(program);
    command.args([
        "broker",
        "--listener-url",
        &url,
        "--advertised-listener-url",
        &url,
    ]);
    command
        .args(["--storage-engine", "sqlite://tansu.db"])
        .stdin(Stdio::null());
    let tansu = Server::spawn(command, dir, port)?;
    until("Tansu", || Ok(TcpStream::connect(("127.0.0.1", port)).ok()))?;
    Ok(tansu)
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
