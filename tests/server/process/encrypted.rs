//! Encrypted connections (TLS) to the running server.

use crate::switching::{await_progress, switch, under_load};
use anyhow::{Context, Result, bail, ensure};
use dovetail_tests::certificates::{Certificates, Validity};
use dovetail_tests::deadline::TIMEOUT;
use dovetail_tests::process::free_port;
use dovetail_tests::setup::usable_pollers;
use dovetail_tests::{Address, Client, Launch, Server, Setup, Value, each_poller, until};
use rustls::pki_types::ServerName;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ClientConnection, Stream};
use std::fs;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;

/// The maximum memory of an idle encrypted connection, in bytes.
const IDLE_BYTES_MAX: usize = 12 * 1024;

/// A server with TLS, and how its clients connect.
struct Encrypted {
    server: Server,
    port: u16,
    certificates: Certificates,
}

impl Encrypted {
    fn start(setup: &Setup, change: impl FnOnce(Launch) -> Launch) -> Result<Self> {
        let certificates = Certificates::new()?;
        let port = free_port()?;
        let launch = certificates.serve(setup.launch(), port);
        let server = change(launch).start()?;
        Ok(Self {
            server,
            port,
            certificates,
        })
    }

    fn address(&self, config: Arc<ClientConfig>) -> Address {
        Address::Tls(SocketAddr::from(([127, 0, 0, 1], self.port)), config)
    }

    /// The address for a client with this certificate.
    fn address_for(&self, name: Option<&str>) -> Result<Address> {
        Ok(self.address(self.certificates.client(name)?))
    }

    /// Connects with this certificate, and sends a PING.
    fn ping(&self, name: Option<&str>) -> Result<Client> {
        let mut client = Client::connect(&self.address_for(name)?)?;
        client.expect("PING", "+PONG\r\n")?;
        Ok(client)
    }

    /// Checks that the server refuses a client, and logs why.
    fn refuses(&mut self, name: Option<&str>, reason: &str) -> Result<()> {
        ensure!(self.ping(name).is_err(), "{name:?} is not refused");
        self.server.wait_log(reason)
    }
}

fn encrypted_clients_are_served(setup: &Setup) -> Result<()> {
    let tls = Encrypted::start(setup, |launch| launch)?;
    let value = "value".repeat(1_000_000);
    for versions in [[&TLS12], [&TLS13]] {
        let config = tls.certificates.client_of(Some("client"), &versions)?;
        let mut client = Client::connect(&tls.address(config))?;
        client.expect("PING", "+PONG\r\n")?;
        client.call(&["SET", "large", &value])?;
        ensure!(client.say("GET large")?.bytes() == Some(value.as_bytes()));
        let commands: Vec<Vec<String>> = (0..1000)
            .map(|number| vec!["ECHO".to_owned(), number.to_string()])
            .collect();
        let replies = client.pipeline(&commands)?;
        let expected: Vec<Value> = (0..1000)
            .map(|n: u32| Value::bulk(&n.to_string()))
            .collect();
        ensure!(replies == expected, "the replies are complete and in order");
        client.expect("QUIT", "+OK\r\n")?;
        ensure!(client.read_to_close()?.is_empty());
    }
    let listener = format!("name=tls,bind=127.0.0.1,port={}", tls.port);
    tls.server
        .client()?
        .info()?
        .expect("listener1", &listener)?;
    Ok(())
}

fn certificates_of_clients_are_verified(setup: &Setup) -> Result<()> {
    let mut tls = Encrypted::start(setup, |launch| launch)?;
    tls.certificates
        .issue("old", &["localhost"], Validity::Expired)?;
    tls.refuses(Some("old"), "the certificate of the peer has expired")?;
    let strangers = Certificates::new()?;
    for file in ["client.crt", "client.key"] {
        let stranger = tls.certificates.path(&file.replace("client", "stranger"));
        fs::copy(strangers.path(file), stranger)?;
    }
    let mut control = tls.server.client()?;
    for (auth, anonymous) in [("yes", false), ("optional", true), ("no", true)] {
        control.expect(&format!("CONFIG SET tls-auth-clients {auth}"), "+OK\r\n")?;
        tls.ping(Some("client"))?;
        ensure!(tls.ping(None).is_ok() == anonymous, "{auth}");
        ensure!(
            tls.ping(Some("stranger")).is_ok() == (auth == "no"),
            "{auth}"
        );
    }
    Ok(())
}

