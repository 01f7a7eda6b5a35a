//! Servers that run elsewhere: their URLs on the command line, and the way to them.

use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, fs};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use dovetail_backends::tls::{read_certificates, read_key, server_verifier};
use dovetail_testkit::certificates::cryptography;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, ServerName};

use super::cluster::SlotMap;
use super::lease::TAKEOVER;
use super::systems::{Kind, System};
use crate::load::{CONNECT_TIMEOUT, Client, Configured, Endpoint, Login, Node};
use crate::parameters::is_plain_name;

const FORM: &str = "redis[s]://[USER[:PASSWORD]@]HOST[:PORT][/DB]";
const DEFAULT_PORT: u16 = 6379;

/// The options for servers that run elsewhere.
#[derive(Clone, Default, clap::Args)]
#[command(mut_arg("cacert", |arg| arg.requires("urls")), mut_arg("cert", |arg| arg.requires("urls")))]
#[command(mut_arg("skip_hostname_check", |arg| arg.requires("urls")))]
pub(crate) struct Remotes {
    /// Measure a running server or cluster, given as redis://USER:PASSWORD@HOST:PORT/DB, or rediss://... for TLS. Only HOST
    /// is required. You can also put the password in the variable DOVETAIL_PASSWORD_<NAME>. With this option, local servers
    /// are measured only if `server=` names them
    #[arg(long = "remote", value_name = "NAME=URL")]
    urls: Vec<String>,
    /// Consent to what --remote does: it deletes ALL keys and search indexes of the server, in all its databases, and changes
    /// its settings while it runs
    #[arg(long, requires = "urls")]
    flushall: bool,
    #[command(flatten)]
    files: TlsFiles,
}

/// The options for `rediss://`.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
pub(crate) struct TlsFiles {
    /// CA certificates for rediss://, or the self-signed certificate of the server [default: the system's certificates]
    #[arg(long, value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// A client certificate for rediss://
    #[arg(long, value_name = "FILE", requires = "key")]
    cert: Option<PathBuf>,
    /// The private key of the client certificate
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// Accept a trusted certificate that was issued for another host name, as behind a tunnel
    #[arg(long)]
    skip_hostname_check: bool,
}

impl fmt::Debug for Remotes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.options().fmt(f)
    }
}

impl Remotes {
    pub(crate) fn are_given(&self) -> bool {
        !self.urls.is_empty()
    }

    /// Fails unless the user has given up the remote servers. One without keys may still be in use, as an idle job queue is.
    pub(crate) fn ensure_consent(&self) -> Result<()> {
        ensure!(
            self.flushall || !self.are_given(),
            "--remote {TAKEOVER}. If nothing else uses that server, add --flushall"
        );
        Ok(())
    }

    /// The systems that `--remote` names. A password that a URL lacks comes from the environment.
    pub(crate) fn systems(&self) -> Result<Vec<System>> {
        let mut systems: Vec<System> = Vec::new();
        for text in &self.urls {
            let named = text.split_once('=').filter(|(name, _)| is_plain_name(name));
            let (name, url) = named
                .with_context(|| format!("--remote has no valid name; its form is NAME={FORM}"))?;
            let is_new = systems.iter().all(|system| system.name != name);
            ensure!(is_new, "two remote servers have the name {name}");

            let variable = name.to_ascii_uppercase().replace(['-', '.'], "_");
            let variable = format!("DOVETAIL_PASSWORD_{variable}");
            let remote = Remote::of_url(url, &variable, &self.files)
                .with_context(|| format!("--remote {name}"))?;
            let mut system = System::new(name, Kind::Peer, []);
            system.remarks.push(format!(
                "{name} is a remote server with its own machine and configuration; its CPU time is what its INFO reports"
            ));
            system.remote = Some(remote);
            systems.push(system);
        }

        let mut remotes = systems.iter().filter_map(|system| system.remote.as_ref());
        ensure!(
            self.files == TlsFiles::default() || remotes.any(|remote| remote.is_tls),
            "the options for TLS would have no effect: they need a URL that begins with rediss://"
        );
        Ok(systems)
    }

