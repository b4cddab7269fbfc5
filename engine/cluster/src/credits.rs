//! One shard's part of the callers' rates. The shard draws requests from the [`Ledger`] a millisecond's worth at a time.
//! So it takes the ledger's lock about a thousand times a second at most, whatever a caller sends.

use std::collections::HashMap;

use weir_types::limits::RATES_MAX;

use crate::Ledger;

/// For this long after the ledger has refused a caller, the shard refuses without asking again. In nanoseconds.
const REFUSAL_NANOS: u64 = 1_000_000;

/// The requests that one shard may serve without asking the ledger, by caller.
#[derive(Default, Debug)]
pub struct Credits(HashMap<String, Credit>);

#[derive(Default, Debug)]
struct Credit {
    /// The rate under which the requests were drawn.
    rate: u32,
    left: u32,
    /// When the ledger last refused, and the seconds to wait that it named.
    refusal: Option<(u64, u32)>,
    /// Refused requests that the ledger has not counted yet.
    refused: u32,
}

impl Credits {
    /// Counts a request of a caller with a rate of `rate` requests per second. If it comes too early, returns the
    /// seconds to wait.
    pub fn admit(&mut self, ledger: &Ledger, caller: &str, rate: u32, now_ns: u64) -> Result<(), u32> {
        if let Some(credit) = self.0.get_mut(caller).filter(|credit| credit.rate == rate) {
            return credit.take(ledger, caller, now_ns);
        }
        if self.0.len() > RATES_MAX {
            self.0.clear();
        }
        let mut credit = Credit { rate, ..Credit::default() };
        let taken = credit.take(ledger, caller, now_ns);
        self.0.insert(caller.to_owned(), credit);
        taken
    }

    /// Like [`Self::admit`], for a request that counts towards several rates. If one refuses it, it costs the others nothing.
    pub fn admit_all<'c>(
        &mut self,
        ledger: &Ledger,
        mut rates: impl Iterator<Item = (&'c str, u32)>,
        now_ns: u64,
    ) -> Result<(), u32> {
        let Some((caller, rate)) = rates.next() else { return Ok(()) };
        self.admit(ledger, caller, rate, now_ns)?;
        self.admit_all(ledger, rates, now_ns).inspect_err(|_| {
            if let Some(credit) = self.0.get_mut(caller) {
                credit.left += 1;
            }
        })
    }
}

impl Credit {
    fn take(&mut self, ledger: &Ledger, caller: &str, now_ns: u64) -> Result<(), u32> {
        if let Some((_, seconds)) = self.refusal.filter(|(at_ns, _)| at_ns.abs_diff(now_ns) < REFUSAL_NANOS) {
            self.refused = self.refused.saturating_add(1);
            return Err(seconds);
        }
        if self.left == 0 {
            let drawn = ledger.draw(caller, self.rate, now_ns, std::mem::take(&mut self.refused));
            self.refusal = drawn.err().map(|seconds| (now_ns, seconds));
            self.left = drawn?;
        }
        self.left -= 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_keep_a_rate_together_and_rarely_ask_the_ledger() {
        const RATE: u32 = 50_000;
        for asked_a_second in [RATE / 2, 4 * RATE] {
            let (ledger, mut shards) =
                (Ledger::default(), Vec::from_iter((0..8).map(|_| Credits::default())));
            let (mut served, mut draws, mut counted) = (0, 0, 0);
            for n in 0..2 * asked_a_second {
                let now_ns = u64::from(n) * 1_000_000_000 / u64::from(asked_a_second);
                served += u32::from(shards[n as usize % 8].admit(&ledger, "ann", RATE, now_ns).is_ok());
                let told = ledger.take_asked()["ann"];
                (draws, counted) = (draws + u32::from(told > 0), counted + told);
            }
            // The bucket is full at first, so two seconds allow three seconds' worth.
            let allowed = (2 * asked_a_second).min(3 * RATE);
            assert!((allowed * 99 / 100..=allowed).contains(&served), "{asked_a_second}: {served}");
            assert!(counted.abs_diff(2 * asked_a_second) < 1000, "{asked_a_second}: {counted}");
            assert!(draws <= 2 * 2 * 8 * 1000, "{asked_a_second}: {draws}");
        }
    }

    #[test]
    fn a_request_that_one_group_refuses_costs_the_other_nothing() {
        let (ledger, mut credits) = (Ledger::default(), Credits::default());
        let mut served = |rates: &[(&str, u32)]| {
            (0..50).filter(|_| credits.admit_all(&ledger, rates.iter().copied(), 0).is_ok()).count()
        };
        assert_eq!((served(&[("vision", 10), ("speech", 2)]), served(&[("vision", 10)])), (2, 8));
    }

    #[test]
    fn a_lower_rate_holds_at_once() {
        let (ledger, mut credits) = (Ledger::default(), Credits::default());
        assert_eq!(credits.admit(&ledger, "ann", 1_000_000, 0), Ok(()));
        assert_eq!([1, 1].map(|rate| credits.admit(&ledger, "ann", rate, 0)), [Ok(()), Err(1)]);
    }
}
