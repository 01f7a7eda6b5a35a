//! Queries by label in a cluster: the client's node asks all shards by `TS._SHARD`, and merges their answers.
//!
//! Shape: an answer is a flat array of records, whose fields are bulk strings. The first field names the record.
//!
//! | query | fields of a record |
//! | --- | --- |
//! | keys, labels | the text |
//! | samples | the key; its entry of the reply, in the client's protocol |
//! | samples with GROUPBY | the key; the value of the label; the rows, each a time and a value of 8 bytes, little-endian |
//!
//! Invariant: the reply is that of one server with all series. So only the coordinator reduces groups, in the order of the keys.

use super::super::arguments::Argv;
use super::entries::begin_pairs;
use super::grouping::Member;
use super::range::MultiRange;
use super::{LabelQuery, Wanted, reply_strings};
use crate::chunk::Sample;
use dovetail_base::DbIndex;
use dovetail_base::number::parse_u64;
use dovetail_command::module::resumable::{Continuation, SliceResult};
use dovetail_command::module::shards::{Answers, BAD_ANSWER, Exchange, Part, without_errors};
use dovetail_command::{CmdError, Ctx, Outcome, module};
use dovetail_resp::{Args, Protocol, Reply, Value};
use std::mem::replace;

const PART: Part = Part {
    command: "TS._SHARD",
    slice: run_part,
};

/// The client or the coordinator that gets the result of this node. A coordinator needs records that it can merge.
#[derive(Clone, Copy, Debug)]
pub(super) enum Recipient {
    Client,
    /// The coordinator, whose client uses this protocol.
    Coordinator(Protocol),
}

impl Recipient {
    /// Begins a result that has an entry for each of `len` series.
    pub(super) fn begin_entries(self, reply: &mut Reply<'_>, len: usize) {
        match self {
            Self::Client => begin_pairs(reply, len),
            Self::Coordinator(_) => reply.array(2 * len),
        }
    }

    /// Adds the entry of the series `key`. `write` writes it as the client gets it.
    pub(super) fn write_entry(
        self,
        reply: &mut Reply<'_>,
        key: &[u8],
        write: &dyn Fn(&mut Reply<'_>),
    ) {
        let Self::Coordinator(protocol) = self else {
            return write(reply);
        };
        reply.bulk(key);
        let start = reply.position();
        let own = replace(&mut reply.protocol, protocol);
        write(reply);
        reply.protocol = own;
        reply.bulk_since(start);
    }
}

/// Writes the answer of a shard to a query with GROUPBY.
pub(super) fn send_members(reply: &mut Reply<'_>, members: &[Member<'_>]) {
    reply.array(3 * members.len());
    for member in members {
        let encode = |row: &Sample| [row.time.to_le_bytes(), row.value.to_le_bytes()];
        let rows: Vec<_> = member.rows.iter().flat_map(encode).collect();
        reply.bulk(member.key);
        reply.bulk(member.value);
        reply.bulk(rows.as_flattened());
    }
}

fn read_member(record: &[Vec<u8>; 3]) -> Result<Member<'_>, CmdError> {
    let [key, value, rows] = record;
    let (words, odd_bytes) = rows.as_chunks();
    let (rows, odd_word) = words.as_chunks();
    if !odd_bytes.is_empty() || !odd_word.is_empty() {
        return Err(BAD_ANSWER);
    }
    let decode = |[time, value]: &[[u8; 8]; 2]| Sample {
        time: u64::from_le_bytes(*time),
        value: f64::from_le_bytes(*value),
    };
    let rows = rows.iter().map(decode).collect();
    Ok(Member { key, value, rows })
}

/// The handler of `TS._SHARD`.
pub(in super::super) fn serve_coordinator(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    PART.serve(ctx, args)
}