    /// The options for a command that repeats the run. They have no password, and no `--flushall`:
    /// the user who repeats the run must allow that again.
    pub(crate) fn options(&self) -> Vec<String> {
        let mut options = Vec::new();
        for system in self.systems().unwrap_or_default() {
            let (name, Some(remote)) = (system.name, system.remote) else {
                continue;
            };
            options.extend(["--remote".to_owned(), format!("{name}={remote}")]);
        }
        let TlsFiles {
            cacert,
            cert,
            key,
            skip_hostname_check,
        } = &self.files;
        options.extend(skip_hostname_check.then(|| "--skip-hostname-check".to_owned()));
        for (name, path) in [("--cacert", cacert), ("--cert", cert), ("--key", key)] {
            if let Some(path) = path {
                options.extend([name.to_owned(), path.display().to_string()]);
            }
        }
        options
    }
}

/// A server or a cluster that the user has started. It is displayed as its URL without the password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Remote {
    host: String,
    port: u16,
    pub(crate) is_tls: bool,
    login: Login,
    files: TlsFiles,
}

impl Remote {
    /// The server at `url`. A password that the URL lacks comes from the environment `variable`.
    pub(crate) fn of_url(url: &str, variable: &str, files: &TlsFiles) -> Result<Self> {
        let mut remote = Self::parse(url)?;
        remote.login.password = remote.login.password.or(std::env::var(variable).ok());
        // For redis-cli a single word before `@` is the password. As a user, it would be shown in pages and records.
        ensure!(
            remote.login.user.is_none() || remote.login.password.is_some(),
            "the URL has a user but no password: write USER:PASSWORD@ or :PASSWORD@, or set {variable}"
        );
        remote.files = files.clone();
        Ok(remote)
    }

    /// Parses a URL. No error message repeats a part of the text, which may be a password.
    pub(super) fn parse(url: &str) -> Result<Self> {
        let url = url.trim();

        // A password may have a `?`, and a query may have a `@`. A wrong guess would send the password to another host.
        if let Some((start, rest)) = url.split_once('?')
            && let Some((before_at, _)) = rest.rsplit_once('@')
        {
            ensure!(
                !before_at.contains('=') || Self::parse_without_query(start).is_err(),
                "the URL is ambiguous: write ? in a password as %3F, and @ in a query as %40"
            );
        }

        let host_start = url.rfind('@').unwrap_or(0);
        let query_start = url[host_start..].find('?');
        let (start, query) = url.split_at(query_start.map_or(url.len(), |at| host_start + at));
        let mut remote = Self::parse_without_query(start)?;
        remote.apply_query(query.trim_start_matches('?'))?;
        Ok(remote)
    }

    /// Applies the parameters that choose the login or the database. The others tune the client library of an application.
    fn apply_query(&mut self, query: &str) -> Result<()> {
        let twice = |what: &str| format!("the URL's query names another {what} than its start");
        for (name, value) in query.split('&').filter_map(|pair| pair.split_once('=')) {
            let login = &mut self.login;
            match name.to_ascii_lowercase().as_str() {
                "db" | "database" => {
                    let database = value.parse().ok().with_context(|| wrong("database"))?;
                    ensure!([0, database].contains(&login.database), twice("database"));
                    login.database = database;
                }
                "user" | "username" => {
                    let user = decoded(value)?;
                    ensure!(login.user.is_none() || login.user == user, twice("user"));
                    login.user = user;
                }
                "password" => {
                    let password = decoded(value)?;
                    let is_same = login.password.is_none() || login.password == password;
                    ensure!(is_same, twice("password"));
                    login.password = password;
                }
                "ssl" | "tls" => ensure!(
                    self.is_tls || ["false", "0", "no"].contains(&&*value.to_ascii_lowercase()),
                    "the URL's query asks for TLS: begin the URL with rediss://"
                ),
                _ => {}
            }
        }
        Ok(())
    }

    fn parse_without_query(url: &str) -> Result<Self> {
        let (is_tls, rest) = match url.split_once("://") {
            Some(("redis" | "valkey", rest)) => (false, rest),
            Some(("rediss" | "valkeys", rest)) => (true, rest),
            _ => bail!(wrong("scheme")),
        };

        let (credentials, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));

