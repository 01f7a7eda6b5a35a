//! Fan-out: gets one answer from each shard, so that the answers cover each slot once.

use super::super::resumable::{Continuation, SliceResult, Stop};
use super::caller::on_behalf;
use super::part::{self, Expected};
use dovetail_base::Micros;
use dovetail_command::module::shards::{self, NodeId, Shard};
use dovetail_command::{CmdError, Ctx, module};
use dovetail_resp::{OwnedArgs, Protocol, ReplyBuf, Value, ValueReader};
use std::io::IoSlice;
use std::mem::{replace, swap};

/// While slots change their owner, the shards are asked again every `RETRY`, for at most `PATIENCE`.
const PATIENCE: Micros = Micros::from_secs(10);
pub(super) const RETRY: Micros = Micros::from_millis(50);
/// How many bytes of this node's own answer are parsed in one time slice.
const PARSED_BYTES: usize = 32 << 10;

/// The error for an answer that has another form than expected.
pub(in super::super) const BAD_ANSWER: CmdError =
    CmdError::fixed("ERR a shard has sent an answer that this node does not understand");

/// What each shard has answered, in the order of their ids.
pub(in super::super) type Answers = Vec<(NodeId, Value)>;

/// The shards. Fails in a transaction or a script, which cannot wait for other nodes.
pub(in super::super) fn reachable(ctx: &mut Ctx<'_>) -> Result<Vec<Shard>, CmdError> {
    if !module::may_suspend(ctx) {
        return Err(CmdError::fixed(
            "ERR this command needs other nodes of the cluster, so it cannot run in a transaction or a script",
        ));
    }
    shards::list(ctx)
}

/// The answers to the last call of `ask`.
pub(super) fn received(ctx: &mut Ctx<'_>) -> Result<Answers, CmdError> {
    let answers = shards::take_answers(ctx).into_iter();
    let silent = |id, why| CmdError::text(format!("ERR the shard {id} has not answered: {why}"));
    let checked = answers.map(|(id, it)| match it {
        // The client would take this error for one about its own login.
        Ok(answer) if is_error(&answer, "NOAUTH") => {
            Err(silent(id, "it wants a login; set masterauth".to_owned()))
        }
        Ok(answer) => Ok((id, answer)),
        Err(why) => Err(silent(id, why)),
    });
    checked.collect()
}

/// Whether `answer` is an error that begins with `code`.
pub(super) fn is_error(answer: &Value, code: &str) -> bool {
    matches!(answer, Value::Error(line) if line.starts_with(code.as_bytes()))
}

/// `answers`, or the first error among them.
pub(super) fn without_errors(answers: Answers) -> Result<Answers, CmdError> {
    let checked = answers.into_iter().map(|it| match it {
        (_, Value::Error(line)) => Err(CmdError::Bytes(line.into())),
        answer => Ok(answer),
    });
    checked.collect()
}

