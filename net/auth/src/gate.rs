//! The gate: it checks the credential of a request and returns a grant.

mod oidc;
mod revocation;
mod sts;
pub(crate) mod trust;

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use weir_http::{Head, query_pairs};
use weir_types::Access;
use weir_types::limits::{ACCESS_KEYS_MAX, TOKEN_BYTES_MAX, TOKEN_KEY_BYTES_MIN};

use crate::body::PayloadMode;
use crate::callers::{Bearer, Callers};
use crate::grant::Principal;
use crate::rights::{Rights, Ruled};
use crate::session::is_session_token;
use crate::sigv4::{self, AccessKeys, Service};
use crate::token::{Signed, Verified, Verifier, issue_token};
use crate::trusted::{Exempt, admit_open};
use crate::{
    AuthError, AuthParity, BodyRule, Denied, Directory, Grant, LoginClient, OpenRoute, Secret,
    SharedDirectory, Source, TokenIssuers, TrustedNetwork, TrustedProxies, token_digest, version2,
};

/// The credentials that a gate accepts.
#[derive(Clone, Debug, Default)]
pub struct Credentials {
    /// Access key IDs of the S3 API with their secrets. Each key has every right.
    pub access_keys: Vec<(String, Secret)>,
    /// Key of bearer tokens (HS256).
    pub token_key: Option<Secret>,
}

/// Facts about a request that its head does not contain.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Arrival {
    /// The client's address, from [`Gate::source`].
    pub peer: IpAddr,
    /// The time in seconds since 1970.
    pub now: u64,
}

/// The only way from a request to a [`Grant`]. A gate with credentials demands one from every request. Only
/// [`Gate::anonymous_loopback_only`] makes a gate without credentials. A clone shares the credentials but has
/// its own caches of signing keys and callers. Each shard has a clone, so shards never contend for them.
#[derive(Clone)]
pub struct Gate {
    kind: Kind,
    proxies: TrustedProxies,
    /// Whether clients reach no other node.
    hides_nodes: bool,
}

#[derive(Clone)]
#[expect(clippy::large_enum_variant, reason = "each shard has one gate")]
enum Kind {
    Anonymous(Anonymous),
    Checked(Checked),
}

/// A gate that admits requests without a credential.
#[derive(Clone, Default)]
struct Anonymous {
    /// The host names that it serves besides those of loopback.
    hosts: Arc<[String]>,
    /// The routes that [`Gate::confine`] leaves open.
    routes: Arc<[OpenRoute]>,
    parity: AuthParity,
}

/// A gate that demands credentials.
#[derive(Clone)]
struct Checked {
    keys: AccessKeys,
    tokens: Option<Arc<Tokens>>,
    issuers: Option<TokenIssuers>,
    login: Option<LoginClient>,
    cluster_uuid: Arc<str>,
    exempt: Exempt,
}

struct Tokens {
    key: Secret,
    verifier: Verifier,
}

impl Gate {
    /// A gate that demands one of `credentials` from every request. An empty set is an error: if an
    /// operator's configuration loses its keys, the node must not become open to everyone.
    pub fn new(credentials: Credentials) -> Result<Self, AuthError> {
        let Credentials { access_keys, token_key } = credentials;
        if access_keys.is_empty() && token_key.is_none() {
            return Err(AuthError::NoCredential);
        }
        let tokens = token_key.clone().map(tokens).transpose()?;
        let mut keys = AccessKeys::new(checked(access_keys)?);
        (keys.roots.cluster, keys.roots.tokens) = (token_key.clone(), token_key);
        let (issuers, cluster_uuid, exempt) = (None, Arc::from(""), Exempt::default());
        Ok(Self {
            kind: Kind::Checked(Checked { keys, tokens, issuers, login: None, cluster_uuid, exempt }),
            proxies: TrustedProxies::default(),
            hides_nodes: false,
        })
    }

    /// A gate that gives every right to callers on this host, whom [`Self::confine`] narrows. The node refuses to
    /// listen on other addresses than loopback with this gate, and the gate refuses remote peers as well. The
    /// gate also refuses requests that a browser sends for another site. It detects them by their `Origin`,
    /// and by a `Host` that is not a name of loopback. The check of `Host` stops a page whose own name was
    /// made to resolve to loopback (DNS rebinding).
    pub fn anonymous_loopback_only() -> Self {
        Self {
            kind: Kind::Anonymous(Anonymous::default()),
            proxies: TrustedProxies::default(),
            hides_nodes: false,
        }
    }

