//! The lines of the configuration file that begin with `sentinel`: the user's settings, and the state that
//! must survive a restart.

mod dispensable;
mod file;
mod included;
mod read;
mod settings;
mod write;

pub(crate) use dispensable::Dispensable;
pub(crate) use file::ConfigFile;
pub use included::Included;
pub use read::LineError;
pub(crate) use settings::{Settings, names_script, span, value_args};

use crate::address::Address;
use settings::ErrorText;
use std::collections::BTreeMap;
use std::str::FromStr;

/// The options of SENTINEL CONFIG GET and SET.
pub(crate) const OPTIONS: [&str; 6] = [
    "resolve-hostnames",
    "announce-hostnames",
    "announce-ip",
    "announce-port",
    "sentinel-user",
    "sentinel-pass",
];

/// The number of digits in a sentinel's id.
pub(crate) const ID_DIGITS: usize = 40;

/// The options of the sentinel itself, as opposed to those of one primary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Options {
    /// `announce-ip`: the IP address that hello messages give for this sentinel, instead of the detected one.
    pub(crate) announce_ip: Option<String>,
    pub(crate) announce_port: Option<u16>,
    /// Whether servers may be given by hostname.
    pub(crate) resolve_hostnames: bool,
    /// Whether replies and hellos contain hostnames instead of IP addresses.
    pub(crate) announce_hostnames: bool,
    /// Whether SENTINEL SET may change the paths of scripts.
    pub(crate) allow_scripts_reconfig: bool,
    /// User and password for connections to other sentinels.
    pub(crate) peer_user: Vec<u8>,
    pub(crate) peer_password: Vec<u8>,
}

/// A primary as the configuration file describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PrimaryConfig {
    pub(crate) name: String,
    pub(crate) address: Address,
    pub(crate) settings: Settings,
    /// The epoch of the failover that gave the primary its address.
    pub(crate) config_epoch: u64,
    /// The last epoch in which this sentinel voted on who leads a failover of this primary.
    pub(crate) leader_epoch: u64,
    pub(crate) replicas: Vec<Address>,
    /// The replicas that hold up a failover only for a while if they are silent.
    pub(crate) dispensable: BTreeMap<Address, Dispensable>,
    /// Id and address of the other sentinels that watch the primary.
    pub(crate) peers: Vec<(String, Address)>,
}

impl PrimaryConfig {
    /// A primary without known replicas and sentinels.
    pub(crate) fn new(name: String, address: Address, settings: Settings) -> Self {
        Self {
            name,
            address,
            settings,
            config_epoch: 0,
            leader_epoch: 0,
            replicas: Vec::new(),
            dispensable: BTreeMap::new(),
            peers: Vec::new(),
        }
    }
}

/// The content of all `sentinel` lines of the configuration file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Config {
    pub(crate) options: Options,
    /// This sentinel's id; `None` before the first start.
    pub(crate) id: Option<String>,
    pub(crate) epoch: u64,
    pub(crate) watched: Vec<PrimaryConfig>,
}

/// Whether an argument can be the id of a sentinel.
pub(crate) fn is_id(arg: &[u8]) -> bool {
    !arg.is_empty() && arg.len() <= ID_DIGITS && arg.iter().all(u8::is_ascii_alphanumeric)
}

/// Checks the name of a primary. It must not contain characters that separate the fields of hello messages or of the
/// configuration file.
pub(crate) fn read_name(arg: &[u8]) -> Result<String, ErrorText> {
    let separates = |char: char| char.is_whitespace() || char.is_control() || ",\"'".contains(char);
    if str::from_utf8(arg).is_ok_and(|name| !name.is_empty() && !name.contains(separates)) {
        Ok(text(arg))
    } else {
        Err("A master's name has neither spaces nor commas nor quotes.")
    }
}

/// Whether a directive concerns the sentinel itself. All other directives have the name of a primary as their first
/// argument.
fn is_option(directive: &str) -> bool {
    let file_only = ["myid", "current-epoch", "deny-scripts-reconfig"];
    file_only.contains(&directive) || OPTIONS.contains(&directive)
}

/// An argument of a command or of the file as text.
pub(crate) fn text(arg: &[u8]) -> String {
    String::from_utf8_lossy(arg).into_owned()
}

/// An argument of a command or of the file as a number.
pub(crate) fn number<T: FromStr>(arg: &[u8]) -> Option<T> {
    str::from_utf8(arg).ok()?.parse().ok()
}
