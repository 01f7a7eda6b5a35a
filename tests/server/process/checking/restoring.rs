//! `dovetail-check --restore` on histories that the tests write, so that no test waits for a clock.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use dovetail_aof::history::{Base, Role, Segment, Timeline};
use dovetail_aof::names::BaseFormat;
use dovetail_aof::{ChecksumWriter, FileChecksum, write};
use dovetail_tests::Server;
use dovetail_tests::durable::{aof_folder, records, setup, start_in_dir};
use dovetail_tests::process::TempDir;
use dovetail_tests::programs::{run, run_any};
use dovetail_tests::setup::checker;

/// A history whose times are in the first minute of 1970.
struct History {
    dir: TempDir,
    timeline: Timeline,
    role: Role,
    seq: u64,
    offset: u64,
    checksums: ChecksumWriter,
}

impl History {
    fn new() -> Result<Self> {
        Ok(Self {
            dir: TempDir::new()?,
            timeline: Timeline(1),
            role: Role::Primary,
            seq: 0,
            offset: 0,
            checksums: ChecksumWriter::new(),
        })
    }

    /// At the end of each second from 10 to 29, the key `n` has that number. Also returns the paths of the files.
    fn counting() -> Result<(Self, [PathBuf; 6])> {
        let mut history = Self::new()?;
        let files = [
            history.base(10, &["SET n 9"])?,
            history.segment(10..15, &["INCR n"])?,
            history.segment(15..20, &["MULTI", "INCRBY n 2", "DECR n", "EXEC"])?,
            history.base(20, &["SET n 19"])?,
            history.segment(20..25, &["INCR n"])?,
            history.segment(25..30, &["INCR n"])?,
        ];
        Ok((history, files))
    }

    fn base(&mut self, time: u64, commands: &[&str]) -> Result<PathBuf> {
        self.base_with(time, BaseFormat::Commands, &records(commands))
    }

    fn base_with(&mut self, time: u64, format: BaseFormat, bytes: &[u8]) -> Result<PathBuf> {
        self.seq += 1;
        self.checksums = ChecksumWriter::new();
        let base = Base {
            timeline: self.timeline,
            start: self.offset,
            time,
            seq: self.seq,
            len: bytes.len() as u64,
            checksum: FileChecksum::of(bytes),
            cold_files: 0,
            format,
        };
        self.put(&base.to_string(), bytes)
    }

    /// Adds a segment that has `commands` in each of its seconds.
    fn segment(&mut self, covers: Range<u64>, commands: &[&str]) -> Result<PathBuf> {
        self.segment_with(covers.clone(), covers, commands)
    }

    fn segment_with(
        &mut self,
        covers: Range<u64>,
        stamps: Range<u64>,
        commands: &[&str],
    ) -> Result<PathBuf> {
        let mut bytes = Vec::new();
        for second in stamps {
            let from = bytes.len();
            write::timestamp(&mut bytes, second.cast_signed());
            bytes.extend(records(commands));
            self.checksums.append_line(&mut bytes, from);
        }
        let segment = Segment {
            timeline: self.timeline,
            start: self.offset,
            covers,
            seq: self.seq,
            len: bytes.len() as u64,
            checksum: FileChecksum::of(&bytes),
            role: self.role,
        };
        self.offset = segment.end();
        self.put(&segment.to_string(), &bytes)
    }

    fn put(&self, name: &str, bytes: &[u8]) -> Result<PathBuf> {
        let path = self.dir.path().join(name);
        fs::write(&path, bytes)?;
        Ok(path)
    }

    fn files(&self) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
        let mut files = BTreeMap::new();
        for entry in fs::read_dir(self.dir.path())? {
            let path = entry?.path();
            files.insert(path.clone(), fs::read(path)?);
        }
        Ok(files)
    }

    /// Runs the checker. Returns its output with the times shortened to their seconds, and whether it has succeeded.
    fn run(&self, options: &str, target: Option<PathBuf>) -> Result<(String, bool)> {
        let mut command = Command::new(checker()?);
        command
            .env("TZ", "UTC")
            .arg("--restore")
            .arg(self.dir.path());
        command.args(options.split_whitespace()).args(target);
        let (said, has_succeeded) = run_any(&mut command, b"")?;
        let said = said.replace("1970-01-01 00:00:", "").replace(" +00:00", "");
        Ok((said, has_succeeded))
    }

    fn serve(&self, options: &str) -> Result<Server> {
        let dir = TempDir::new()?;
        let target = dir.path().join("restored");
        let (said, is_restored) = self.run(options, Some(target.clone()))?;
        ensure!(is_restored, "{said}");
        fs::rename(aof_folder(&target), aof_folder(dir.path()))?;
        let launch = setup(0)?.launch().option("appendonly", "yes");
        start_in_dir(&launch.option("import-mode", "yes"), dir)
    }

    fn expect_count(&self, options: &str, expected: u64) -> Result<()> {
        // This is a write, so it would show if the server shared its last file with the history.
        let server = self.serve(options)?;
        server
            .client()?
            .expect("INCRBY n 0", &format!(":{expected}\r\n"))
    }

    fn expect_refusal(&self, options: &str, expected: &str) -> Result<()> {
        let dir = TempDir::new()?;
        let (said, is_restored) = self.run(options, Some(dir.path().join("restored")))?;
        ensure!(!is_restored && said.contains(expected), "{said}");
        ensure!(fs::read_dir(dir.path())?.count() == 0, "files are left");
        Ok(())
    }

    fn output_of_restore(&self, options: &str) -> Result<String> {
        let dir = TempDir::new()?;
        let (said, is_restored) = self.run(options, Some(dir.path().join("restored")))?;
        ensure!(is_restored, "{said}");
        Ok(said)
    }

    fn expect_list(&self, expected: &str) -> Result<()> {
        let (said, _) = self.run("", None)?;
        ensure!(said.contains(expected), "{said}");
        Ok(())
    }
}

