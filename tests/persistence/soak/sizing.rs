//! The soak test of the sizing guide: a full server stays within the memory that `docs/operations/sizing.md` promises.
//!
//! In each phase, a client replaces the data by values of another size, during a snapshot or an AOF rewrite. Meanwhile,
//! readers of each kind have stopped reading. They stay until the server disconnects them, and are then replaced.

use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::durable::{children, field, seed, setup};
use dovetail_tests::process::tail;
use dovetail_tests::setup::ShortError;
use dovetail_tests::{Client, Server};
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

use super::limits::peak_resident_bytes;
use super::number_in;
use super::round::{MB, report};

const MAXMEMORY: u64 = 200 * MB;
/// The rule of the guide.
const PROMISED: u64 = MAXMEMORY * 3 / 2 + 750 * MB;
const LARGEST: usize = 32 << 20;
/// The largest value of each phase. The smallest is half as long.
const SIZES: [usize; 6] = [20_000, LARGEST, 2000, 4 << 20, 200_000, 1 << 20];
/// A phase writes this many bytes, so that it replaces all that is in memory.
const PHASE_BYTES: u64 = MAXMEMORY * 5 / 4;
/// Small values are written in pipelines of about this many bytes.
const PIPELINE_BYTES: usize = 2 << 20;
/// A limit on the write rate, so that a long run leaves most of the CPU to others.
const BYTES_PER_SECOND: u64 = 50 * MB;
const PATIENCE: Duration = Duration::from_secs(600);

const CACHE: &[(&str, &str)] = &[("maxmemory-policy", "allkeys-lru")];
const TIERED: &[(&str, &str)] = &[("tiering", "yes"), ("appendonly", "yes")];

/// The kinds of stalled readers: the name, the first requests, and the command that it repeats for new keys.
const READERS: [(&str, &str, Option<&str>); 7] = [
    ("subscriber", "SUBSCRIBE news", None),
    ("notified", "PSUBSCRIBE __key*", None),
    ("tracker", "HELLO 3\r\nCLIENT TRACKING ON BCAST", None),
    ("monitor", "MONITOR", None),
    ("replica", "PSYNC ? -1", None),
    ("sharer", "PING", Some("GET")),
    ("copier", "PING", Some("DUMP")),
];

struct Soak {
    server: Server,
    writer: Client,
    /// A connection for each of [`READERS`].
    readers: [Option<Client>; READERS.len()],
    /// Random letters, from which the values are cut.
    letters: Vec<u8>,
    rng: SmallRng,
    /// The keys that the last phase has written.
    keys: Vec<String>,
    peak: u64,
}

impl Soak {
    fn start(options: &[(&str, &str)]) -> Result<Self> {
        let mut launch = setup(0)?
            .launch()
            .without("value-compression")
            .option("maxmemory", &MAXMEMORY.to_string())
            .option("notify-keyspace-events", "KEA");
        for (name, value) in options {
            launch = launch.option(name, value);
        }
        let server = launch.start()?;
        let mut writer = server.client()?;
        writer.set_timeout(PATIENCE)?;

        // Outside a container of the promised size, the server needs to be told what it would choose in one under pressure.
        if !server
            .log()
            .contains(&format!("may use {}mb", PROMISED / MB))
        {
            let clients = (PROMISED - MAXMEMORY) / 4;
            let line = format!("CONFIG SET maxmemory-clients {clients} snapshot-method slices");
            writer.expect(&line, "+OK\r\n")?;
        }

        let mut rng = SmallRng::seed_from_u64(seed()?);
        let letters = Vec::from_iter((0..1 << 20).map(|_| rng.random_range(b'a'..=b'z')));
        Ok(Self {
            server,
            writer,
            readers: Default::default(),
            letters: letters.repeat(LARGEST / letters.len()),
            rng,
            keys: Vec::new(),
            peak: 0,
        })
    }

    /// Connects the readers that the server does not have.
    fn replace_readers(&mut self) -> Result<()> {
        let connected = self.writer.say("CLIENT LIST")?.text();
        for ((name, first, _), reader) in READERS.iter().zip(&mut self.readers) {
            if !connected.contains(&format!(" name={name} ")) {
                let reader = reader.insert(self.server.client()?);
                reader.set_timeout(PATIENCE)?;
                reader.call(&["CLIENT", "SETNAME", name])?;
                reader.send_raw(format!("{first}\r\n").as_bytes())?;
            }
        }
        Ok(())
    }

