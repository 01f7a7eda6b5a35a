//! The intended differences in the effects of requests. `docs/reference/compatibility.md` has a row for each.

use super::{Aspect, Outcome};

/// Whether Dovetail differs from the oracle on purpose in this aspect.
pub(super) fn is_intended(aspect: Aspect, outcome: &Outcome<'_>) -> bool {
    // A range without an end is a form of Valkey, which Redis refuses.
    if outcome.is("BITCOUNT") && outcome.request.len() == 3 {
        return true;
    }

    let (ours, theirs) = (outcome.ours, outcome.theirs);
    // Redis stores fields that have already expired, and removes them again.
    let is_never_stored = outcome.is("HSETEX") && theirs.expired[1] > 0 && ours.changes == 0;
    match aspect {
        Aspect::Reply => is_intended_reply(outcome),
        Aspect::Data | Aspect::Calls | Aspect::Expired => false,
        Aspect::Events => {
            // No `keymiss` for the keys that patterns name.
            let without_misses = theirs
                .events
                .iter()
                .filter(|event| !event.contains(":keymiss k"));
            let has_patterns = outcome.is("SORT SORT_RO") && without_misses.eq(&ours.events);
            // Redis looks up each stream twice.
            let mut once = theirs.events.clone();
            once.dedup();
            has_patterns || (outcome.is("XREAD") && once == ours.events)
        }
        Aspect::Watch | Aspect::Changes if is_never_stored => true,
        // These change the stored string, and Redis does not tell.
        Aspect::Watch => outcome.is("BITFIELD PFDEBUG") && ours.aborts,
        Aspect::Lookups => {
            // A key counts once, where Redis looks it up twice. For SPOP, it counts only if all members go.
            let is_counted = |lookups: [i64; 2]| lookups.map(|count| count > 0);
            let is_twice =
                outcome.is("XREAD XREADGROUP") || (outcome.is("SET") && outcome.has("GET"));
            outcome.is("SPOP")
                || (is_twice && is_counted(ours.lookups) == is_counted(theirs.lookups))
        }
        Aspect::Changes => {
            let is_changed = ours.changes > 0 && theirs.changes > 0;
            outcome.is("BITFIELD SWAPDB XCFGSET XREADGROUP")
                || (is_changed && outcome.is(NOT_BY_ELEMENTS))
        }
    }
}

/// The commands whose number of changes is not that of the elements which Redis counts.
const NOT_BY_ELEMENTS: &str = "ARINSERT ARMSET ARRING ARSET GEORADIUS GEORADIUSBYMEMBER GEOSEARCHSTORE PFADD \
    HEXPIRE HEXPIREAT HPEXPIRE HPEXPIREAT HPERSIST HGETDEL HGETEX HSETEX XACK XACKDEL XCLAIM XDELEX";

fn is_intended_reply(outcome: &Outcome<'_>) -> bool {
    let ours = outcome.ours.reply.text();
    // Redis 8.8 looks at the key first.
    let is_unknown_condition = outcome.is("DELEX") && ours.starts_with("ERR Invalid condition.");
    // Redis 8.8 accepts NX or XX after a comparison, but not before it.
    let has_comparison = ["IFEQ", "IFNE", "IFDEQ", "IFDNE"]
        .iter()
        .any(|word| outcome.has(word));
    let has_two_conditions =
        outcome.is("SET") && has_comparison && (outcome.has("NX") || outcome.has("XX"));

    is_unknown_condition || (has_two_conditions && ours == "ERR syntax error")
}