#[test]
fn a_restore_gives_the_end_of_its_second_and_leaves_the_history_alone() -> Result<()> {
    let (history, _) = History::counting()?;
    let before = history.files()?;
    history.expect_list("  10  to  29  as a primary\n")?;
    for second in [10, 14, 17, 19, 20, 24] {
        history.expect_count(&format!("--to {second}"), second)?;
    }
    history.expect_count("--to 1970-01-01T01:00:12+01:00", 12)?;
    history.expect_count("--to latest", 29)?;

    let existing = TempDir::new()?;
    for target in [existing.path().to_owned(), history.dir.path().join("new")] {
        let (said, is_restored) = history.run("--to 12", Some(target))?;
        ensure!(!is_restored && said.contains(". Name a "), "{said}");
    }
    ensure!(history.files()? == before);
    Ok(())
}

#[test]
fn a_time_outside_the_history_or_in_a_gap_names_the_nearest_one() -> Result<()> {
    let (history, [_, _, second, _, third, _]) = History::counting()?;
    history.expect_refusal("--to 9", "time that works is '10'")?;
    history.expect_refusal("--to 30", "time that works is '29'")?;

    fs::remove_file(second)?;
    history.expect_list("  10  to  14  as a primary\n  20  to  29")?;
    history.expect_refusal("--to 16", "are '14' and '20'")?;
    fs::remove_file(third)?;
    history.expect_refusal("--to latest", "time that works is '14'")
}

#[test]
fn a_damaged_file_counts_as_missing() -> Result<()> {
    let (history, [_, _, second, base, _, last]) = History::counting()?;
    fs::write(base, records(&["SET n 77"]))?;
    history.expect_count("--to 27", 27)?;

    fs::write(last, "")?;
    history.expect_refusal("--to 27", "time that works is '24'")?;
    fs::write(
        &second,
        fs::read_to_string(&second)?.replace("DECR", "INCR"),
    )?;
    history.expect_refusal("--to 22", "primary.aof is damaged")?;
    history.expect_list("  10  to  14  as a primary\nTo restore")?;
    ensure!(!history.run("", None)?.1, "the list reports no damage");
    Ok(())
}

#[test]
fn flushes_are_listed_and_restoring_their_second_warns() -> Result<()> {
    let mut history = History::new()?;
    history.base(10, &["SET n 100"])?;
    history.segment(10..12, &["INCR n", "SET word FLUSHALL"])?;
    history.segment(12..13, &["MULTI", "flushall async", "INCR n", "EXEC"])?;
    history.segment(13..15, &["INCR n"])?;
    history.base(15, &["SET n 3"])?;
    history.segment(15..16, &["INCR n", "SELECT 3", "FLUSHDB", "SELECT 0"])?;
    history.segment(16..17, &["FLUSHDB", "INCR n"])?;

    history.expect_list(
        "primary\n  12  FLUSHALL\n  15  FLUSHDB of database 3\n  16  FLUSHDB of database 0\n",
    )?;
    ensure!(!history.output_of_restore("--to 11")?.contains("Warning"));
    let said = history.output_of_restore("--to 12")?;
    ensure!(
        said.contains("FLUSHALL\nTo undo it, restore '11'"),
        "{said}"
    );
    Ok(())
}

#[test]
fn a_base_without_segments_restores_the_second_in_which_it_was_taken() -> Result<()> {
    let mut history = History::new()?;
    let commands = b"#TS:7\r\n*3\r\n$3\r\nSET\r\n$1\r\nn\r\n$1\r\n7\r\n";
    history.base_with(10, BaseFormat::Commands, commands)?;
    fs::remove_file(history.segment(10..20, &["INCR n"])?)?;
    history.base(20, &["SET n 19"])?;
    history.segment(20..25, &["INCR n"])?;
    fs::remove_file(history.segment(25..30, &["INCR n"])?)?;
    let rdb = b"REDIS0009\xfa\x05ctime\x0230\x00\x01n\x0230\xff\0\0\0\0\0\0\0\0";
    history.base_with(33, BaseFormat::Rdb, rdb)?;

    history.expect_list(
        "  07  to  07  as a snapshot\n  20  to  24  as a primary\n  30  to  30  as a snapshot",
    )?;
    history.expect_refusal("--to 10", "are '07' and '20'")?;
    history.expect_refusal("--to 33", "time that works is '30'")?;
    ensure!(
        history
            .output_of_restore("--to 7")?
            .contains("this is a snapshot")
    );
    history.expect_count("--to 7", 7)?;
    history.expect_count("--to latest", 30)
}

