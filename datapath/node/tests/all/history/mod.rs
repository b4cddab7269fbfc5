//! Histories of operations on names, and the check whether they are linearizable: whether the operations
//! could have happened one after the other.
//!
//! Each name is a register. It is empty or has an object with a value, a note (custom metadata that is set
//! later) and a version. Names come in pairs, because a rename changes two. Every write has a unique value,
//! so a read shows which write it saw.

#[cfg(test)]
mod tests;
pub(crate) mod workload;

use weir_lincheck::Model;

/// An operation on a pair. Its times are in nanoseconds since the history began.
pub(crate) type Operation = weir_lincheck::Operation<What>;

/// A pair of names. Both are empty at first.
pub(crate) struct Pair;

impl Model for Pair {
    type What = What;
    type State = State;
    type Stage = Stage;
    const BEGUN: Stage = Stage::Begun;
    const DONE: Stage = Stage::Done;

    fn step(what: &What, stage: Stage, state: &State) -> Option<(Stage, State)> {
        step(what, stage, state)
    }

    fn canonical<'g>(state: &mut State, stages: impl Iterator<Item = &'g mut Stage>) {
        let now = |is: Which| {
            let at = state.iter().position(|made| made.is_some_and(|made| made.is == is));
            at.map_or(Which::Gone, Which::At)
        };
        for stage in stages {
            match stage {
                Stage::Read(made) => made.is = now(made.is),
                Stage::Written(read) => *read = now(*read),
                Stage::Begun | Stage::Done => {}
            }
        }
        for (name, made) in state.iter_mut().enumerate() {
            if let Some(made) = made {
                made.is = Which::At(name);
            }
        }
    }

    fn only_looks(what: &What) -> bool {
        matches!(
            what,
            What::Read { .. } | What::Patch { found: false, .. } | What::Remove { found: false, .. }
        )
    }
}

/// The object under a name.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Held {
    pub(crate) value: u64,
    pub(crate) note: u64,
    pub(crate) version: u64,
}

/// The object under a name, and its identity. The identity is needed because a rename creates a second object that
/// looks like the first.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Made {
    held: Held,
    is: Which,
}

/// The identity of an object in the steps of an operation. A deleted object never returns.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Which {
    /// The object that this step creates.
    New,
    /// The object that this name has.
    At(usize),
    Gone,
}

/// Both names of a pair.
pub(crate) type State = [Option<Made>; 2];

/// An operation on one name of a pair (0 or 1), with its answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum What {
    Put {
        name: usize,
        value: u64,
        version: u64,
    },
    /// GET or HEAD.
    Read {
        name: usize,
        got: Option<Held>,
    },
    /// Sets the note.
    Patch {
        name: usize,
        note: u64,
        found: bool,
    },
    /// DELETE or eviction.
    Remove {
        name: usize,
        found: bool,
    },
    /// Copies the object to the other name. Then removes it from this one if it is still the copied object.
    /// As documented, these are two changes.
    Rename {
        name: usize,
        found: bool,
    },
}

/// The progress of an operation. Most operations have one step.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Stage {
    Begun,
    /// A rename has read its source.
    Read(Made),
    /// A rename has also written its target.
    Written(Which),
    Done,
}

/// The next step of an operation, and the state after it. `None` if the operation cannot have happened in
/// this state.
fn step(what: &What, stage: Stage, state: &State) -> Option<(Stage, State)> {
    let next_version = |old: Option<Made>| old.map_or(1, |made| made.held.version + 1);
    let mut after = *state;
    match (*what, stage) {
        (_, Stage::Done) => None,
        (What::Put { name, value, version }, _) => {
            after[name] = Some(Made { held: Held { value, note: 0, version }, is: Which::New });
            (version == next_version(state[name])).then_some((Stage::Done, after))
        }
        (What::Read { name, got }, _) => {
            (got == state[name].map(|made| made.held)).then_some((Stage::Done, after))
        }
        (What::Patch { name, note, found }, _) => {
            after[name] = state[name].map(|made| Made { held: Held { note, ..made.held }, is: Which::New });
            (found == state[name].is_some()).then_some((Stage::Done, after))
        }
        (What::Remove { name, found }, _) => {
            after[name] = None;
            (found == state[name].is_some()).then_some((Stage::Done, after))
        }
        (What::Rename { name, found, .. }, Stage::Begun) => match state[name] {
            Some(made) => Some((Stage::Read(made), after)),
            None => (!found).then_some((Stage::Done, after)),
        },
        (What::Rename { name, .. }, Stage::Read(made)) => {
            let held = Held { version: next_version(state[1 - name]), ..made.held };
            after[1 - name] = Some(Made { held, is: Which::New });
            Some((Stage::Written(made.is), after))
        }
        (What::Rename { name, found, .. }, Stage::Written(read)) => {
            after[name] = state[name].filter(|now| now.is != read);
            (found == state[name].is_some()).then_some((Stage::Done, after))
        }
    }
}
