//! The scripts in `docs/operations/backup.md`, with rclone and the S3 service of SeaweedFS.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dovetail_tests::ballast::with_little_memory;
use dovetail_tests::durable::{await_no_child, contents, ensure_same, start_in_dir, stop};
use dovetail_tests::oracle::redis7_program;
use dovetail_tests::process::{TempDir, free_port};
use dovetail_tests::programs::{Background, run, run_any, write_script};
use dovetail_tests::setup::{checker, installed};
use dovetail_tests::{Server, Setup, one_poller, until};

const GUIDE: &str = include_str!("../../docs/operations/backup.md");
/// The dataset has this many values of 4,000 bytes, which is more than ten times the server's memory.
const KEYS: u64 = 12_000;

one_poller! {
    #[ignore = "needs rclone and SeaweedFS"]
    a_dataset_is_uploaded_incrementally_destroyed_and_restored,
}

/// The folder with the programs of a package from conda-forge.
fn programs_of(package: &str) -> Result<PathBuf> {
    let folder = installed()?.join("programs").join(package).join("bin");
    ensure!(
        folder.is_dir(),
        "{package} is missing: `cargo x setup --programs` installs it"
    );
    Ok(folder)
}

/// The code block of the guide that contains `text`, without its indentation.
fn block_with(text: &str) -> Result<String> {
    let mut blocks = GUIDE.split("```").skip(1).step_by(2);
    let block = blocks.find(|block| block.contains(text));
    let lines = block
        .with_context(|| format!("the guide has no {text}"))?
        .lines();
    Ok(lines
        .skip(1)
        .map(str::trim_start)
        .collect::<Vec<_>>()
        .join("\n"))
}

/// A machine that is set up as the guide says, and an S3 service.
struct Operator {
    _service: Background,
    home: TempDir,
}

impl Operator {
    fn new(server: &Server) -> Result<Self> {
        let home = TempDir::new()?;
        let path = |name: &str| home.path().join(name);
        let s3_port = free_port()?;
        let endpoint = format!("127.0.0.1:{s3_port}");
        let config = block_with("[s3]")?.replace("s3.example.com:8333", &endpoint);
        fs::write(path("rclone.conf"), config)?;
        for script in ["backup-to-s3", "restore-from-s3"] {
            write_script(&path(script), &block_with(&format!("# {script}"))?)?;
        }

        // The guide's server has the default port.
        let client = redis7_program("redis-cli")?;
        let with_port = format!("exec '{}' -p {} \"$@\"", client.display(), server.port());
        write_script(&path("redis-cli"), &with_port)?;

        let _service = start_s3(home.path(), s3_port)?;
        Ok(Self { _service, home })
    }

    /// A command for a shell whose rclone logs to `rclone.log`.
    fn shell(&self, line: &str) -> Result<Command> {
        let home = self.home.path();
        let checker = checker()?;
        let own = [
            home.to_owned(),
            programs_of("rclone")?,
            checker.with_file_name(""),
        ];
        let system = env::var_os("PATH").unwrap_or_default();
        let path = env::join_paths(own.into_iter().chain(env::split_paths(&system)))?;

        let mut shell = Command::new("sh");
        shell.args(["-c", line]).env("PATH", path);
        shell.env("RCLONE_CONFIG", home.join("rclone.conf"));
        shell.env("RCLONE_LOG_FILE", home.join("rclone.log"));
        shell.env("RCLONE_LOG_LEVEL", "INFO");
        Ok(shell)
    }

    fn run(&self, line: &str) -> Result<String> {
        let output = run(&mut self.shell(line)?, b"").with_context(|| self.log())?;
        Ok(output.trim().to_owned())
    }

    fn log(&self) -> String {
        fs::read_to_string(self.home.path().join("rclone.log")).unwrap_or_default()
    }

    /// Runs `backup-to-s3`. Returns the name of the backup, and the bytes in the files that rclone has uploaded.
    fn back_up(&self) -> Result<(String, u64)> {
        fs::write(self.home.path().join("rclone.log"), "")?;
        let name = self.run("backup-to-s3")?;
        let log = self.log();

        let mut uploaded = 0;
        let list = format!("rclone lsf -R --files-only --format sp s3:dovetail/db1/{name}");
        for line in self.run(&list)?.lines() {
            let (size, file) = line.split_once(';').context("a size and a path")?;
            if !log.contains(&format!("{file}: Copied (server-side copy)")) {
                uploaded += size.parse::<u64>()?;
            }
        }
        Ok((name, uploaded))
    }
}