    /// Makes the gate serve anonymous requests under these hosts as well. A host that begins with a dot matches all
    /// names below it.
    #[must_use]
    pub fn for_hosts(mut self, more: impl IntoIterator<Item = String>) -> Self {
        if let Kind::Anonymous(Anonymous { hosts, .. }) = &mut self.kind {
            *hosts = more.into_iter().map(|host| host.to_ascii_lowercase()).collect();
        }
        self
    }

    /// Makes a gate without credentials refuse its callers once a peer requires credentials.
    #[must_use]
    pub fn with_parity(mut self, shared: AuthParity) -> Self {
        if let Kind::Anonymous(Anonymous { parity, .. }) = &mut self.kind {
            *parity = shared;
        }
        self
    }

    /// Sets the UUID of the gate's cluster. Tokens name the UUID in their bucket and cluster entries.
    #[must_use]
    pub fn for_cluster(mut self, uuid: &str) -> Self {
        if let Kind::Checked(Checked { cluster_uuid, keys, .. }) = &mut self.kind {
            keys.callers = Callers::default();
            *cluster_uuid = Arc::from(uuid);
        }
        self
    }

    /// Derives the keys of sessions from a secret that all nodes share. Without this call, the gate takes its token key.
    #[must_use]
    pub fn with_cluster_secret(mut self, secret: Secret) -> Self {
        if let Kind::Checked(Checked { keys, .. }) = &mut self.kind {
            keys.roots.cluster = Some(secret);
        }
        self
    }

    /// Makes the gate accept tokens of these issuers as well.
    #[must_use]
    pub fn with_issuers(mut self, trusted: TokenIssuers) -> Self {
        if let Kind::Checked(Checked { issuers, keys, .. }) = &mut self.kind {
            keys.callers = Callers::default();
            *issuers = Some(trusted);
        }
        self
    }

    /// Makes the gate accept the access keys of these users, and refuse their withdrawn tokens.
    #[must_use]
    pub fn with_users(mut self, users: SharedDirectory) -> Self {
        if let Kind::Checked(Checked { keys, .. }) = &mut self.kind {
            keys.set_users(users);
        }
        self
    }

    /// Makes the gate demand no credential from these networks and for these routes. `hosts` are the names of this
    /// node, as in [`Self::for_hosts`]. Clients in the networks may use these names or an address.
    #[must_use]
    pub fn with_exempt(
        mut self,
        networks: Vec<TrustedNetwork>,
        routes: Vec<OpenRoute>,
        hosts: impl IntoIterator<Item = String>,
    ) -> Self {
        match &mut self.kind {
            Kind::Anonymous(gate) => gate.routes = routes.into(),
            Kind::Checked(Checked { exempt, keys, .. }) => {
                keys.callers = Callers::default();
                let hosts = hosts.into_iter().map(|host| host.to_ascii_lowercase()).collect();
                *exempt = Exempt { networks: networks.into(), routes: routes.into(), hosts };
            }
        }
        self
    }

    /// Makes the gate believe these proxies about their clients.
    #[must_use]
    pub fn with_proxies(self, proxies: TrustedProxies) -> Self {
        Self { proxies, ..self }
    }

    /// The source of a request that has arrived from the socket address `peer`.
    pub fn source(&self, head: &Head<'_>, peer: IpAddr, has_tls: bool) -> Source {
        let source = self.proxies.source(head, peer, has_tls);
        Source { is_forwarded: source.is_forwarded || self.hides_nodes, ..source }
    }

    /// Treats all clients like those behind a proxy, which reach no other node and must not be sent to one.
    #[must_use]
    pub fn hiding_other_nodes(self, hides_nodes: bool) -> Self {
        Self { hides_nodes, ..self }
    }

    /// Whether the gate admits requests without a credential (from this host only).
    pub fn anonymous_allowed(&self) -> bool {
        matches!(self.kind, Kind::Anonymous(_))
    }

