//! Tests of redis-py, ioredis, redis-cli and redis-benchmark over TLS. The scripts are in this folder.

use crate::libraries::script;
use anyhow::{Result, ensure};
use dovetail_tests::certificates::Certificates;
use dovetail_tests::oracle::redis7_program;
use dovetail_tests::process::free_port;
use dovetail_tests::programs::{node, python, run, run_any};
use dovetail_tests::{Server, Setup, each_poller};
use std::process::Command;

fn start(setup: &Setup) -> Result<(Server, Certificates, String)> {
    let certificates = Certificates::new()?;
    let port = free_port()?;
    let server = certificates.serve(setup.launch(), port).start()?;
    Ok((server, certificates, port.to_string()))
}

fn client_libraries_work_over_tls(setup: &Setup) -> Result<()> {
    let (_server, certificates, port) = start(setup)?;
    for (mut command, name) in [(python()?, "encrypted.py"), (node()?, "encrypted.js")] {
        command.arg(script(name)).arg(&port).arg(certificates.dir());
        let text = run(&mut command, b"")?;
        ensure!(text.contains("all is well"), "{text}");
    }
    Ok(())
}

/// A program of Redis that connects with TLS.
fn tool(name: &str, certificates: &Certificates, port: &str, auth: Auth) -> Result<Command> {
    let program = redis7_program(name)?;
    let mut command = Command::new(program);
    command.args(["--tls", "-p", port, "--cacert"]);
    command.arg(certificates.path("ca.crt"));
    if auth == Auth::Certificate {
        command.arg("--cert").arg(certificates.path("client.crt"));
        command.arg("--key").arg(certificates.path("client.key"));
    }
    Ok(command)
}

/// Whether a client presents a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Auth {
    Certificate,
    Nothing,
}

fn the_programs_of_redis_work_over_tls(setup: &Setup) -> Result<()> {
    let (server, certificates, port) = start(setup)?;
    let mut control = server.client()?;
    let (text, _) = run_any(
        tool("redis-cli", &certificates, &port, Auth::Nothing)?.arg("ping"),
        b"",
    )?;
    ensure!(!text.contains("PONG"), "a certificate is needed: {text}");
    for (auth, needed) in [(Auth::Certificate, "yes"), (Auth::Nothing, "optional")] {
        control.expect(&format!("CONFIG SET tls-auth-clients {needed}"), "+OK\r\n")?;
        let mut cli = tool("redis-cli", &certificates, &port, auth)?;
        let text = run(cli.arg("ping"), b"")?;
        ensure!(text == "PONG\n", "{auth:?}: {text}");
        let mut benchmark = tool("redis-benchmark", &certificates, &port, auth)?;
        benchmark.args(["-q", "-n", "2000", "-c", "20", "-P", "4", "-t", "set,get"]);
        let text = run(&mut benchmark, b"")?;
        for test in ["SET: ", "GET: "] {
            let mut lines = text.split(['\r', '\n']);
            let is_done = |line: &str| line.starts_with(test) && line.contains("per second");
            ensure!(lines.any(is_done), "{auth:?}: {text}");
        }
    }
    Ok(())
}

each_poller!(
    client_libraries_work_over_tls,
    the_programs_of_redis_work_over_tls
);
