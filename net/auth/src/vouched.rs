//! Passes a request from one node to another together with its grant: the caller and the caller's rights. The
//! node that admitted the request signs the grant.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use serde::{Deserialize, Serialize};
use weir_http::Head;
use weir_types::{Access, Bucket, Rule, Scope};

use crate::gate::unchained;
use crate::grant::Principal;
use crate::peer::{PEER_HEADER, Peer, PeerDenied, PeerVerifier, Statement};
use crate::rights::{Rights, Ruled, Touched};
use crate::{BodyRule, Denied, Facts, Grant, Session, SharedDirectory, TokenDigest, sigv4};

/// The header field with the grant that the sender vouches for: the caller and the caller's rights.
pub const GRANT_HEADER: &str = "weir-grant";
/// The header field with the log index of the sender's cluster view.
pub const INDEX_HEADER: &str = "weir-index";
/// Name of the query parameter that carries the voucher in a redirect: the gateway's signed statement and the grant.
/// The statement also covers the log index, which is a parameter of its own.
const VOUCHER: &str = "u";
/// The same for the ticket in a redirect of the S3 or hub API, with its equals sign.
const TICKET: &str = "weir-ticket=";

/// Makes and checks signed grants for one process.
#[derive(Clone, Debug)]
pub struct Vouching {
    verifier: PeerVerifier,
    cluster: Arc<str>,
    from: Arc<str>,
    users: SharedDirectory,
}

/// A request that is passed on, and its receiver.
#[derive(Clone, Copy, Debug)]
pub struct RelayedRequest<'p> {
    /// ID of the receiving node.
    pub to: &'p str,
    /// Method.
    pub method: &'p str,
    /// Target as sent, including the query. For a redirect, it does not include the voucher.
    pub target: &'p str,
    /// Log index of the cluster view that the sender used.
    pub index: u64,
    /// The time in milliseconds since 1970.
    pub at_ms: u64,
}

/// The proof that a request comes from a node of the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Proof {
    /// A MAC in the request.
    Mac,
    /// The certificate of its connection, which [`crate::PeerTls::check`] has compared with the sender.
    Connection,
}

/// A request received from a peer.
#[derive(Clone, Debug)]
pub struct ReceivedRequest {
    /// The caller's rights.
    pub grant: Grant,
    /// Log index of the cluster view that the peer used.
    pub index: u64,
    /// The facts for [`Grant::under`], if the request is subject to policies.
    pub facts: Option<Facts>,
}

#[derive(Serialize, Deserialize)]
struct Wire {
    principal: WirePrincipal,
    /// Rights on the cluster, and on every bucket that is not in the list. Empty if [`More`] carries rules instead.
    cluster: Access,
    buckets: Vec<(Bucket, Access)>,
}

/// The second part of an encoded grant, after the [`Wire`].
#[derive(Serialize, Deserialize, Default)]
struct More {
    /// Rules of the user and of the key, if the fields of [`Wire`] cannot express them.
    rules: Option<(Vec<Rule>, Option<Vec<Rule>>)>,
    /// The access key of a user.
    key: Option<String>,
    token: Option<TokenDigest>,
}

/// The third part of an encoded grant, after [`More`].
#[derive(Serialize, Deserialize, Default)]
struct Source {
    /// Whether the rights are those of a user of the cluster, and not listed in the token.
    is_user: bool,
}

#[derive(Serialize, Deserialize)]
enum WirePrincipal {
    Anonymous,
    AccessKey(String),
    Subject(String),
    Public,
    InSession(Box<WirePrincipal>, Box<Session>),
    /// The same for a person, who has the united permissions of its users.
    WithMembership(Box<WirePrincipal>, Box<Session>),
}

impl Vouching {
    /// Signs and checks as one node of a cluster. `from` is this node's ID.
    pub fn new(verifier: PeerVerifier, cluster: impl Into<Arc<str>>, from: impl Into<Arc<str>>) -> Self {
        let users = SharedDirectory::default();
        Self { verifier, cluster: cluster.into(), from: from.into(), users }
    }

    /// Makes the checks judge a redirected request by the credentials and rights that `users` has when it arrives.
    #[must_use]
    pub fn with_users(self, users: SharedDirectory) -> Self {
        Self { users, ..self }
    }