fn a_client_is_the_user_that_its_certificate_names(setup: &Setup) -> Result<()> {
    let mut tls = Encrypted::start(setup, |launch| {
        let launch = launch.config("user bob on >pw +acl\nuser urn:eve on >pw +acl\n");
        launch.option("tls-auth-clients-user", "CN")
    })?;
    let mut control = tls.server.client()?;
    control.expect("CONFIG SET requirepass secret loglevel verbose", "+OK\r\n")?;
    let noauth = "-NOAUTH Authentication required.\r\n";
    for (name, field, reply) in [
        ("bob", "CN", "$3\r\nbob\r\n"),
        ("nosuch", "CN", noauth),
        ("nosuch", "URI", "$7\r\nurn:eve\r\n"),
        ("bob", "off", noauth),
    ] {
        let uris = ["localhost", "urn:nosuch", "urn:eve"];
        tls.certificates.issue(name, &uris, Validity::Valid)?;
        let set = format!("CONFIG SET tls-auth-clients-user {field}");
        control.expect(&set, "+OK\r\n")?;
        for version in [&TLS12, &TLS13] {
            let config = tls.certificates.client_of(Some(name), &[version])?;
            // The second connection resumes the session of the first one.
            for _ in 0..2 {
                let mut client = Client::connect(&tls.address(Arc::clone(&config)))?;
                client.expect("ACL WHOAMI", reply)?;
            }
        }
    }
    tls.server.wait_log("names no user who may log in")
}

/// Otherwise anybody could keep all clients out, without a certificate.
fn unfinished_handshakes_give_way_to_clients(setup: &Setup) -> Result<()> {
    let mut tls = Encrypted::start(setup, |launch| {
        launch
            .option("maxclients", "3")
            .option("maxclients-reserved", "0")
    })?;
    let connect = |_| TcpStream::connect(("127.0.0.1", tls.port)).context("connecting");
    let unfinished: Vec<TcpStream> = (0..6).map(connect).collect::<Result<_>>()?;
    let mut control = tls.server.client()?;
    // Until the client that has waited for the start is gone, it takes a place.
    control.await_clients(1)?;
    let mut others = [tls.server.client()?, tls.server.client()?];
    for client in &mut others {
        client.expect("PING", "+PONG\r\n")?;
    }
    // All but the newest, in their order.
    for mut stream in &unfinished[..5] {
        stream.set_read_timeout(Some(TIMEOUT))?;
        // Unlike `read`, it goes on after a signal.
        let got = stream.read_to_end(&mut Vec::new())?;
        ensure!(got == 0, "the connection ends");
    }
    let full = "-ERR max number of clients reached\r\n";
    tls.server.client()?.expect("PING", full)?;
    Client::connect(&tls.address_for(Some("client"))?)?.expect("PING", full)?;
    tls.server.wait_log("when another client needed its place")
}

fn a_client_that_uses_the_wrong_port_learns_why(setup: &Setup) -> Result<()> {
    let mut tls = Encrypted::start(setup, |launch| launch)?;
    let mut plain = Client::connect(&Address::local(tls.port))?;
    plain.send(&["PING"])?;
    let reply = plain.read()?.text();
    ensure!(
        reply.contains("accepts only encrypted connections"),
        "{reply}"
    );
    tls.server.wait_log("the peer does not use TLS")?;
    let address = SocketAddr::from(([127, 0, 0, 1], tls.server.port()));
    let config = tls.certificates.client(None)?;
    ensure!(Client::connect(&Address::Tls(address, config)).is_err());
    tls.server.wait_log("uses TLS on a port without it")
}

/// With `close_notify`, the end of the stream would be an ordinary one.
fn a_client_that_closes_unannounced_gets_its_replies_and_no_announcement(
    setup: &Setup,
) -> Result<()> {
    let tls = Encrypted::start(setup, |launch| launch)?;
    let config = tls.certificates.client(Some("client"))?;
    let mut session = ClientConnection::new(config, ServerName::try_from("localhost")?)?;
    let mut line = TcpStream::connect(("127.0.0.1", tls.port))?;
    line.set_read_timeout(Some(TIMEOUT))?;
    Stream::new(&mut session, &mut line).write_all(b"PING\r\n")?;
    line.shutdown(Shutdown::Write)?;
    let mut replies = Vec::new();
    let end = Stream::new(&mut session, &mut line).read_to_end(&mut replies);
    ensure!(
        replies == b"+PONG\r\n",
        "{end:?}: {}",
        replies.escape_ascii()
    );
    let kind = end.map_err(|error| error.kind());
    ensure!(kind == Err(ErrorKind::UnexpectedEof), "{kind:?}");
    Ok(())
}

