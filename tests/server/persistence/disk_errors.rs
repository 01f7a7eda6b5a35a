//! Disk errors: no space for the log or a snapshot, files that cannot be written, and children that are
//! killed.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use dovetail_tests::durable::{
    aof_folder, await_child, await_no_child, contents, ensure_same, manifest, start_in_dir, stop,
};
use dovetail_tests::process::{TempDir, has_other_disk};
use dovetail_tests::programs::write_script;
use dovetail_tests::value::Value;
use dovetail_tests::{Client, Server, Setup, one_poller, until};

/// The error of writes after a failed snapshot. `NAME` stands for the name of the server. Dovetail also names the
/// reason, after a colon instead of the last full stop.
const CANNOT_SAVE: &str = "MISCONF NAME is configured to save RDB snapshots, but it's currently \
    unable to persist to disk. Commands that may modify the data set are disabled, because this \
    instance is configured to report errors during writes if RDB snapshotting fails \
    (stop-writes-on-bgsave-error option). Please check the NAME logs for details about the RDB \
    error";

/// A value that cannot be compressed.
pub(crate) fn random_text(seed: u64, length: usize) -> String {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut text = String::new();
    while text.len() < length {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        text.push_str(&format!("{state:016x}"));
    }
    text.truncate(length);
    text
}

/// A setup whose server ignores the signal for files that exceed their size limit, which would kill it. A
/// process inherits ignored signals, so a script sets that up.
fn ignoring_file_size_signal(setup: &Setup, dir: &Path) -> Result<Setup> {
    let script = dir.join("server.sh");
    let program = setup.program.display();
    write_script(&script, &format!("trap '' XFSZ\nexec '{program}' \"$@\""))?;
    Ok(Setup {
        program: script,
        poller: setup.poller,
    })
}

/// Limits the size of the server's files; `None` removes the limit.
fn limit_files(server: &Server, bytes: Option<u64>) -> Result<()> {
    let soft = bytes.map_or("unlimited".to_owned(), |bytes| bytes.to_string());
    let status = Command::new("prlimit")
        .arg(format!("--pid={}", server.pid()))
        .arg(format!("--fsize={soft}:"))
        .status()
        .context("running prlimit, of util-linux")?;
    ensure!(status.success(), "prlimit: {status}");
    Ok(())
}

/// A small file system. It is unmounted when this value is dropped.
pub(crate) struct Mount(TempDir);

impl Mount {
    /// Mounts a file system of `bytes` in memory; `None` if this process may not mount.
    fn new(bytes: u64) -> Result<Option<Self>> {
        let dir = TempDir::new()?;
        let size = format!("size={bytes}");
        let done = mount(&["-t", "tmpfs", "-o", &size, "none"], dir.path());
        Ok(done.then(|| Self(dir)))
    }

    /// Mounts an ext4 on a device of `bytes`; `None` if this process cannot create or mount one.
    pub(crate) fn ext4(bytes: u64) -> Result<Option<Self>> {
        let dir = TempDir::new()?;
        let image = dir.path().join("image");
        fs::File::create(&image)?.set_len(bytes)?;

        let mut mkfs = Command::new("mkfs.ext4");
        let formatted = mkfs
            .args(["-q", "-b", "4096", "-m", "0"])
            .arg(&image)
            .output();
        let done = formatted.is_ok_and(|output| output.status.success())
            && mount(&["-o", "loop", &image.to_string_lossy()], dir.path());
        Ok(done.then(|| Self(dir)))
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    fn grow(&self, bytes: u64) -> Result<()> {
        let done = mount(&["-o", &format!("remount,size={bytes}")], self.0.path());
        ensure!(done, "the file system doesn't grow");
        Ok(())
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        let unmounted = Command::new("umount").arg("-l").arg(self.0.path()).status();
        unmounted.map(drop).unwrap_or_default();
    }
}

/// Returns false if this process may not mount, or the machine has no such program.
fn mount(args: &[&str], path: &Path) -> bool {
    let status = Command::new("mount")
        .args(args)
        .arg(path)
        .stderr(Stdio::null())
        .status();
    status.is_ok_and(|status| status.success())
}

/// A way to run out of disk space.
enum Shortage {
    /// A small file system.
    Disk(Mount),
    /// A limit for the size of the server's files.
    Limit(TempDir),
}

impl Shortage {
    /// A small file system if this process may mount one, and otherwise a file size limit. Not every disk starts on a tmpfs.
    fn of_disk() -> Result<Self> {
        if has_other_disk() {
            return Self::of_files();
        }
        Mount::new(256 * 1024)?.map_or_else(Self::of_files, |mount| Ok(Self::Disk(mount)))
    }

