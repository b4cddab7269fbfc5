//! The address of one origin, with one credential, and the pace of each bucket there.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use weir_types::{BucketName, OriginKind, Provider, Reach};

use super::paces::Paces;
use crate::config::{Keys, Renewal};
use crate::flow::{Usual, Waiting};
use crate::verdict::{Retry, classify};
use crate::{OriginConfig, OriginError, RemoteBucket};

/// The redirects of an origin that this node follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Redirects {
    /// Nowhere: the service has no redirects.
    Refused,
    /// Only to public addresses. A client chose this origin, so the origin's own address must be public too.
    OnlyPublic,
    /// To itself, and to public addresses.
    OwnOrPublic,
    /// To any address.
    Anywhere,
    /// To any address, because the origin is a system of several servers (a cluster, HDFS). Each gets the credential.
    OwnServers,
}

/// A checked address.
#[derive(Debug)]
pub(crate) struct Site {
    pub(crate) provider: Provider,
    /// `scheme://authority[/base]`, without a trailing slash and without the scheme's default port.
    pub(crate) url: String,
    pub(crate) tls: bool,
    pub(crate) redirects: Redirects,
    /// The configuration of this origin.
    pub(crate) config: OriginConfig,
    pub(super) authority: String,
    pub(super) base: String,
    pub(super) renewal: Arc<Renewal>,
    /// The pace of all requests, which refused reads lower.
    paces: Paces,
    /// Changes also keep this pace, which refused changes lower. Origins take far fewer changes than reads.
    change_paces: Paces,
    pub(crate) usual: Usual,
    pub(crate) waiting: Waiting,
    /// Whether the last request got no answer.
    silent: AtomicBool,
    /// Whether a request was refused for its credentials.
    refused: AtomicBool,
    /// Whether the credentials have failed, and no request has succeeded since.
    unauthenticated: AtomicBool,
}

impl Site {
    /// The origin at `url`, with everything else from its configuration.
    pub(crate) fn new(config: &OriginConfig, url: &str) -> Result<Self, OriginError> {
        let bad = |got: String| Err(OriginError::Config { place: format!("endpoint {url}"), got });
        let (tls, rest) = match (url.strip_prefix("https://"), url.strip_prefix("http://")) {
            (Some(rest), _) => (true, rest),
            (None, Some(rest)) if config.http_allowed => (false, rest),
            (None, Some(_)) => return bad("plain http; expected https, or http allowed".into()),
            (None, None) => return bad("no scheme; expected http:// or https://".into()),
        };
        let (authority, base) =
            rest.split_once('/').map_or((rest, String::new()), |(a, b)| (a, format!("/{b}")));
        let path = base.parse::<http::uri::PathAndQuery>();
        let Some(authority) = authority_of(authority, tls).filter(|_| {
            (base.is_empty() || path.is_ok_and(|path| path.query().is_none())) && !base.contains('#')
        }) else {
            return bad("no host[:port][/path] after the scheme".into());
        };
        let renewal = Renewal::new(config.credentials.clone(), config.environment.clone());
        Ok(Self {
            provider: config.kind.provider(),
            redirects: Redirects::Refused,
            url: format!("{}://{authority}{base}", if tls { "https" } else { "http" }),
            tls,
            config: config.clone(),
            authority,
            base,
            renewal: Arc::new(renewal),
            paces: Paces::default(),
            change_paces: Paces::of_changes(),
            usual: Usual::default(),
            waiting: Waiting::default(),
            silent: AtomicBool::new(false),
            refused: AtomicBool::new(false),
            unauthenticated: AtomicBool::new(false),
        })
    }

    /// Sets which redirects of this origin are followed.
    pub(crate) fn following(self, redirects: Redirects) -> Self {
        Self { redirects, ..self }
    }

    /// Whether a URL has the scheme, host and port of this origin.
    pub(crate) fn is_own(&self, url: &http::Uri) -> bool {
        let tls = url.scheme_str() == Some("https");
        let authority = url.authority().and_then(|authority| authority_of(authority.as_str(), tls));
        tls == self.tls && authority.is_some_and(|authority| authority.eq_ignore_ascii_case(&self.authority))
    }

