//! Decides whether the answers that clients got about one name are possible. A name is modelled as a register
//! that holds a write or nothing.
//!
//! Clients do not always learn the outcome of a change:
//!
//! * If a client read the value of a write, the write happened before the end of that read.
//! * A write that was never read can be ignored. Any order that explains the other answers does so without
//!   it.
//! * A removal of unknown outcome may happen once, at any later time, or never.
//! * An answer of a node without a lease (`Weir-Stale`) may be outdated. It must be a value that the name
//!   could have had before.

use std::collections::HashMap;
use std::fmt;

use weir_lincheck::{Model, Operation, Verdict, check};

/// Number of operations to show before the one that cannot be explained.
const SHOWN_BEFORE: usize = 30;

/// The answer to an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Told {
    /// A write.
    Put {
        /// The number of the write.
        number: u64,
        /// Whether it was acknowledged. If not, its outcome is unknown.
        sure: bool,
    },
    /// A GET or HEAD, or a removal that found nothing.
    Read {
        /// The number of the write that was read, or `None` if there was no object.
        got: Option<u64>,
        /// Whether the answer may be outdated.
        stale: bool,
    },
    /// A removal.
    Remove {
        /// Whether it was acknowledged. If not, its outcome is unknown.
        sure: bool,
    },
}

/// An operation on a name. Times are in nanoseconds since the start of the round.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Record {
    /// Time before the request was sent.
    pub begun: u64,
    /// Time after the answer arrived or the client gave up.
    pub ended: u64,
    /// The client.
    pub client: usize,
    /// The node that got the request.
    pub through: usize,
    /// The answer.
    pub told: Told,
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { begun, ended, client, through, told } = self;
        let ms = |ns: &u64| *ns as f64 / 1e6;
        write!(f, "{:>10.3} .. {:>10.3} ms  client {client:>2} n{through}  ", ms(begun), ms(ended))?;
        match told {
            Told::Put { number, sure: true } => write!(f, "write {number}"),
            Told::Put { number, sure: false } => write!(f, "write {number}: outcome unknown"),
            Told::Read { got: Some(number), stale: false } => write!(f, "read {number}"),
            Told::Read { got: None, stale: false } => write!(f, "read nothing"),
            Told::Read { got, stale: true } => write!(f, "read {got:?}, may be old"),
            Told::Remove { sure: true } => write!(f, "removed"),
            Told::Remove { sure: false } => write!(f, "remove: outcome unknown"),
        }
    }
}

/// The verdict on a name.
#[derive(Debug, PartialEq, Eq)]
pub enum Judged {
    /// Some order explains all answers.
    Right,
    /// No order explains them. The text shows the first operation that cannot be explained, and those before
    /// it.
    Violation(String),
    /// There were too many possible orders to decide.
    Unknown(String),
}

/// The model: a register that holds the number of a write, or nothing.
#[derive(Debug)]
struct Register;

/// An operation on the register.
#[derive(Debug)]
enum What {
    Put(u64),
    Read(Option<u64>),
    Remove,
}

impl Model for Register {
    type What = What;
    type State = Option<u64>;
    type Stage = bool;
    const BEGUN: bool = false;
    const DONE: bool = true;

    fn step(what: &What, done: bool, state: &Option<u64>) -> Option<(bool, Option<u64>)> {
        match what {
            _ if done => None,
            What::Put(number) => Some((true, Some(*number))),
            What::Read(got) => (got == state).then_some((true, *state)),
            What::Remove => Some((true, None)),
        }
    }

    fn only_looks(what: &What) -> bool {
        matches!(what, What::Read(_))
    }

    fn chance(state: &Option<u64>) -> Option<Option<u64>> {
        state.is_some().then_some(None)
    }
}

/// Judges the answers about a name that did not exist at the start. `records` may be in any order.
pub fn judge(name: &str, records: &[Record]) -> Judged {
    let mut records = records.to_vec();
    records.sort_by_key(|r| (r.begun, r.ended));
    let seen = first_seen(&records);
    let mut history: Vec<Operation<What>> = Vec::new();
    let mut origins = Vec::new();
    let mut chances = Vec::new();
    for (i, record) in records.iter().enumerate() {
        let Record { begun, ended, told, .. } = *record;
        let (ended, what) = match told {
            Told::Put { number, sure } => match seen.get(&number) {
                // A write of unknown outcome ends when its value was first read. An acknowledged one ends
                // with its answer.
                Some(seen) if !sure => (*seen, What::Put(number)),
                _ if sure => (ended, What::Put(number)),
                _ => continue,
            },
            Told::Read { got, stale: true } if is_possible_if_outdated(&records, record, got) => continue,
            Told::Read { got, .. } => (ended, What::Read(got)),
            Told::Remove { sure: true } => (ended, What::Remove),
            Told::Remove { sure: false } => {
                chances.push(begun);
                continue;
            }
        };
        // If a value was read before its write began, the write would end before it starts. The search requires that no
        // end precedes its start, so the end is moved. The search still finds the violation.
        history.push(Operation { begun, ended: ended.max(begun), what });
        origins.push(i);
    }
    match check::<Register>(&history, &chances) {
        Verdict::Linearizable => Judged::Right,
        Verdict::Violation(at) => Judged::Violation(explain(name, &records, origins[at])),
        Verdict::Unknown(at) => Judged::Unknown(explain(name, &records, origins[at])),
    }
}

/// For each write, the end of the first read that returned its value.
fn first_seen(records: &[Record]) -> HashMap<u64, u64> {
    let mut seen = HashMap::new();
    for record in records {
        if let Told::Read { got: Some(number), .. } = record.told {
            let first = seen.entry(number).or_insert(record.ended);
            *first = record.ended.min(*first);
        }
    }
    seen
}

/// Whether a node without a lease may answer `got`. "No object" is always allowed. A value is allowed if its write
/// began before the read ended.
fn is_possible_if_outdated(records: &[Record], read: &Record, got: Option<u64>) -> bool {
    let Some(got) = got else { return true };
    let wrote =
        |r: &Record| matches!(r.told, Told::Put { number, .. } if number == got) && r.begun <= read.ended;
    records.iter().any(wrote)
}

/// Describes the operation that cannot be explained, and the operations before it and at the same time.
fn explain(name: &str, records: &[Record], at: usize) -> String {
    let bad = records[at];
    let before: Vec<&Record> = records.iter().filter(|r| r.begun <= bad.ended).collect();
    let from = before.len().saturating_sub(SHOWN_BEFORE);
    let mut out = format!("{name}: no order explains\n  {bad}\n  after\n");
    before[from..].iter().for_each(|record| out.push_str(&format!("  {record}\n")));
    out
}

#[cfg(test)]
mod tests;
