//! Output paths that name a pipe or a symbolic link. A pipe stands in for a device, which only root can create.

use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::{FileTypeExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use dovetail_tests::process::{TempDir, free_port};
use dovetail_tests::{Setup, one_poller};

/// Creates a named pipe. A file at `path` is removed first.
fn make_pipe(path: &Path) -> Result<()> {
    if path.exists() {
        fs::remove_file(path)?;
    }
    ensure!(Command::new("mkfifo").arg(path).status()?.success());
    Ok(())
}

/// A named pipe with a reader.
struct Pipe {
    path: PathBuf,
    reader: File,
}

impl Pipe {
    fn at(path: &Path) -> Result<Self> {
        make_pipe(path)?;
        // Opening a pipe for both directions does not wait for another process.
        let reader = File::options().read(true).write(true).open(path)?;
        let path = path.to_owned();
        Ok(Self { path, reader })
    }

    fn ensure_stays(&self) -> Result<()> {
        let is_pipe = fs::metadata(&self.path)?.file_type().is_fifo();
        ensure!(is_pipe, "{} was replaced", self.path.display());
        Ok(())
    }

    fn ensure_got(&mut self, wanted: &str) -> Result<()> {
        self.ensure_stays()?;
        let mut bytes = vec![0; 1 << 16];
        let len = self.reader.read(&mut bytes)?;
        let text = String::from_utf8_lossy(&bytes[..len]);
        ensure!(text.contains(wanted), "no {wanted:?} in {text:?}");
        Ok(())
    }
}

fn a_pid_file_that_is_a_pipe_or_a_link_is_written_to_and_stays(setup: &Setup) -> Result<()> {
    let folder = TempDir::new()?;
    let mut pipe = Pipe::at(&folder.path().join("pipe"))?;
    let link = folder.path().join("link");
    symlink(&pipe.path, &link)?;

    for path in [pipe.path.clone(), link.clone()] {
        let launch = setup.launch().option("pidfile", &path.to_string_lossy());
        let mut server = launch.start()?;
        let pid = server.pid();
        server.signal("TERM")?;
        ensure!(server.wait_exit()? == 0, "{}", server.log());
        pipe.ensure_got(&format!("{pid}\n"))?;
        ensure!(link.is_symlink());
    }
    Ok(())
}

fn config_rewrite_and_acl_save_write_to_a_pipe(setup: &Setup) -> Result<()> {
    let folder = TempDir::new()?;
    let users = folder.path().join("users.acl");
    fs::write(&users, "")?;
    let lines = format!("aclfile {}\n", users.display());
    let server = setup.launch().config(&lines).start()?;
    let mut client = server.client()?;

    for (path, command, wanted) in [
        (users, "ACL SAVE", "user default on"),
        (
            server.dir().join("server.conf"),
            "CONFIG REWRITE",
            "aclfile",
        ),
    ] {
        let mut pipe = Pipe::at(&path)?;
        client.expect(command, "+OK\r\n")?;
        pipe.ensure_got(wanted)?;

        // Without a reader, the server must not wait for one. Closing ours would not do: a process that another test is
        // starting can still have a copy of it.
        make_pipe(&path)?;
        ensure!(client.say(command)?.is_error(), "{command}");
    }
    Ok(())
}

fn a_pipe_is_refused_as_the_unix_socket_and_as_the_file_of_a_node(setup: &Setup) -> Result<()> {
    let folder = TempDir::new()?;
    let pipe = Pipe::at(&folder.path().join("pipe"))?;
    let path = pipe.path.to_string_lossy();
    let node = setup
        .launch()
        .option("cluster-enabled", "yes")
        .option("cluster-port", &free_port()?.to_string());

    for launch in [
        setup.launch().option("unixsocket", &path),
        node.option("cluster-config-file", &path),
    ] {
        let mut server = launch.spawn(free_port()?)?;
        ensure!(server.wait_exit()? == 1);
        let log = server.log();
        ensure!(log.contains("not a regular file"), "{log}");
        pipe.ensure_stays()?;
    }
    Ok(())
}

fn a_converted_snapshot_is_written_to_a_pipe(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    server.client()?.expect("SAVE", "+OK\r\n")?;
    let mut pipe = Pipe::at(&server.dir().join("pipe"))?;

    let converted = Command::new(env!("CARGO_BIN_EXE_dovetail-check"))
        .args(["--convert", "redis7", "dump.rdb", "pipe"])
        .current_dir(server.dir())
        .output()?;
    ensure!(converted.status.success(), "{converted:?}");
    ensure!(converted.stdout.is_empty(), "{converted:?}");
    pipe.ensure_got("REDIS0010")
}

one_poller!(
    a_pid_file_that_is_a_pipe_or_a_link_is_written_to_and_stays,
    config_rewrite_and_acl_save_write_to_a_pipe,
    a_pipe_is_refused_as_the_unix_socket_and_as_the_file_of_a_node,
    a_converted_snapshot_is_written_to_a_pipe,
);
