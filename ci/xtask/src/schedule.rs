//! Runs tests beside each other, without overloading the processors.
//!
//! A test that starts nodes has timeouts, so it must get the processor time that it needs. Each such test has a weight,
//! and the weights of the running tests fit the processors. A test that only computes cannot time out. It runs at the
//! lowest priority, and fills the time in which the others wait for disks and leases.
//!
//! On slower processors the weights are too small, so the measured load counts if it is higher.

use std::collections::{BTreeMap, VecDeque};
use std::process::Command;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use crate::load::Load;
use crate::steps::{Outcome, Steps, root, say};
use crate::tiers::Tier;
use crate::weights::{Cost, Weights};

/// A test runs alone if its name contains one of these texts. The first test empties the page cache, and
/// the second needs its objects to stay cached. The third compiles WebAssembly in a sandbox, which gets only the
/// processor time that other programs leave. The long runs of chaos all give their namespaces the same addresses.
/// The last suite runs eight clusters at once.
const ALONE: [&str; 5] = [
    "test_slow_disk",
    "datapath/node: allocations",
    "test_etl_guide",
    "chaos: --",
    "test_protection.py in the environment Newer, 1 shards, big",
];
/// The percent of each processor that the weights may fill. The rest is for the kernel and for bursts. It also keeps the
/// weights true: on busy processors `--weigh` would measure what a test gets, and not what it needs.
const PERCENT_USABLE: u64 = 75;
/// The measured load counts up to this multiple of the running weights. Any more is taken for other programs' load.
const SLOWDOWN_MAX: u64 = 3;
/// After the start of a test, the next one waits for its time divided by this, so that the load shows it.
const RAMP_UP_DIVISOR: u32 = 25;
/// Time between two measurements of the load.
const MEASURE_EVERY: Duration = Duration::from_millis(250);
/// The number of tests whose times are printed at the end.
const TIMES_SHOWN: usize = 15;

/// One process that runs one or more tests.
#[derive(Debug)]
pub(crate) struct Test {
    /// It begins with the file or directory of the tree that defines the test.
    pub(crate) name: String,
    pub(crate) command: Command,
    pub(crate) kind: Kind,
    pub(crate) tier: Tier,
}

/// How a test shares the processors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// It has sockets, disks or a real clock.
    Waits,
    /// It only computes.
    Computes,
    /// It only computes, and no further test starts if it fails.
    Lints,
}

/// The settings of one run.
#[derive(Debug)]
pub(crate) struct Run<'a> {
    /// The command that repeats a test of this run, without the test's name.
    pub(crate) again: &'a str,
    /// A test that runs for longer hangs. It is killed, so that the run ends and names it.
    pub(crate) test_time_max: Duration,
}

impl Steps {
    /// Returns the tests that `collect` would run. Its builds and installations run at once.
    pub(crate) fn collect(&mut self, collect: impl FnOnce(&mut Self)) -> Vec<Test> {
        let outer = self.collected.replace(Vec::new());
        collect(self);
        std::mem::replace(&mut self.collected, outer).unwrap_or_default()
    }

