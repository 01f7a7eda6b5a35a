//! A dataset in the shape in which a consumer of change data capture keeps it, so that the two can be compared.

use crate::Info;
use crate::Value;
use anyhow::{Context as _, Result, bail, ensure};
use std::collections::BTreeMap;

/// The type of JSON documents. The values of other module types are not compared, because equal ones can have different dumps.
const JSON: &str = "ReJSON-RL";

/// A key, with its value as a map from ids to elements.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirroredKey {
    /// The reply of TYPE.
    pub type_name: String,
    /// The expire time in unix milliseconds.
    pub expires_at: Option<i64>,
    /// The value and the expire time of each element. The fields of a stream entry are joined by zero bytes.
    pub elements: BTreeMap<Vec<u8>, (Vec<u8>, Option<i64>)>,
}

/// All keys, by their database and name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mirror(pub BTreeMap<(u32, Vec<u8>), MirroredKey>);

/// Sends a command to a server, in a database.
pub type Ask<'a> = &'a mut dyn FnMut(u32, &[&[u8]]) -> Result<Value>;

impl Mirror {
    /// Adds the keys of a server.
    ///
    /// # Errors
    /// When a command fails, or another server has had one of the keys.
    pub fn read_server(&mut self, ask: Ask<'_>) -> Result<()> {
        let info = Info::new(ask(0, &[b"INFO", b"keyspace"])?.text());
        for (db, _) in info.with_prefix("db") {
            let db = db.parse()?;
            for name in strings(&ask(db, &[b"KEYS", b"*"])?) {
                let key = read_key(&mut |command, args| {
                    let reply = ask(db, &[&[command.as_bytes(), &name], args].concat())?;
                    ensure!(!reply.is_error(), "{command}: {reply:?}");
                    Ok(reply)
                })?;
                ensure!(
                    self.0.insert((db, name), key).is_none(),
                    "two servers have the same key"
                );
            }
        }
        Ok(())
    }

    /// Compares this copy of a consumer with the `dataset`.
    ///
    /// # Errors
    /// With the first difference.
    pub fn ensure_equals(&self, dataset: &Self) -> Result<()> {
        for id @ (db, name) in self.0.keys().chain(dataset.0.keys()) {
            let copy = self.0.get(id).map(MirroredKey::normalized);
            let original = dataset.0.get(id);
            if copy.as_ref() != original {
                let (copy, original) = (describe(copy.as_ref()), describe(original));
                bail!(
                    "key {} of database {db} differs:\n consumer: {copy:.2000}\n server:   {original:.2000}",
                    name.escape_ascii()
                );
            }
        }
        Ok(())
    }
}

impl MirroredKey {
    /// Numbers the elements of a list from 0, and joins the chunks of a string.
    fn normalized(&self) -> Self {
        let by_position = || {
            let mut elements: Vec<_> = self.elements.iter().collect();
            elements.sort_by_key(|(id, _)| String::from_utf8_lossy(id).parse::<i64>().ok());
            elements.into_iter().map(|(_, (value, _))| value.clone())
        };
        let elements = match self.type_name.as_str() {
            "hash" | "set" | "zset" | "stream" | "array" => self.elements.clone(),
            "list" => numbered(by_position()),
            "string" | JSON => numbered([by_position().flatten().collect()]),
            _ => BTreeMap::new(),
        };
        Self {
            type_name: self.type_name.clone(),
            expires_at: self.expires_at,
            elements,
        }
    }
}

fn describe(key: Option<&MirroredKey>) -> String {
    let Some(key) = key else {
        return "missing".to_owned();
    };
    let elements = key.elements.iter();
    let elements = elements.map(|(id, (value, time))| {
        format!("{}={} {time:?}", id.escape_ascii(), value.escape_ascii())
    });
    format!(
        "{} {:?} {:?}",
        key.type_name,
        key.expires_at,
        elements.collect::<Vec<_>>()
    )
}

type Elements = BTreeMap<Vec<u8>, (Vec<u8>, Option<i64>)>;
/// Sends a command with the key as its first argument.
type AskKey<'a> = &'a mut dyn FnMut(&str, &[&[u8]]) -> Result<Value>;

fn numbered(values: impl IntoIterator<Item = Vec<u8>>) -> Elements {
    let values = values.into_iter().enumerate();
    values
        .map(|(index, value)| (index.to_string().into_bytes(), (value, None)))
        .collect()
}

/// All strings and numbers in a reply.
fn strings(reply: &Value) -> Vec<Vec<u8>> {
    match (reply.items(), reply.integer()) {
        (Some(items), _) => items.iter().flat_map(strings).collect(),
        (None, Some(number)) => vec![number.to_string().into_bytes()],
        (None, None) => reply.bytes().map(<[u8]>::to_vec).into_iter().collect(),
    }
}

fn pairs(reply: &Value) -> Elements {
    let strings = strings(reply);
    strings
        .chunks(2)
        .map(|pair| (pair[0].clone(), (pair[1].clone(), None)))
        .collect()
}

fn read_key(ask: AskKey<'_>) -> Result<MirroredKey> {
    let time = |reply: &Value| reply.integer().filter(|time| *time >= 0);
    let type_name = ask("TYPE", &[])?.text();
    let mut elements = match type_name.as_str() {
        "string" => numbered(strings(&ask("GET", &[])?)),
        JSON => numbered(strings(&ask("JSON.GET", &[])?)),
        "list" => numbered(strings(&ask("LRANGE", &[b"0", b"-1"])?)),
        "hash" => pairs(&ask("HGETALL", &[])?),
        "zset" => pairs(&ask("ZRANGE", &[b"0", b"-1", b"WITHSCORES"])?),
        "array" => pairs(&ask("ARSCAN", &[b"0", b"18446744073709551614"])?),
        "set" => {
            let members = strings(&ask("SMEMBERS", &[])?).into_iter();
            members.map(|member| (member, (Vec::new(), None))).collect()
        }
        "stream" => {
            let entries = ask("XRANGE", &[b"-", b"+"])?;
            let entries = entries.elements().iter().map(strings);
            entries
                .map(|entry| (entry[0].clone(), (entry[1..].join(&0), None)))
                .collect()
        }
        _ => BTreeMap::new(),
    };

    if let Some((command, keyword)) = match type_name.as_str() {
        "hash" => Some(("HPEXPIRETIME", "FIELDS")),
        "set" => Some(("SPEXPIRETIME", "MEMBERS")),
        _ => None,
    } {
        let count = elements.len().to_string();
        let mut args = vec![keyword.as_bytes(), count.as_bytes()];
        args.extend(elements.keys().map(Vec::as_slice));
        let times = ask(command, &args)?.items().context("no expire times")?;
        for ((_, expires_at), reply) in elements.values_mut().zip(&times) {
            *expires_at = time(reply);
        }
    }

    Ok(MirroredKey {
        type_name,
        expires_at: time(&ask("PEXPIRETIME", &[])?),
        elements,
    })
}
