//! Gets one answer from each shard, so that the answers cover each slot once.

use super::part::{OTHER_SLOTS, Part};
use super::{NodeId, ask, on_behalf, reachable, take_answers};
use crate::module::resumable::{Continuation, SliceResult, Stop};
use crate::{CmdError, Ctx};
use dovetail_base::{DbIndex, Micros};
use dovetail_resp::{OwnedArgs, Protocol, ReplyBuf, Value, ValueReader};
use std::io::IoSlice;
use std::mem::{replace, swap};

/// How long an exchange asks again while slots change their owner.
const PATIENCE: Micros = Micros::from_secs(10);
/// The time between two attempts.
pub const RETRY: Micros = Micros::from_millis(50);
/// How many bytes of this node's own answer are parsed in one time slice.
const PARSED_BYTES: usize = 32 << 10;

/// The error for an answer that has another form than expected.
pub const BAD_ANSWER: CmdError =
    CmdError::fixed("ERR a shard has sent an answer that this node does not understand");

/// The answer of each shard, in the order of their ids.
pub type Answers = Vec<(NodeId, Value)>;

/// The shards to ask, each with the arguments of its request.
type Requests = Vec<(NodeId, Vec<Vec<u8>>)>;

/// The answers to the last call of `ask`.
fn received(ctx: &mut Ctx<'_>) -> Result<Answers, CmdError> {
    let answers = take_answers(ctx).into_iter();
    let silent = |id, why| CmdError::text(format!("ERR the shard {id} has not answered: {why}"));
    let checked = answers.map(|(id, result)| match result {
        // The client would take this error for one about its own login.
        Ok(answer) if is_error(&answer, "NOAUTH") => {
            Err(silent(id, "it wants a login; set masterauth".to_owned()))
        }
        Ok(answer) if is_error(&answer, "ERR unknown command") => Err(silent(
            id,
            "it runs another server, or lacks the module".to_owned(),
        )),
        Ok(answer) => Ok((id, answer)),
        Err(why) => Err(silent(id, why)),
    });
    checked.collect()
}

/// Whether `answer` is an error that begins with `code`.
#[must_use]
pub fn is_error(answer: &Value, code: &str) -> bool {
    matches!(answer, Value::Error(line) if line.starts_with(code.as_bytes()))
}

/// Passes `answers` on.
///
/// # Errors
/// The first error among them.
pub fn without_errors(answers: Answers) -> Result<Answers, CmdError> {
    let checked = answers.into_iter().map(|answer| match answer {
        (_, Value::Error(line)) => Err(CmdError::Bytes(line.into())),
        answer => Ok(answer),
    });
    checked.collect()
}

/// Runs `write` with `buf` in the place of the client's reply, and in RESP2.
pub fn aside<T>(ctx: &mut Ctx<'_>, buf: &mut ReplyBuf, write: impl FnOnce(&mut Ctx<'_>) -> T) -> T {
    buf.limit(ctx.reply.buf.most().max(1));
    swap(ctx.reply.buf, buf);
    let protocol = replace(&mut ctx.reply.protocol, Protocol::Resp2);
    let result = write(ctx);
    ctx.reply.protocol = protocol;
    swap(ctx.reply.buf, buf);
    result
}

/// One request to the shards, which is repeated while they answer TRYAGAIN.
#[derive(Debug)]
pub struct Exchange {
    part: Part,
    /// The arguments of the part. They may be changed before [`Self::advance`] asks again.
    pub argv: Vec<Vec<u8>>,
    /// The database for which the shards get the ACL rules of the client. `None` if this node asks in its own name.
    client_db: Option<DbIndex>,
    /// The shards to ask; `None` for all.
    only: Option<Vec<NodeId>>,
    /// When the repetitions end, once they have begun.
    deadline: Option<Micros>,
    stage: Stage,
    answers: Answers,
    /// This node, if it is asked and has not answered yet.
    own: Option<Own>,
}

/// The next step of an attempt: send the requests, take the answers of the other shards, or run
/// this node's own part.
#[derive(Debug)]
enum Stage {
    Ask,
    Receive,
    Own,
}