    /// Checks a request by its head and returns its grant.
    pub fn admit(&self, head: &Head<'_>, arrival: &Arrival) -> Result<Grant, Denied> {
        match &self.kind {
            Kind::Anonymous(gate) => admit_anonymous(head, arrival.peer, &gate.hosts),
            Kind::Checked(gate @ Checked { keys, exempt, .. }) => {
                let admitted = match Presented::of(head) {
                    Ok(Presented::Token(token)) => {
                        return Ok(gate.bearer(token, arrival.now)?.grant(unchained(head)?));
                    }
                    Ok(Presented::Header(value, token)) => {
                        sigv4::admit_header(keys, head, (value, token), Service::S3, arrival.now)
                    }
                    Ok(Presented::Query) => sigv4::admit_query(keys, head, Service::S3, arrival.now),
                    Err(denied) => Err(denied),
                };
                match admitted {
                    // The network or route may be exempt. An unknown key counts as no credential here, because S3
                    // clients always sign, with an invented key if they have none.
                    Err(denied @ (Denied::Missing | Denied::UnknownKey)) => exempt
                        .admit(head, arrival.peer, &self.proxies, keys, denied)?
                        .unless_blocked(&keys.users().load()),
                    other => other,
                }
            }
        }
    }

    /// The last check of a client's grant. Without credentials, only the node's own user and root keep it, and nobody does
    /// in a cluster that requires credentials. Other callers get only the open routes.
    pub fn confine(&self, grant: Grant, head: &Head<'_>, is_own_user: bool) -> Result<Grant, Denied> {
        match &self.kind {
            Kind::Anonymous(gate) if gate.parity.differs() => {
                admit_open(head, &gate.routes, Denied::NodeWithoutAuth)
            }
            Kind::Anonymous(gate) if !is_own_user => admit_open(head, &gate.routes, Denied::OtherUser),
            _ => Ok(grant),
        }
    }

    /// Admits a request that [`Gate::admit`] refuses for its missing credential. The caller has no right of its own.
    pub fn admit_public(&self, head: &Head<'_>) -> Result<Grant, Denied> {
        let rights = Rights::Ruled(Arc::new(Ruled { user: Vec::new(), key: None }));
        Ok(Grant::new(Principal::Public, rights, unchained(head)?))
    }

    /// Checks a presigned URL of Signature Version 2. `path` is the request's path in path style.
    pub fn admit_version_2(&self, head: &Head<'_>, path: &str, arrival: &Arrival) -> Result<Grant, Denied> {
        if head.header("authorization").is_some() {
            return Err(Denied::Version2);
        }
        self.admit_by(head, arrival, |keys| version2::admit_query(keys, head, path, arrival.now))
    }

    /// Checks the signature of a form's policy. `credential` has the key's ID, and in Version 4 its scope. `token` is the
    /// form's security token. The caller of this function checks the policy itself.
    pub fn admit_form(
        &self,
        head: &Head<'_>,
        arrival: &Arrival,
        policy: &str,
        (credential, signature, is_version_2): (&str, &str, bool),
        token: Option<&str>,
    ) -> Result<Grant, Denied> {
        let token = token.filter(|token| is_session_token(token));
        self.admit_by(head, arrival, |keys| match is_version_2 {
            true => keys.admit((credential, token), arrival.now, |key| {
                let is_signed = version2::is_signed(key.secret().expose(), policy, signature);
                is_signed.then_some(BodyRule::Plain).ok_or(Denied::Signature)
            }),
            false => sigv4::admit_form(keys, policy, (credential, signature, token), arrival.now),
        })
    }

    /// Admits a request by a signature that `check` verifies. As in [`Gate::admit`], an unknown key is no credential.
    fn admit_by(
        &self,
        head: &Head<'_>,
        arrival: &Arrival,
        check: impl FnOnce(&AccessKeys) -> Result<Grant, Denied>,
    ) -> Result<Grant, Denied> {
        match &self.kind {
            Kind::Anonymous(gate) => admit_anonymous(head, arrival.peer, &gate.hosts),
            Kind::Checked(Checked { keys, exempt, .. }) => match check(keys) {
                Err(denied @ Denied::UnknownKey) => exempt
                    .admit(head, arrival.peer, &self.proxies, keys, denied)?
                    .unless_blocked(&keys.users().load()),
                other => other,
            },
        }
    }