fn start_s3(home: &Path, s3_port: u16) -> Result<Background> {
    let users = r#"{"identities": [{"name": "backup", "actions": ["Admin"],
        "credentials": [{"accessKey": "backup", "secretKey": "secret"}]}]}"#;
    fs::write(home.join("users.json"), users)?;

    let mut weed = Command::new(programs_of("seaweedfs")?.join("weed"));
    weed.current_dir(home).arg("server");
    weed.args(["-dir=.", "-ip=127.0.0.1", "-master.peers=none"]);
    weed.args(["-master.volumeSizeLimitMB=64", "-volume.max=40"]);
    weed.args(["-s3", "-s3.config=users.json", "-s3.port.iceberg=0"]);
    weed.args(["-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock"]);
    weed.arg(format!("-s3.port={s3_port}"));
    for port in ["master.port", "volume.port", "filer.port"] {
        weed.arg(format!("-{port}={}", free_port()?));
    }
    for service in ["master", "volume", "filer", "s3"] {
        weed.arg(format!("-{service}.port.grpc={}", free_port()?));
    }

    let mut service = Background::start(&mut weed, home.join("weed.log"))?;
    service.until("S3 is served", || {
        Ok(std::net::TcpStream::connect(("127.0.0.1", s3_port)).ok())
    })?;
    Ok(service)
}

/// Sets the keys with these numbers, and makes a checkpoint.
fn write(server: &Server, keys: std::ops::Range<u64>, text: &str) -> Result<()> {
    let mut client = server.client()?;
    let set = |at| {
        vec![
            "SET".to_owned(),
            format!("key:{at}"),
            format!("{text}{at:07}").repeat(500),
        ]
    };
    for batch in keys.map(set).collect::<Vec<_>>().chunks(100) {
        ensure!(!client.pipeline(batch)?.iter().any(|reply| reply.is_error()));
    }

    // An error says that the server has begun one by itself, with older data.
    until("a checkpoint begins", || {
        Ok((!client.say("BGREWRITEAOF FAST")?.is_error()).then_some(()))
    })?;
    await_no_child(&mut client)
}

fn a_dataset_is_uploaded_incrementally_destroyed_and_restored(setup: &Setup) -> Result<()> {
    let launch = with_little_memory(setup.launch())
        .option("persistence-backend", "checkpoint")
        .option("tiered-compression", "none");
    let server = launch.start()?;
    let operator = Operator::new(&server)?;
    write(&server, 0..KEYS, "a")?;
    let (first, all_bytes) = operator.back_up()?;
    ensure!(all_bytes > KEYS * 4000, "{all_bytes} bytes");

    // The name of a backup is the time in seconds.
    until("the next second", || {
        Ok((operator.run("date -u +%Y%m%d-%H%M%S")? != first).then_some(()))
    })?;
    write(&server, 0..KEYS / 100, "b")?;
    server
        .client()?
        .expect("APPEND key:5000 later", ":4005\r\n")?;
    let expected = contents(&mut server.client()?)?;
    let (second, new_bytes) = operator.back_up()?;
    ensure!(
        new_bytes < all_bytes / 5,
        "{new_bytes} of {all_bytes} bytes"
    );
    drop(stop(server)?);

    // Each backup is complete without the others.
    operator.run(&format!("rclone purge s3:dovetail/db1/{first}"))?;
    let dir = TempDir::new()?;
    let restore = |dir: &TempDir| format!("restore-from-s3 {second} '{}'", dir.path().display());
    operator.run(&restore(&dir))?;
    let restored = start_in_dir(&launch, dir)?;
    ensure_same(&expected, &contents(&mut restored.client()?)?)?;

    // An upload that has ended before its last step is not taken for a backup.
    operator.run("rclone delete s3:dovetail/db1 --include '*.manifest'")?;
    let dir = TempDir::new()?;
    let (report, is_restored) = run_any(&mut operator.shell(&restore(&dir))?, b"")?;
    ensure!(!is_restored && report.contains("no manifest"), "{report}");
    Ok(())
}