    /// A short MAC of a value that a client will hand back. Every node of the cluster computes the same one.
    pub fn mac_of(&self, purpose: &str, value: &[u8]) -> String {
        self.verifier.key().fingerprint(purpose, value)
    }

    /// Whether `came` is the [MAC](Self::mac_of) of this value. The time depends only on the lengths.
    pub fn is_mac_of(&self, purpose: &str, value: &[u8], came: &str) -> bool {
        crate::Secret::new(self.mac_of(purpose, value).into_bytes()).matches(came.as_bytes())
    }

    /// The header fields that a request carries to the node that will answer it.
    pub fn fields(
        &self,
        grant: &Grant,
        passed: &RelayedRequest<'_>,
        by: Proof,
    ) -> [(&'static str, String); 3] {
        let text = encode(grant, grant.facts());
        let proof = match by {
            Proof::Mac => self.sign(passed, &content(&text, passed.index)),
            Proof::Connection => self.verifier.sign_within_tls(&self.statement(passed, &[])),
        };
        [(PEER_HEADER, proof), (GRANT_HEADER, text), (INDEX_HEADER, passed.index.to_string())]
    }

    /// The voucher: a query parameter that the client carries to the target of a redirect. It is valid only for this
    /// request at this target, and expires after the allowed clock skew (`PEER_SKEW_SECONDS_MAX`).
    pub fn voucher(&self, grant: &Grant, passed: &RelayedRequest<'_>) -> String {
        format!("{VOUCHER}={}", self.seal(grant, passed, |text| content(text, passed.index)))
    }

    /// The target of `read` with a ticket: a voucher that is also bound to the range in `head`.
    pub fn with_ticket(&self, grant: &Grant, read: &RelayedRequest<'_>, head: &Head<'_>) -> String {
        let separator = if read.target.contains('?') { '&' } else { '?' };
        format!(
            "{}{separator}{TICKET}{}",
            read.target,
            self.seal(grant, read, |text| ticket_content(text, head))
        )
    }

    fn seal(&self, grant: &Grant, passed: &RelayedRequest<'_>, content: impl Fn(&str) -> Vec<u8>) -> String {
        // The target sees the client's request, and gathers its facts itself.
        let text = encode(grant, None);
        format!("{}.{text}", BASE64.encode(self.sign(passed, &content(&text))))
    }

    /// Checks a request that arrived at a listener for peers.
    pub fn take(&self, head: &Head<'_>, now_ms: u64, by: Proof) -> Result<ReceivedRequest, Denied> {
        let only = |name| sigv4::only(head, name).ok().flatten().ok_or(Denied::Peer);
        let (proof, text, index) = (only(PEER_HEADER)?, only(GRANT_HEADER)?, only(INDEX_HEADER)?);
        let index = index.parse().map_err(|_| Denied::Peer)?;
        let within_tls = (by == Proof::Connection).then(|| self.verifier.verify_within_tls(proof, now_ms));
        let by_mac =
            || self.verifier.verify(proof, head.method.as_str(), head.target, &content(text, index), now_ms);
        expect_member(within_tls.flatten().unwrap_or_else(by_mac))?;
        let (grant, _, facts) = decode(text, unchained(head)?)?;
        Ok(ReceivedRequest { grant: self.with_rules_of_groups(grant)?, index, facts })
    }

    /// Looks up the rules of a person's groups, which would not fit into a request.
    fn with_rules_of_groups(&self, grant: Grant) -> Result<Grant, Denied> {
        let (Some(membership), Rights::Ruled(ruled), true) =
            (grant.membership(), grant.rights(), grant.is_person())
        else {
            return Ok(grant);
        };
        let users = self.users.load();
        membership.check(grant.principal().name(), &users)?;
        let rights = Rights::ruled(membership.rules(&users), ruled.key.clone());
        Ok(grant.with_rights(rights))
    }

    /// Checks a redirected request by its voucher; `None` if it has none. `index` is the log index in the
    /// redirect.
    pub fn take_redirected(&self, head: &Head<'_>, index: u64, now_ms: u64) -> Option<Result<Grant, Denied>> {
        // The gateway appended the voucher, so it is the last parameter.
        let (target, voucher) = head.target.rsplit_once(['?', '&'])?;
        let voucher = voucher.strip_prefix(VOUCHER)?.strip_prefix('=')?;
        Some(self.take_voucher(head, target, voucher, |text| content(text, index), now_ms))
    }

    /// Checks a request by its ticket.
    pub fn take_ticket(&self, head: &Head<'_>, now_ms: u64) -> Result<Grant, Denied> {
        let (target, ticket) = split_ticket(head).ok_or(Denied::Ticket)?;
        let taken = self.take_voucher(head, target, ticket, |text| ticket_content(text, head), now_ms);
        taken.map_err(|denied| match denied {
            Denied::Peer | Denied::Misdirected => Denied::Ticket,
            other => other,
        })
    }

    fn take_voucher(
        &self,
        head: &Head<'_>,
        target: &str,
        voucher: &str,
        content: impl Fn(&str) -> Vec<u8>,
        now_ms: u64,
    ) -> Result<Grant, Denied> {
        let (proof, text) = voucher.split_once('.').ok_or(Denied::Peer)?;
        let proof = BASE64.decode(proof).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        let proof = proof.ok_or(Denied::Peer)?;
        match self.verifier.verify(&proof, head.method.as_str(), target, &content(text), now_ms) {
            // The client may have kept it for too long.
            Err(PeerDenied::Skewed { is_ahead: false, .. }) => return Err(Denied::Peer),
            sender => expect_member(sender)?,
        }
        let (grant, source, _) = decode(text, unchained(head)?)?;
        // The client may follow the redirect a minute after it got it. Its credential may have been withdrawn meanwhile,
        // or its rights changed.
        let users = self.users.load();
        if grant.token().is_some_and(|token| users.has_withdrawn(token)) {
            return Err(Denied::TokenWithdrawn);
        }
        if grant.session().is_some_and(|session| now_ms / 1000 >= session.ends) {
            return Err(Denied::SessionEnded);
        }
        if let Some(membership) = grant.membership() {
            membership.check(grant.principal().name(), &users)?;
        }
        let grant = grant.unless_blocked(&users)?;
        let rights = match grant.principal() {
            Principal::User { name, key } => {
                let known =
                    users.key(key).filter(|known| known.key.user == *name).ok_or(Denied::UnknownKey)?;
                if known.key.ends.is_some_and(|end| now_ms / 1000 >= end) {
                    return Err(Denied::KeyEnded);
                }
                known.rights.unshared()
            }
            _ if grant.is_person() => return self.with_rules_of_groups(grant),
            Principal::Subject(name) if source.is_user => {
                users.user(name).map_or(Rights::Everywhere(Access(0)), Rights::unshared)
            }
            _ => return Ok(grant),
        };
        Ok(grant.with_rights(rights))
    }

    fn sign(&self, passed: &RelayedRequest<'_>, content: &[u8]) -> String {
        self.verifier.key().sign(&self.statement(passed, content))
    }

    fn statement<'s>(&'s self, passed: &RelayedRequest<'s>, content: &'s [u8]) -> Statement<'s> {
        let RelayedRequest { to, method, target, at_ms, .. } = *passed;
        Statement { cluster: &self.cluster, from: &self.from, to, at_ms, method, target, content }
    }
}