    /// Runs the tests, several at a time. The output of each is printed when it ends. Returns what each has cost.
    pub(crate) fn together(&mut self, mut tests: Vec<Test>, run: &Run<'_>) -> Weights {
        let (known, mut measured) = (Weights::read(), Weights::default());
        // The longest tests start first, so that the run does not end with a long test.
        tests.sort_by_key(|test| (test.kind != Kind::Lints, std::cmp::Reverse(known.of(&test.name).wall)));
        let mut queue = Queue::new(tests, thread::available_parallelism().map_or(1, usize::from));
        let mut passed = BTreeMap::<Tier, u64>::new();
        thread::scope(|scope| {
            let (ended, outcomes) = mpsc::channel();
            let (mut load, mut ramps_up_until) = (Load::default(), Instant::now());
            loop {
                queue.percent_busy = load.percent() * queue.processors as u64;
                queue.is_ramping_up = Instant::now() < ramps_up_until;
                while let Some((test, place)) = queue.start(&known) {
                    let ramp_up = known.of(&test.name).wall / RAMP_UP_DIVISOR;
                    if place != Place::Low && ramp_up > MEASURE_EVERY {
                        (queue.is_ramping_up, ramps_up_until) = (true, Instant::now() + ramp_up);
                    }
                    let ended = ended.clone();
                    scope.spawn(move || {
                        drop(ended.send((place, test.tier, execute(test, run.test_time_max))))
                    });
                }
                if queue.is_idle() {
                    break;
                }
                let Ok((place, tier, (name, kind, lines, outcome))) = outcomes.recv_timeout(MEASURE_EVERY)
                else {
                    continue;
                };
                queue.end(place);
                lines.iter().for_each(|line| say(line));
                // The time of a test at the lowest priority tells only how busy the others were.
                let wall = if kind == Kind::Waits { outcome.took } else { outcome.cpu };
                measured.set(&name, tier, Cost { wall, cpu: outcome.cpu });
                let again = format!("to repeat it: {} '{name}'", run.again);
                let before = self.passed();
                if !self.end(&name, outcome.with_reason(again)) && kind == Kind::Lints {
                    say(&format!("the lints have failed, so {} further tests do not start", queue.clear()));
                }
                *passed.entry(tier).or_default() += self.passed() - before;
            }
        });
        for (tier, count) in passed {
            say(&format!(
                "the tier of {}: {count} tests, {} s of CPU time",
                tier.command(),
                measured.cpu(tier).as_secs()
            ));
        }
        say("the longest tests:");
        measured.longest().take(TIMES_SHOWN).for_each(|line| say(&line));
        measured
    }
}

/// Runs one test to its end, and keeps its output.
fn execute(test: Test, time_max: Duration) -> (String, Kind, Vec<String>, Outcome) {
    let Test { name, command, kind, .. } = test;
    // The children of a test at the lowest priority may have to wait for all others, and that time counts.
    let (command, limit) =
        if kind == Kind::Waits { (command, time_max) } else { (lowered(&command), 4 * time_max) };
    let mut lines = Vec::new();
    let outcome = Outcome::with_errors(command, limit, &mut |line| lines.push(line.to_owned()));
    if outcome.is_good() {
        lines.retain(|line| !is_routine(line));
    }
    (name, kind, lines, outcome)
}

/// Whether Rust's test runner prints this line for every test that passes.
fn is_routine(line: &str) -> bool {
    let is_passed = line.starts_with("test ") && line.ends_with(" ... ok");
    is_passed
        || line.is_empty()
        || line.starts_with("running ")
        || line.starts_with("test result: ok. 1 passed")
}

/// The same command at the lowest priority.
fn lowered(command: &Command) -> Command {
    let mut nice = Command::new("nice");
    nice.args(["-n", "19"]).arg(command.get_program()).args(command.get_args());
    nice.current_dir(command.get_current_dir().unwrap_or(&root()));
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => nice.env(name, value),
            None => nice.env_remove(name),
        };
    }
    nice
}

/// The room that a running test takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    /// This many percent of a processor.
    Weighed(u64),
    /// One of the places at the lowest priority.
    Low,
}

/// The tests that have not started, and the room that the running ones take.
#[derive(Debug)]
struct Queue {
    weighed: VecDeque<Test>,
    low: VecDeque<Test>,
    alone: VecDeque<Test>,
    processors: usize,
    percent_taken: u64,
    /// The measured load, in percent of one processor.
    percent_busy: u64,
    /// Whether that load may lack the latest test.
    is_ramping_up: bool,
    low_running: usize,
}

impl Queue {
    fn new(tests: Vec<Test>, processors: usize) -> Self {
        let is_alone = |test: &Test| ALONE.iter().any(|part| test.name.contains(part));
        let (alone, tests): (VecDeque<_>, VecDeque<_>) = tests.into_iter().partition(is_alone);
        let (weighed, low) = tests.into_iter().partition(|test| test.kind == Kind::Waits);
        Self {
            weighed,
            low,
            alone,
            processors,
            percent_taken: 0,
            percent_busy: 0,
            is_ramping_up: false,
            low_running: 0,
        }
    }

