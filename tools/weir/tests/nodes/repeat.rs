//! The one way in which tests repeat a request. It prints the counts and the reasons, and fails at a repeat that
//! `docs/internals/guarantee-tests.md` does not allow. A test that waits for a state of the cluster repeats
//! nothing: it uses `until`.

use std::collections::BTreeMap;
use std::io::Write as _;

use super::{Answer, until};

/// The reasons for a 503 that an overloaded host can cause, one in each line.
const STALLS: &str = include_str!("../../../../ci/stalls.txt");

/// The event that a test has caused. Each allows the repeats of the one before.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum During {
    /// None. Only a stall allows a repeat.
    Calm,
    /// Nodes or disks come and go. Any 503 allows a repeat.
    Change,
    /// A process ends while it serves, or has not started yet. A broken connection allows a repeat too.
    Kill,
}

/// The first whole answer of `send` other than 503. `line` is the request's method and target.
pub(crate) fn repeat(during: During, line: &str, mut send: impl FnMut() -> Option<Answer>) -> Answer {
    let mut repeats = Repeats { line, reasons: BTreeMap::new() };
    until(line, || {
        let (needs, reason) = match send() {
            None => (During::Kill, "no answer".to_owned()),
            Some(answer) if is_cut(line, &answer) => {
                (During::Kill, "an answer that was cut short".to_owned())
            }
            Some(answer) if answer.status != 503 => return Some(answer),
            Some(answer) => {
                let (text, stalls) = (answer.text(), STALLS.lines());
                let mut stalls = stalls.filter(|line| !line.is_empty() && !line.starts_with('#'));
                let needs =
                    if stalls.any(|phrase| text.contains(phrase)) { During::Calm } else { During::Change };
                (needs, format!("503: {}", message(&text)))
            }
        };
        assert!(needs <= during, "{line} must not be repeated during {during:?}: {reason}");
        *repeats.reasons.entry(reason).or_default() += 1;
        None
    })
}

fn is_cut(line: &str, answer: &Answer) -> bool {
    !line.starts_with("HEAD") && answer.field("content-length").is_some() && !answer.is_whole()
}

/// The message of an error of S3 or AIS. The other fields differ for each request.
fn message(text: &str) -> &str {
    let between = |start: &str, end: &str| Some(text.split_once(start)?.1.split_once(end)?.0);
    between("<Message>", "</Message>").or_else(|| between("\"message\":\"", "\",\"")).unwrap_or(text)
}

/// The repeats of one request. They are printed when it is dropped, so a request that never succeeds shows them too.
struct Repeats<'l> {
    line: &'l str,
    reasons: BTreeMap<String, u64>,
}

impl Drop for Repeats<'_> {
    fn drop(&mut self) {
        for (reason, count) in &self.reasons {
            // The test runner hides the output of `eprintln!` from a test that passes.
            let _ = writeln!(std::io::stderr(), "repeated {count} times: {} after {reason}", self.line);
        }
    }
}