fn expect_member(sender: Result<Peer, PeerDenied>) -> Result<(), Denied> {
    match sender {
        Ok(peer) if !peer.is_joining() => Ok(()),
        Err(PeerDenied::Addressee { .. }) => Err(Denied::Misdirected),
        Err(PeerDenied::Skewed { .. }) => Err(Denied::Clock),
        _ => Err(Denied::Peer),
    }
}

fn content(text: &str, index: u64) -> Vec<u8> {
    format!("grant {text} {index}").into_bytes()
}

/// Its first word keeps a ticket from passing for a voucher, or for the request of a node.
fn ticket_content(text: &str, head: &Head<'_>) -> Vec<u8> {
    format!("ticket {text} {}", head.header("range").unwrap_or_default()).into_bytes()
}

/// Whether the request follows a redirect of the S3 or hub API. Its ticket is then its only credential.
pub fn has_ticket(head: &Head<'_>) -> bool {
    !head.query.is_empty() && split_ticket(head).is_some()
}

/// The target without the last parameter of its query, and the ticket in that parameter.
fn split_ticket<'h>(head: &Head<'h>) -> Option<(&'h str, &'h str)> {
    let query = head.target.split_once('?')?.1;
    let last = query.rsplit('&').next()?;
    Some((head.target.get(..head.target.len() - last.len() - 1)?, last.strip_prefix(TICKET)?))
}

