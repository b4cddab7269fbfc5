//! Observes which gateway leads. A thread for each gateway asks it all the time, so that a slow gateway
//! delays no other.

use std::time::Duration;

use crate::cluster::GATEWAYS;
use crate::findings::Finding;
use crate::http::{Client, Request};
use crate::scene::Scene;

use parking_lot::Mutex;

/// Pause between two requests to one gateway.
const LOOK: Duration = Duration::from_millis(10);
/// Time limit for an answer.
const PATIENCE: Duration = Duration::from_secs(1);

/// A gateway's answer to the question whether it leads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Word {
    /// When the request was sent, in nanoseconds since the start of the round.
    pub asked: u64,
    /// When the answer had arrived.
    pub answered: u64,
    /// Whether the gateway says that it leads.
    pub leads: bool,
    /// How often the gateway's process has been started. This tells answers before and after a restart apart.
    pub life: u64,
}

/// The answers of each gateway.
#[derive(Debug, Default)]
pub struct Watch {
    words: [Mutex<Vec<Word>>; GATEWAYS],
}

impl Watch {
    /// Asks one gateway until the round is over.
    pub fn look(&self, scene: &Scene<'_>, gateway: usize) {
        let mut client = Client::new(PATIENCE, scene.cluster.bearer());
        let request = Request { method: "GET", target: "/v1/health?apr=true", body: b"" };
        while !scene.is_over() {
            let (life, asked) = (scene.cluster.starts(gateway), scene.now());
            // A missing answer says nothing about who leads, so it is not recorded.
            if let Ok(answer) = client.ask(scene.cluster.public(gateway), &request)
                && life == scene.cluster.starts(gateway)
            {
                let word = Word { asked, answered: scene.now(), leads: answer.status == 200, life };
                self.words[gateway].lock().push(word);
            }
            std::thread::sleep(LOOK);
        }
    }

    /// The time at which a gateway other than `not` first said that it leads. Only requests after `since`
    /// count.
    pub fn led(&self, since: u64, not: Option<usize>) -> Option<u64> {
        let others = (0..GATEWAYS).filter(|gateway| Some(*gateway) != not);
        let first = |gateway: usize| {
            let words = self.words[gateway].lock();
            words.iter().find(|word| word.leads && word.asked >= since).map(|word| word.answered)
        };
        others.filter_map(first).min()
    }

    /// Records a finding for each pair of gateways that led at the same time.
    pub fn judge(&self, scene: &Scene<'_>) {
        let words: Vec<Vec<Word>> = self.words.iter().map(|words| words.lock().clone()).collect();
        for what in double_leaders(&words) {
            scene.findings.note(Finding::Double, || what.clone());
        }
    }
}

/// Finds two leaders at the same time. This means that a gateway said twice in a row that it leads, and another gateway
/// said so in between.
fn double_leaders(words: &[Vec<Word>]) -> Vec<String> {
    let mut found = Vec::new();
    for (gateway, own) in words.iter().enumerate() {
        for pair in own.windows(2) {
            let [before, after] = pair else { continue };
            if !(before.leads && after.leads && before.life == after.life) {
                continue;
            }
            let between = |w: &&Word| w.leads && w.asked >= before.answered && w.answered <= after.asked;
            for (other, words) in words.iter().enumerate().filter(|(other, _)| *other != gateway) {
                if let Some(word) = words.iter().find(between) {
                    let ms = |ns: u64| ns / 1_000_000;
                    found.push(format!(
                        "n{gateway} led at {} ms and at {} ms, n{other} at {} ms",
                        ms(before.answered),
                        ms(after.asked),
                        ms(word.answered)
                    ));
                }
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn word(at: u64, leads: bool, life: u64) -> Word {
        Word { asked: at, answered: at + 1, leads, life }
    }

    #[test]
    fn two_leaders_at_once_are_found() {
        let check = |first: &[Word], second: &[Word], expected: usize| {
            assert_eq!(
                double_leaders(&[first.to_vec(), second.to_vec(), vec![]]).len(),
                expected,
                "{first:?} {second:?}"
            );
        };
        let leads = |at| word(at, true, 1);
        check(&[leads(0), leads(10)], &[leads(5)], 1);
        check(&[leads(0), leads(10)], &[word(5, false, 1)], 0);
        check(&[leads(0)], &[leads(5), leads(7)], 0);
        check(&[leads(0), word(3, false, 1), leads(10)], &[leads(5)], 0);
        // The first gateway restarted, so it may have been elected again in between.
        check(&[leads(0), word(10, true, 2)], &[leads(5)], 0);
        // The answers overlap in time, so their order is unknown.
        check(&[leads(0), leads(10)], &[Word { asked: 0, ..leads(5) }], 0);
    }
}