    /// Writes and publishes values of up to `size` bytes, and lets the readers ask for one. Returns the bytes written.
    fn write(&mut self, size: usize) -> Result<u64> {
        let value = &self.letters[..self.rng.random_range(size / 2..=size)];
        let first = self.keys.len();
        let count = PIPELINE_BYTES.div_ceil(size);
        self.keys
            .extend((first..first + count).map(|nth| format!("{size}:{nth}")));

        let mut commands = vec![vec![&b"PUBLISH"[..], b"news", value]];
        commands.extend(
            self.keys[first..]
                .iter()
                .map(|key| vec![&b"SET"[..], key.as_bytes(), value]),
        );
        for reply in self.writer.pipeline(&commands)? {
            ensure!(!reply.is_error(), "a write fails: {reply}");
        }

        for ((_, _, command), reader) in READERS.iter().zip(&mut self.readers) {
            if let Some(command) = *command {
                reader.take_if(|reader| reader.send(&[command, &self.keys[first]]).is_err());
            }
        }
        Ok((count * value.len()) as u64)
    }

    fn check_resident_memory(&mut self) -> Result<()> {
        let pid = self.server.pid();
        let copied: u64 = children(pid)?
            .into_iter()
            .filter_map(|child| memory_of(child, "Private_Dirty:"))
            .sum();
        if copied > 0 {
            self.peak = self.peak.max(copied + memory_of(pid, "Rss:").unwrap_or(0));
        }
        self.peak = self.peak.max(peak_resident_bytes(&self.server)?);

        ensure!(
            self.peak <= PROMISED,
            "{} MB were resident: {}",
            self.peak / MB,
            self.writer.say("INFO memory")?.text()
        );
        Ok(())
    }

    /// Checks that the buffers have not displaced the data. Evicting one large value can leave much room.
    fn check_data_is_kept(&mut self, size: usize) -> Result<()> {
        let lengths = Vec::from_iter(self.keys.iter().map(|key| vec!["STRLEN", key]));
        let mut kept = 0;
        for requests in lengths.chunks(1000) {
            let replies = self.writer.pipeline(requests)?;
            kept += replies
                .iter()
                .filter_map(|reply| reply.integer())
                .sum::<i64>();
        }

        let least = MAXMEMORY * 2 / 3 - 2 * size as u64;
        ensure!(
            u64::try_from(kept)? > least,
            "only {kept} bytes of values are left"
        );
        Ok(())
    }

    fn phase(&mut self, size: usize, save: &str) -> Result<()> {
        self.replace_readers()?;
        // This is refused if the last save, or one for the replica, is still running.
        self.writer.say(save)?;

        let old_keys = std::mem::take(&mut self.keys);
        let start = Instant::now();
        let mut written = 0;
        while written < PHASE_BYTES {
            written += self.write(size)?;
            self.check_resident_memory()?;

            let due = Duration::from_millis(written * 1000 / BYTES_PER_SECOND);
            thread::sleep(due.saturating_sub(start.elapsed()));
        }

        self.check_data_is_kept(size)?;
        for keys in old_keys.chunks(1000) {
            self.writer.call(&[&["UNLINK".to_owned()], keys].concat())?;
        }
        Ok(())
    }

    /// Runs a phase for each size, and further ones until `duration` is over.
    fn run(&mut self, save: &str, duration: Duration) -> Result<()> {
        let start = Instant::now();
        let mut phases = 0;
        while phases < SIZES.len() || start.elapsed() < duration {
            let size = SIZES[phases % SIZES.len()];
            self.phase(size, save)
                .with_context(|| format!("phase {phases}, values of {size} bytes"))?;
            phases += 1;
        }

        let log = self.server.log();
        for line in ["Evicting client", "is over client-output-buffer-limit"] {
            ensure!(log.contains(line), "the log lacks `{line}`");
        }
        report(&format!(
            "{phases} phases with {save}: at most {} of {} MB resident, {} clients evicted",
            self.peak / MB,
            PROMISED / MB,
            field(&mut self.writer, "evicted_clients")?
        ))
    }
}

/// The bytes that the kernel shows under `name` for all mappings of a process. `None` if it has ended.
fn memory_of(pid: u32, name: &str) -> Option<u64> {
    let text = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).ok()?;
    let mut from_field = text.split_whitespace().skip_while(|word| *word != name);
    Some(1024 * from_field.nth(1)?.parse::<u64>().ok()?)
}

/// It runs only with `DOVETAIL_SOAK_SECONDS`, because even the shortest run writes several gigabytes.
#[test]
#[ignore = "needs DOVETAIL_SOAK_SECONDS and a release build"]
fn resident_memory_stays_within_the_rule_of_the_guide() -> Result<(), ShortError> {
    let Some(seconds) = number_in("DOVETAIL_SOAK_SECONDS")? else {
        return Ok(report(
            "skipped `sizing`, which needs DOVETAIL_SOAK_SECONDS",
        )?);
    };

    for (options, save) in [(CACHE, "BGSAVE"), (TIERED, "BGREWRITEAOF")] {
        let mut soak = Soak::start(options)?;
        let outcome = soak.run(save, Duration::from_secs(seconds / 2));
        outcome.with_context(|| format!("{options:?}: {}", tail(&soak.server.log())))?;
    }
    Ok(())
}