fn encode(grant: &Grant, facts: Option<&Facts>) -> String {
    let (principal, key) = match grant.principal() {
        Principal::Anonymous => (WirePrincipal::Anonymous, None),
        Principal::Public => (WirePrincipal::Public, None),
        Principal::AccessKey(id) => (WirePrincipal::AccessKey(id.to_string()), None),
        Principal::Subject(subject) => (WirePrincipal::Subject(subject.to_string()), None),
        Principal::User { name, key } => (WirePrincipal::Subject(name.to_string()), Some(key.to_string())),
    };
    let principal = match grant.session() {
        Some(session) if grant.is_person() => {
            WirePrincipal::WithMembership(Box::new(principal), Box::new(Session::clone(session)))
        }
        Some(session) => WirePrincipal::InSession(Box::new(principal), Box::new(Session::clone(session))),
        None => principal,
    };
    let (cluster, buckets, rules) = match grant.rights() {
        Rights::Everywhere(access) => (*access, Vec::new(), None),
        Rights::Ruled(ruled) if grant.is_person() => {
            (Access(0), Vec::new(), Some((Vec::new(), ruled.key.clone())))
        }
        // A policy may add to the rules of a user, but not to a list of rights.
        Rights::Ruled(ruled) if grant.facts().is_some() => {
            (Access(0), Vec::new(), Some((ruled.user.clone(), ruled.key.clone())))
        }
        Rights::Ruled(ruled) | Rights::Listed(ruled) => match entries(grant.rights(), ruled) {
            Some(buckets) => (grant.rights().access(Touched::Cluster), buckets, None),
            None => (Access(0), Vec::new(), Some((ruled.user.clone(), ruled.key.clone()))),
        },
    };
    let more = More { rules, key, token: grant.token().copied() };
    let source = Source { is_user: matches!(grant.rights(), Rights::Ruled(_)) };
    // Encoding plain values to memory cannot fail. If it fails all the same, the text is empty, and no node
    // admits it.
    let wire = Wire { principal, cluster, buckets };
    let bytes = match (grant.session(), facts) {
        (Some(session), _) => postcard::to_stdvec(&(wire, more, source, facts, session.trailer())),
        (None, Some(_)) => postcard::to_stdvec(&(wire, more, source, facts)),
        (None, None) => postcard::to_stdvec(&(wire, more, source)),
    };
    BASE64.encode(bytes.unwrap_or_default())
}

/// The rights on each bucket that the rules name. `None` if a rule is about a part of a bucket.
fn entries(rights: &Rights, ruled: &Ruled) -> Option<Vec<(Bucket, Access)>> {
    let mut entries: Vec<(Bucket, Access)> = Vec::new();
    for rule in &ruled.user {
        match &rule.scope {
            Scope::Cluster => {}
            Scope::Bucket { prefix, .. } if !prefix.is_empty() => return None,
            Scope::Bucket { bucket, .. } if entries.iter().any(|(known, _)| known == bucket) => {}
            Scope::Bucket { bucket, .. } => {
                entries.push((bucket.clone(), rights.access(Touched::Names(bucket, ""))));
            }
        }
    }
    ruled.key.is_none().then_some(entries)
}

