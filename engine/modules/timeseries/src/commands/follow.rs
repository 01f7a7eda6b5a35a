//! TS.READ: reads a series from a timestamp on, and can wait for new samples.

use super::WRONG_TYPE;
use super::arguments::{error, unparsable};
use super::pages::check_reads;
use super::read::reply_selected;
use crate::chunk::Sample;
use crate::pages::ColdReads;
use crate::range::{Query, SampleFilter, TIME_MAX};
use crate::samples::Order;
use crate::series::Series;
use dovetail_base::Micros;
use dovetail_base::number::{Digits, parse_u64};
use dovetail_command::collections::notify_key_miss;
use dovetail_command::ctx::{NullReply, WakeOn};
use dovetail_command::options::{deadline_in, is};
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_dataset::value::module::boxed;
use dovetail_resp::{Args, OwnedArgs};

/// The options of TS.READ.
#[derive(Clone, Copy, Debug)]
struct Options {
    block: Option<Block>,
    max_count: usize,
}

/// The option BLOCK.
#[derive(Clone, Copy, Debug)]
struct Block {
    /// `None` waits forever.
    deadline: Option<Micros>,
    /// The number of samples that ends the wait before the deadline.
    min_count: usize,
}

impl Options {
    /// Parses the options `BLOCK milliseconds min_count` and `MAX_COUNT count`.
    fn parse(ctx: &Ctx<'_>, args: &Args<'_>) -> Result<Self, CmdError> {
        let positive = |arg: &[u8], name: &str| {
            let count = parse_u64(arg).and_then(|count| usize::try_from(count).ok());
            let count = count.filter(|count| *count > 0);
            count.ok_or_else(|| error(&format!("{name} must be a positive integer")))
        };

        let argv: Vec<&[u8]> = args.iter_from(3).collect();
        let mut rest = &argv[..];
        let mut options = Self {
            block: None,
            max_count: usize::MAX,
        };
        loop {
            rest = match rest {
                [] => return Ok(options),
                [arg, millis, min_count, rest @ ..] if is(arg, "BLOCK") => {
                    let millis = parse_u64(millis).ok_or_else(|| unparsable("BLOCK"))?;
                    options.block = Some(Block {
                        deadline: deadline_in(ctx, millis)?,
                        min_count: positive(min_count, "min_count")?,
                    });
                    rest
                }
                [arg, max_count, rest @ ..] if is(arg, "MAX_COUNT") => {
                    options.max_count = positive(max_count, "MAX_COUNT")?;
                    rest
                }
                _ => return Err(CmdError::Syntax),
            };
        }
    }
}

/// The time that the argument `arg` names in a series whose newest sample is `newest`.
pub(super) fn start_time(arg: &[u8], newest: Option<Sample>) -> Option<u64> {
    match arg {
        b"-" => Some(0),
        b"+" => Some(newest.map_or(0, |sample| sample.time)),
        b"$" => Some(newest.map_or(0, |sample| sample.time.saturating_add(1))),
        // A client goes on at the last timestamp plus 1, which may be beyond `TIME_MAX`.
        _ => parse_u64(arg),
    }
}

/// Replies: the samples from the timestamp on, the oldest first. A missing key has none.
pub(super) fn read(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let options = Options::parse(ctx, args)?;
    let key = ctx.key(args.get(1));
    let entry = ctx.keyspace.peek_db(ctx.db).read(&key);
    let series = entry.map(|entry| boxed::<Series>(entry).ok_or(WRONG_TYPE));
    let series = series.transpose()?;
    let newest = series.and_then(|series| series.samples.newest());
    let from = start_time(args.get(2), newest).ok_or_else(|| error("invalid timestamp"))?;

    // `cold` reads the chunks that are on disk and remembers a failure, which `check_reads` turns
    // into an error. A partial reply is then taken back.
    let cold = ColdReads::new(ctx.keyspace.tier());
    let count = |series: &Series| {
        let len = series.visible().reading(&cold).len_from(from);
        check_reads(&cold, &[(key.bytes, series)]).map(|()| len)
    };
    if let Some(block) = options.block
        && ctx.may_block()
        && series.map_or(Ok(0), count)? < block.min_count
    {
        return wait(ctx, args, from, options.max_count, block);
    }

    let Some(series) = series else {
        notify_key_miss(ctx, &key);
        ctx.reply.array(0);
        return Ok(());
    };

    let query = Query {
        from,
        to: TIME_MAX,
        order: Order::OldestFirst,
        filter: SampleFilter::default(),
        count: options.max_count,
        bucketing: None,
        aggregators: Vec::new(),
    };
    let start = ctx.reply.buf.mark();
    reply_selected(&mut ctx.reply, &query, series.visible().reading(&cold));
    check_reads(&cold, &[(key.bytes, series)]).inspect_err(|_| ctx.reply.buf.truncate(start))
}

/// Blocks the client. Its request runs again with the number `from`, because `+` and `$` would move with each sample.
fn wait(ctx: &mut Ctx<'_>, args: &Args<'_>, from: u64, max_count: usize, block: Block) -> Outcome {
    let numbers = [from, max_count as u64, block.min_count as u64].map(Digits::of_u64);
    let [from, most, least] = numbers.each_ref().map(Digits::as_bytes);
    let plain = [args.get(0), args.get(1), from, b"MAX_COUNT", most];
    // The client keeps its first deadline, so the timeout here does not matter.
    let argv = [&plain[..], &[b"BLOCK", b"0", least]].concat();
    ctx.server.retry_as(OwnedArgs::from_argv(&argv));
    let wake = WakeOn::Batch {
        plain_args: plain.len(),
    };
    ctx.block_on_keys(1..2, wake, NullReply::NullArray, block.deadline)
}