    /// The addresses that a request for this URL may contact.
    pub(crate) fn reach(&self, url: &http::Uri) -> Reach {
        match self.redirects {
            Redirects::OnlyPublic => Reach::Public,
            Redirects::OwnOrPublic if !self.is_own(url) => Reach::Public,
            _ => Reach::Host,
        }
    }

    /// A request with the origin's bearer token, if it has one. `target` is the encoded text after [`Self::url`].
    pub(crate) fn request(&self, method: http::Method, target: &str) -> http::request::Builder {
        let request = http::Request::builder().method(method).uri(format!("{}{target}", self.url));
        let request = request.header("user-agent", concat!("weir/", env!("CARGO_PKG_VERSION")));
        match self.credentials() {
            Some(token) => request.header("authorization", format!("Bearer {}", token.secret)),
            None => request,
        }
    }

    /// The path of the address, without a trailing slash.
    pub(crate) fn base(&self) -> &str {
        &self.base
    }

    /// The key or token of requests. `None` for anonymous ones, and before [`Self::ready`].
    pub(crate) fn credentials(&self) -> Option<Arc<Keys>> {
        self.renewal.keys()
    }

    /// Waits until a request for the bucket may leave: until there is a credential, and until the bucket's pace
    /// allows it. `None` stands for a request without a bucket. The text is the name of the object, or empty.
    pub(crate) async fn ready(
        &self,
        bucket: Option<(&BucketName, &str)>,
        wait_max: Duration,
    ) -> Result<(), OriginError> {
        self.renewal.ready().await?;
        let Some(bucket) = bucket else { return Ok(()) };
        self.turn(&self.paces, bucket, wait_max).await
    }

    /// Waits until the bucket's pace of changes allows one more. A change calls this after [`Self::ready`].
    pub(crate) async fn ready_to_change(
        &self,
        bucket: (&BucketName, &str),
        wait_max: Duration,
    ) -> Result<(), OriginError> {
        self.turn(&self.change_paces, bucket, wait_max).await
    }

    async fn turn(
        &self,
        paces: &Paces,
        (bucket, name): (&BucketName, &str),
        wait_max: Duration,
    ) -> Result<(), OriginError> {
        paces.turn((bucket, name), wait_max).await.map_err(|wait| OriginError::Failed {
            place: format!("bucket {bucket} at {}", self.url),
            status: 503,
            got: format!("SlowDown: {:.0} s of backoff before the next request", wait.as_secs_f64()),
            code: "SlowDown".into(),
        })
    }

    /// Replaces the error of a request that could not wait for the end of the hub's limit.
    pub(crate) fn unless_limited(&self, bucket: Option<&RemoteBucket>, error: OriginError) -> OriginError {
        let may_be_limited =
            matches!(error, OriginError::Failed { status: 429 | 503, .. } | OriginError::Unreachable { .. });
        let Some(bucket) = bucket.filter(|bucket| may_be_limited && bucket.kind() == OriginKind::Hub) else {
            return error;
        };
        match self.paces.with(&bucket.paced(), |pace, now| pace.pause_left(now)) {
            Duration::ZERO => error,
            left => {
                let seconds = u32::try_from(left.as_secs() + 1).unwrap_or(u32::MAX);
                OriginError::Limited { place: format!("{} at {}", bucket.canonical(), self.url), seconds }
            }
        }
    }

    /// Looks for another credential, because the origin refuses the current one. Returns whether the same request may
    /// succeed after that.
    pub(crate) async fn replace_credentials(&self) -> bool {
        self.renewal.replace().await
    }

    fn paces_of(&self, is_change: bool) -> &Paces {
        if is_change { &self.change_paces } else { &self.paces }
    }