fn decode(text: &str, body: BodyRule) -> Result<(Grant, Source, Option<Facts>), Denied> {
    let bytes = BASE64.decode(text).map_err(|_| Denied::Peer)?;
    let ((wire, more, source), rest): ((Wire, More, Source), _) =
        postcard::take_from_bytes(&bytes).map_err(|_| Denied::Peer)?;
    let (facts, rest) = match rest {
        [] => (None, rest),
        _ => postcard::take_from_bytes(rest).map_err(|_| Denied::Peer)?,
    };
    let (principal, session) = match wire.principal {
        WirePrincipal::InSession(principal, mut session)
        | WirePrincipal::WithMembership(principal, mut session) => {
            session.read_trailer(rest).map_err(|_| Denied::Peer)?;
            (*principal, Some(Arc::from(session)))
        }
        principal => (principal, None),
    };
    let principal = match (principal, more.key) {
        (WirePrincipal::InSession(..) | WirePrincipal::WithMembership(..), _) => return Err(Denied::Peer),
        (WirePrincipal::Anonymous, _) => Principal::Anonymous,
        (WirePrincipal::Public, _) => Principal::Public,
        (WirePrincipal::AccessKey(id), _) => Principal::AccessKey(id.into()),
        (WirePrincipal::Subject(subject), None) => Principal::Subject(subject.into()),
        (WirePrincipal::Subject(name), Some(key)) => Principal::User { name: name.into(), key: key.into() },
    };
    let rights = match more.rules {
        Some((user, key)) => Rights::Ruled(Arc::new(Ruled { user, key })),
        None => Rights::of_entries(wire.cluster, wire.buckets),
    };
    Ok((Grant::new(principal, rights, body).with_token(more.token).in_session(session), source, facts))
}

#[cfg(test)]
mod tests {
    use weir_http::{HeaderSlots, parse_head};
    use weir_types::{BucketName, Provider, limits};

    use super::*;
    use crate::Secret;
    use crate::peer::PeerKey;

    const NOW: u64 = 1_700_000_000_000;

    fn vouching(secret: &str, ids: [&str; 1]) -> Vouching {
        let key = PeerKey::new(&Secret::new(secret)).unwrap();
        Vouching::new(PeerVerifier::new(key, "Yx3l2Jk9p", ids), "Yx3l2Jk9p", ids[0])
    }

    fn grant() -> Grant {
        let bucket = Bucket::global(Provider::Ais, BucketName::new("b").unwrap());
        let rights = Rights::of_entries(Access::GET, [(bucket, Access::ALL)]);
        Grant::new(Principal::Subject("ann".into()), rights, BodyRule::Plain)
    }

    #[test]
    fn grants_arrive_as_they_were() {
        let bucket = Bucket::global(Provider::Ais, BucketName::new("b").unwrap());
        let below = Rule::within(bucket.clone(), "ann/", Access::GET);
        let ruled = |user, key| Rights::Ruled(Arc::new(Ruled { user, key }));
        let ann = Principal::User { name: "ann".into(), key: "K1".into() };
        for (principal, rights, token) in [
            (Principal::Anonymous, Rights::Everywhere(Access::ALL), None),
            (Principal::AccessKey("K".into()), Rights::Everywhere(Access::ALL), None),
            (Principal::Subject("ann".into()), grant().rights().clone(), Some([7; 32])),
            (ann.clone(), ruled(vec![below.clone()], None), None),
            (ann, ruled(vec![Rule::everywhere(Access::ALL)], Some(vec![below])), None),
        ] {
            let sent = Grant::new(principal, rights, BodyRule::Plain).with_token(token);
            let got = decode(&encode(&sent, None), BodyRule::Plain).unwrap().0;
            assert_eq!((got.principal(), got.token()), (sent.principal(), sent.token()));
            for touched in [
                Touched::Cluster,
                Touched::Object(&bucket, "ann/x"),
                Touched::Object(&bucket, "x"),
                Touched::Names(&bucket, ""),
            ] {
                assert_eq!(got.rights().access(touched), sent.rights().access(touched), "{sent:?}");
            }
        }
    }