    fn of_files() -> Result<Self> {
        Ok(Self::Limit(TempDir::new()?))
    }

    fn dir(&self) -> &Path {
        match self {
            Self::Disk(mount) => mount.0.path(),
            Self::Limit(dir) => dir.path(),
        }
    }

    fn begin(&self, server: &Server) -> Result<()> {
        match self {
            Self::Disk(_) => Ok(()),
            Self::Limit(_) => limit_files(server, Some(256 * 1024)),
        }
    }

    fn end(&self, server: &Server) -> Result<()> {
        match self {
            Self::Disk(mount) => mount.grow(64 * 1024 * 1024),
            Self::Limit(_) => limit_files(server, None),
        }
    }

    /// The expected error texts. A partial write is also reported as a lack of space.
    fn causes(&self) -> &'static [&'static str] {
        match self {
            Self::Disk(_) => &["No space left on device"],
            Self::Limit(_) => &["File too large", "No space left on device"],
        }
    }

    fn ensure_told(&self, reply: &Value) -> Result<()> {
        let told = reply.text();
        let cause = told.strip_prefix("MISCONF Errors writing to the AOF file: ");
        ensure!(
            reply.is_error()
                && cause.is_some_and(|cause| {
                    let names_it = cause.contains("appendonlydir/");
                    names_it && self.causes().iter().any(|known| cause.starts_with(known))
                }),
            "refused with {reply}"
        );
        Ok(())
    }
}

/// Writes until the disk is full: all keys `key:<n>` with smaller numbers than the returned one were
/// acknowledged. The write that did not fit has changed the dataset already, so its client must learn that,
/// while the disk is still full.
fn fill(writer: &mut Client, shortage: &Shortage) -> Result<u64> {
    for n in 0..500 {
        let reply = writer.call(&["SET", &format!("key:{n}"), &random_text(n, 4000)])?;
        if reply == Value::ok() {
            continue;
        }
        shortage.ensure_told(&reply)?;
        let is_told = reply
            .text()
            .contains("This change is in memory, but not in the AOF yet");
        ensure!(is_told, "the first write that does not fit: {reply}");
        return Ok(n);
    }
    bail!("it takes 2 MB where there is room for much less")
}

/// Fills the disk of the log: writes must fail with the reason, reads must work, and the server must recover
/// by itself when there is space again. After a kill, all acknowledged writes must be there, and no refused
/// ones.
fn check_full_log(setup: &Setup, fsync: &str, shortage: &Shortage) -> Result<()> {
    let dir = TempDir::new()?;
    let launch = ignoring_file_size_signal(setup, dir.path())?
        .launch()
        .option("appendonly", "yes")
        .option("appendfsync", fsync)
        .option("dir", &shortage.dir().to_string_lossy());
    let mut server = start_in_dir(&launch, dir)?;
    shortage.begin(&server)?;
    let mut writer = server.client()?;
    let mut observer = server.client()?;
    let answered = fill(&mut writer, shortage)?;
    ensure!(answered > 10, "only {answered} fit");
    let own = writer.call(&["GET", &format!("key:{answered}")])?;
    ensure!(own.text() == random_text(answered, 4000), "it is {own}");
    server.assert_alive()?;
    observer.await_field("aof_last_write_status", "err")?;
    for words in ["SET refused 1", "DEL key:0"] {
        shortage.ensure_told(&observer.say(words)?)?;
    }
    // With `always`, a read waits if it would show an unsynced write.
    let readable = if fsync == "always" { 0 } else { answered };
    for n in 0..readable {
        let reply = observer.call(&["GET", &format!("key:{n}")])?;
        ensure!(reply.text() == random_text(n, 4000), "key:{n} is {reply}");
    }
    let log = server.log();
    let is_told = shortage.causes().iter().any(|cause| log.contains(cause));
    ensure!(
        is_told || log.contains("short write") || log.contains("Short write"),
        "{log}"
    );
    shortage.end(&server)?;
    until("writes succeed again", || {
        Ok((observer.say("SET accepted 1")? == Value::ok()).then_some(()))
    })?;
    observer.await_field("aof_last_write_status", "ok")?;
    let server = start_in_dir(&launch, server.into_dir())?;
    let mut client = server.client()?;
    // The change that did not fit is in the log since there is room again.
    for n in 0..=answered {
        let reply = client.call(&["GET", &format!("key:{n}")])?;
        ensure!(reply.text() == random_text(n, 4000), "key:{n} is {reply}");
    }
    client.expect("MGET accepted refused", "*2\r\n$1\r\n1\r\n$-1\r\n")?;
    stop(server).map(drop)
}