    /// Counts a response for the bucket's pace, unless its status may ask for fewer requests. The arguments are those of
    /// [`Self::slow_down`].
    pub(crate) fn note_accepted(
        &self,
        (bucket, name): (&BucketName, &str),
        is_change: bool,
        status: http::StatusCode,
    ) {
        if status.as_u16() != 429 && !status.is_server_error() {
            self.paces_of(is_change).with(bucket, |pace, now| pace.accept(now, name));
        }
    }

    /// If `error` asks for fewer requests, counts it for the bucket's pace and returns the time until the request may be
    /// repeated. `after` is the answer's `Retry-After`. For any other error, returns `after` unchanged. `changed`
    /// is the name that the request would have changed, and `None` for a read. `limited` has the request's name if the origin
    /// has a rate for each prefix.
    pub(crate) fn slow_down(
        &self,
        limited: (&BucketName, &str),
        changed: Option<&str>,
        error: &OriginError,
        after: Option<Duration>,
    ) -> Option<Duration> {
        match error {
            OriginError::Failed { status, code, .. }
                if after.is_some() || classify(*status, code).retry == Retry::Throttled =>
            {
                self.paces_of(changed.is_some()).with(limited.0, |pace, now| {
                    // Cloudflare R2 and Google take one write a second for each name, and answer 429 to more.
                    if changed.is_some_and(|name| *status == 429 && pace.is_refused_alone(now, name)) {
                        return after;
                    }
                    // The hub counts a token's requests in windows of minutes.
                    pace.refuse(
                        now,
                        limited.1,
                        after.unwrap_or_default(),
                        self.config.kind == OriginKind::Hub,
                    );
                    Some(pace.pause_left(now).max(after.unwrap_or_default()))
                })
            }
            _ => after,
        }
    }

    /// Logs that the origin does not answer, and why: once, until it answers again.
    pub(crate) fn note_silence(&self, why: &str) {
        if !self.silent.swap(true, Ordering::Relaxed) {
            tracing::warn!("no response from origin {}: {why}", self.url);
        }
    }

    /// Logs once that the origin refuses this node's credentials, and why.
    pub(crate) fn warn_of_refusal(&self, error: &OriginError) {
        if !self.refused.swap(true, Ordering::Relaxed) {
            tracing::warn!("{error}");
        }
    }

    /// Notes whether the credentials fail. Returns whether that is a change.
    pub(crate) fn set_unauthenticated(&self, fails: bool) -> bool {
        let flag = &self.unauthenticated;
        flag.load(Ordering::Relaxed) != fails && flag.swap(fails, Ordering::Relaxed) != fails
    }

    /// Logs that the origin answers again, if a failure was logged before. Returns whether one was.
    pub(crate) fn note_answer(&self) -> bool {
        self.waiting.note_answer();
        let was_silent = self.silent.load(Ordering::Relaxed) && self.silent.swap(false, Ordering::Relaxed);
        if was_silent {
            tracing::info!("origin {} is reachable again", self.url);
        }
        was_silent
    }
}

/// A URL in the form of [`Site::url`], so that two spellings of one address compare equal.
pub(crate) fn canonical(url: &str) -> String {
    let url = url.trim_end_matches('/');
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };
    let (authority, base) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let authority = authority_of(authority, scheme == "https");
    authority.map_or_else(|| url.to_owned(), |authority| format!("{scheme}://{authority}{base}"))
}

/// The authority without the scheme's default port. This is how hyper sends it in the Host header, which is
/// signed.
fn authority_of(text: &str, tls: bool) -> Option<String> {
    let authority: http::uri::Authority = text.parse().ok()?;
    let host = authority.host();
    if host.is_empty() || text.contains('@') {
        return None;
    }
    let port = match text.strip_prefix(host)? {
        "" => return Some(host.to_owned()),
        port => port.strip_prefix(':')?.parse::<u16>().ok().filter(|port| *port > 0)?,
    };
    let is_default = port == if tls { 443 } else { 80 };
    Some(if is_default { host.to_owned() } else { format!("{host}:{port}") })
}
