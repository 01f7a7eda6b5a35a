//! Random choices.

use dovetail_base::Micros;
use dovetail_base::rng::Rng;

/// One of the items.
pub(super) fn any<T: Copy>(rng: &mut Rng, items: &[T]) -> T {
    let at = rng.below(items.len() as u64);
    items[usize::try_from(at).expect("a short list")]
}

pub(super) fn one_in(rng: &mut Rng, times: u64) -> bool {
    rng.below(times) == 0
}

/// A time below `most`. Half of them are much shorter, so that faults also fall between two messages.
pub(super) fn span(rng: &mut Rng, most: Micros) -> Micros {
    let halvings = rng.below(24).saturating_sub(11);
    Micros(rng.below((most.0 >> halvings) + 1))
}
