//! AROP: one result for the elements in a range of an array. Numbers have 80 bits, as in Redis on x86-64.

use super::{IN_RANGE, bounds, budget, read, row};
use dovetail_base::long_double::LongDouble;
use dovetail_command::budget::{Budget, OverBudget};
use dovetail_command::options::choice;
use dovetail_command::rows::READ;
use dovetail_command::{Ctx, Flags, Keys, Outcome, Spec, refuse};
use dovetail_dataset::value::array::{Text, as_double};
use dovetail_resp::Args;
use std::cmp::Ordering;
use std::ops::{BitAnd, BitOr, BitXor};

pub(crate) const SPECS: &[Spec] = &[row("arop", -5, Flags::READONLY, arop)
    .cost(IN_RANGE)
    .keys(&[Keys::first(READ)])
    .doc(
        "key start end <SUM | MIN | MAX | AND | OR | XOR | MATCH value | USED>",
        "Computes one result from the elements in a range of an array.",
    )];

/// The steps for parsing a number with very many digits or a large exponent, which needs long arithmetic.
const LONG_NUMBER_STEPS: u64 = 20_000;

#[derive(Clone, Copy)]
enum Operation {
    Sum,
    /// The number that has this order to all others.
    Extreme(Ordering),
    Bits(fn(i64, i64) -> i64),
    Match,
    Used,
}

const OPERATIONS: &[(&str, Operation)] = &[
    ("sum", Operation::Sum),
    ("min", Operation::Extreme(Ordering::Less)),
    ("max", Operation::Extreme(Ordering::Greater)),
    ("and", Operation::Bits(i64::bitand)),
    ("or", Operation::Bits(i64::bitor)),
    ("xor", Operation::Bits(i64::bitxor)),
    ("match", Operation::Match),
    ("used", Operation::Used),
];

/// `AROP key start end operation [value]`.
/// Replies: a string for SUM, MIN and MAX, else an integer; null if there is no number to compute with.
fn arop(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let (from, to) = bounds(args)?;
    let operation = choice(args.get(4), OPERATIONS).ok_or("ERR unknown operation")?;
    match (operation, args.len()) {
        (Operation::Match, 6) => {}
        (Operation::Match, _) => return refuse("ERR MATCH requires a value argument"),
        (_, 5) => {}
        _ => return Err(ctx.arity_error()),
    }

    let budget = budget(ctx, args);
    read(ctx, args, |array, reply| {
        let elements = array.into_iter().flat_map(|array| array.between(from, to));
        let texts = elements.map(|(_, text)| text);
        match operation {
            Operation::Used => {
                let (low, high) = (from.min(to), from.max(to));
                reply.count(array.map_or(0, |array| array.count_in(low, high)));
            }
            Operation::Match => {
                reply.count(texts.filter(|text| text.as_bytes() == args.get(5)).count())
            }
            Operation::Bits(combine) => {
                match reduce(texts, &budget, LongDouble::truncated, combine)? {
                    Some(bits) => reply.integer(bits),
                    None => reply.null(),
                }
            }
            Operation::Extreme(order) => {
                let better = |best, number: LongDouble| {
                    if number.compare(best) == order {
                        number
                    } else {
                        best
                    }
                };
                let best = reduce(texts, &budget, Some, better)?;
                reply.bulk_or_null(best.map(LongDouble::general));
            }
            Operation::Sum => {
                // `None` stands for NaN.
                let add = |sum: Option<LongDouble>, number: Option<LongDouble>| sum?.sum(number?);
                let sum = reduce(texts, &budget, |number| Some(Some(number)), add)?;
                reply
                    .bulk_or_null(sum.map(|sum| sum.map_or("nan".to_owned(), LongDouble::general)));
            }
        }
        Ok(())
    })
}

/// Combines the `texts` that are numbers, and that `convert` accepts. `None` if there are none.
fn reduce<'a, T>(
    texts: impl Iterator<Item = Text<'a>>,
    budget: &Budget,
    convert: impl Fn(LongDouble) -> Option<T>,
    combine: impl Fn(T, T) -> T,
) -> Result<Option<T>, OverBudget> {
    let mut result = None;
    for text in texts {
        if may_be_long_number(text.as_bytes()) {
            budget.spend(LONG_NUMBER_STEPS)?;
        }

        // Redis computes with the double if it keeps one, and its replies show that.
        let number = match as_double(text.as_bytes()) {
            Some(double) => LongDouble::of_double(double),
            None => LongDouble::parse(text.as_bytes()),
        };
        if let Some(number) = number.and_then(&convert) {
            result = Some(match result {
                Some(result) => combine(result, number),
                None => number,
            });
        }
    }
    Ok(result)
}

/// Whether `text` looks like a decimal number with more than 300 digits, or with more than three in its exponent.
fn may_be_long_number(text: &[u8]) -> bool {
    let is_marker = |byte: &u8| matches!(byte, b'e' | b'E');
    let exponent = text
        .rsplit(is_marker)
        .next()
        .filter(|exponent| exponent.len() < text.len());
    let digits = exponent.map_or(0, |exponent| {
        exponent.iter().filter(|byte| byte.is_ascii_digit()).count()
    });
    (text.len() > 300 || digits > 3) && text.iter().all(|byte| b"0123456789.+-eE".contains(byte))
}