    /// The longest rights fit into the URL of a redirect, beside the longest object name in percent-encoding.
    #[test]
    fn the_longest_voucher_fits_into_a_request_line() {
        let rule = |n: usize| {
            let bucket = Bucket::global(Provider::Ais, BucketName::new(format!("bucket{n:02}")).unwrap());
            let left = limits::RULES_BYTES_MAX / limits::RULES_MAX - bucket.to_string().len();
            Rule::within(bucket, "x".repeat(left), Access::ALL)
        };
        let rules: Vec<Rule> = (0..limits::RULES_MAX).map(rule).collect();
        let principal = Principal::User {
            name: "u".repeat(limits::USER_NAME_BYTES_MAX).into(),
            key: "k".repeat(limits::KEY_TEXT_BYTES_MAX).into(),
        };
        let rights = Rights::Ruled(Arc::new(Ruled { user: rules.clone(), key: Some(rules) }));
        let grant = Grant::new(principal, rights, BodyRule::Plain).with_token(Some([7; 32]));
        let target = format!("/v1/objects/{}/{}?provider=ais", "b".repeat(64), "%C3".repeat(1024));
        let marks = "&pid=p1p1p1p1&utm=1700000000000000000&vid=18446744073709551615".len();
        let voucher = vouching("0123456789abcdef", ["p1p1p1p1"]).voucher(&grant, &passed(&target));
        let line = "DELETE  HTTP/1.1\r\n".len() + target.len() + marks + voucher.len();
        assert!(line <= limits::REQUEST_LINE_BYTES_MAX, "{line}");
    }

