//! Keeps one credential, and replaces it before it ends.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use rand::Rng;
use tokio::sync::{Mutex as Turns, OwnedMutexGuard};

use super::environment::Environment;
use super::limits::{RENEW_BEFORE, SEARCH_MAX, SEARCH_PAUSE};
use super::{Credentials, Keys, chain};
use crate::OriginError;

/// A credential that is fetched at its first use. In the last minutes before it expires, the first request that uses it
/// starts a task to fetch the next credential. No request waits while the old credential is valid.
#[derive(Debug)]
pub(crate) struct Renewal {
    credentials: Credentials,
    environment: Environment,
    held: Mutex<Held>,
    /// Each search holds this lock, so only one runs at a time.
    turn: Arc<Turns<()>>,
}

/// The result of the searches so far.
#[derive(Debug, Default)]
struct Held {
    keys: Option<Arc<Keys>>,
    /// Time of the last search. `None` before the first one.
    searched: Option<Instant>,
    /// Number of searches.
    searches: u64,
    /// The time at which renewal begins. `None` if the credential never expires.
    due: Option<Instant>,
    /// The end of the credential.
    ends: Option<Instant>,
    /// When the origin last refused the credential.
    doubted: Option<Instant>,
    /// The result of the last search, if it failed.
    error: Option<OriginError>,
}

impl Renewal {
    pub(crate) fn new(credentials: Credentials, environment: Environment) -> Self {
        let held = Held { keys: credentials.fixed().map(Arc::new), ..Held::default() };
        Self { credentials, environment, held: Mutex::new(held), turn: Arc::default() }
    }

    /// Whether this is the credential that `credentials` stand for in that environment.
    pub(crate) fn is_of(&self, credentials: &Credentials, environment: &Environment) -> bool {
        self.credentials == *credentials && self.environment == *environment
    }

    /// The current key. `None` for anonymous requests.
    pub(crate) fn keys(&self) -> Option<Arc<Keys>> {
        self.held.lock().keys.clone()
    }

    /// Returns when there is a key that can sign. Must run on a tokio thread.
    pub(crate) async fn ready(self: &Arc<Self>) -> Result<(), OriginError> {
        if !self.is_sought() {
            return Ok(());
        }
        let (state, searches) = {
            let held = self.held.lock();
            (held.state(Instant::now()), held.searches)
        };
        match state {
            State::Good => Ok(()),
            State::Due => {
                self.start();
                Ok(())
            }
            State::Failed(error) => Err(error),
            State::Absent => self.search_once(searches).await,
        }
    }

    /// Looks for another credential, because the origin refuses the current one although its time is not over.
    /// Returns whether the same request may succeed after that.
    pub(crate) async fn replace(self: &Arc<Self>) -> bool {
        self.doubt();
        // The search may have been started for another request.
        drop(self.turn.lock().await);
        self.is_sought() && self.held.lock().error.is_none()
    }

    /// Starts [`Self::replace`] without waiting for it. The origin refuses many requests at the same time, so
    /// they share one search for a new credential.
    fn doubt(self: &Arc<Self>) {
        let doubted = self.held.lock().doubted.replace(Instant::now());
        if self.is_sought() && doubted.is_none_or(|at| at.elapsed() >= SEARCH_PAUSE) {
            self.start();
        }
    }

    fn is_sought(&self) -> bool {
        !matches!(
            self.credentials,
            Credentials::Anonymous
                | Credentials::Key { .. }
                | Credentials::Sas(_)
                | Credentials::Token(_)
                | Credentials::User(_)
        )
    }

    /// Searches on a task of its own, unless a search is under way.
    fn start(self: &Arc<Self>) {
        if let Ok(turn) = self.turn.clone().try_lock_owned() {
            let this = self.clone();
            tokio::spawn(async move { this.search(turn).await });
        }
    }

    /// Runs a search, unless one has ended since the caller read the count `searches`. Returns the latest result, so
    /// concurrent callers share one search.
    async fn search_once(self: &Arc<Self>, searches: u64) -> Result<(), OriginError> {
        let turn = self.turn.clone().lock_owned().await;
        if self.held.lock().searches == searches {
            let this = self.clone();
            // A caller that goes away must not end a search that others wait for.
            tokio::spawn(async move { this.search(turn).await }).await.map_err(|_| OriginError::Stopped)?;
        }
        self.held.lock().error.clone().map_or(Ok(()), Err)
    }

    async fn search(&self, _turn: OwnedMutexGuard<()>) {
        let found = tokio::time::timeout(SEARCH_MAX, chain::find(&self.credentials, &self.environment)).await;
        let found = found.unwrap_or_else(|_| {
            let got = format!("no credential within {SEARCH_MAX:?}");
            Err(OriginError::Config { place: format!("{:?}", self.credentials), got })
        });
        let chance: f64 = rand::rng().random();
        let mut held = self.held.lock();
        match (&found, &held.error) {
            (Err(error), None) => tracing::warn!("no new credential for origins: {error}"),
            (Ok(_), Some(_)) => tracing::info!("origins have a credential again"),
            _ => {}
        }
        held.take(found, Instant::now(), SystemTime::now(), chance);
    }
}

