//! Clients of an origin that takes a limited number of requests, in simulated time.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::*;

/// An origin with a limit, as S3 services have it: a bucket of tokens that is refilled steadily.
struct Origin {
    per_second: f64,
    /// Seconds of requests that may come at once.
    burst: f64,
    /// When the limit changes, and its new value.
    changes: Option<(Duration, f64)>,
    tokens: f64,
    filled: Duration,
}

impl Origin {
    fn new(per_second: f64, burst: f64) -> Self {
        Self { per_second, burst, changes: None, tokens: per_second * burst, filled: Duration::ZERO }
    }

    fn takes(&mut self, now: Duration) -> bool {
        let per_second = self.changes.filter(|(at, _)| now >= *at).map_or(self.per_second, |(_, new)| new);
        self.tokens =
            (self.tokens + (now - self.filled).as_secs_f64() * per_second).min(per_second * self.burst);
        self.filled = now;
        let takes = self.tokens >= 1.0;
        self.tokens -= f64::from(u8::from(takes));
        takes
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    /// A client asks for its turn.
    Ask,
    /// Its request leaves, unless the origin has refused another one meanwhile.
    Leave(Instant),
    /// The request arrives at the origin.
    Arrive,
}

/// Runs clients that each send one request after the other, to any node, with 5 ms until an answer. Returns how many
/// requests per second the origin took after the first `skipped` seconds, and the share that it refused in all.
fn run(
    (nodes, clients): (usize, usize),
    origin: &mut Origin,
    after: Duration,
    skipped: u64,
    seconds: u64,
) -> (f64, f64) {
    const ANSWER: Duration = Duration::from_millis(5);
    let begin = Instant::now();
    let mut paces: Vec<Pace> = (0..nodes).map(|_| Pace::new(begin)).collect();
    let mut node_of: Vec<usize> = (0..clients).map(|client| client % nodes).collect();
    let mut chance = StdRng::seed_from_u64(1);
    let mut steps: BinaryHeap<_> =
        (0..clients).map(|client| Reverse((Duration::ZERO, Step::Ask, client))).collect();
    let (mut taken, mut late, mut refused) = (0u32, 0u32, 0u32);
    while let Some(Reverse((now, step, client))) = steps.pop() {
        if now > Duration::from_secs(seconds) {
            break;
        }
        let (at, pace) = (begin + now, &mut paces[node_of[client]]);
        let next = match step {
            Step::Ask => {
                let wait = pace.reserve(at, Duration::from_secs(60)).expect("a turn within a minute");
                (now + wait, Step::Leave(at))
            }
            Step::Leave(reserved) if !pace.leave(reserved, at) => (now, Step::Ask),
            Step::Leave(_) | Step::Arrive if origin.takes(now) => {
                taken += 1;
                node_of[client] = chance.random_range(0..nodes);
                late += u32::from(now >= Duration::from_secs(skipped));
                (now + ANSWER, Step::Ask)
            }
            Step::Leave(_) | Step::Arrive => {
                refused += 1;
                // Each client adds a pause of another length before it repeats a request.
                let pause = Duration::from_millis(250 + 250 * client as u64 / clients as u64);
                (now + pace.refuse(at, after) + pause, Step::Arrive)
            }
        };
        steps.push(Reverse((next.0, next.1, client)));
    }
    (f64::from(late) / (seconds - skipped) as f64, f64::from(refused) / f64::from(taken + refused))
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn a_limited_origin_is_used_almost_fully_and_refuses_little() {
    let origins =
        [(16, 200.0, 1), (64, 200.0, 1), (256, 200.0, 0), (128, 200.0, 2), (64, 3000.0, 1), (256, 1000.0, 1)];
    for (clients, per_second, after) in origins {
        let mut origin = Origin::new(per_second, 0.25);
        let (taken, refused) = run((1, clients), &mut origin, Duration::from_secs(after), 60, 240);
        let place = format!(
            "{clients} clients, {per_second}/s, Retry-After {after}: {taken}/s taken, {refused} refused"
        );
        assert!(taken >= 0.9 * per_second, "{place}");
        assert!(refused < 0.02, "{place}");
    }
}

/// With short bursts the first refusal comes after a few requests, and tells little about the limit.
#[test]
fn the_limit_is_found_within_half_a_minute() {
    for (nodes, burst, share) in
        [(1, 0.1, 0.88), (1, 1.0, 0.9), (3, 0.1, 0.8), (3, 0.25, 0.85), (3, 1.0, 0.9)]
    {
        let (taken, refused) =
            run((nodes, 48), &mut Origin::new(200.0, burst), Duration::from_secs(1), 30, 60);
        assert!(taken >= share * 200.0 && refused < 0.02, "{nodes} nodes, burst {burst}: {taken}, {refused}");
    }
}

#[test]
fn a_bucket_without_refusals_has_no_limit() {
    let mut origin = Origin::new(1e9, 1.0);
    let (taken, refused) = run((1, 16), &mut origin, Duration::ZERO, 0, 5);
    assert!(taken >= 3200.0 && refused == 0.0, "{taken} {refused}");
}

#[test]
fn retry_after_closes_the_bucket() {
    let now = Instant::now();
    let mut pace = Pace::new(now);
    assert!(pace.leave(now, now));
    pace.refuse(now, Duration::from_secs(7));
    assert!(!pace.leave(now, now + Duration::from_secs(6)));
    assert_eq!(pace.reserve(now, Duration::from_secs(60)), Ok(Duration::from_secs(7)));
    assert_eq!(pace.reserve(now, Duration::from_secs(5)), Err(Duration::from_secs(7)));
    assert!(pace.leave(now, now + Duration::from_secs(7)));
}

#[test]
fn an_origin_whose_limit_changes_is_followed() {
    for (before, after) in [(200.0, 2000.0), (2000.0, 200.0)] {
        let mut origin =
            Origin { changes: Some((Duration::from_secs(60), after)), ..Origin::new(before, 0.25) };
        let (taken, _) = run((1, 64), &mut origin, Duration::from_secs(1), 150, 240);
        assert!(taken >= 0.9 * after, "from {before} to {after}: {taken}");
    }
}

#[test]
fn an_origin_that_was_down_is_not_held_back() {
    let begin = Instant::now();
    let mut pace = Pace::new(begin);
    assert!(pace.leave(begin, begin));
    for second in 0..60 {
        pace.refuse(begin + Duration::from_secs(second), Duration::from_millis(10));
    }
    assert_eq!(pace.rate, None);
}

#[test]
fn the_rate_recovers_soon_after_an_origin_has_refused_everything() {
    for (clients, outage) in [(4, 10), (16, 10), (64, 30), (256, 5)] {
        let changes = Some((Duration::from_secs(outage), 500.0));
        let mut origin = Origin { changes, ..Origin::new(0.0, 1.0) };
        let (taken, _) = run((1, clients), &mut origin, Duration::ZERO, outage + 15, outage + 20);
        assert!(taken >= 250.0, "{clients} clients, {outage} s: {taken}");
    }
}

#[test]
fn abandoned_turns_do_not_keep_a_change_waiting() {
    let now = Instant::now();
    let mut pace = Pace { delay_max: Some(CHANGE_DELAY_MAX), ..Pace::new(now) };
    assert!((0..2).all(|_| pace.leave(now, now)));
    pace.refuse(now, Duration::ZERO);
    assert!((0..1000).all(|_| pace.reserve(now, CHANGE_DELAY_MAX) == Ok(CHANGE_DELAY_MAX)));
    assert!(pace.refuse(now, Duration::from_secs(7)) >= Duration::from_secs(7));
}

#[test]
fn the_lull_after_a_refused_burst_is_not_taken_for_the_limit() {
    let begin = Instant::now();
    let (mut pace, at) = (Pace::new(begin), |second| begin + Duration::from_secs(second));
    assert!((0..60).all(|_| pace.leave(begin, begin)));
    pace.refuse(begin, Duration::ZERO);
    assert!([1, 2, 3].into_iter().all(|second| pace.leave(at(second), at(second))));
    pace.refuse(at(3), Duration::ZERO);
    assert_eq!((pace.rate, pace.growth), (Some(59.0 / 2.0), GROWTH_MAX));
}

#[test]
fn the_turns_of_a_batch_do_not_hold_the_rate_down() {
    let now = Instant::now();
    let mut pace = Pace::new(now);
    assert!((0..2).all(|_| pace.leave(now, now)));
    pace.refuse(now, Duration::ZERO);
    assert_eq!(pace.rate, Some(RATE_MIN));
    assert!((0..32).all(|_| pace.reserve(now, Duration::from_secs(7)).is_ok()));
}

#[test]
fn a_limit_that_no_request_waits_for_ends() {
    let begin = Instant::now();
    let mut pace = Pace::new(begin);
    assert!((0..3).all(|_| pace.leave(begin, begin)));
    pace.refuse(begin, Duration::ZERO);
    for second in [2, 5, 8, 11] {
        assert!(pace.rate.is_some(), "{second}");
        assert_eq!(pace.reserve(begin + Duration::from_secs(second), Duration::MAX), Ok(Duration::ZERO));
    }
    assert_eq!(pace.rate, None);
}

#[test]
fn refusals_of_two_names_are_about_the_bucket() {
    let begin = Instant::now();
    let mut pace = Pace::new(begin);
    let refusals = [(0, "latest"), (1, "latest"), (2, "other"), (30, "latest")];
    let alone =
        refusals.map(|(second, name)| pace.is_refused_alone(begin + Duration::from_secs(second), name));
    assert_eq!(alone, [true, true, false, true]);
}

#[test]
fn a_limit_covers_the_directory_that_the_refused_names_share() {
    let now = Instant::now();
    let mut pace = Pace::new(now);
    let mut covered = |refused: &str, at| {
        pace.cover(at, refused);
        ["data/hot/1", "data/hotter/1", "data/calm/1", "other"].map(|name| pace.covers(at, name))
    };
    assert_eq!(covered("data/hot/é", now), [true, false, false, false]);
    assert_eq!(covered("data/hot/sub/è", now), [true, false, false, false]);
    assert_eq!(covered("data/hotter/2", now), [true, true, true, false]);
    assert_eq!(covered("", now), [true; 4]);
    assert_eq!(covered("data/calm/2", now + 2 * UNUSED_MAX), [false, false, true, false]);
}