fn tls_can_be_turned_on_and_off_while_clients_are_connected(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let certificates = Certificates::new()?;
    let port = free_port()?;
    let mut tls = Encrypted {
        server,
        port,
        certificates,
    };
    let mut control = tls.server.client()?;
    let refused = control.say(&format!("CONFIG SET tls-port {port}"))?.text();
    ensure!(
        refused.contains("tls-port needs a certificate"),
        "{refused}"
    );
    let mut set = vec!["CONFIG".to_owned(), "SET".to_owned()];
    for (name, value) in [
        ("tls-port", port.to_string()),
        ("tls-cert-file", tls.certificates.text("server.crt")),
        ("tls-key-file", tls.certificates.text("server.key")),
        ("tls-ca-cert-file", tls.certificates.text("ca.crt")),
    ] {
        set.extend([name.to_owned(), value]);
    }
    ensure!(control.call(&set)? == Value::ok(), "TLS is turned on");
    control.expect("PING", "+PONG\r\n")?;
    let mut client = tls.ping(Some("client"))?;
    control.expect("CONFIG SET tls-port 0", "+OK\r\n")?;
    ensure!(tls.ping(Some("client")).is_err(), "the port is closed");
    client.expect("PING", "+PONG\r\n")?;
    for poller in usable_pollers() {
        switch(&mut control, poller)?;
        client.expect("PING", "+PONG\r\n")?;
    }
    tls.server.assert_alive()
}

fn switching_pollers_under_encrypted_load_loses_nothing(setup: &Setup) -> Result<()> {
    let mut tls = Encrypted::start(setup, |launch| launch)?;
    let mut control = tls.server.client()?;
    under_load(&tls.address_for(Some("client"))?, |load| {
        for _ in 0..5 {
            for poller in usable_pollers() {
                switch(&mut control, poller)?;
                await_progress(load)?;
            }
        }
        Ok(())
    })?;
    tls.server.assert_alive()
}

fn renewed_certificates_are_used_without_a_restart(setup: &Setup) -> Result<()> {
    let mut tls = Encrypted::start(setup, |launch| {
        launch.option("tls-auto-reload-interval", "1")
    })?;
    let mut control = tls.server.client()?;
    let serial = |control: &mut Client| {
        control
            .info_of("tls")?
            .parse::<String>("tls_server_cert_serial")
    };
    let first = serial(&mut control)?;
    let mut old = tls.ping(Some("client"))?;
    tls.certificates
        .issue("server", &["localhost", "127.0.0.1"], Validity::Valid)?;
    let second = until("the new certificate to be used", || {
        Ok(Some(serial(&mut control)?).filter(|serial| *serial != first))
    })?;
    old.expect("PING", "+PONG\r\n")?;
    tls.ping(Some("client"))?;
    fs::write(tls.certificates.path("server.crt"), "broken")?;
    tls.server.wait_log("the old ones stay in use")?;
    control.await_condition("certificates-refused", true)?;
    ensure!(serial(&mut control)? == second);
    tls.ping(Some("client"))?;
    // Setting the same name again reads the file again.
    let set = format!(
        "CONFIG SET tls-cert-file {}",
        tls.certificates.text("server.crt")
    );
    let refused = control.say(&set)?.text();
    ensure!(refused.contains("it has no certificate"), "{refused}");
    tls.certificates
        .issue("server", &["localhost", "127.0.0.1"], Validity::Valid)?;
    control.expect(&set, "+OK\r\n")?;
    ensure!(serial(&mut control)? != second);
    control.await_condition("certificates-refused", false)?;
    tls.ping(Some("client")).map(drop)
}

fn a_joined_file_of_authorities_admits_the_clients_of_each(setup: &Setup) -> Result<()> {
    let tls = Encrypted::start(setup, |launch| launch)?;
    let ours = fs::read_to_string(tls.certificates.path("ca.crt"))?;
    let other = fs::read_to_string(Certificates::new()?.path("ca.crt"))?;
    let path = tls.certificates.text("joined.crt");
    let mut control = tls.server.client()?;
    for parts in [[other.trim_end(), &ours, ""], ["\u{feff}", &ours, &other]] {
        fs::write(&path, parts.concat())?;
        control.expect(&format!("CONFIG SET tls-ca-cert-file {path}"), "+OK\r\n")?;
        tls.ping(Some("client"))?;
        let original = tls.certificates.text("ca.crt");
        control.expect(
            &format!("CONFIG SET tls-ca-cert-file {original}"),
            "+OK\r\n",
        )?;
    }
    Ok(())
}