enum State {
    /// The credential can be used.
    Good,
    /// The credential can still be used, but it is time to renew it.
    Due,
    /// There is no valid credential, and the last search has just failed.
    Failed(OriginError),
    /// There is none yet, or it has ended.
    Absent,
}

impl Held {
    fn state(&self, now: Instant) -> State {
        let is_past = |time: Option<Instant>| time.is_some_and(|time| time <= now);
        let is_anonymous = self.searches > 0 && self.keys.is_none() && self.error.is_none();
        let is_good = self.keys.is_some() && !is_past(self.ends) || is_anonymous;
        let is_new = self.searched.is_some_and(|at| now.duration_since(at) < SEARCH_PAUSE);
        match &self.error {
            _ if is_good && (!is_past(self.due) || is_new) => State::Good,
            _ if is_good => State::Due,
            Some(error) if is_new => State::Failed(error.clone()),
            _ => State::Absent,
        }
    }

    /// Takes the result of a search. After a failure the old credential stays until its end.
    fn take(
        &mut self,
        found: Result<Option<Keys>, OriginError>,
        now: Instant,
        today: SystemTime,
        chance: f64,
    ) {
        self.searched = Some(now);
        self.searches += 1;
        match found {
            // An identity that has been used must not turn into none, as it would during an outage of the metadata service.
            Ok(None) if self.keys.is_some() => {
                let got = "no source has a credential any more".into();
                self.error = Some(OriginError::Unreachable { endpoint: "AWS credentials".into(), got });
            }
            Ok(keys) => {
                let life = keys.as_ref().and_then(|keys| keys.ends);
                // A service may give a credential whose end has passed by this node's clock. It is tried all the same.
                let life = life.map(|ends| ends.duration_since(today).unwrap_or_default().max(SEARCH_PAUSE));
                self.ends = life.map(|life| now + life);
                self.due = life.map(|life| now + renew_after(life, chance));
                self.keys = keys.map(Arc::new);
                self.error = None;
            }
            // The settings have worked before, so their source has an outage.
            Err(OriginError::Config { place, got }) if self.keys.is_some() => {
                self.error = Some(OriginError::Unreachable { endpoint: place, got })
            }
            Err(error) => self.error = Some(error),
        }
    }
}

/// Age at which a credential that lives for `life` is renewed. `chance` is a random number from 0 to 1. It keeps nodes
/// that started together from renewing at the same time.
fn renew_after(life: Duration, chance: f64) -> Duration {
    let before = RENEW_BEFORE.min(life / 2);
    life - before + (before / 5).mul_f64(chance)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEC: fn(u64) -> Duration = Duration::from_secs;

    fn keys(id: &str, today: SystemTime, life: u64) -> Keys {
        Keys { id: id.into(), secret: "s".into(), session: None, ends: Some(today + SEC(life)) }
    }

    #[test]
    fn credentials_are_renewed_before_their_end() {
        let check = |life: u64, earliest: u64, latest: u64| {
            assert_eq!(renew_after(SEC(life), 0.0), SEC(earliest), "{life}");
            assert_eq!(renew_after(SEC(life), 1.0), SEC(latest), "{life}");
        };
        check(3600, 3300, 3360);
        check(600, 300, 360);
        check(60, 30, 36);
        check(0, 0, 0);
    }

    #[test]
    fn a_source_that_has_worked_fails_only_temporarily() {
        let (now, today, mut held) = (Instant::now(), SystemTime::now(), Held::default());
        let none = || Err(OriginError::Config { place: "credentials".into(), got: "none".into() });
        held.take(none(), now, today, 0.0);
        assert!(matches!(held.error, Some(OriginError::Config { .. })));
        held.take(Ok(Some(keys("a", today, 60))), now, today, 0.0);
        held.take(none(), now, today, 0.0);
        assert!(matches!(held.error, Some(OriginError::Unreachable { .. })));
    }

    #[test]
    fn an_old_credential_serves_until_its_end_while_searches_fail() {
        let (now, today) = (Instant::now(), SystemTime::now());
        let mut held = Held::default();
        let at = |held: &Held, seconds: u64| match held.state(now + SEC(seconds)) {
            State::Good => "good",
            State::Due => "due",
            State::Failed(_) => "failed",
            State::Absent => "absent",
        };
        assert_eq!(at(&held, 0), "absent");
        held.take(Ok(Some(keys("a", today, 60))), now, today, 0.0);
        assert_eq!([0, 29, 30, 59, 60].map(|s| at(&held, s)), ["good", "good", "due", "due", "absent"]);
        held.take(Err(OriginError::Stopped), now + SEC(30), today + SEC(30), 0.0);
        assert_eq!([30, 31, 32, 59, 60].map(|s| at(&held, s)), ["good", "good", "due", "due", "absent"]);
        held.take(Err(OriginError::Stopped), now + SEC(60), today + SEC(60), 0.0);
        assert_eq!([60, 61, 62].map(|s| at(&held, s)), ["failed", "failed", "absent"]);
        held.take(Ok(Some(keys("b", today, 120))), now + SEC(62), today + SEC(62), 0.0);
        assert_eq!([62, 90, 91, 119, 120].map(|s| at(&held, s)), ["good", "good", "due", "due", "absent"]);
    }
}