/// The coordinator's own part of the request, which it runs without the network.
#[derive(Debug)]
struct Own {
    id: NodeId,
    slots: u64,
    argv: OwnedArgs,
    continuation: Continuation,
    reply: ReplyBuf,
    /// The bytes of `reply` that `reader` has got.
    parsed: usize,
    reader: ValueReader,
}

impl Own {
    /// Runs the part in slices, then parses its reply in slices, and returns it as a shard's
    /// answer.
    fn advance(&mut self, ctx: &mut Ctx<'_>, part: Part) -> SliceResult<Value> {
        if self.reply.is_empty() {
            let args = self.argv.args();
            let continuation = &mut self.continuation;
            let slice = |ctx: &mut Ctx<'_>| part.run_slice(ctx, self.slots, &args, continuation);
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
    /// An exchange with all shards, for a client that uses the database `db`. The `argv` are those of the `part`.
    #[must_use]
    pub const fn new(part: Part, db: DbIndex, argv: Vec<Vec<u8>>) -> Self {
        Self {
            part,
            argv,
            client_db: Some(db),
            only: None,
            deadline: None,
            stage: Stage::Ask,
            answers: Vec::new(),
            own: None,
        }
    }

    /// Asks only these shards, or all after `None`.
    #[must_use]
    pub fn only(self, only: Option<Vec<NodeId>>) -> Self {
        Self { only, ..self }
    }

    /// Asks with the ACL rules of this node, instead of those of its client.
    #[must_use]
    pub const fn in_own_name(mut self) -> Self {
        self.client_db = None;
        self
    }

    /// Continues until all shards have answered. An answer may be an error. A further call after that asks again.
    ///
    /// # Errors
    /// When it pauses, or when a shard cannot be asked or does not answer.
    pub fn advance(&mut self, ctx: &mut Ctx<'_>) -> SliceResult<Answers> {
        // The stages are: ask the other shards (without a delay), receive their answers, and
        // compute this node's own part. Each wait returns `Err`, and the next call resumes at
        // `self.stage`.
        match self.stage {
            Stage::Ask => {
                let requests = self.begin_attempt(ctx)?;
                if !requests.is_empty() {
                    self.stage = Stage::Receive;
                    return Err(ask(ctx, requests, Micros(0)).into());
                }
            }
            Stage::Receive => self.answers = received(ctx)?,
            Stage::Own => {}
        }

        self.stage = Stage::Own;
        if let Some(own) = &mut self.own {
            self.answers.push((own.id, own.advance(ctx, self.part)?));
        }

        let mut answers = std::mem::take(&mut self.answers);
        self.stage = Stage::Ask;
        self.own = None;

        let now = ctx.now.monotonic;
        // While slots change their owner, ask again after a short delay.
        let must_retry = answers
            .iter()
            .any(|(_, answer)| is_error(answer, "TRYAGAIN"));
        if must_retry && now < *self.deadline.get_or_insert(now.plus(PATIENCE)) {
            return Err(ask(ctx, Vec::new(), RETRY).into());
        }
        answers.sort_by_key(|(id, _)| *id);
        Ok(answers)
    }

    /// Prepares this node's own part, and returns the requests for the other shards.
    fn begin_attempt(&mut self, ctx: &mut Ctx<'_>) -> Result<Requests, CmdError> {
        let mut asked = reachable(ctx)?;
        if let Some(only) = &self.only {
            asked.retain(|shard| only.contains(&shard.id));
            if asked.len() < only.len() {
                return Err(OTHER_SLOTS);
            }
        }

        let head = match self.client_db {
            Some(db) => on_behalf(ctx, self.part.command, db),
            None => vec![self.part.command.into()],
        };

        let mut requests = Vec::new();
        for shard in asked {
            if shard.is_myself {
                let argv: Vec<_> = self.argv.iter().map(Vec::as_slice).collect();
                self.own = Some(Own {
                    id: shard.id,
                    slots: shard.slots,
                    argv: OwnedArgs::from_argv(&argv),
                    continuation: None,
                    reply: ReplyBuf::new(),
                    parsed: 0,
                    reader: ValueReader::new(usize::MAX),
                });
            } else {
                let slots = [shard.slots.to_string().into_bytes()];
                requests.push((shard.id, [&head[..], &slots, &self.argv].concat()));
            }
        }
        Ok(requests)
    }
}
