//! Clients of an origin that refuses requests, in simulated time.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::*;

const SECONDS: fn(u64) -> Duration = Duration::from_secs;

/// An origin with a limit, as S3 services have it: a bucket of tokens that is refilled steadily.
#[derive(Clone, Copy, Debug)]
struct Origin {
    per_second: f64,
    /// Seconds of requests that may come at once.
    burst: f64,
    /// The second in which the limit changes, and its new value.
    changes: Option<(u64, f64)>,
    /// The share of requests that it refuses at any rate.
    random: f64,
    retry_after: Duration,
}

const UNLIMITED: Origin =
    Origin { per_second: 1e9, burst: 0.25, changes: None, random: 0.0, retry_after: Duration::ZERO };

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Ask,
    Wait(Turn),
    Arrive,
}

/// Runs clients that each send one request after the other to any node, or directly if there is none. Returns how many requests
/// per second the origin took in these seconds, and the share that it refused in them.
fn run((nodes, clients): (usize, usize), origin: Origin, seconds: std::ops::Range<u64>) -> (f64, f64) {
    const ANSWER: Duration = Duration::from_millis(40);
    let (begin, mut chance) = (Instant::now(), StdRng::seed_from_u64(1));
    let mut paces = Vec::from_iter((0..nodes).map(|_| Pace::new(begin)));
    let mut steps =
        BinaryHeap::from_iter((0..clients).map(|client| Reverse((Duration::ZERO, Step::Ask, client, 0))));
    let (mut tokens, mut filled, mut counts) = (f64::MAX, Duration::ZERO, [0.0; 2]);
    while let Some(Reverse((now, step, node, refusals))) =
        steps.pop().filter(|step| step.0.0 < SECONDS(seconds.end))
    {
        let (at, pace) = (begin + now, paces.get_mut(node % nodes.max(1)));
        steps.push(Reverse(match step {
            Step::Ask => (
                now,
                pace.and_then(|pace| pace.queue(at, "o")).map_or(Step::Arrive, Step::Wait),
                node,
                refusals,
            ),
            Step::Wait(turn) => match pace.unwrap().wait(at, turn) {
                Some(wait) => (now + wait, step, node, refusals),
                None => (now, Step::Arrive, node, refusals),
            },
            Step::Arrive => {
                let rate = origin
                    .changes
                    .filter(|(at, _)| now >= SECONDS(*at))
                    .map_or(origin.per_second, |(_, new)| new);
                (tokens, filled) =
                    ((tokens + (now - filled).as_secs_f64() * rate).min(rate * origin.burst), now);
                let is_taken = tokens >= 1.0 && !chance.random_bool(origin.random);
                counts[usize::from(is_taken)] += f64::from(now >= SECONDS(seconds.start));
                if is_taken {
                    tokens -= 1.0;
                    pace.into_iter().for_each(|pace| pace.accept(at, "o"));
                    (now + ANSWER, Step::Ask, chance.random_range(0..clients), 0)
                } else {
                    pace.into_iter().for_each(|pace| pace.refuse(at, "o", origin.retry_after, false));
                    let half = Duration::from_millis(250 << u32::min(refusals, 3));
                    let pause = origin.retry_after.max(half) + half.mul_f64(chance.random());
                    (now + ANSWER + pause, Step::Ask, node, refusals + 1)
                }
            }
        }));
    }
    (counts[1] / (seconds.end - seconds.start) as f64, counts[0] / (counts[0] + counts[1]))
}

#[test]
fn a_limited_origin_is_used_almost_fully_and_refuses_little() {
    for (nodes, clients, per_second, burst, after) in [
        (1, 16, 200.0, 0.25, 1),
        (1, 64, 200.0, 0.1, 1),
        (1, 256, 200.0, 0.25, 0),
        (1, 128, 200.0, 1.0, 2),
        (1, 256, 1000.0, 0.25, 1),
        (3, 48, 200.0, 0.1, 1),
        (3, 48, 200.0, 1.0, 0),
        (8, 256, 500.0, 0.25, 1),
    ] {
        let origin = Origin { per_second, burst, retry_after: SECONDS(after), ..UNLIMITED };
        let (taken, refused) = run((nodes, clients), origin, 15..75);
        // Nodes do not coordinate their rates.
        let (least, most) = if nodes == 1 { (0.95, 0.02) } else { (0.9, 0.04) };
        assert!(
            taken >= least * per_second && refused < most,
            "{nodes}, {clients}, {origin:?}: {taken}, {refused}"
        );
    }
}

