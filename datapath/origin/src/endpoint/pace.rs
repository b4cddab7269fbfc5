//! How fast this node sends requests to one bucket. Pure: the caller gives the time.
//!
//! The rate follows the share of requests that the origin refuses (429, 503 `SlowDown`) in each round of a second:
//!
//! | round | the next rate |
//! |---|---|
//! | at most the tolerated share is refused | grows if requests have waited for it, and faster in each such round |
//! | more is refused | is the rate that the origin has accepted |
//! | more is refused in [`TRIALS_MAX`] rounds in a row | has no limit, and this share is tolerated: other clients cause it |
//! | everything is refused | has no limit: the origin is down, and a low rate would only slow its recovery |
//!
//! A limit also ends when no request has waited for it for some time. A `Retry-After` pauses the refused request, and the whole
//! bucket only while most requests are refused.
//!
//! S3's rates hold for each prefix. So a limit covers only the directory that all lately refused names have in common.

use std::time::{Duration, Instant};

const ROUND: Duration = Duration::from_secs(1);
/// The share of refusals that lowers no rate.
const TOLERATED: f64 = 0.02;
/// Refusals in a round that set no limit, and that lower none. So few clients are slowed enough by their own backoff.
const REFUSALS_FEW: (u32, u32) = (10, 2);
/// Rounds in a row that may lower the rate. One node finds its limit in two, and several nodes behind one limit in three.
const TRIALS_MAX: u32 = 4;
/// From this share of refusals on, there is one trial fewer, because each costs as much of the rate.
const COSTLY: f64 = 0.2;
/// A share that a lower rate has not cured is tolerated with this margin, because one round is a small sample.
const TOLERATED_BEYOND: f64 = 0.15;
/// How long a share that a lower rate has not cured is tolerated. Then the node tries again.
const TOLERATED_FOR: Duration = Duration::from_secs(60);
/// A new limit is this fraction of the accepted rate.
const SAFE: f64 = 0.97;
/// The first and the largest growth in a round, as fractions of the rate. It doubles in between.
const GROWTH: (f64, f64) = (0.01, 1.0);
/// Lowest rate in requests per second.
const RATE_MIN: f64 = 2.0;
/// A limit ends after this time without a request that had to wait. The origin may have refused a short burst only.
const UNUSED_MAX: Duration = Duration::from_secs(10);
/// The most and the least by which accepted requests lead refused ones, while `Retry-After` pauses only its own request.
const LEAD: (u32, u32) = (16, 2);

#[derive(Debug)]
pub(super) struct Pace {
    limit: Option<Limit>,
    round: Round,
    /// Rounds in a row with too many refusals.
    trials: u32,
    /// A larger tolerated share, and its end.
    tolerated: Option<(f64, Instant)>,
    /// Accepted requests minus refused ones, from 0 to the first of [`LEAD`].
    lead: u32,
    /// No request is sent before this time.
    closed_until: Instant,
    /// When a request last had to wait, or was refused.
    used: Instant,
    /// The directory of the refused names, with its slash.
    scope: Option<String>,
    /// The name whose change was last refused, and when.
    busy: Option<(String, Instant)>,
    /// Requests get numbered turns. Those up to `granted.0` may leave at the time `granted.1`.
    turns: u64,
    granted: (f64, Instant),
}

#[derive(Clone, Copy, Debug)]
struct Limit {
    /// Requests per second.
    rate: f64,
    growth: f64,
}

#[derive(Debug)]
struct Round {
    ends: Instant,
    accepted: u32,
    refused: u32,
    has_waited: bool,
}

impl Round {
    fn from(now: Instant) -> Self {
        Self { ends: now + ROUND, accepted: 0, refused: 0, has_waited: false }
    }
}

/// A request's place in the queue.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Turn(u64);

