//! Decides whether a history of concurrent operations is linearizable: whether the operations could have
//! happened one after the other, each at some moment between its start and its end.
//!
//! A [`Model`] defines what each operation does to the state. The search goes through all starts and ends in
//! the order of time. It keeps every state that fits the answers so far. If no state is left, no order
//! explains the answers. The search never guesses: if a history needs too many states, the result is
//! [`Verdict::Unknown`], which is no success.
//!
//! An operation whose outcome its client never learnt has no end. There are two cases:
//!
//! * Another client saw its effect, so it has happened. It ends when its effect was first seen.
//! * It may still happen at any later time. Such operations are passed beside the history (`chances`), and
//!   must all do the same.

mod search;

use std::fmt::Debug;
use std::hash::Hash;

pub use search::check;

/// Defines the effect of operations on a state.
pub trait Model {
    /// An operation together with its answer.
    type What;
    /// The state that the operations read and change.
    type State: Clone + Eq + Hash + Debug + Default;
    /// The progress of an operation. Most operations have a single step.
    type Stage: Copy + Eq + Hash + Debug;
    /// The stage before the first step.
    const BEGUN: Self::Stage;
    /// The stage after the last step.
    const DONE: Self::Stage;

    /// Does the next step of an operation. Returns its new stage and the new state, or `None` if the step
    /// cannot happen in this state with that answer.
    fn step(what: &Self::What, stage: Self::Stage, state: &Self::State)
    -> Option<(Self::Stage, Self::State)>;

    /// Whether an operation never changes the state. The search completes such an operation as soon as its
    /// answer fits, because delaying it would allow no further orders.
    fn only_looks(_: &Self::What) -> bool {
        false
    }

    /// Rewrites the state, and the stages of the operations in progress, into a canonical form. Combinations
    /// that no later step can tell apart get the same form. This reduces the number of states.
    fn canonical<'g>(_: &mut Self::State, _: impl Iterator<Item = &'g mut Self::Stage>)
    where
        Self::Stage: 'g,
    {
    }

    /// The state after one of the operations of unknown outcome. `None` if it would change nothing.
    fn chance(_: &Self::State) -> Option<Self::State> {
        None
    }
}

/// An operation as its client saw it. All times are from one clock, in any unit.
#[derive(Clone, Copy, Debug)]
pub struct Operation<W> {
    /// Time before the request.
    pub begun: u64,
    /// Time after the answer.
    pub ended: u64,
    /// The operation and its answer.
    pub what: W,
}

/// The result for a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Some order explains all answers.
    Linearizable,
    /// No order explains the answers up to this operation, given by its index in the history.
    Violation(usize),
    /// There were too many possible states at this operation, given by its index.
    Unknown(usize),
}