    /// The next test for which there is room. No test passes a heavier one, which would then never get room.
    fn start(&mut self, weights: &Weights) -> Option<(Test, Place)> {
        let capacity = PERCENT_USABLE * self.processors as u64;
        let weight = self.weighed.front().map(|test| weights.of(&test.name).percent().min(capacity));
        let taken = self.percent_busy.clamp(self.percent_taken, SLOWDOWN_MAX * self.percent_taken);
        let weight = weight.filter(|_| !self.is_ramping_up || taken == 0);
        // A test starts if half of its weight fits. So the sum is as often a little above the capacity as below it.
        let (test, place) = match weight.filter(|weight| taken + weight / 2 <= capacity) {
            Some(weight) => (self.weighed.pop_front()?, Place::Weighed(weight)),
            None if self.low_running < self.processors && !self.low.is_empty() => {
                (self.low.pop_front()?, Place::Low)
            }
            None if self.is_idle() => (self.alone.pop_front()?, Place::Weighed(capacity)),
            None => return None,
        };
        match place {
            Place::Weighed(weight) => self.percent_taken += weight,
            Place::Low => self.low_running += 1,
        }
        Some((test, place))
    }

    fn end(&mut self, place: Place) {
        match place {
            Place::Weighed(weight) => self.percent_taken -= weight,
            Place::Low => self.low_running -= 1,
        }
    }

    fn is_idle(&self) -> bool {
        self.percent_taken == 0 && self.low_running == 0
    }

    /// Drops the tests that have not started, and returns their number.
    fn clear(&mut self) -> usize {
        [&mut self.weighed, &mut self.low, &mut self.alone]
            .map(|tests| std::mem::take(tests).len())
            .iter()
            .sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn test(name: &str, kind: Kind, script: &str) -> Test {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        Test { name: name.into(), command, kind, tier: Tier::Full }
    }

    fn started(queue: &mut Queue, weights: &Weights) -> Vec<(String, Place)> {
        std::iter::from_fn(|| queue.start(weights)).map(|(test, place)| (test.name, place)).collect()
    }

    #[test]
    fn the_weights_of_running_tests_fit_the_processors() {
        let weights = Weights::parse("10 14 busy\n10 3 a\n10 10 heavy\n10 3 b\n");
        let names = ["busy", "a", "heavy", "b"];
        let mut queue = Queue::new(names.map(|name| test(name, Kind::Waits, "")).into(), 2);
        assert_eq!(started(&mut queue, &weights), [("busy".into(), Place::Weighed(140))]);
        queue.end(Place::Weighed(140));
        let rest = [("a", 30), ("heavy", 100), ("b", 30)];
        assert_eq!(
            started(&mut queue, &weights),
            rest.map(|(name, weight)| (name.into(), Place::Weighed(weight)))
        );
    }

    #[test]
    fn busy_processors_get_fewer_tests_but_never_none() {
        let weights = Weights::parse("10 3 a\n");
        for (percent_busy, is_ramping_up, count) in [(100, false, 5), (200, false, 2), (0, true, 1)] {
            let tests = ["a"; 8].map(|name| test(name, Kind::Waits, ""));
            let mut queue = Queue { percent_busy, is_ramping_up, ..Queue::new(tests.into(), 2) };
            assert_eq!(started(&mut queue, &weights).len(), count);
        }
    }

    #[test]
    fn a_test_that_needs_the_host_runs_after_all_others() {
        let weights = Weights::default();
        let tests = [
            ("test_slow_disk", Kind::Waits),
            ("test_etl_guide", Kind::Waits),
            ("a", Kind::Computes),
            ("b", Kind::Computes),
        ];
        let mut queue = Queue::new(tests.map(|(name, kind)| test(name, kind, "")).into(), 1);
        for expected in ["a", "b", "test_slow_disk", "test_etl_guide"] {
            let [(name, place)] = &started(&mut queue, &weights)[..] else {
                panic!("expected {expected} alone")
            };
            assert_eq!(name, expected);
            queue.end(*place);
        }
        assert!(started(&mut queue, &weights).is_empty() && queue.is_idle());
    }

    #[test]
    fn a_failed_lint_stops_the_run_and_a_failed_test_does_not() {
        let run = Run { again: "again", test_time_max: Duration::from_secs(600) };
        for (kind, expected) in [(Kind::Lints, 1), (Kind::Computes, 2)] {
            let tests = vec![test("first", kind, "exit 1"), test("test_slow_disk", Kind::Waits, "")];
            let mut steps = Steps::new();
            assert_eq!(steps.together(tests, &run).longest().count(), expected);
            assert!(!steps.is_good());
        }
    }
}
