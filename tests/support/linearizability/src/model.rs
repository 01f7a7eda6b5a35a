//! What a single server would do with one group of keys: the specification that the checker gets.

use crate::operation::{Action, KEYS, Reply, Step};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Entry {
    value: String,
    has_ttl: bool,
}

pub(crate) type Keys = [Option<Entry>; KEYS];

/// An operation as the checker sees it.
#[derive(Clone, Debug)]
pub(crate) struct Call<'a> {
    pub(crate) steps: &'a [Step],
    /// `None` fits any reply.
    pub(crate) replies: Option<&'a [Reply]>,
    /// Only an explanation turns this off, to ask whether the replies fit an earlier state.
    pub(crate) has_effect: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct SingleServer<'a>(std::marker::PhantomData<&'a ()>);

impl<'a> porcupine_rs::Model for SingleServer<'a> {
    /// Each state that the keys may have. There are several, because no client sees the moment at which a key expires.
    type State = Vec<Keys>;
    type Op = Call<'a>;
    type Metadata = ();

    fn init() -> Self::State {
        vec![Keys::default()]
    }

    fn step(before: &Self::State, call: &Call<'a>) -> (bool, Self::State) {
        let mut states = before.clone();
        for key in 0..KEYS {
            for index in 0..states.len() {
                if states[index][key]
                    .as_ref()
                    .is_some_and(|entry| entry.has_ttl)
                {
                    let mut expired = states[index].clone();
                    expired[key] = None;
                    states.push(expired);
                }
            }
        }
        states.retain_mut(|keys| {
            let replies = run(keys, call.steps);
            call.replies.is_none_or(|seen| seen == replies)
        });
        states.sort_unstable();
        states.dedup();
        let fits = !states.is_empty();
        (
            fits,
            if call.has_effect {
                states
            } else {
                before.clone()
            },
        )
    }
}

/// Runs the steps of an operation, and returns their replies.
pub(crate) fn run(keys: &mut Keys, steps: &[Step]) -> Vec<Reply> {
    let replies = steps
        .iter()
        .map(|step| apply(&mut keys[step.key], &step.action));
    replies.collect()
}

fn apply(entry: &mut Option<Entry>, action: &Action) -> Reply {
    let old = entry.as_ref().map(|entry| entry.value.clone());
    let had_ttl = entry.as_ref().is_some_and(|entry| entry.has_ttl);
    let mut store = |value: &str, has_ttl| {
        let value = value.to_owned();
        *entry = Some(Entry { value, has_ttl });
        Reply::Text("OK".to_owned())
    };
    match action {
        Action::Get => old.map_or(Reply::Nil, Reply::Text),
        Action::Set(value) => store(value, false),
        Action::SetExpiring(value, _) => store(value, true),
        Action::Incr => match old.map_or(Ok(0), |old| old.parse::<i64>()) {
            Ok(number) => {
                store(&(number + 1).to_string(), had_ttl);
                Reply::Integer(number + 1)
            }
            Err(_) => Reply::Error("ERR not an integer".to_owned()),
        },
        Action::Append(tail) => {
            let value = old.unwrap_or_default() + tail;
            store(&value, had_ttl);
            Reply::Integer(i64::try_from(value.len()).unwrap_or(i64::MAX))
        }
        Action::CompareAndSet(expected, new) => {
            if old.as_ref() == Some(expected) {
                store(new, false);
            }
            old.map_or(Reply::Nil, Reply::Text)
        }
        Action::Acquire(owner) if old.is_none() => store(owner, false),
        Action::Acquire(_) => Reply::Nil,
        Action::Release(owner) if old.as_ref() != Some(owner) => Reply::Integer(0),
        Action::Release(_) | Action::Del => Reply::Integer(entry.take().is_some().into()),
    }
}