fn a_full_disk_refuses_writes_and_not_reads(setup: &Setup) -> Result<()> {
    for fsync in ["everysec", "no"] {
        check_full_log(setup, fsync, &Shortage::of_disk()?).context(fsync)?;
    }
    Ok(())
}

fn with_appendfsync_always_a_full_disk_refuses_writes_and_not_reads(setup: &Setup) -> Result<()> {
    check_full_log(setup, "always", &Shortage::of_disk()?)
}

fn a_file_size_limit_refuses_writes_and_not_reads(setup: &Setup) -> Result<()> {
    for fsync in ["everysec", "no"] {
        check_full_log(setup, fsync, &Shortage::of_files()?).context(fsync)?;
    }
    Ok(())
}

fn with_appendfsync_always_a_file_size_limit_refuses_writes_and_not_reads(
    setup: &Setup,
) -> Result<()> {
    check_full_log(setup, "always", &Shortage::of_files()?)
}

fn fill_noise(client: &mut Client, count: u64) -> Result<()> {
    for n in 0..count {
        let reply = client.call(&["SET", &format!("key:{n}"), &random_text(n, 4000)])?;
        ensure!(reply == Value::ok(), "{reply}");
    }
    Ok(())
}

/// The names of unfinished files.
fn leftovers(dir: &Path) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for folder in [dir.to_owned(), aof_folder(dir)] {
        if folder.is_dir() {
            for entry in fs::read_dir(&folder)? {
                found.push(entry?.file_name().to_string_lossy().into_owned());
            }
        }
    }
    found.retain(|name| name.starts_with("temp-"));
    Ok(found)
}

fn await_no_leftovers(server: &Server) -> Result<()> {
    until("unfinished files are removed", || {
        Ok(leftovers(server.dir())?.is_empty().then_some(()))
    })
}

/// The rewrite fails, and the next one may succeed.
fn a_rewrite_without_disk_space_changes_nothing(setup: &Setup) -> Result<()> {
    let dir = TempDir::new()?;
    let launch = ignoring_file_size_signal(setup, dir.path())?
        .launch()
        .option("appendonly", "yes");
    let server = start_in_dir(&launch, dir)?;
    let mut client = server.client()?;
    fill_noise(&mut client, 100)?;
    limit_files(&server, Some(100_000))?;
    client.expect(
        "BGREWRITEAOF",
        "+Background append only file rewriting started\r\n",
    )?;
    await_no_child(&mut client)?;
    client.await_field("aof_last_bgrewrite_status", "err")?;
    await_no_leftovers(&server)?;
    client.expect("SET after 1", "+OK\r\n")?;
    let expected = contents(&mut client)?;
    let lines = manifest(server.dir())?;
    let base = lines.iter().find(|line| line.2 == "b");
    ensure!(base.is_some_and(|base| base.1 == 1), "{lines:?}");
    limit_files(&server, None)?;
    let dir = stop(server)?;
    let server = start_in_dir(&launch, dir)?;
    let mut client = server.client()?;
    ensure_same(&expected, &contents(&mut client)?)?;
    client.expect(
        "BGREWRITEAOF",
        "+Background append only file rewriting started\r\n",
    )?;
    await_no_child(&mut client)?;
    client.await_field("aof_last_bgrewrite_status", "ok")?;
    let server = start_in_dir(&launch, stop(server)?)?;
    ensure_same(&expected, &contents(&mut server.client()?)?)
}