    fn passed(target: &str) -> RelayedRequest<'_> {
        RelayedRequest { to: "t1t1t1t1", method: "PUT", target, index: 7, at_ms: NOW }
    }

    fn take(request: &str, now_ms: u64) -> Result<ReceivedRequest, Denied> {
        let mut slots = HeaderSlots::default();
        let (head, _) = parse_head(request.as_bytes(), &mut slots).unwrap().unwrap();
        vouching("0123456789abcdef", ["t1t1t1t1"]).take(&head, now_ms, Proof::Mac)
    }

    fn request(secret: &str) -> String {
        let fields = vouching(secret, ["p1p1p1p1"]).fields(&grant(), &passed("/b/o?x=1"), Proof::Mac);
        let lines: String = fields.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        format!("PUT /b/o?x=1 HTTP/1.1\r\nHost: h\r\n{lines}\r\n")
    }

    #[test]
    fn requests_vouched_for_by_a_peer_are_accepted() {
        let taken = take(&request("0123456789abcdef"), NOW).unwrap();
        assert_eq!(taken.index, 7);
        assert_eq!(taken.grant.principal(), grant().principal());
        let bucket = |name| Bucket::global(Provider::Ais, BucketName::new(name).unwrap());
        assert_eq!(taken.grant.access_to(&bucket("b")), Access::ALL);
        assert_eq!(taken.grant.access_to(&bucket("c")), Access::GET);
    }

    #[test]
    fn only_a_proven_connection_replaces_the_mac() {
        let is_taken = |sent_by, taken_by, to, now_ms| {
            let passed = RelayedRequest { to, ..passed("/b/o") };
            let fields = vouching("0123456789abcdef", ["p1p1p1p1"]).fields(&grant(), &passed, sent_by);
            let lines: String = fields.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
            let (text, mut slots) =
                (format!("PUT /b/o HTTP/1.1\r\nHost: h\r\n{lines}\r\n"), HeaderSlots::default());
            let (head, _) = parse_head(text.as_bytes(), &mut slots).unwrap().unwrap();
            vouching("0123456789abcdef", ["t1t1t1t1"]).take(&head, now_ms, taken_by).is_ok()
        };
        assert!(is_taken(Proof::Connection, Proof::Connection, "t1t1t1t1", NOW));
        let forged = format!("v1 c p1p1p1p1 t1t1t1t1 {NOW} -");
        assert_eq!(vouching("0123456789abcdef", ["t1t1t1t1"]).verifier.verify_within_tls(&forged, NOW), None);
        assert!(is_taken(Proof::Mac, Proof::Connection, "t1t1t1t1", NOW));
        assert!(!is_taken(Proof::Connection, Proof::Mac, "t1t1t1t1", NOW));
        assert!(!is_taken(Proof::Connection, Proof::Connection, "t2t2t2t2", NOW));
        assert!(!is_taken(Proof::Connection, Proof::Connection, "t1t1t1t1", NOW + 3_600_000));
    }

    #[test]
    fn nothing_else_is() {
        let good = request("0123456789abcdef");
        let forged =
            encode(&Grant::new(Principal::Anonymous, Rights::Everywhere(Access::ALL), BodyRule::Plain), None);
        let wider = good.replace(&encode(&grant(), None), &forged);
        assert_ne!(wider, good);
        for (request, now) in [
            (request("another secret..."), NOW),
            (good.replace("weir-index: 7", "weir-index: 6"), NOW),
            (good.replace("/b/o?x=1", "/b/o?x=2"), NOW),
            (good.replace("PUT", "DELETE"), NOW),
            (good.replace("weir-peer", "x-peer"), NOW),
            (wider, NOW),
        ] {
            assert_eq!(take(&request, now).unwrap_err(), Denied::Peer, "{request}");
        }
        for now in [NOW - 90_000, NOW + 90_000] {
            assert_eq!(take(&good, now).unwrap_err(), Denied::Clock, "clients must retry");
            assert_eq!(take(&request("another secret..."), now).unwrap_err(), Denied::Peer);
        }
    }

    #[test]
    fn a_ticket_is_for_one_read_at_one_target_for_a_minute() {
        fn with_head<T>(text: &str, run: impl FnOnce(&Head<'_>) -> T) -> T {
            let mut slots = HeaderSlots::default();
            run(&parse_head(text.as_bytes(), &mut slots).unwrap().unwrap().0)
        }
        let node = |id| vouching("0123456789abcdef", [id]);
        let get = |target: &str| format!("GET {target} HTTP/1.1\r\nHost: h\r\nRange: bytes=0-9\r\n\r\n");
        let read = RelayedRequest { method: "GET", ..passed("/b/o?x=1") };
        let good = get(&with_head(&get("/"), |head| node("p1p1p1p1").with_ticket(&grant(), &read, head)));
        let take =
            |text: &str, id, now_ms| with_head(text, |head| node(id).take_ticket(head, now_ms).map(drop));
        assert_eq!(take(&good, "t1t1t1t1", NOW), Ok(()));
        assert_eq!(take(&good, "t2t2t2t2", NOW), Err(Denied::Ticket));
        assert_eq!(take(&good, "t1t1t1t1", NOW + 61_000), Err(Denied::Ticket));
        assert_eq!(take(&good, "t1t1t1t1", NOW - 61_000), Err(Denied::Clock));
        for (from, to) in [
            ("GET", "DELETE"),
            ("/o", "/p"),
            ("x=1", "acl"),
            ("1&", "1?"),
            ("=0-9", "=0-"),
            ("Range", "Other"),
        ] {
            assert_eq!(take(&good.replacen(from, to, 1), "t1t1t1t1", NOW), Err(Denied::Ticket), "{to}");
        }
        let as_voucher = |head: &Head<'_>| node("t1t1t1t1").take_redirected(head, 7, NOW).unwrap().map(drop);
        assert_eq!(with_head(&good.replace(TICKET, "u="), as_voucher), Err(Denied::Peer));
    }

    #[test]
    fn a_voucher_is_for_one_request() {
        let voucher = vouching("0123456789abcdef", ["p1p1p1p1"]).voucher(&grant(), &passed("/v1/o?pid=p"));
        let judge = |method: &str, target: &str, index| {
            let text = format!("{method} {target}&{voucher} HTTP/1.1\r\nHost: h\r\n\r\n");
            let mut slots = HeaderSlots::default();
            let (head, _) = parse_head(text.as_bytes(), &mut slots).unwrap().unwrap();
            let taken = vouching("0123456789abcdef", ["t1t1t1t1"]).take_redirected(&head, index, NOW);
            taken.unwrap().map(|grant| grant.principal().clone())
        };
        assert_eq!(judge("PUT", "/v1/o?pid=p", 7), Ok(Principal::Subject("ann".into())));
        for (method, target, index) in
            [("GET", "/v1/o?pid=p", 7), ("PUT", "/v1/x?pid=p", 7), ("PUT", "/v1/o?pid=p", 8)]
        {
            assert_eq!(judge(method, target, index), Err(Denied::Peer), "{method} {target}");
        }
    }
}