impl Pace {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            limit: None,
            round: Round::from(now),
            trials: 0,
            tolerated: None,
            lead: 0,
            closed_until: now,
            used: now,
            scope: None,
            busy: None,
            turns: 0,
            granted: (0.0, now),
        }
    }

    /// Queues a request for this name. `None` if it may leave at once.
    pub(super) fn queue(&mut self, now: Instant, name: &str) -> Option<Turn> {
        self.advance(now);
        if !self.covers(name) {
            return None;
        }
        self.turns += 1;
        Some(Turn(self.turns)).filter(|turn| self.wait(now, *turn).is_some())
    }

    /// The time after which a queued request must ask again. `None` if it may leave.
    pub(super) fn wait(&mut self, now: Instant, Turn(turn): Turn) -> Option<Duration> {
        self.advance(now);
        if now < self.closed_until {
            return Some(self.pause_left(now));
        }
        let ahead =
            Some((turn as f64 - self.granted.0) / self.limit?.rate).filter(|seconds| *seconds > 1e-6)?;
        (self.round.has_waited, self.used) = (true, now);
        Some(Duration::from_secs_f64(ahead).min(self.round.ends - now))
    }

    /// The rest of the pause that the origin has asked for.
    pub(super) fn pause_left(&self, now: Instant) -> Duration {
        self.closed_until.saturating_duration_since(now)
    }

    /// Notes a response that does not ask for fewer requests.
    pub(super) fn accept(&mut self, now: Instant, name: &str) {
        self.advance(now);
        if self.covers(name) {
            self.round.accepted += 1;
            self.lead = (self.lead + 1).min(LEAD.0);
        }
    }

    /// Notes a refusal with this `Retry-After`. With `is_for_all`, the pause always covers the bucket.
    pub(super) fn refuse(&mut self, now: Instant, name: &str, pause: Duration, is_for_all: bool) {
        self.advance(now);
        self.cover(name);
        if is_for_all || self.lead < LEAD.1 {
            self.closed_until = self.closed_until.max(now + pause);
        }
        (self.lead, self.used) = (self.lead.saturating_sub(1), now.max(self.closed_until));
        self.round.refused += 1;
    }

    /// Notes that the origin refused a change of this name. Returns whether it has lately refused no other name: then the limit
    /// is probably that of the name, and not that of the bucket.
    pub(super) fn is_refused_alone(&mut self, now: Instant, name: &str) -> bool {
        let before = self.busy.replace((name.to_owned(), now));
        self.limit.is_none() && before.is_none_or(|(other, at)| other == name || now > at + UNUSED_MAX)
    }

    fn covers(&self, name: &str) -> bool {
        self.scope.as_ref().is_none_or(|scope| name.starts_with(scope))
    }

    /// Widens the scope to a name that was refused. The rate of a narrower one says nothing about it.
    fn cover(&mut self, name: &str) {
        let before = self.scope.as_deref().unwrap_or(name);
        let shared = before.bytes().zip(name.bytes()).take_while(|(one, other)| one == other).count();
        let end =
            name.as_bytes()[..shared].iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1);
        if self.scope.as_ref().is_some_and(|scope| end < scope.len()) {
            (self.limit, self.round.accepted, self.round.refused) = (None, 0, 0);
        }
        self.scope = Some(name[..end].to_owned());
    }

    /// Grants the turns that are due, and ends the round if its time is over.
    fn advance(&mut self, now: Instant) {
        let seconds = now.saturating_duration_since(self.granted.1.max(self.closed_until)).as_secs_f64();
        let due = self.limit.map_or(f64::INFINITY, |limit| self.granted.0 + limit.rate * seconds);
        // Only one turn is saved up, so an idle time earns no burst.
        self.granted = (due.min((self.turns + 1) as f64), now);
        if now >= self.round.ends.max(self.closed_until) {
            let round = std::mem::replace(&mut self.round, Round::from(now));
            self.limit = self.limit_after(now, &round);
            if now > self.used + UNUSED_MAX {
                (self.limit, self.scope, self.trials) = (None, None, 0);
            }
        }
    }

    fn limit_after(&mut self, now: Instant, round: &Round) -> Option<Limit> {
        let (accepted, refused) = (f64::from(round.accepted), f64::from(round.refused));
        let share = refused / (accepted + refused);
        let tolerated =
            self.tolerated.filter(|(_, until)| now < *until).map_or(TOLERATED, |(share, _)| share);
        let few = if self.limit.is_none() { REFUSALS_FEW.0 } else { REFUSALS_FEW.1 };
        if round.refused <= few || share <= tolerated {
            self.trials = self.trials.saturating_sub(1);
            let grown = |Limit { rate, growth }| Limit {
                rate: rate * (1.0 + growth),
                growth: GROWTH.1.min(2.0 * growth),
            };
            return self.limit.map(|limit| if round.has_waited { grown(limit) } else { limit });
        }
        let is_last = self.trials + 1 + u32::from(share > COSTLY) >= TRIALS_MAX;
        self.trials = if round.accepted == 0 || is_last { 0 } else { self.trials + 1 };
        if self.trials == 0 && round.accepted > 0 {
            self.tolerated = Some(((share + TOLERATED_BEYOND).min((1.0 + share) / 2.0), now + TOLERATED_FOR));
        }
        // A pause, an outage or other clients have cut the round short, so the origin may take far more.
        let is_short = self.closed_until > round.ends - ROUND || share > 0.5 || tolerated > TOLERATED;
        let growth = if is_short { GROWTH.1 / 4.0 } else { GROWTH.0 };
        (self.trials > 0).then_some(Limit { rate: RATE_MIN.max(accepted * SAFE), growth })
    }
}

#[cfg(test)]
mod tests;