/// The name of the server in its error texts.
fn name(client: &mut Client) -> Result<&'static str> {
    let valkey = client.info()?.get("server_name") == Some("valkey");
    Ok(if valkey { "Valkey" } else { "Redis" })
}

fn bgsave(client: &mut Client, outcome: &str) -> Result<()> {
    client.expect("BGSAVE", "+Background saving started\r\n")?;
    await_no_child(client)?;
    client.info()?.expect("rdb_last_bgsave_status", outcome)?;
    Ok(())
}

/// Checks that all kinds of writes fail after a failed snapshot, and that other commands work.
fn refuses_writers(client: &mut Client) -> Result<()> {
    let error = CANNOT_SAVE.replace("NAME", name(client)?);
    let refusal = client.say("SET a 2")?.text();
    let reason = refusal.strip_prefix(&error);
    ensure!(
        reason.is_some_and(|rest| rest == "." || rest.starts_with(": ")),
        "{refusal}"
    );
    let line = format!("-{refusal}\r\n");
    for words in ["DEL a", "PING", "FLUSHALL", "LPUSH a 1"] {
        client.expect(words, &line)?;
    }
    for (words, reply) in [
        ("GET a", "$1\r\n1\r\n"),
        ("PUBLISH channel message", ":0\r\n"),
        ("ECHO hello", "$5\r\nhello\r\n"),
        ("MULTI", "+OK\r\n"),
        ("SET a 3", &line),
        ("GET a", "+QUEUED\r\n"),
        (
            "EXEC",
            "-EXECABORT Transaction discarded because of previous errors.\r\n",
        ),
        ("GET a", "$1\r\n1\r\n"),
    ] {
        client.expect(words, reply)?;
    }
    let script = client.call(&["EVAL", "return redis.call('SET', 'a', 4)", "0"])?;
    ensure!(script.text().contains("MISCONF"), "{script}");
    let script = client.call(&["EVAL", "return redis.call('GET', 'a')", "0"])?;
    ensure!(script.text() == "1", "{script}");
    Ok(())
}

/// A folder with the name of the snapshot makes saving fail.
fn a_failed_snapshot_refuses_writes_until_one_succeeds(setup: &Setup) -> Result<()> {
    let server = setup.launch().option("save", "10000 100000").start()?;
    let mut client = server.client()?;
    client.expect("SET a 1", "+OK\r\n")?;
    let before = client.say("LASTSAVE")?;
    let target = server.dir().join("dump.rdb");
    fs::create_dir_all(target.join("in the way"))?;
    bgsave(&mut client, "err")?;
    refuses_writers(&mut client)?;
    ensure!(client.say("LASTSAVE")? == before, "LASTSAVE has moved");
    client.expect("CONFIG SET stop-writes-on-bgsave-error no", "+OK\r\n")?;
    client.expect("SET b 1", "+OK\r\n")?;
    client.expect("CONFIG SET stop-writes-on-bgsave-error yes", "+OK\r\n")?;
    let error = client.say("SET c 1")?;
    ensure!(error.text().starts_with("MISCONF"), "{error}");
    // Without save points, a failed snapshot does not refuse writes.
    client.call(&["CONFIG", "SET", "save", ""])?;
    client.expect("SET c 1", "+OK\r\n")?;
    client.call(&["CONFIG", "SET", "save", "10000 100000"])?;
    let error = client.say("SET d 1")?;
    ensure!(error.text().starts_with("MISCONF"), "{error}");
    let failed = client.say("SAVE")?;
    ensure!(failed.is_error(), "SAVE: {failed}");
    fs::remove_dir_all(&target)?;
    bgsave(&mut client, "ok")?;
    client.expect("SET d 1", "+OK\r\n")?;
    await_no_leftovers(&server)?;
    // A successful SAVE in the foreground ends the refusal, too.
    fs::remove_file(&target)?;
    fs::create_dir_all(target.join("in the way"))?;
    bgsave(&mut client, "err")?;
    fs::remove_dir_all(&target)?;
    client.expect("SAVE", "+OK\r\n")?;
    client.expect("SET e 1", "+OK\r\n")?;
    client.info()?.expect("rdb_last_bgsave_status", "ok")?;
    let server = start_in_dir(&setup.launch(), server.into_dir())?;
    server.client()?.expect("DBSIZE", ":4\r\n")
}