/// Runs `write` with `buf` in the place of the client's reply.
pub(super) fn aside<T>(
    ctx: &mut Ctx<'_>,
    buf: &mut ReplyBuf,
    write: impl FnOnce(&mut Ctx<'_>) -> T,
) -> T {
    buf.limit(ctx.reply.buf.most().max(1));
    swap(ctx.reply.buf, buf);
    let protocol = replace(&mut ctx.reply.protocol, Protocol::Resp2);
    let result = write(ctx);
    ctx.reply.protocol = protocol;
    swap(ctx.reply.buf, buf);
    result
}

/// One request to the shards, which is repeated while they answer TRYAGAIN.
pub(super) struct Exchange {
    argv: Vec<Vec<u8>>,
    /// The checksum of the definition that the shards must have, if the request needs an index.
    definition: u64,
    /// The shards to ask; `None` for all.
    only: Option<Vec<NodeId>>,
    /// When the repetitions end, once they have begun.
    deadline: Option<Micros>,
    stage: Stage,
    answers: Answers,
    /// This node, if it is asked and has not answered yet.
    own: Option<Own>,
}

enum Stage {
    Ask,
    Receive,
    Own,
}

/// The coordinator's own part of the request, which it runs without the network.
struct Own {
    id: NodeId,
    expected: Expected,
    argv: OwnedArgs,
    continuation: Continuation,
    reply: ReplyBuf,
    /// The bytes of `reply` that `reader` has got.
    parsed: usize,
    reader: ValueReader,
}

impl Own {
    fn advance(&mut self, ctx: &mut Ctx<'_>) -> SliceResult<Value> {
        if self.reply.is_empty() {
            let args = self.argv.args();
            let continuation = &mut self.continuation;
            let slice = |ctx: &mut Ctx<'_>| part::slice(ctx, self.expected, &args, continuation);
            match aside(ctx, &mut self.reply, slice) {
                Ok(()) if self.reply.is_cut() => return Err(CmdError::RESULT_TOO_LARGE.into()),
                Err(Stop::Failed(error)) => return Ok(Value::Error(error.line().into_owned())),
                result => result?,
            }
        }
        let mut next = [IoSlice::new(&[])];
        self.reply.slices(self.parsed, &mut next);
        let bytes = &next[0][..next[0].len().min(PARSED_BYTES)];
        self.parsed += bytes.len();
        self.reader.push(bytes);
        match self.reader.pull() {
            Ok(Some(answer)) => Ok(answer),
            Ok(None) if !bytes.is_empty() => Err(Stop::Yield),
            _ => Err(BAD_ANSWER.into()),
        }
    }
}

impl Exchange {
    /// An exchange with `only` these shards, or with all. The `argv` are those of a [`part`].
    pub(super) const fn new(argv: Vec<Vec<u8>>, only: Option<Vec<NodeId>>) -> Self {
        Self {
            argv,
            definition: 0,
            only,
            deadline: None,
            stage: Stage::Ask,
            answers: Vec::new(),
            own: None,
        }
    }

    /// The name that the request is about.
    pub(super) fn subject(&self) -> &[u8] {
        &self.argv[1]
    }

    /// Sets the index that the request is about: its name, and the checksum of its definition.
    pub(super) fn set_subject(&mut self, name: &[u8], definition: u64) {
        self.definition = definition;
        self.argv[1] = name.to_vec();
    }

    /// Continues until all shards have answered. An answer may be an error. A further call after that asks again.
    pub(super) fn advance(&mut self, ctx: &mut Ctx<'_>) -> SliceResult<Answers> {
        match self.stage {
            Stage::Ask => {
                if self.send(ctx)? {
                    self.stage = Stage::Receive;
                    return Err(Stop::Waits);
                }
            }
            Stage::Receive => self.answers = received(ctx)?,
            Stage::Own => {}
        }
        self.stage = Stage::Own;
        if let Some(own) = &mut self.own {
            self.answers.push((own.id, own.advance(ctx)?));
        }
        let mut answers = std::mem::take(&mut self.answers);
        self.stage = Stage::Ask;
        self.own = None;
        let now = ctx.now.monotonic;
        if answers.iter().any(|it| is_error(&it.1, "TRYAGAIN"))
            && now < *self.deadline.get_or_insert(now.plus(PATIENCE))
        {
            shards::ask(ctx, Vec::new(), RETRY);
            return Err(Stop::Waits);
        }
        answers.sort_by_key(|it| it.0);
        Ok(answers)
    }

    /// Begins an attempt. Returns whether it has asked other nodes.
    fn send(&mut self, ctx: &mut Ctx<'_>) -> Result<bool, CmdError> {
        let mut asked = reachable(ctx)?;
        if let Some(only) = &self.only {
            asked.retain(|it| only.contains(&it.id));
            if asked.len() < only.len() {
                return Err(CmdError::fixed(part::OTHER_SLOTS));
            }
        }
        let head = if self.argv[0] == b"COPY" {
            // This node copies a definition in its own name. Its client needs only permission to query the index.
            vec![b"FT._SHARD".to_vec()]
        } else {
            on_behalf(ctx, "FT._SHARD")
        };
        let mut requests = Vec::new();
        for shard in asked {
            if shard.is_myself {
                let argv: Vec<_> = self.argv.iter().map(Vec::as_slice).collect();
                self.own = Some(Own {
                    id: shard.id,
                    expected: Expected {
                        slots: shard.slots,
                        definition: self.definition,
                    },
                    argv: OwnedArgs::from_argv(&argv),
                    continuation: None,
                    reply: ReplyBuf::new(),
                    parsed: 0,
                    reader: ValueReader::new(usize::MAX),
                });
            } else {
                let checksums =
                    [shard.slots, self.definition].map(|it| it.to_string().into_bytes());
                requests.push((shard.id, [&head[..], &checksums, &self.argv].concat()));
            }
        }
        let asks = !requests.is_empty();
        if asks {
            shards::ask(ctx, requests, Micros(0));
        }
        Ok(asks)
    }
}
