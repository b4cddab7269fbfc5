//! Collects the tests that did not run, with their reasons.

use std::collections::BTreeMap;

/// A reason with one of these texts is no gap in a run: another command runs the test, or it makes no sense here.
const PLANNED: [&str; 2] = ["cargo xtask ", "does not apply"];

/// The reasons for which tests did not run, and how many tests each has stopped.
#[derive(Debug, Default)]
pub(crate) struct Skips {
    reasons: BTreeMap<String, u64>,
    /// Rust tests that returned early. Their runner has counted them as passed.
    pub(crate) returned: u64,
}

impl Skips {
    /// Reads a line of pytest, of `ci/skip.rs`, or of one of our own runners. Tests with `#[ignore]` are left out: the
    /// source says which command runs them.
    pub(crate) fn read(&mut self, line: &str) {
        if let Some((count, reason)) = line.strip_prefix("SKIPPED [").and_then(|rest| rest.split_once("] ")) {
            let reason = reason.split_once(": ").map_or(reason, |(_place, reason)| reason);
            self.add(reason, count.parse().unwrap_or(1));
        } else if let Some(reason) = line.strip_prefix("skipped: ") {
            self.add(reason, 1);
        } else if let Some(reason) = line.strip_prefix("not run: ")
            && !self.reasons.contains_key(reason)
        {
            self.add(reason, 1);
            self.returned += 1;
        }
    }

    pub(crate) fn add(&mut self, reason: &str, count: u64) {
        *self.reasons.entry(reason.to_owned()).or_default() += count;
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        other.reasons.iter().for_each(|(reason, count)| self.add(reason, *count));
    }

    /// One line for each reason: of the planned skips, or of the others.
    pub(crate) fn lines(&self, planned: bool) -> Vec<String> {
        let is_planned = |reason: &str| PLANNED.iter().any(|text| reason.contains(text));
        let chosen = self.reasons.iter().filter(|(reason, _)| is_planned(reason) == planned);
        chosen.map(|(reason, count)| format!("{count:5}  {reason}")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_of_all_runners_are_collected() {
        let mut skips = Skips::default();
        for line in [
            "SKIPPED [3] ci/clients/test_a.py:7: minio is not installed",
            "SKIPPED [2] ci/clients/test_b.py: minio is not installed",
            "SKIPPED [9] ci/clients/test_b.py: long: cargo xtask night runs it",
            "skipped: power loss on xfs needs root, which is not here",
            "not run: room::full: this process may not mount",
            "not run: room::full: this process may not mount",
            "test room::full ... ok",
            "3 passed, 14 skipped in 2s",
        ] {
            skips.read(line);
        }
        assert_eq!(skips.lines(true), ["    9  long: cargo xtask night runs it"]);
        let gaps = [
            "    5  minio is not installed",
            "    1  power loss on xfs needs root, which is not here",
            "    1  room::full: this process may not mount",
        ];
        assert_eq!((skips.lines(false), skips.returned), (gaps.map(String::from).to_vec(), 1));
    }
}