#[test]
fn refusals_that_others_cause_cost_no_more_than_directly() {
    for (random, after) in [(0.001, 0), (0.01, 0), (0.01, 1), (0.03, 0), (0.1, 0), (0.1, 1), (0.3, 0)] {
        for (nodes, clients) in [(1, 2), (1, 16), (3, 64)] {
            let origin = Origin { random, retry_after: SECONDS(after), ..UNLIMITED };
            let [direct, paced] = [0, nodes].map(|nodes| run((nodes, clients), origin, 0..120).0);
            assert!(paced >= 0.9 * direct, "{nodes}, {clients}, {origin:?}: {paced} of {direct}");
        }
    }
}

#[test]
fn an_origin_whose_limit_changes_is_followed_within_seconds() {
    for (before, after) in [(200.0, 2000.0), (2000.0, 200.0)] {
        let origin =
            Origin { per_second: before, changes: Some((20, after)), retry_after: SECONDS(1), ..UNLIMITED };
        let (taken, _) = run((1, 128), origin, 32..42);
        assert!(taken >= 0.9 * after, "from {before} to {after}: {taken}");
    }
}

#[test]
fn the_rate_recovers_soon_after_an_origin_has_refused_everything() {
    for (clients, outage) in [(4, 10), (16, 10), (64, 30), (256, 5)] {
        let origin = Origin { per_second: 0.0, changes: Some((outage, 500.0)), ..UNLIMITED };
        let [direct, paced] = [0, 1].map(|nodes| run((nodes, clients), origin, outage + 5..outage + 10).0);
        assert!(paced >= 0.9 * direct, "{clients} clients, {outage} s: {paced} of {direct}");
    }
}

#[test]
fn retry_after_closes_the_bucket_unless_most_requests_pass() {
    for (accepted, is_for_all, closed) in [(0, false, 7), (1, false, 7), (5, false, 0), (5, true, 7)] {
        let now = Instant::now();
        let mut pace = Pace::new(now);
        (0..accepted).for_each(|_| pace.accept(now, "o"));
        pace.refuse(now, "o", SECONDS(7), is_for_all);
        let turn = pace.queue(now, "o");
        assert_eq!(turn.and_then(|turn| pace.wait(now, turn)).unwrap_or_default(), SECONDS(closed));
        assert_eq!(turn.and_then(|turn| pace.wait(now + SECONDS(7), turn)), None);
    }
}

#[test]
fn a_limit_that_no_request_waits_for_ends() {
    let begin = Instant::now();
    let mut pace = Pace::new(begin);
    for _ in 0..20 {
        pace.accept(begin, "o");
        pace.refuse(begin, "o", Duration::ZERO, false);
    }
    let limited =
        [2, 5, 8, 11].map(|second| (pace.queue(begin + SECONDS(second), "o"), pace.limit.is_some()));
    assert_eq!(limited, [(None, true), (None, true), (None, true), (None, false)]);
}

#[test]
fn refusals_of_two_names_are_about_the_bucket() {
    let begin = Instant::now();
    let mut pace = Pace::new(begin);
    let refusals = [(0, "latest"), (1, "latest"), (2, "other"), (30, "latest")];
    let alone = refusals.map(|(second, name)| pace.is_refused_alone(begin + SECONDS(second), name));
    assert_eq!(alone, [true, true, false, true]);
}

#[test]
fn a_limit_covers_the_directory_that_the_refused_names_share() {
    let now = Instant::now();
    let mut pace = Pace::new(now);
    let mut covered = |refused: &str, at| {
        pace.refuse(at, refused, Duration::ZERO, false);
        ["data/hot/1", "data/hotter/1", "data/calm/1", "other"].map(|name| pace.covers(name))
    };
    assert_eq!(covered("data/hot/é", now), [true, false, false, false]);
    assert_eq!(covered("data/hot/sub/è", now), [true, false, false, false]);
    assert_eq!(covered("data/hotter/2", now), [true, true, true, false]);
    assert_eq!(covered("", now), [true; 4]);
    assert_eq!(covered("data/calm/2", now + 2 * UNUSED_MAX), [false, false, true, false]);
}