fn a_snapshot_without_disk_space_fails_and_the_next_one_succeeds(setup: &Setup) -> Result<()> {
    let dir = TempDir::new()?;
    let launch = ignoring_file_size_signal(setup, dir.path())?
        .launch()
        .option("save", "10000 100000");
    let server = start_in_dir(&launch, dir)?;
    let mut client = server.client()?;
    client.expect("SET a 1", "+OK\r\n")?;
    client.expect("SAVE", "+OK\r\n")?;
    let old = fs::read(server.dir().join("dump.rdb"))?;
    fill_noise(&mut client, 100)?;
    limit_files(&server, Some(100_000))?;
    bgsave(&mut client, "err")?;
    refuses_writers(&mut client)?;
    let failed = client.say("SAVE")?;
    ensure!(failed.is_error(), "SAVE: {failed}");
    let now = fs::read(server.dir().join("dump.rdb"))?;
    ensure!(now == old, "the old snapshot has changed");
    await_no_leftovers(&server)?;
    limit_files(&server, None)?;
    bgsave(&mut client, "ok")?;
    client.expect("SET a 2", "+OK\r\n")?;
    let server = start_in_dir(&launch, server.into_dir())?;
    server.client()?.expect("DBSIZE", ":101\r\n")
}

/// The server continues to run, unless SHUTDOWN has the option FORCE or NOSAVE.
fn shutdown_fails_if_the_snapshot_cannot_be_saved(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("save", "10000 100000");
    let mut server = launch.start()?;
    let mut client = server.client()?;
    client.expect("SET a 1", "+OK\r\n")?;
    fs::create_dir_all(server.dir().join("dump.rdb/in the way"))?;
    for words in ["SHUTDOWN", "SHUTDOWN SAVE", "SHUTDOWN NOW"] {
        client.expect(words, "-ERR Errors trying to SHUTDOWN. Check logs.\r\n")?;
    }
    server.signal("TERM")?;
    server.wait_log("Error trying to save the DB, can't exit")?;
    client.expect("GET a", "$1\r\n1\r\n")?;
    client.send(&["SHUTDOWN", "FORCE"])?;
    ensure!(client.read_to_close()?.is_empty(), "no reply");
    ensure!(server.wait_exit()? == 0, "SHUTDOWN FORCE");
    // `shutdown-on-sigterm force` does the same for a signal.
    let mut server = launch.option("shutdown-on-sigterm", "force").start()?;
    server.client()?.expect("SET a 1", "+OK\r\n")?;
    fs::create_dir_all(server.dir().join("dump.rdb/in the way"))?;
    server.signal("TERM")?;
    ensure!(server.wait_exit()? == 0, "a signal that forces");
    Ok(())
}

/// Its caller gets the error. Nobody else asked for that snapshot.
fn a_failed_save_in_the_foreground_does_not_refuse_writes(setup: &Setup) -> Result<()> {
    let mut server = setup.launch().option("save", "10000 100000").start()?;
    let mut client = server.client()?;
    client.expect("SET a 1", "+OK\r\n")?;
    fs::create_dir_all(server.dir().join("dump.rdb/in the way"))?;
    for words in ["SAVE", "SHUTDOWN", "SHUTDOWN SAVE"] {
        let reply = client.say(words)?;
        ensure!(reply.is_error(), "{words}: {reply}");
        client.expect("SET a 2", "+OK\r\n").context(words)?;
        client.await_field("rdb_last_bgsave_status", "ok")?;
    }
    server.signal("TERM")?;
    server.wait_log("can't exit")?;
    client.expect("SET a 2", "+OK\r\n")
}

