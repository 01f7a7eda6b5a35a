//! Every command that writes, with all of its options. `engine/core` has a test that `writes.txt` is complete.

use anyhow::{Context, Result, ensure};

use crate::client::Client;
use crate::dataset::library;
use crate::value::Value;

const WRITES: &str = include_str!("writes.txt");

/// The database {other} of a line is this far from {db}. A server needs twice as many.
const OTHERS: usize = 500;

/// The number of databases that a server needs for [`make_all_writes`].
pub const DATABASES: &str = "1000";

/// The commands for the TTLs of hash fields begin with these words.
const FIELD_TTL_COMMANDS: [&str; 5] = ["HEXPIRE", "HPEXPIRE", "HPERSIST", "HSETEX", "HGETEX"];

/// Whether the writes give hash fields TTLs, which Redis 7.0 cannot follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldTtls {
    /// All lines run.
    With,
    /// The lines with such commands are left out.
    Without,
}

/// Runs all lines, each in a database of its own. Returns them in the order of these databases.
///
/// # Errors
/// When a command fails.
pub fn make_all_writes(client: &mut Client, field_ttls: FieldTtls) -> Result<Vec<&'static str>> {
    let lines = WRITES.lines();
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    let has_field_ttls = |line: &str| FIELD_TTL_COMMANDS.iter().any(|name| line.contains(name));
    let lines = lines.filter(|line| field_ttls == FieldTtls::With || !has_field_ttls(line));
    let (keys, requests): (Vec<_>, Vec<_>) = lines.partition(|line| line.starts_with("= "));
    ensure!(requests.len() <= OTHERS, "there are too few databases");
    for (db, request) in requests.iter().enumerate() {
        say(client, &format!("SELECT {db}"))?;
        for line in &keys {
            say(client, &line[2..])?;
        }
        for part in request.split(" ; ") {
            let line = filled_in(client, db, part)?;
            say(client, &line).with_context(|| part.to_owned())?;
        }
    }
    Ok(requests)
}

/// Which of the `requests` has used this database.
#[must_use]
pub fn request_of<'r>(requests: &[&'r str], db: u32) -> &'r str {
    let db = usize::try_from(db).unwrap_or(usize::MAX);
    requests.get(db % OTHERS).copied().unwrap_or("functions")
}

/// Sends an inline command, in which words may be quoted.
fn say(client: &mut Client, line: &str) -> Result<Value> {
    client.send_raw(format!("{line}\r\n").as_bytes())?;
    let reply = client.read()?;
    ensure!(!reply.is_error(), "{line:.100}: {reply}");
    Ok(reply)
}

/// Replaces what stands in braces.
fn filled_in(client: &mut Client, db: usize, request: &str) -> Result<String> {
    let mut line = request.replace("{db}", &db.to_string());
    line = line.replace("{other}", &(db + OTHERS).to_string());
    while let Some((before, rest)) = line.split_once('{') {
        let (what, after) = rest.split_once('}').context("a closing brace")?;
        let bytes = match what.split_once(':') {
            Some(("library", name)) => library(name).into_bytes(),
            dumped => {
                let key = dumped.map(|(_, key)| format!("DUMP {key}"));
                let reply = say(client, &key.unwrap_or("FUNCTION DUMP".to_owned()))?;
                reply.bytes().context("a payload")?.to_vec()
            }
        };
        let quoted: String = bytes.iter().map(|byte| format!("\\x{byte:02x}")).collect();
        line = format!("{before}\"{quoted}\"{after}");
    }
    Ok(line)
}
