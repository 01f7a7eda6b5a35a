//! Tests of `--check-ready` and `--check-alive`, with which containers ask their server how it is.

use std::process::Command;

use anyhow::{Result, ensure};
use dovetail_tests::certificates::Certificates;
use dovetail_tests::process::free_port;
use dovetail_tests::{Setup, one_poller, until};

/// The exit code of a health check, and what it prints.
fn check(setup: &Setup, arguments: &[&str]) -> Result<(i32, String)> {
    let output = Command::new(&setup.program).args(arguments).output()?;
    let text = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Ok((output.status.code().unwrap_or(-1), text))
}

fn server_that_loads_is_alive_but_not_ready(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let launch = setup
        .launch()
        .option("requirepass", "secret")
        .option("rdbcompression", "no");
    let mut server = launch.start()?;
    let mut client = server.client()?;
    client.expect("AUTH secret", "+OK\r\n")?;
    client.expect("DEBUG POPULATE 1000 key 1000", "+OK\r\n")?;
    let port = server.port().to_string();
    let arguments = |question| [question, "--port", &port];
    for question in ["--check-ready", "--check-alive"] {
        ensure!(check(setup, &arguments(question))? == (0, String::new()));
    }
    client.expect("SAVE", "+OK\r\n")?;
    server.signal("KILL")?;
    server.wait_exit()?;
    // Loading would take minutes; the test does not wait for its end.
    let launch = launch
        .option("key-load-delay", "100000")
        .option("loading-process-events-interval-bytes", "1024");
    let server = launch.spawn_in(server.into_dir(), port.parse()?)?;
    let refusal = "not ready: loading";
    until("the server to answer", || {
        let (code, text) = check(setup, &arguments("--check-ready"))?;
        ensure!(code == 1, "ready after {text}");
        Ok((text == refusal).then_some(()))
    })?;
    let (code, text) = check(setup, &arguments("--check-alive"))?;
    ensure!(code == 0, "{text}");
    drop(server);
    Ok(())
}

fn cluster_node_is_ready_until_it_belongs_to_a_cluster_that_is_down(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let server = setup
        .launch()
        .option("cluster-enabled", "yes")
        .option("cluster-port", &free_port()?.to_string())
        .start()?;
    let arguments = ["--check-ready", "--port", &server.port().to_string()];
    ensure!(check(setup, &arguments)? == (0, String::new()));

    server.client()?.expect("CLUSTER ADDSLOTS 0", "+OK\r\n")?;
    until("the node to miss the other slots", || {
        let (code, text) = check(setup, &arguments)?;
        Ok((code == 1 && text == "not ready: cluster").then_some(()))
    })
}

fn check_fails_if_nothing_listens(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let port = free_port()?.to_string();
    let (code, text) = check(setup, &["--check-alive", "--port", &port])?;
    ensure!(code == 1 && text.contains("refused"), "{code}: {text}");
    Ok(())
}

fn server_with_a_unix_socket_only_is_found(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let server = setup.launch().option("unixsocket", "socket").start()?;
    server.client()?.expect("CONFIG SET port 0", "+OK\r\n")?;
    let path = server.dir().join("socket").to_string_lossy().into_owned();
    let arguments = ["--check-ready", "--port", "0", "--unixsocket", &path];
    let (code, text) = check(setup, &arguments)?;
    ensure!(code == 0, "{text}");
    Ok(())
}

/// The server asks clients for a certificate. The health check has that of the server.
fn server_that_only_encrypts_is_asked_with_its_own_certificate(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let certificates = Certificates::new()?;
    let port = free_port()?;
    let server = certificates.serve(setup.launch(), port).start()?;
    server.client()?.expect("CONFIG SET port 0", "+OK\r\n")?;
    let port = port.to_string();
    let mut arguments = vec!["--check-ready", "--port", "0", "--tls-port", &port];
    let files = ["server.crt", "server.key", "ca.crt"].map(|file| certificates.text(file));
    for (name, file) in ["--tls-cert-file", "--tls-key-file", "--tls-ca-cert-file"]
        .iter()
        .zip(&files)
    {
        arguments.extend([name, file.as_str()]);
    }
    let (code, text) = check(setup, &arguments)?;
    ensure!(code == 0, "{text}");
    Ok(())
}

one_poller!(
    server_that_loads_is_alive_but_not_ready,
    cluster_node_is_ready_until_it_belongs_to_a_cluster_that_is_down,
    check_fails_if_nothing_listens,
    server_with_a_unix_socket_only_is_found,
    server_that_only_encrypts_is_asked_with_its_own_certificate,
);