fn a_server_warns_if_it_would_refuse_its_own_certificate(setup: &Setup) -> Result<()> {
    const WARNING: &str = "would refuse its own certificate";
    let tls = Encrypted::start(setup, |launch| launch)?;
    ensure!(!tls.server.log().contains(WARNING));

    let certificates = &tls.certificates;
    certificates.self_sign("server", "localhost")?;
    let server = certificates.serve(setup.launch(), free_port()?).start()?;
    let log = server.log();
    ensure!(log.contains(WARNING) && log.contains("CA:TRUE"), "{log}");
    Ok(())
}

fn an_idle_encrypted_connection_needs_little_memory(setup: &Setup) -> Result<()> {
    const CLIENTS: usize = 200;
    let tls = Encrypted::start(setup, |launch| launch)?;
    let mut control = tls.server.client()?;
    let address = tls.address_for(Some("client"))?;
    let connect = |_| -> Result<Client> {
        let mut client = Client::connect(&address)?;
        client.call(&["SET", "key", &"v".repeat(50_000)])?;
        client.say("GET key")?;
        Ok(client)
    };
    // The first ones also pay for tables and buffers that all share.
    let warm: Vec<Client> = (0..20).map(connect).collect::<Result<_>>()?;
    let before: usize = control.info()?.parse("used_memory")?;
    let clients: Vec<Client> = (0..CLIENTS).map(connect).collect::<Result<_>>()?;
    let each = until("the memory of idle connections to be returned", || {
        let now: usize = control.info()?.parse("used_memory")?;
        let each = now.saturating_sub(before) / CLIENTS;
        Ok((each <= IDLE_BYTES_MAX).then_some(each))
    });
    if each.is_err() {
        let now: usize = control.info()?.parse("used_memory")?;
        bail!(
            "an idle connection needs {} bytes",
            (now - before) / CLIENTS
        );
    }
    drop((warm, clients));
    Ok(())
}

/// MIGRATE uses TLS if `tls-cluster` says so.
fn keys_migrate_over_tls(setup: &Setup) -> Result<()> {
    let from = Encrypted::start(setup, |launch| launch.option("tls-cluster", "yes"))?;
    let port = free_port()?;
    let to = from.certificates.serve(setup.launch(), port).start()?;
    let mut client = from.server.client()?;
    client.expect("SET key value", "+OK\r\n")?;
    client.expect(&format!("MIGRATE 127.0.0.1 {port} key 0 10000"), "+OK\r\n")?;
    to.client()?.expect("GET key", "$5\r\nvalue\r\n")?;
    client.expect("SET key value", "+OK\r\n")?;
    let plain = client.say(&format!("MIGRATE 127.0.0.1 {} key 0 10000", to.port()))?;
    ensure!(plain.text().starts_with("IOERR"), "{plain}");
    Ok(())
}

each_poller!(
    encrypted_clients_are_served,
    certificates_of_clients_are_verified,
    a_client_is_the_user_that_its_certificate_names,
    unfinished_handshakes_give_way_to_clients,
    a_client_that_uses_the_wrong_port_learns_why,
    a_client_that_closes_unannounced_gets_its_replies_and_no_announcement,
    tls_can_be_turned_on_and_off_while_clients_are_connected,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    switching_pollers_under_encrypted_load_loses_nothing,
    renewed_certificates_are_used_without_a_restart,
    a_server_warns_if_it_would_refuse_its_own_certificate,
    a_joined_file_of_authorities_admits_the_clients_of_each,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    an_idle_encrypted_connection_needs_little_memory,
    keys_migrate_over_tls,
);

#[test]
fn a_server_without_usable_certificates_does_not_start() -> Result<()> {
    let program = dovetail_tests::setup::subject()?;
    let port = free_port()?.to_string();
    let launch = Launch::new(&program).option("tls-port", &port);
    let mut server = launch.spawn(free_port()?)?;
    ensure!(server.wait_exit()? == 1, "{}", server.log());
    let log = server.log();
    ensure!(
        log.contains("tls-port needs a certificate: set tls-cert-file"),
        "{log}"
    );
    Ok(())
}
