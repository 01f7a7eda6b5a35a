//! Decides whether commands of the AOF that have failed are lost writes, which stop the start.
//!
//! This version logs only writes that have succeeded, so one that fails in the replay shows that the AOF was edited or is
//! damaged. In other AOFs a failure can be harmless: Redis 6 logs scripts that have failed, and no other server notes that a
//! script has withheld a write (`redis.set_repl`).

use super::Loading;
use crate::persistence::read_text;
use crate::server_state::ServerState;
use dovetail_aof::AofItem;
use dovetail_aof::write::WITHHELD;
use dovetail_seam::persistence::shell_word;

/// The extension of the file with the number of lost writes that the operator has accepted.
const ACCEPTED_EXTENSION: &str = "lost";

/// What is known of the commands since the last checksum line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Batch {
    /// Nothing points to another server.
    #[default]
    Own,
    /// A checksum line is the last item.
    Empty,
    /// It begins with SELECT, as what Redis appends does. Only a checksum can show that it is this server's.
    MayBeForeign,
}

/// The commands of the AOF that have failed.
#[derive(Debug, Default)]
pub(super) struct Failures {
    count: u64,
    /// Those of the earlier batches that neither a script nor another server can explain.
    unexplained: u64,
    /// Those of the current batch that no script can explain.
    in_batch: u64,
    batch: Batch,
    follows_withheld: bool,
}

impl Failures {
    pub(super) const fn count(&self) -> u64 {
        self.count
    }

    /// Notes that the running command has failed.
    pub(super) fn add(&mut self) {
        self.count += 1;
        self.in_batch += u64::from(!self.follows_withheld);
    }

    #[inline]
    pub(super) fn add_item(&mut self, item: &AofItem<'_>) {
        match item {
            AofItem::Command { args, .. } if self.batch == Batch::Empty => {
                self.batch = if args.get(0).eq_ignore_ascii_case(b"select") {
                    Batch::MayBeForeign
                } else {
                    Batch::Own
                };
            }
            AofItem::Verified(covered) => {
                if *covered > 0 {
                    self.batch = Batch::Own;
                }
                self.end_batch(Batch::Empty);
            }
            AofItem::Annotation(text) => self.follows_withheld |= *text == WITHHELD.as_bytes(),
            AofItem::Command { .. } | AofItem::Timestamp(_) => {}
        }
    }

    pub(super) fn end_file(&mut self) {
        self.end_batch(Batch::Own);
    }

    fn end_batch(&mut self, next: Batch) {
        let failed = std::mem::take(&mut self.in_batch);
        if std::mem::replace(&mut self.batch, next) != Batch::MayBeForeign {
            self.unexplained += failed;
        }
    }

    /// The line for the log, if any of the `commands` has failed.
    pub(super) fn summary(&self, commands: u64) -> Option<String> {
        let cause = if self.follows_withheld {
            ". A script has kept earlier changes out of the file (redis.set_repl)"
        } else {
            ""
        };
        let count = self.count;
        (count > 0).then(|| {
            format!(
                "{count} of {commands} commands of the append only file ended with an error{cause}"
            )
        })
    }
}

/// Fails if the start has lost writes of the AOF, and the operator has not accepted that.
pub(super) fn expect_no_lost_writes(
    server: &mut ServerState,
    loading: &Loading,
) -> Result<(), String> {
    let lost = loading.failures.unexplained;
    let Some(first) = loading.parts.first() else {
        return Ok(());
    };
    // Whoever has repaired a checkpoint has given up its damaged values, and so the writes that need them.
    if lost == 0 || loading.has_losses || !server.persistence.store.has_found_own_aof() {
        return Ok(());
    }

    // The name ends with the next rewrite, and the number keeps a further loss from passing as accepted.
    let path = first.path.with_added_extension(ACCEPTED_EXTENSION);
    let accepted = read_text(&mut *server.persistence.disk().borrow_mut(), &path);
    if accepted.is_ok_and(|text| text.trim().parse() == Ok(lost)) {
        return Ok(());
    }

    Err(format!(
        "The append only file no longer fits {lost} of its writes, which had succeeded before. The lines above name the \
         first ones. If you have edited the file, correct the edit. Otherwise, restore a backup. To start without these \
         writes, run: echo {lost} > {}",
        shell_word(&path)
    ))
}