        let (address, database) = rest.split_once('/').unwrap_or((rest, ""));
        let database = match database {
            "" => 0,
            digits => digits.parse().ok().with_context(|| wrong("database"))?,
        };
        let (host, port) = match address.rsplit_once(':') {
            Some((host, port)) if !address.ends_with(']') => {
                (host, port.parse().ok().with_context(|| wrong("port"))?)
            }
            _ => (address, DEFAULT_PORT),
        };
        let host = host.trim_start_matches('[').trim_end_matches(']');
        ensure!(ServerName::try_from(host).is_ok(), wrong("host"));

        Ok(Self {
            host: host.to_owned(),
            port,
            is_tls,
            login: Login {
                user: decoded(user)?,
                password: decoded(password)?,
                database,
            },
            files: TlsFiles::default(),
        })
    }

    /// The way to this server alone, even if it is a node of a cluster.
    pub(crate) fn own_endpoint(&self) -> Result<Endpoint> {
        Ok(Endpoint {
            nodes: vec![self.node(&self.host, self.port)?],
            owners: Arc::default(),
            tls: self.is_tls.then(|| self.files.config()).transpose()?,
            login: self.login.clone(),
            configured: Configured::default(),
        })
    }

    /// Asks the server whether it is a node of a cluster, and returns the way to it or to all primaries.
    pub(crate) fn endpoint(&self) -> Result<Endpoint> {
        let mut endpoint = self.own_endpoint()?;
        let mut client = Client::connect(&endpoint)?;
        if client.info("cluster")?.field("cluster_enabled") == Some("1") {
            let map = SlotMap::parse(&client.call(&["CLUSTER", "SLOTS"])?)?;
            let nodes = map
                .primaries
                .iter()
                .map(|(host, port)| match host.as_str() {
                    "" => self.node(&self.host, *port),
                    host => self.node(host, *port),
                });
            endpoint.nodes = nodes.collect::<Result<_>>()?;
            endpoint.owners = map.owners;
        }
        Ok(endpoint)
    }

    /// The first address of `host` that accepts a connection.
    fn node(&self, host: &str, port: u16) -> Result<Node> {
        let addrs = (host, port).to_socket_addrs();
        let mut addrs = addrs.with_context(|| format!("resolving {host}"))?;
        let accepts = |addr: &SocketAddr| TcpStream::connect_timeout(addr, CONNECT_TIMEOUT).is_ok();
        let addr = addrs.find(accepts);
        let addr = addr.with_context(|| format!("{host} accepts no connection on port {port}"))?;
        // Nodes that announce only their IP address have a certificate for the name of the cluster.
        let own = ServerName::try_from(self.host.clone())?;
        let name = match (ServerName::try_from(host.to_owned())?, own) {
            (ServerName::IpAddress(_), own @ ServerName::DnsName(_)) => own,
            (announced, _) => announced,
        };
        Ok(Node { addr, name })
    }
}

fn wrong(what: &str) -> String {
    format!("the URL has no valid {what}; its form is {FORM}")
}

/// A user or a password without its percent escapes; `None` if it is empty.
fn decoded(part: &str) -> Result<Option<String>> {
    let text = percent_decode_str(part).decode_utf8().ok();
    let text = text.with_context(|| wrong("user or password"))?;
    Ok((!text.is_empty()).then(|| text.into_owned()))
}

impl fmt::Display for Remote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_tls { "rediss://" } else { "redis://" })?;
        if let Some(user) = &self.login.user {
            write!(f, "{}@", utf8_percent_encode(user, NON_ALPHANUMERIC))?;
        }
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)?;
        } else {
            write!(f, "{}:{}", self.host, self.port)?;
        }
        match self.login.database {
            0 => Ok(()),
            database => write!(f, "/{database}"),
        }
    }
}

/// The CA certificates of the system.
#[cfg(not(target_os = "macos"))]
fn system_certificates() -> Vec<CertificateDer<'static>> {
    rustls_native_certs::load_native_certs().certs
}

/// The CA certificates that come with macOS, without those that were added to the keychain.
#[cfg(target_os = "macos")]
fn system_certificates() -> Vec<CertificateDer<'static>> {
    read_pem(Path::new("/etc/ssl/cert.pem"), read_certificates).unwrap_or_default()
}