/// Runs `database protocol command [argument ...]` on the series of this shard.
fn run_part(ctx: &mut Ctx<'_>, args: &Args<'_>, _: &mut Continuation) -> SliceResult {
    let request = args.nested(2).ok_or(CmdError::Syntax)?;
    let db = parse_u64(args.get(0)).filter(|index| *index < ctx.keyspace.count() as u64);
    let db = db.and_then(|index| u32::try_from(index).ok()).map(DbIndex);
    let db = db.ok_or(CmdError::fixed("ERR a shard lacks the selected database"))?;
    let protocol = match args.get(1) {
        b"2" => Protocol::Resp2,
        b"3" => Protocol::Resp3,
        _ => return Err(CmdError::Syntax.into()),
    };

    // TS.QUERYLABELS leaves out what its user may not read. For the user of a node, that would make the result incomplete.
    let limits = || ctx.user()?.delegated_rules(ctx.command, db);
    if ctx.command_name() == "ts._shard" && limits().is_some() {
        let text = "NOPERM the nodes of a cluster need permission for all keys; see masteruser";
        return Err(CmdError::fixed(text).into());
    }

    let command = ctx.commands.find_full(request.get(0));
    let spec = command.map(|command| ctx.commands.row(command).spec);
    let spec = spec
        .filter(|spec| spec.accepts(&request))
        .ok_or(CmdError::Syntax)?;
    let argv: Vec<&[u8]> = request.iter_from(1).collect();
    let query = LabelQuery::parse(ctx, spec.name, &argv)?;

    let budget = ctx.budget(&request);
    Ok(query.run(ctx, db, Recipient::Coordinator(protocol), &budget)?)
}

/// Runs or continues `query` on all shards. The `argv` are its arguments after the name of the command.
pub(super) fn coordinate(ctx: &mut Ctx<'_>, query: &LabelQuery<'_>, argv: Argv<'_>) -> Outcome {
    let mut exchange = module::resume(ctx).unwrap_or_else(|| {
        let db = ctx.db.0.to_string();
        let protocol = if ctx.reply.is_resp3() { "3" } else { "2" };
        let head = [db.as_str(), protocol, ctx.command_name()].map(str::as_bytes);
        let argv = head.iter().chain(argv).map(|arg| arg.to_vec());
        Exchange::new(PART, ctx.db, argv.collect())
    });
    match exchange.advance(ctx) {
        Ok(answers) => merge(ctx, &query.wanted, without_errors(answers)?),
        Err(stop) => stop.outcome(ctx, exchange),
    }
}

/// Merges the `answers` of all shards into the reply for the client.
fn merge(ctx: &mut Ctx<'_>, wanted: &Wanted<'_>, answers: Answers) -> Outcome {
    match wanted {
        Wanted::Keys | Wanted::Labels(_) => {
            let texts = records(answers)?;
            reply_strings(&mut ctx.reply, texts.iter().map(|[text]| text.as_slice()));
        }
        Wanted::Samples(MultiRange {
            grouping: Some(grouping),
            selection,
            ..
        }) => {
            let records = records(answers)?;
            let members: Result<_, _> = records.iter().map(read_member).collect();
            grouping.reply(&mut ctx.reply, members?, *selection);
            for [key, ..] in &records {
                ctx.server.forbid_caching(ctx.conn, key);
            }
        }
        Wanted::Newest { .. } | Wanted::Samples(_) => {
            let entries = records(answers)?;
            begin_pairs(&mut ctx.reply, entries.len());
            for [key, entry] in &entries {
                ctx.reply.raw(entry);
                ctx.server.forbid_caching(ctx.conn, key);
            }
        }
    }
    Ok(())
}

/// The records of all answers, in the order of their names. Each name counts once: shards share labels, and a key that
/// MIGRATE moves can be on two of them.
fn records<const FIELDS: usize>(answers: Answers) -> Result<Vec<[Vec<u8>; FIELDS]>, CmdError> {
    let mut records = Vec::new();
    for (_, answer) in answers {
        let Value::Array(fields) = answer else {
            return Err(BAD_ANSWER);
        };
        let mut fields = fields.into_iter();
        while fields.len() > 0 {
            let mut record = [const { Vec::new() }; FIELDS];
            for field in &mut record {
                let Some(Value::Bulk(bytes)) = fields.next() else {
                    return Err(BAD_ANSWER);
                };
                *field = bytes;
            }
            records.push(record);
        }
    }

    records.sort_by(|one, other| one[0].cmp(&other[0]));
    records.dedup_by(|one, other| one[0] == other[0]);
    Ok(records)
}
