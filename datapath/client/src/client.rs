//! A client, and the state that its clones share.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use rustls::ClientConfig;
use rustls::client::Resumption;
use time::OffsetDateTime;

use crate::fork::Timer;
use crate::map::Maps;
use crate::pool::Pool;
use crate::route::Reach;
use crate::signer::Signer;
use crate::{AccessKey, Credential, Error, Node, PerProcess, Profile, Result, Retry, Variables};

/// How often the files of a credential are read again.
const RENEW_EVERY: Duration = Duration::from_secs(1);

/// How a request finds the owner of its object.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Routing {
    /// The endpoint redirects it. That suits a few requests, which would not repay a map.
    Redirects,
    /// By the cluster map. The first request to a node waits briefly to learn whether the node is reachable.
    Map,
    /// The same, but a gateway relays requests until that is known.
    MapWithoutWaiting,
}

/// The behaviour of a client.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// How requests find owners.
    pub routing: Routing,
    /// Which failures are retried.
    pub retry: Retry,
    /// The longest wait for a node without any progress. A host without power closes no connection.
    pub timeout: Duration,
}

impl Options {
    /// For a command. A person wants to hear of an outage at once, but a node may take minutes for its work.
    pub fn command() -> Self {
        Self { routing: Routing::Redirects, retry: Retry::WhenBusy, timeout: Duration::from_secs(300) }
    }

    /// For a program that reads much, and should survive the loss of a node.
    pub fn direct() -> Self {
        Self { routing: Routing::Map, retry: Retry::UntilTimeout, timeout: Duration::from_secs(20) }
    }
}

/// A client of one cluster, for one caller. Clones share the connections, the map and the credential.
#[derive(Clone)]
pub struct Client {
    pub(crate) shared: Arc<Shared>,
    pub(crate) options: Options,
    is_cancelled: Option<Arc<dyn Fn(bool) -> bool + Send + Sync>>,
}

pub(crate) struct Shared {
    profile: Profile,
    signer: ArcSwap<Signer>,
    renewal: Timer,
    tls: Option<Arc<ClientConfig>>,
    pub(crate) endpoint: Node,
    pub(crate) maps: Maps,
    pub(crate) reach: Reach,
    pub(crate) pool: PerProcess<Pool>,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Client({})", self.endpoint())
    }
}

impl Client {
    /// A client with this profile. It sends no request yet.
    pub fn of(profile: Profile, options: Options) -> Self {
        let tls = profile.tls.as_deref().cloned().map(|mut tls| {
            tls.enable_secret_extraction = true;
            // The cache of sessions has a lock, which a fork could inherit.
            tls.resumption = Resumption::disabled();
            Arc::new(tls)
        });
        let endpoint = Node::of_url(&profile.endpoint, tls.as_ref()).expect("a profile has a valid endpoint");
        endpoint.mark_up();
        let signer =
            ArcSwap::from_pointee(Signer::new(profile.credential.clone(), OffsetDateTime::now_utc()));
        let (renewal, (maps, reach, pool)) = (Timer::after(RENEW_EVERY), Default::default());
        let shared = Shared { profile, signer, renewal, tls, endpoint, maps, reach, pool };
        Self { shared: Arc::new(shared), options, is_cancelled: None }
    }

    /// A client for commands, which takes only its certificates from the environment.
    pub fn new(endpoint: &str, token: Option<String>) -> Result<Self> {
        let credential = token.as_deref().map_or(Ok(Credential::Anonymous), Credential::token)?;
        let tls = || Variables::of_environment().tls();
        Ok(Self::of(Profile::new(endpoint, credential, tls)?, Options::command()))
    }

    /// The same, which trusts the CA in this file instead of the host's.
    pub fn trusting(endpoint: &str, token: String, ca: &Path) -> Result<Self> {
        let tls = || Variables::of_environment().tls_trusting(&ca.to_string_lossy());
        Ok(Self::of(Profile::new(endpoint, Credential::token(&token)?, tls)?, Options::command()))
    }

    /// A client that signs with this key, unless it has a token.
    pub fn signing(self, key: Option<AccessKey>) -> Self {
        let Some(key) = key.filter(|_| self.token().is_none()) else { return self };
        let profile = self.shared.profile.with_credential(Credential::Key(key));
        Self { shared: Self::of(profile, self.options).shared, ..self }
    }

    /// A clone with another [`Options::timeout`].
    pub fn waiting(&self, timeout: Duration) -> Self {
        Self { options: Options { timeout, ..self.options }, ..self.clone() }
    }

    /// A clone for a person who waits at the prompt.
    pub fn hurried(&self) -> Self {
        self.waiting(Duration::from_secs(1))
    }

    /// A clone that routes by the cluster map, as conditional writes need.
    pub fn routing(&self) -> Self {
        Self { options: Options { routing: Routing::Map, ..self.options }, ..self.clone() }
    }

    /// A clone with another [`Options::retry`].
    pub fn retrying(&self, retry: Retry) -> Self {
        Self { options: Options { retry, ..self.options }, ..self.clone() }
    }

    /// A clone whose calls end with [`Error::Cancelled`] once `hook` returns true. The calling thread asks it at least once a
    /// second while it makes no progress. Its argument tells whether the wait is due to an outage.
    pub fn cancelled_by(&self, hook: impl Fn(bool) -> bool + Send + Sync + 'static) -> Self {
        Self { is_cancelled: Some(Arc::new(hook)), ..self.clone() }
    }

    /// The URL that the user has named.
    pub fn endpoint(&self) -> &str {
        &self.shared.profile.endpoint
    }

    /// The TLS settings. `None` for plain HTTP.
    pub fn tls(&self) -> Option<Arc<ClientConfig>> {
        self.shared.profile.tls.clone()
    }

    /// The current bearer token.
    pub fn token(&self) -> Option<String> {
        self.signer(OffsetDateTime::now_utc()).token.clone()
    }

    /// The node at a URL. It must have the endpoint's scheme, so that no credential travels unencrypted by surprise.
    pub fn node(&self, url: &str) -> Result<Node> {
        if url == self.endpoint() {
            return Ok(self.shared.endpoint.clone());
        }
        Node::of_url(url, self.shared.tls.as_ref()).ok_or_else(|| {
            Error::Config(format!("{url:?}: expected a URL with the scheme of {}", self.endpoint()))
        })
    }

    pub(crate) fn is_cancelled(&self, is_outage: bool) -> bool {
        self.is_cancelled.as_ref().is_some_and(|hook| hook(is_outage))
    }

    /// Runs a short task that no request should wait for. If no thread can start, the task's timer brings it up again.
    pub(crate) fn in_background(&self, task: impl FnOnce(&Self) + Send + 'static) {
        let client = Self { is_cancelled: None, ..self.clone() };
        drop(std::thread::Builder::new().name("weir-probe".into()).spawn(move || task(&client)));
    }

    pub(crate) fn signer(&self, now: OffsetDateTime) -> Arc<Signer> {
        let signer = self.shared.signer.load_full();
        if signer.day != now.date() || self.shared.renewal.claim(RENEW_EVERY) {
            self.renew(now)
        } else {
            signer
        }
    }

    /// Reads the credential again, in case it was replaced.
    pub(crate) fn renew(&self, now: OffsetDateTime) -> Arc<Signer> {
        let old = self.shared.signer.load_full();
        let credential = self.shared.profile.current_credential().unwrap_or_else(|| old.credential.clone());
        if credential == old.credential && old.day == now.date() {
            return old;
        }
        let new = Arc::new(Signer::new(credential, now));
        self.shared.signer.store(new.clone());
        new
    }
}
