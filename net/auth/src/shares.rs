//! Divides a limited resource among callers, so that no caller takes all of it.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::Principal;

/// A caller gets more only while its other requests hold at most this many times the amount that stays free. So one
/// caller alone gets three quarters, and each further caller gets three quarters of the rest.
const HELD_PER_FREE_MAX: usize = 3;

/// An amount of something, and the part of it that each caller holds.
#[derive(Debug)]
pub struct Shares(Mutex<Holdings>);

#[derive(Debug)]
struct Holdings {
    free: usize,
    /// By the caller's name, so all keys and tokens of a user count together. Callers that hold nothing have no entry.
    held: BTreeMap<String, usize>,
}

/// The amount that one request holds. Dropping it gives the amount back.
#[derive(Debug)]
pub struct Share<'s> {
    of: &'s Shares,
    caller: Principal,
    amount: usize,
}

impl Shares {
    /// An amount of which nothing is taken.
    pub const fn new(amount: usize) -> Self {
        Self(Mutex::new(Holdings { free: amount, held: BTreeMap::new() }))
    }

    /// Takes an amount for one request. `None` if too little is free, or if the caller holds too much already.
    pub fn take(&self, caller: &Principal, amount: usize) -> Option<Share<'_>> {
        let mut share = Share { of: self, caller: caller.clone(), amount: 0 };
        share.raise_to(amount).then_some(share)
    }
}

impl Share<'_> {
    /// Raises the amount, under the conditions of [`Shares::take`]. Returns whether the share has that much.
    #[must_use]
    pub fn raise_to(&mut self, amount: usize) -> bool {
        if amount <= self.amount {
            return true;
        }
        let (more, name, mut holdings) = (amount - self.amount, self.caller.name(), self.of.0.lock());
        let others = holdings.held.get(name).map_or(0, |held| held - self.amount);
        let Some(free) = holdings.free.checked_sub(more).filter(|free| others <= free * HELD_PER_FREE_MAX)
        else {
            return false;
        };
        holdings.free = free;
        holdings.held.insert(name.to_owned(), others + amount);
        self.amount = amount;
        true
    }
}

impl Drop for Share<'_> {
    fn drop(&mut self) {
        if self.amount == 0 {
            return;
        }
        let (name, mut holdings) = (self.caller.name(), self.of.0.lock());
        holdings.free += self.amount;
        match holdings.held.get_mut(name) {
            Some(held) if *held > self.amount => *held -= self.amount,
            _ => drop(holdings.held.remove(name)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(name: &str, key: &str) -> Principal {
        Principal::User { name: name.into(), key: key.into() }
    }

    #[test]
    fn each_caller_leaves_some_for_the_next() {
        let shares = Shares::new(1024);
        let all = |caller: Principal| Vec::from_iter(std::iter::from_fn(|| shares.take(&caller, 1)));
        let taken = [user("ann", "1"), user("ann", "2"), user("bob", "3"), Principal::Anonymous].map(all);
        assert_eq!(taken.each_ref().map(Vec::len), [768, 0, 192, 48]);
        drop(taken);
        let holdings = shares.0.lock();
        assert!(holdings.free == 1024 && holdings.held.is_empty());
    }

    #[test]
    fn one_request_may_grow_while_anything_is_free() {
        let (shares, ann) = (Shares::new(100), user("ann", "1"));
        let mut share = shares.take(&ann, 10).unwrap();
        assert!(share.raise_to(90) && share.raise_to(5) && !share.raise_to(101));
        assert!(shares.take(&ann, 1).is_none() && shares.take(&user("bob", "2"), 10).is_some());
    }
}
