//! How a handler reads all of a string that has pages, and can be larger than memory.
//!
//! | the handler | has the plan | calls |
//! | --- | --- | --- |
//! | reads the string once, from front to end | [`page_in_if_short`] | [`scan`] |
//! | replies with the string | `page_in_if_few` | [`reply_bytes`](crate::paged::reply_bytes) |
//! | can use only a short string | [`PAGES_OF_SHORT_STRING`] | [`is_too_long_to_join`] |
//! | needs contiguous bytes of any length | none | `text_of`; the dispatcher refuses a string that does not fit into memory |

use crate::cold::unreadable;
use crate::module::resume;
use crate::paged::{may_reply_later, pause};
use crate::spec::PagePlan;
use crate::{CmdError, Ctx};
use dovetail_dataset::keyspace::Entry;
use dovetail_dataset::keyspace::cold::{FrozenString, FrozenStrings, Loaded};
use dovetail_dataset::value::Value;
use dovetail_dataset::value::string::{PagedString, as_paged};
use dovetail_resp::Args;
use dovetail_seam::value_type::PageReader;
use std::any::Any;
use std::ops::{ControlFlow, Range};

/// A scan of at most this many bytes brings its pages into memory, so that a small bitmap stays hot while it is used.
const KEPT_BYTES_MAX: usize = 1 << 20;
/// The length of the longest string that [`PAGES_OF_SHORT_STRING`] pages in.
const SHORT_BYTES_MAX: usize = 8 << 20;
/// A scan gets at most this many bytes at a time.
const PART_BYTES: usize = 16 << 10;

/// The plan of a command that calls [`is_too_long_to_join`] before it reads a string.
pub const PAGES_OF_SHORT_STRING: PagePlan = |_, _, value, from| {
    if matches!(value, Value::PagedString(text) if text.len() <= SHORT_BYTES_MAX) {
        value.page_in(from);
    }
};

/// Whether `entry` holds a string for which [`PAGES_OF_SHORT_STRING`] has read no pages.
#[must_use]
#[inline]
pub fn is_too_long_to_join(entry: Entry<'_>) -> bool {
    as_paged(entry).is_some_and(|text| text.len() > SHORT_BYTES_MAX)
}

/// For the plan of a command that goes through the bytes in `range` in slices: pages them in if they are few.
pub fn page_in_if_short(text: &mut PagedString, range: Range<usize>, from: &mut dyn PageReader) {
    if range.len() <= KEPT_BYTES_MAX {
        text.page_in_range(range, from);
    }
}

/// Work that looks at each byte of a string once, in order.
pub trait Scan: Any {
    /// Whether [`Self::visit`] can do without the parts that have only zeros.
    fn skips_zeros(&self) -> bool;

    /// Looks at `bytes`, which begin at `offset` of the string.
    fn visit(&mut self, offset: usize, bytes: &[u8]) -> ControlFlow<()>;
}

/// The state of [`scan`] between its slices.
struct Progress<S> {
    text: FrozenStrings,
    /// The bytes that were not visited yet.
    left: Range<usize>,
    scan: S,
}

/// Scans the string at argument 1, as it is in the first slice. `begin` gets its length, and returns the range of bytes to visit
/// and the scan. Returns the finished scan, or `None` if the key holds no paged string.
///
/// # Errors
/// [`CmdError::Waits`] between the slices. Another error when a page cannot be read.
#[inline]
pub fn scan<S: Scan>(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    begin: impl FnOnce(usize) -> (Range<usize>, S),
) -> Result<Option<S>, CmdError> {
    if ctx.keyspace.tier().is_none() {
        return Ok(None);
    }
    scan_slice(ctx, args, begin)
}

/// The work of [`scan`] on a server with tiering.
#[inline(never)]
fn scan_slice<S: Scan>(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    begin: impl FnOnce(usize) -> (Range<usize>, S),
) -> Result<Option<S>, CmdError> {
    static ZEROS: [u8; PART_BYTES] = [0; PART_BYTES];

    let Some(mut progress) = resume(ctx).or_else(|| Progress::begin(ctx, args, begin)) else {
        return Ok(None);
    };
    let Progress { text, left, scan } = &mut progress;
    text.begin_slice(may_reply_later(ctx));

    while left.start < left.end {
        let end = match text.load(left.start) {
            Ok(Loaded::Until(end)) => end.min(left.end),
            Ok(Loaded::Paused(reason)) => return Err(pause(ctx, reason, progress).into()),
            Err(failure) => return Err(unreadable(args.get(1), &failure.error)),
        };

        let part = left.start..end.min(left.start + PART_BYTES);
        let bytes = match text.bytes_at(0, part.clone()) {
            [] if scan.skips_zeros() => {
                left.start = end;
                continue;
            }
            [] => &ZEROS[..part.len()],
            bytes => bytes,
        };
        if scan.visit(part.start, bytes).is_break() {
            break;
        }

        let visited = bytes.len();
        left.start += visited;
        text.spend(visited);
    }
    Ok(Some(progress.scan))
}

impl<S> Progress<S> {
    fn begin(
        ctx: &Ctx<'_>,
        args: &Args<'_>,
        begin: impl FnOnce(usize) -> (Range<usize>, S),
    ) -> Option<Self> {
        let tier = ctx
            .keyspace
            .tier()
            .filter(|tier| tier.has_split_strings())?;
        let key = ctx.key(args.get(1));
        let db = ctx.keyspace.peek_db(ctx.db);
        let text = as_paged(db.peek(&key)?)?;

        // `peek` has not counted the access.
        db.read(&key);

        let (left, scan) = begin(text.len());
        let frozen = FrozenString::of_pages(text, left.clone());
        Some(Self {
            text: FrozenStrings::new(tier, vec![frozen]),
            left,
            scan,
        })
    }
}