#[test]
fn the_timestamps_of_a_clock_that_was_ahead_do_not_end_a_restore() -> Result<()> {
    let (mut history, _) = History::counting()?;
    history.timeline = Timeline(30 << u32::BITS);
    history.base(15, &["SET n 100"])?;
    history.segment_with(15..15, 28..30, &["INCR n"])?;
    for (covers, stamps) in [(15..15, 15..18), (15..20, 18..20)] {
        history.seq += 1;
        history.checksums = ChecksumWriter::new();
        history.segment_with(covers, stamps, &["INCR n"])?;
    }

    history.expect_refusal("--to 16", "several timelines")?;
    history.expect_refusal("--to latest", "several timelines")?;
    history.expect_count(&format!("--to 16 --timeline {}", history.timeline), 104)
}

#[test]
fn a_local_time_is_in_the_zone_of_the_servers_log() -> Result<()> {
    let (history, _) = History::counting()?;
    let dir = TempDir::new()?;
    let mut command = Command::new(checker()?);
    // This zone has no rules for daylight saving time, so the C library supplies them.
    command.env("TZ", "CET-1CEST");
    command.arg("--restore").arg(history.dir.path());
    command.args(["--to", "1970-01-01 01:00:12"]);
    let (said, _) = run_any(command.arg(dir.path().join("restored")), b"")?;
    let expected = "Restored 1970-01-01 01:00:12 +01:00";
    ensure!(said.contains(expected), "{said}");
    Ok(())
}

#[test]
fn the_printed_commands_keep_a_name_in_one_word() -> Result<()> {
    let (history, _) = History::counting()?;
    let dir = TempDir::new()?;
    let target = dir.path().join("Ann's $HOME; (old)");
    let (said, _) = history.run("--to 12", Some(target.clone()))?;

    for (program, path) in [
        ("dovetail-server --dir", target.clone()),
        ("redis-cli -s", target.join("socket")),
    ] {
        let line = said.lines().find_map(|it| it.trim().strip_prefix(program));
        let script = format!("set -- {}; printf %s \"$1\"", line.context(said.clone())?);
        let word = run(Command::new("/bin/sh").args(["-c", &script]), b"")?;
        ensure!(path == *word, "{said}");
    }
    Ok(())
}

#[test]
fn an_escape_code_in_a_name_does_not_reach_the_terminal() -> Result<()> {
    let (history, _) = History::counting()?;
    let dir = TempDir::new()?;
    // The second run fails, because the target exists.
    for should_succeed in [true, false] {
        let (said, is_restored) = history.run("--to 12", Some(dir.path().join("\x1b[31mred")))?;
        ensure!(is_restored == should_succeed, "{said}");
        ensure!(said.contains("[31mred") && !said.contains('\x1b'), "{said}");
    }
    Ok(())
}

#[test]
fn a_restore_is_private_and_follows_no_symbolic_link() -> Result<()> {
    let (history, [base, ..]) = History::counting()?;
    let dir = TempDir::new()?;
    let target = dir.path().join("restored");
    history.run("--to 12", Some(target.clone()))?;
    for folder in [aof_folder(&target), target] {
        ensure!(folder.metadata()?.mode() & 0o777 == 0o700);
    }

    let outside = dir.path().join("outside");
    fs::rename(&base, &outside)?;
    symlink(outside, base)?;
    history.expect_refusal("--to 12", "it is not a regular file")
}

#[test]
fn a_primary_is_preferred_and_two_primaries_need_a_choice() -> Result<()> {
    let (mut history, _) = History::counting()?;
    history.timeline = Timeline(2);
    history.role = Role::Replica;
    history.base(5, &["SET n 104"])?;
    history.segment(5..28, &["INCR n"])?;
    history.role = Role::Primary;
    history.segment(28..35, &["INCR n"])?;

    history.expect_list("  05  to  27  as a replica\n  28  to  34  as a primary")?;
    history.expect_count("--to 7", 107)?;
    history.expect_count("--to 27", 27)?;
    history.expect_refusal("--to 28", "several timelines")?;
    history.expect_count("--to 28 --timeline 0000000000000002", 128)
}

#[test]
fn keys_that_have_expired_since_can_be_rescued() -> Result<()> {
    let mut history = History::new()?;
    history.base(10, &["SET old 1", "PEXPIREAT old 50000"])?;
    history.segment(10..11, &["SET new 2 PXAT 50000"])?;

    let server = history.serve("--to 10")?;
    let mut client = server.client()?;
    client.expect("CLIENT IMPORT-SOURCE ON", "+OK\r\n")?;
    client.expect("PERSIST old", ":1\r\n")?;
    client.expect("PERSIST new", ":1\r\n")?;
    server.client()?.expect("EXISTS old new", ":2\r\n")
}