    /// Issues a token with the gate's key; see [`issue_token`].
    pub fn issue(&self, subject: &str, access: Access, seconds: u64, now: u64) -> Result<String, AuthError> {
        match &self.kind {
            Kind::Checked(Checked { tokens: Some(tokens), .. }) => {
                issue_token(&tokens.key, subject, access, seconds, now)
            }
            _ => Err(AuthError::NoTokenKey),
        }
    }
}

impl std::fmt::Debug for Gate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.anonymous_allowed() { "Gate(anonymous)" } else { "Gate(credentials)" })
    }
}

impl Checked {
    /// The bearer of a token that is valid at the time `now`.
    fn bearer(&self, token: &str, now: u64) -> Result<Bearer, Denied> {
        let users = self.keys.users().load();
        let version = self.issuers.as_ref().map_or(0, TokenIssuers::version);
        let bearer =
            self.keys.callers.of_token(&users, version, token, || self.verify(token, &users, now))?;
        bearer.lifetime.check(now)?;
        Ok(bearer)
    }

    fn verify(&self, token: &str, users: &Directory, now: u64) -> Result<Bearer, Denied> {
        let (claims, is_own) = match self.claims(token)? {
            Verified::Node(claims) => (claims, true),
            Verified::Issuer(claims) => (claims, false),
            Verified::Provider(provider, claims) => {
                let (bearer, _) = oidc::WebIdentity::new(token, provider, claims).bearer(users, now)?;
                return bearer.unless_revoked(users);
            }
        };
        let caller = claims.admit(&self.cluster_uuid, users, now)?;
        let (lifetime, digest) = (claims.lifetime(), token_digest(token));
        Bearer { caller, lifetime, digest, is_own, session: None }.unless_revoked(users)
    }

    /// The claims of a token, if its signature is valid. The token's header only selects the kind of key: the node's own or
    /// an issuer's. Each kind accepts only its own algorithms.
    fn claims(&self, token: &str) -> Result<Verified<'_>, Denied> {
        if self.tokens.is_none() && self.issuers.is_none() {
            return Err(Denied::TokensOff);
        }
        if token.len() > TOKEN_BYTES_MAX {
            return Err(Denied::Token);
        }
        let token = Signed::parse(token)?;
        match (&self.tokens, &self.issuers) {
            (_, Some(issuers)) if TokenIssuers::is_for(&token) => issuers.verify(&token),
            (Some(tokens), _) => tokens.verifier.verify(&token).map(Verified::Node),
            _ => Err(Denied::Token),
        }
    }
}

/// The one credential that a request has.
pub(crate) enum Presented<'h> {
    Token(&'h str),
    /// A signature in `Authorization`, and the token of its session.
    Header(&'h str, Option<&'h str>),
    Query,
}

impl<'h> Presented<'h> {
    pub(crate) fn of(head: &Head<'h>) -> Result<Self, Denied> {
        let authorization = sigv4::only(head, "authorization").map_err(|_| Denied::Ambiguous)?;
        let security = sigv4::only(head, "x-amz-security-token").map_err(|_| Denied::Ambiguous)?;
        let in_query = sigv4::in_query(head.query);
        match (authorization, security) {
            (Some(_), _) if in_query => Err(Denied::Ambiguous),
            (Some(value), security) => match (scheme(value), security) {
                (Some(("bearer", _)), Some(_)) => Err(Denied::Ambiguous),
                (Some(("bearer", token)), None) => Ok(Self::Token(token)),
                // An S3 client with a bearer token signs with invented keys, so the token is its credential
                // (AIS: `X-Amz-Security-Token`).
                (Some(("aws", _)), Some(token)) if !is_session_token(token) => Ok(Self::Token(token)),
                (Some(("aws", rest)), token) => Ok(Self::Header(rest, token)),
                _ if value.starts_with("AWS ") => Err(Denied::Version2),
                _ => Err(Denied::Mechanism),
            },
            (None, Some(_)) if in_query => Err(Denied::Ambiguous),
            // Only the signature proves a session.
            (None, Some(token)) if is_session_token(token) => Err(unseen(head)),
            (None, Some(token)) => Ok(Self::Token(token)),
            (None, None) if in_query => Ok(Self::Query),
            (None, None) => Err(unseen(head)),
        }
    }
}