impl TlsFiles {
    /// The TLS configuration: the given CA or those of the system, and any client certificate.
    fn config(&self) -> Result<Arc<ClientConfig>> {
        let trusted = match &self.cacert {
            Some(path) => read_pem(path, read_certificates)?,
            None => system_certificates(),
        };
        let provider = cryptography();
        let algorithms = provider.signature_verification_algorithms;
        let verifier = server_verifier(trusted, algorithms, !self.skip_hostname_check)
            .context("no CA certificate was found; --cacert names a file")?;

        let builder = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let Some((cert, key)) = self.cert.as_ref().zip(self.key.as_ref()) else {
            return Ok(Arc::new(builder.with_no_client_auth()));
        };
        let chain = read_pem(cert, read_certificates)?;
        let key = read_pem(key, |file| read_key(file, b""))?;
        Ok(Arc::new(builder.with_client_auth_cert(chain, key)?))
    }
}

/// Reads a file with one of the server's readers.
fn read_pem<T>(path: &Path, read: fn(&[u8]) -> Result<T, String>) -> Result<T> {
    let shown = path.display();
    let file = fs::read(path).with_context(|| format!("reading {shown}"))?;
    read(&file).map_err(|why| anyhow!("reading {shown}: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_is_shown_whole_but_for_its_password() {
        for (url, shown, password) in [
            ("redis://h", "redis://h:6379", None),
            ("rediss://u:p%2Fq@h:7/3", "rediss://u@h:7/3", Some("p/q")),
            (
                "redis://:a@b:/c@[::1]:7/",
                "redis://[::1]:7",
                Some("a@b:/c"),
            ),
            ("redis://u@[::1]", "redis://u@[::1]:6379", None),
            (" valkey://h\r\n", "redis://h:6379", None),
            ("valkeys://h/2?ssl=true", "rediss://h:6379/2", None),
            ("redis://h?health_check_interval=30", "redis://h:6379", None),
            ("redis://:a?b=c@h/1?db=1", "redis://h:6379/1", Some("a?b=c")),
            (
                "redis://h/?db=3&username=u&password=p%40",
                "redis://u@h:6379/3",
                Some("p@"),
            ),
        ] {
            let remote = Remote::parse(url).unwrap();
            assert_eq!(remote.to_string(), shown);
            assert_eq!(remote.login.password.as_deref(), password);
        }
    }

    #[test]
    fn query_with_two_meanings_is_refused() {
        for url in [
            "redis://:sesame@h/1?db=2",
            "redis://:sesame@h?password=other",
            "redis://:sesame@h?ssl=true",
            "redis://:sesame@h/0?client_name=me@elsewhere",
        ] {
            let error = Remote::parse(url).unwrap_err().to_string();
            assert!(
                error.contains("query") && !error.contains("sesame"),
                "{error}"
            );
        }
    }

    #[test]
    fn errors_do_not_repeat_the_password() {
        for text in [
            "redis://u:sesame=@h",
            "x=http://u:sesame@h",
            "x=redis://u:sesame",
            "x=redis://u:sesame@h/one",
            "x=redis://u:sesame@",
        ] {
            let remotes = Remotes {
                urls: vec![text.to_owned()],
                ..Remotes::default()
            };
            let error = format!("{:#}", remotes.systems().unwrap_err());
            assert!(error.contains(FORM) && !error.contains("sesame"), "{error}");
        }
    }

    #[test]
    fn password_in_the_place_of_the_user_is_refused_and_not_shown() {
        let remotes = Remotes {
            urls: vec!["x=redis://sesame@h".to_owned()],
            ..Remotes::default()
        };
        let error = remotes.systems().unwrap_err();
        assert!(!format!("{remotes:?} {error:#}").contains("sesame"));
    }

    #[test]
    fn certificates_need_a_url_with_tls() {
        let is_accepted = |url: &str| {
            let mut remotes = Remotes::default();
            remotes.urls.push(url.to_owned());
            remotes.files.cacert = Some("ca.crt".into());
            remotes.systems().is_ok()
        };
        assert_eq!(
            ["x=redis://h", "x=rediss://h"].map(is_accepted),
            [false, true]
        );
    }

    #[test]
    fn repeated_command_has_no_password_and_deletes_no_keys() {
        let remotes = Remotes {
            urls: vec!["x=redis://u:sesame@h:7".to_owned()],
            flushall: true,
            files: TlsFiles::default(),
        };
        assert_eq!(remotes.options(), ["--remote", "x=redis://u@h:7"]);
        assert!(!format!("{remotes:?} {:?}", remotes.systems()).contains("sesame"));
    }
}
