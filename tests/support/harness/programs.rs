//! Runs external programs to their end, and finds the installed client libraries.

use std::env;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::iter;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use crate::deadline::until;

/// The longest time for one program.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Runs a program with this input to its end. Returns its output on both streams.
///
/// # Errors
/// When it fails or takes too long.
pub fn run(command: &mut Command, input: &[u8]) -> Result<String> {
    let (text, success) = run_any(command, input)?;
    if !success {
        bail!("{command:?} failed:\n{text}");
    }
    Ok(text)
}

/// Like `run`, but accepts any exit status. Also returns whether it is 0.
///
/// # Errors
/// When it takes too long.
pub fn run_any(command: &mut Command, input: &[u8]) -> Result<(String, bool)> {
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command
        .spawn()
        .with_context(|| format!("running {command:?}"))?;
    let mut stdin = child.stdin.take().context("standard input")?;
    let input = input.to_vec();
    // A program that ends early does not read all its input: ignore the error.
    let writer = thread::spawn(move || stdin.write_all(&input).unwrap_or_default());
    let out = child.stdout.take().map(reader).context("standard output")?;
    let err = child.stderr.take().map(reader).context("standard error")?;
    let deadline = Instant::now() + TIMEOUT;
    let status = loop {
        if let Some(status) = child.try_wait()? {
            break Some(status);
        }
        if Instant::now() > deadline {
            child.kill()?;
            child.wait()?;
            break None;
        }
        thread::sleep(Duration::from_millis(5));
    };
    writer
        .join()
        .map_err(|_| anyhow::anyhow!("the writer panicked"))?;
    let mut text = String::new();
    for reader in [out, err] {
        let bytes = reader
            .join()
            .map_err(|_| anyhow::anyhow!("a reader panicked"))?;
        text.push_str(&String::from_utf8_lossy(&bytes));
    }
    match status {
        Some(status) => Ok((text, status.success())),
        None => bail!("{command:?} does not end; its output so far:\n{text}"),
    }
}

/// Writes an executable shell script.
///
/// Another process writes the file. If this process had it open for writing, a child that another thread
/// forks at that moment would inherit the descriptor, and running the script would fail with "Text file
/// busy".
///
/// # Errors
/// When it cannot be written.
pub fn write_script(path: &Path, body: &str) -> Result<()> {
    let mut shell = Command::new("sh");
    shell
        .args(["-c", r#"cat > "$1" && chmod 755 "$1""#, "sh"])
        .arg(path);
    run(&mut shell, format!("#!/bin/sh\n{body}\n").as_bytes())?;
    Ok(())
}

fn reader(mut stream: impl Read + Send + 'static) -> thread::JoinHandle<Vec<u8>> {
    thread::spawn(move || {
        let mut bytes = Vec::new();
        stream
            .read_to_end(&mut bytes)
            .map(|_| bytes)
            .unwrap_or_default()
    })
}

/// The folder in which a client library is installed.
fn library(folder: &str, name: &str) -> Result<PathBuf> {
    let path = crate::setup::installed()?.join(folder);
    ensure!(
        path.join(name).is_dir(),
        "{name} is not in {}: `cargo x setup` installs it",
        path.display()
    );
    Ok(path)
}

/// A command that runs Python with redis-py.
///
/// # Errors
/// When redis-py is not installed.
pub fn python() -> Result<Command> {
    python_with(library("python", "redis")?, &[])
}

/// A command that runs Node with ioredis and node-redis.
///
/// # Errors
/// When ioredis is not installed.
pub fn node() -> Result<Command> {
    node_with(&library("node/node_modules", "ioredis")?)
}

/// A command that runs Python with the package `name` and the others of the suite `programs`. It also finds
/// the modules in the folders `own`.
///
/// # Errors
/// When the package is not installed.
pub fn python_program(name: &str, own: &[PathBuf]) -> Result<Command> {
    old_python_with(&library("programs/python", name)?, own)
}

/// Like [`python_program`], with LlamaIndex, which has packages of its own.
///
/// # Errors
/// When it is not installed.
pub fn llama_index(own: &[PathBuf]) -> Result<Command> {
    old_python_with(&library("programs/llama-index", "llama_index")?, own)
}

/// A command that runs Python with Flink.
///
/// # Errors
/// When it is not installed.
pub fn flink() -> Result<Command> {
    old_python_with(&library("consumers/flink", "pyflink")?, &[])
}

/// A command that runs Python with Pathway.
///
/// # Errors
/// When it is not installed.
pub fn pathway() -> Result<Command> {
    python_with(library("consumers/pathway", "pathway")?, &[])
}

/// A command that runs Node with the package `name` and the others of the suite `programs`.
///
/// # Errors
/// When the package is not installed.
pub fn node_program(name: &str) -> Result<Command> {
    node_with(&library("programs/node/node_modules", name)?)
}

fn python_with(packages: PathBuf, own: &[PathBuf]) -> Result<Command> {
    // A version manager chooses Python by the folder. The packages were built for that of the checkout, but may run elsewhere.
    let ask = ["-c", "import sys; print(sys.executable)"];
    let python = run(Command::new("python3").args(ask), b"")?;
    interpreter_with(Path::new(python.trim()), &packages, own)
}

/// For packages that have no build for a current Python, and so are installed with an older one.
fn old_python_with(packages: &Path, own: &[PathBuf]) -> Result<Command> {
    interpreter_with(&packages.join("interpreter/bin/python3"), packages, own)
}

fn interpreter_with(python: &Path, packages: &Path, own: &[PathBuf]) -> Result<Command> {
    let folders = iter::once(packages).chain(own.iter().map(PathBuf::as_path));
    let mut command = Command::new(python);
    command
        .env("PYTHONPATH", env::join_paths(folders)?)
        .env("PYTHONDONTWRITEBYTECODE", "1");
    Ok(command)
}

fn node_with(packages: &Path) -> Result<Command> {
    let mut command = Command::new("node");
    command.env("NODE_PATH", packages);
    Ok(command)
}

/// A program that runs in the background until this value is dropped.
#[derive(Debug)]
pub struct Background {
    child: Child,
    log: PathBuf,
}

impl Background {
    /// Starts it. Its output goes to the file `log`.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn start(command: &mut Command, log: PathBuf) -> Result<Self> {
        let out = File::create(&log)?;
        command.stdin(Stdio::null());
        command.stdout(out.try_clone()?).stderr(out);
        let child = command.spawn();
        let child = child.with_context(|| format!("starting {command:?}"))?;
        Ok(Self { child, log })
    }

    /// Like `until`, but also fails when the program ends. The error contains its output.
    ///
    /// # Errors
    /// When the program ends, when the deadline passes, or when `check` fails.
    pub fn until<T>(
        &mut self,
        what: &str,
        mut check: impl FnMut() -> Result<Option<T>>,
    ) -> Result<T> {
        let found = until(what, || match self.child.try_wait()? {
            Some(status) => bail!("the program has ended: {status}"),
            None => check(),
        });
        found.with_context(|| format!("the program said:\n{}", self.output()))
    }

    /// What it has printed.
    #[must_use]
    pub fn output(&self) -> String {
        let bytes = fs::read(&self.log).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        // Both fail only if the program has already ended.
        self.child.kill().unwrap_or_default();
        self.child.wait().map(drop).unwrap_or_default();
    }
}