/// A killed child leaves the old snapshot, and the failure is reported.
fn a_killed_snapshot_leaves_the_old_one(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("save", "10000 100000");
    let mut server = launch.start()?;
    let mut client = server.client()?;
    client.expect("SET a 1", "+OK\r\n")?;
    client.expect("SAVE", "+OK\r\n")?;
    let old = fs::read(server.dir().join("dump.rdb"))?;
    fill_noise(&mut client, 200)?;
    client.expect("CONFIG SET rdb-key-save-delay 1000000", "+OK\r\n")?;
    client.expect("BGSAVE", "+Background saving started\r\n")?;
    await_child(&server)?.kill()?;
    await_no_child(&mut client)?;
    client.info()?.expect("rdb_last_bgsave_status", "err")?;
    server.wait_log("terminated by signal 9")?;
    await_no_leftovers(&server)?;
    let now = fs::read(server.dir().join("dump.rdb"))?;
    ensure!(now == old, "the old snapshot has changed");
    refuses_writers(&mut client)?;
    client.expect("CONFIG SET rdb-key-save-delay 0", "+OK\r\n")?;
    bgsave(&mut client, "ok")?;
    client.expect("SET a 2", "+OK\r\n")?;
    let server = start_in_dir(&launch, server.into_dir())?;
    server.client()?.expect("DBSIZE", ":201\r\n")
}

fn a_killed_rewrite_leaves_the_old_files(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("appendonly", "yes");
    let mut server = launch.start()?;
    let mut client = server.client()?;
    fill_noise(&mut client, 200)?;
    client.expect("CONFIG SET rdb-key-save-delay 1000000", "+OK\r\n")?;
    for round in 0..3 {
        client.expect(
            "BGREWRITEAOF",
            "+Background append only file rewriting started\r\n",
        )?;
        let child = await_child(&server)?;
        client.expect(&format!("SET during:{round} 1"), "+OK\r\n")?;
        child.kill()?;
        await_no_child(&mut client)?;
        client.info()?.expect("aof_last_bgrewrite_status", "err")?;
    }
    server.wait_log("terminated by signal 9")?;
    await_no_leftovers(&server)?;
    client.expect("SET after 1", "+OK\r\n")?;
    let expected = contents(&mut client)?;
    ensure!(expected.len() == 204, "{} keys", expected.len());
    let server = start_in_dir(&launch, stop(server)?)?;
    let mut client = server.client()?;
    ensure_same(&expected, &contents(&mut client)?)?;
    client.expect(
        "BGREWRITEAOF",
        "+Background append only file rewriting started\r\n",
    )?;
    await_no_child(&mut client)?;
    let lines = manifest(server.dir())?;
    ensure!(lines.len() == 2, "one rewrite folds all: {lines:?}");
    let server = start_in_dir(&launch, stop(server)?)?;
    ensure_same(&expected, &contents(&mut server.client()?)?)
}

fn waitaof_waits_for_the_first_base_file_also_after_a_failed_write(setup: &Setup) -> Result<()> {
    let dir = TempDir::new()?;
    let server = ignoring_file_size_signal(setup, dir.path())?.start()?;
    let mut client = server.client()?;
    client.expect("SET before 1", "+OK\r\n")?;
    let stalling = "CONFIG SET snapshot-method fork rdb-key-save-delay 600000000";
    client.expect(stalling, "+OK\r\n")?;
    client.expect("CONFIG SET appendonly yes", "+OK\r\n")?;

    limit_files(&server, Some(100_000))?;
    let mut other = server.client()?;
    other.send(&["SET", "large", &"x".repeat(200_000)])?;
    client.await_field("aof_last_write_status", "err")?;
    client.expect("WAITAOF 1 0 1", "*2\r\n:0\r\n:0\r\n")
}

one_poller!(
    waitaof_waits_for_the_first_base_file_also_after_a_failed_write,
    a_full_disk_refuses_writes_and_not_reads,
    with_appendfsync_always_a_full_disk_refuses_writes_and_not_reads,
    a_file_size_limit_refuses_writes_and_not_reads,
    with_appendfsync_always_a_file_size_limit_refuses_writes_and_not_reads,
    a_rewrite_without_disk_space_changes_nothing,
    a_failed_snapshot_refuses_writes_until_one_succeeds,
    a_snapshot_without_disk_space_fails_and_the_next_one_succeeds,
    shutdown_fails_if_the_snapshot_cannot_be_saved,
    a_failed_save_in_the_foreground_does_not_refuse_writes,
    a_killed_snapshot_leaves_the_old_one,
    a_killed_rewrite_leaves_the_old_files,
);