/// The reason why the gate found no credential. [`Gate::admit_version_2`] reads one that this gate passes over.
fn unseen(head: &Head<'_>) -> Denied {
    match query_pairs(head.query).flatten().any(|(name, _)| name == "AWSAccessKeyId") {
        true => Denied::Version2,
        false => Denied::Missing,
    }
}

/// The token in the value of `Authorization`, if its scheme is `Bearer`.
pub fn bearer_token(value: &str) -> Option<&str> {
    scheme(value).filter(|(scheme, _)| *scheme == "bearer").map(|(_, token)| token)
}

/// Splits `Authorization` into a known scheme and the text after it.
fn scheme(value: &str) -> Option<(&'static str, &str)> {
    let (scheme, rest) = value.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        Some(("bearer", rest.trim_start_matches(' ')))
    } else if scheme == "AWS4-HMAC-SHA256" {
        Some(("aws", rest))
    } else {
        None
    }
}

fn admit_anonymous(head: &Head<'_>, peer: IpAddr, hosts: &[String]) -> Result<Grant, Denied> {
    if !peer.to_canonical().is_loopback() {
        return Err(Denied::NotLoopback);
    }
    let host = name_of(head.host().unwrap_or_default());
    if !head.is_proxied && !is_local(host) && !hosts.iter().any(|listed| fits(host, listed)) {
        return Err(Denied::ForeignHost);
    }
    if head.headers("origin").any(|origin| !is_local_origin(origin)) {
        return Err(Denied::CrossSite);
    }
    Ok(Grant::new(Principal::Anonymous, Rights::Everywhere(Access::ALL), unchained(head)?))
}

/// Whether a browser page with this origin was served from this host.
fn is_local_origin(origin: &str) -> bool {
    origin.split_once("://").is_some_and(|(_, authority)| is_local(name_of(authority)))
}

/// The host in an authority, without port and brackets.
pub(crate) fn name_of(authority: &str) -> &str {
    match authority.strip_prefix('[') {
        Some(inner) => inner.split_once(']').map_or("", |(host, _)| host),
        None => authority.split_once(':').map_or(authority, |(host, _)| host),
    }
}

fn is_local(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback())
}

/// Whether `host` equals `listed` (in lower case), or is below it if `listed` begins with a dot.
pub(crate) fn fits(host: &str, listed: &str) -> bool {
    let Some(at) = host.len().checked_sub(listed.len()) else { return false };
    (at == 0 || listed.starts_with('.'))
        && host.get(at..).is_some_and(|tail| !tail.is_empty() && tail.eq_ignore_ascii_case(listed))
}

/// The body rule of a request without a chain of signatures.
pub(crate) fn unchained(head: &Head<'_>) -> Result<BodyRule, Denied> {
    match sigv4::only(head, "x-amz-content-sha256").map_err(|_| Denied::PayloadHash)? {
        Some(value) => PayloadMode::parse(value).map(PayloadMode::unchained),
        None => Ok(BodyRule::Plain),
    }
}

fn tokens(key: Secret) -> Result<Arc<Tokens>, AuthError> {
    if key.len() < TOKEN_KEY_BYTES_MIN {
        return Err(AuthError::ShortTokenKey { got: key.len() });
    }
    let verifier = Verifier::new(&key);
    Ok(Arc::new(Tokens { key, verifier }))
}

fn checked(access_keys: Vec<(String, Secret)>) -> Result<HashMap<Arc<str>, Secret>, AuthError> {
    if access_keys.len() > ACCESS_KEYS_MAX {
        return Err(AuthError::TooManyKeys { got: access_keys.len() });
    }
    let mut keys = HashMap::new();
    for (id, secret) in access_keys {
        if id.is_empty() || !id.bytes().all(|b| b.is_ascii_graphic() && b != b'/' && b != b',') {
            return Err(AuthError::AccessKey { got: id });
        }
        if secret.is_empty() {
            return Err(AuthError::EmptySecret { of: id });
        }
        if keys.insert(Arc::from(id.as_str()), secret).is_some() {
            return Err(AuthError::Twice { got: id });
        }
    }
    Ok(keys)
}
