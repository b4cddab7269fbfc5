//! Liveness: with one faulty part, every S3 call on a protected bucket succeeds through every healthy node, within a bound.
//!
//! Unlike the clients that check safety, these callers retry as an SDK does. They have keys of their own, so their retries
//! do not disturb the histories of the contended names.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::asking::{Object, Outcome, Way, ask};
use crate::cluster::{BUCKETS, until};
use crate::content::body;
use crate::error::ChaosError;
use crate::findings::Finding;
use crate::http::{Answer, Client};
use crate::scene::Scene;

/// Longest time for a read, with its retries.
const READ_MAX: Duration = Duration::from_secs(10);
/// Longest time for a write, with its retries.
pub const WRITE_MAX: Duration = Duration::from_secs(30);
/// The backoff before each retry. Like boto3's default retries, they are over within a second.
const BACKOFFS: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(200)];
/// boto3's default timeout for an answer.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Pause between two calls of a caller.
const PAUSE: Duration = Duration::from_millis(100);
/// Keys that are read, and keys that each writer changes. The number is odd, so that each key gets each method.
const KEYS: usize = 25;

/// Runs `fault` while a reader and a writer call each of the `healthy` nodes. `what` describes the fault in findings.
pub fn check(
    scene: &Scene<'_>,
    healthy: &[usize],
    what: &str,
    fault: impl FnOnce() -> Result<(), ChaosError>,
) -> Result<(), ChaosError> {
    let mut first = Caller::new(scene, 0);
    for key in 0..KEYS {
        until("the objects of the liveness check are written", || first.call("PUT", "read", key).ok())?;
    }
    let is_over = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _end = SetOnDrop(is_over);
        for &node in healthy {
            let (reads, writes) = (["GET", "GET", "GET", "HEAD"], ["PUT", "PUT", "PUT", "DELETE"]);
            for (methods, prefix) in [(reads, "read".to_owned()), (writes, format!("n{node}"))] {
                scope.spawn(move || Caller::new(scene, node).run(&methods, &prefix, what, is_over));
            }
        }
        fault()
    })
}

/// Ends the callers, also after a panic.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

struct Caller<'s, 'c> {
    scene: &'s Scene<'c>,
    node: usize,
    client: Client,
}

impl<'s, 'c> Caller<'s, 'c> {
    fn new(scene: &'s Scene<'c>, node: usize) -> Self {
        Self { scene, node, client: Client::new(TIMEOUT, scene.cluster.bearer()) }
    }

    fn run(&mut self, methods: &[&str], prefix: &str, fault: &str, is_over: &AtomicBool) {
        let (node, start) = (self.node, Instant::now());
        for (turn, method) in (node..).zip(methods.iter().cycle()) {
            if is_over.load(Ordering::Relaxed) {
                break;
            }
            let (key, begun) = (turn % KEYS, Instant::now());
            let result = self.call(method, prefix, key);
            if let Some(why) = miss(method, result, begun.elapsed()) {
                self.scene.findings.note(Finding::Unavailable, || {
                    let after = begun - start;
                    format!("{fault}, after {after:.1?}: {method} live/{prefix}-{key} through n{node} {why}")
                });
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// One call with its retries. A key always has the same content.
    fn call(&mut self, method: &str, prefix: &str, key: usize) -> Result<(), String> {
        let name = format!("live/{prefix}-{key}");
        let object = Object { bucket: key % BUCKETS.len(), name: &name };
        let content = body(self.scene.content, &name, key as u64);
        let sent = if method == "PUT" { &content[..] } else { &[] };
        let answer = with_retries(|| {
            ask(self.scene.cluster, &mut self.client, Way::S3(self.node), method, object, sent)
        })?;
        if method == "GET" && answer.body != content {
            self.scene.findings.note(Finding::Wrong, || format!("GET {name} through n{}", self.node));
        }
        Ok(())
    }
}

/// The successful answer, or the reason of the last failure. An SDK retries neither a 4xx nor a broken body.
fn with_retries(mut attempt: impl FnMut() -> Outcome) -> Result<Answer, String> {
    let mut backoffs = BACKOFFS.into_iter();
    loop {
        match attempt() {
            Outcome::Answer(answer) if (200..300).contains(&answer.status) => return Ok(answer),
            Outcome::Answer(answer) => return Err(format!("{} {}", answer.status, answer.text())),
            Outcome::Cut(answer) => return Err(format!("the body broke after {} bytes", answer.body.len())),
            Outcome::Not(why) | Outcome::Unknown(why) => std::thread::sleep(backoffs.next().ok_or(why)?),
        }
    }
}

/// Describes a call that failed or exceeded its bound.
fn miss(method: &str, result: Result<(), String>, took: Duration) -> Option<String> {
    let bound = if matches!(method, "GET" | "HEAD") { READ_MAX } else { WRITE_MAX };
    match result {
        Ok(()) => (took > bound).then(|| format!("took {took:.1?}, expected at most {bound:?}")),
        Err(why) => Some(format!("failed after {took:.1?}: {why}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_is_retried_as_by_an_sdk() {
        let answer = |status| Answer { status, fields: Vec::new(), body: Vec::new(), whole: true };
        let succeeds_after = |failures: Vec<Outcome>| {
            let mut failures = failures.into_iter();
            with_retries(|| failures.next().unwrap_or(Outcome::Answer(answer(200)))).is_ok()
        };
        let busy = || Outcome::Unknown("503".into());
        assert!(succeeds_after(vec![busy(), Outcome::Not("refused".into())]));
        assert!(!succeeds_after(vec![busy(), busy(), busy()]));
        assert!(!succeeds_after(vec![Outcome::Cut(answer(200))]));
        assert!(!succeeds_after(vec![Outcome::Answer(answer(404))]));
    }

    #[test]
    fn reads_and_writes_have_their_own_bounds() {
        for (method, seconds, is_miss) in
            [("GET", 10, false), ("HEAD", 11, true), ("PUT", 30, false), ("DELETE", 31, true)]
        {
            assert_eq!(miss(method, Ok(()), Duration::from_secs(seconds)).is_some(), is_miss, "{method}");
        }
        assert!(miss("PUT", Err("503".into()), Duration::ZERO).is_some());
    }
}
