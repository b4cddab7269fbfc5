//! Authentication between the nodes of a cluster. All of them hold the same join secret.
//!
//! A request between nodes carries one field, [`PEER_HEADER`]. It names the sender, the addressee, the
//! cluster and the time. Its MAC covers these, the method, the target, and the part of the content that the
//! sender vouches for. The answer carries a MAC that binds it to the request. Only listeners inside the
//! cluster use this field; a public listener neither demands nor reads it.
//!
//! This protects against attackers who can reach the listeners but do not have the secret. It does not
//! encrypt anything. Without [`crate::PeerTls`], an attacker who reads the traffic can repeat a request for up to
//! [`PEER_SKEW_SECONDS_MAX`].

use std::fmt;

use hmac::{Hmac, Mac};
use sha2::{Digest, Sha256};
use weir_types::limits::{JOIN_SECRET_BYTES_MIN, PEER_SKEW_SECONDS_MAX};

use crate::{AuthError, Secret};

/// The header field that authenticates a request between nodes, and its answer.
pub const PEER_HEADER: &str = "weir-peer";
/// Stands for the cluster's UUID while a node asks to join, and for the ID of a node that is not known yet.
pub const NOT_KNOWN: &str = "-";

/// Version of the statement. The verifier refuses any other version.
const VERSION: &str = "v1";
/// Separates this use of the secret from any other use.
const PURPOSE: &[u8] = b"weir peer v1";

/// The description of a request that its sender signs. Spaces separate the parts of the header, so IDs must not
/// contain any. Cluster UUIDs and node IDs never do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Statement<'s> {
    /// UUID of the sender's cluster, or [`NOT_KNOWN`].
    pub cluster: &'s str,
    /// ID of the sender.
    pub from: &'s str,
    /// ID of the node that the request is meant for, or [`NOT_KNOWN`].
    pub to: &'s str,
    /// The sender's clock, in milliseconds since 1970.
    pub at_ms: u64,
    /// Method of the request.
    pub method: &'s str,
    /// Target of the request as sent, including the query.
    pub target: &'s str,
    /// Further content that the sender vouches for: the body, or the fields that matter. Sender and receiver
    /// must pass the same bytes.
    pub content: &'s [u8],
}

impl Statement<'_> {
    fn text(&self, tag: &str) -> String {
        format!("{VERSION} {} {} {} {} {tag}", self.cluster, self.from, self.to, self.at_ms)
    }
}

/// The key that all nodes of a cluster share. It signs statements.
#[derive(Clone)]
pub struct PeerKey(Secret);

impl PeerKey {
    /// Derives the key from a join secret of at least [`JOIN_SECRET_BYTES_MIN`] bytes.
    pub fn new(join_secret: &Secret) -> Result<Self, AuthError> {
        if join_secret.len() < JOIN_SECRET_BYTES_MIN {
            return Err(AuthError::ShortJoinSecret { got: join_secret.len() });
        }
        Ok(Self(Secret::new(mac(join_secret, &[PURPOSE]).to_vec())))
    }

    /// Lets nodes compare a setting. Nobody without this key can test a guess of the value.
    pub fn fingerprint(&self, name: &str, value: &[u8]) -> String {
        hex::encode(&mac(&self.0, &[b"setting", name.as_bytes(), value])[..8])
    }

    /// The value of [`PEER_HEADER`] for a request.
    pub fn sign(&self, s: &Statement<'_>) -> String {
        s.text(&hex::encode(self.tag(s)))
    }

    /// The value of [`PEER_HEADER`] for the answer to the request that carried `proof`.
    pub fn sign_answer(&self, proof: &str, status: u16, content: &[u8]) -> String {
        hex::encode(self.answer_tag(proof, status, content))
    }

    /// Whether an answer was signed with this key and belongs to this request.
    pub fn is_answer(&self, proof: &str, status: u16, content: &[u8], came: &str) -> bool {
        is_tag(&self.answer_tag(proof, status, content), came)
    }

    /// The MAC of a node's certificate.
    pub(crate) fn certificate_tag(&self, content: &[u8]) -> [u8; 32] {
        mac(&self.0, &[b"certificate", content])
    }

    fn tag(&self, s: &Statement<'_>) -> [u8; 32] {
        let at = s.at_ms.to_le_bytes();
        let content = Sha256::digest(s.content);
        mac(
            &self.0,
            &[
                b"request",
                s.cluster.as_bytes(),
                s.from.as_bytes(),
                s.to.as_bytes(),
                &at,
                s.method.as_bytes(),
                s.target.as_bytes(),
                &content,
            ],
        )
    }

    fn answer_tag(&self, proof: &str, status: u16, content: &[u8]) -> [u8; 32] {
        let content = Sha256::digest(content);
        mac(&self.0, &[b"answer", proof.as_bytes(), &status.to_le_bytes(), &content])
    }
}

impl fmt::Debug for PeerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PeerKey")
    }
}

/// Checks statements for one process, which is a node of one cluster. Each role of the process has its own
/// ID.
#[derive(Clone, Debug)]
pub struct PeerVerifier {
    key: PeerKey,
    /// Takes the place of the MAC within TLS. Clients do not know it, so the body of a relayed request cannot pass for a
    /// further request, even if the nodes disagreed about its end.
    tls_tag: Secret,
    cluster: String,
    ids: Vec<String>,
}

/// A node that proved that it has the cluster's secret. Only a [`PeerVerifier`] makes one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Peer {
    id: String,
    joining: bool,
}

impl Peer {
    /// The ID that the node claims. Only [`crate::PeerTls::check`] proves it.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Whether the node belongs to no cluster yet. Such a node may only ask to join.
    pub fn is_joining(&self) -> bool {
        self.joining
    }
}

impl PeerVerifier {
    /// A verifier for the node IDs `ids` in `cluster`.
    pub fn new(
        key: PeerKey,
        cluster: impl Into<String>,
        ids: impl IntoIterator<Item = impl Into<String>>,
    ) -> Self {
        let tls_tag = Secret::new(hex::encode(&mac(&key.0, &[b"within tls"])[..16]).into_bytes());
        Self { key, tls_tag, cluster: cluster.into(), ids: ids.into_iter().map(Into::into).collect() }
    }

    /// The key, for signing answers and this node's own requests.
    pub fn key(&self) -> &PeerKey {
        &self.key
    }

    /// The node that sent the request with this `header`. `now_ms` is this node's clock.
    pub fn verify(
        &self,
        header: &str,
        method: &str,
        target: &str,
        content: &[u8],
        now_ms: u64,
    ) -> Result<Peer, PeerDenied> {
        let (s, tag) = parse(header, method, target, content).ok_or(PeerDenied::Malformed)?;
        // Check the MAC first, so that no later check depends on a statement that may be forged.
        if !is_tag(&self.key.tag(&s), tag) {
            return Err(PeerDenied::Secret);
        }
        self.judge(&s, now_ms)
    }

    /// The value of [`PEER_HEADER`] for a receiver that calls [`PeerVerifier::verify_within_tls`].
    pub(crate) fn sign_within_tls(&self, s: &Statement<'_>) -> String {
        s.text(std::str::from_utf8(self.tls_tag.expose()).unwrap_or_default())
    }

    /// Like [`PeerVerifier::verify`], for a connection whose certificate has passed [`crate::PeerTls::check`]. That proves
    /// the secret and the sender, and covers the whole request. `None` if the request has a MAC of its own.
    pub(crate) fn verify_within_tls(&self, header: &str, now_ms: u64) -> Option<Result<Peer, PeerDenied>> {
        let (statement, tag) = parse(header, "", "", b"")?;
        self.tls_tag.matches(tag.as_bytes()).then(|| self.judge(&statement, now_ms))
    }

    fn judge(&self, s: &Statement<'_>, now_ms: u64) -> Result<Peer, PeerDenied> {
        if s.at_ms.abs_diff(now_ms) > PEER_SKEW_SECONDS_MAX * 1000 {
            return Err(PeerDenied::Skewed { by_ms: s.at_ms.abs_diff(now_ms), is_ahead: s.at_ms > now_ms });
        }
        let joining = s.cluster == NOT_KNOWN;
        if !joining && s.cluster != self.cluster {
            return Err(PeerDenied::Cluster { expected: self.cluster.clone(), got: s.cluster.into() });
        }
        if s.to != NOT_KNOWN && !self.ids.iter().any(|id| id == s.to) {
            return Err(PeerDenied::Addressee { expected: self.ids.join(", "), got: s.to.into() });
        }
        Ok(Peer { id: s.from.into(), joining })
    }
}

/// Why a request is not accepted as a request of a peer.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PeerDenied {
    /// The statement is missing or cannot be parsed.
    #[error("expected one {PEER_HEADER} field of version {VERSION}")]
    Malformed,
    /// The statement was not signed with this cluster's secret, or the request was changed on the way.
    #[error("the join secret is not this cluster's, or the request was changed")]
    Secret,
    /// The clocks are too far apart.
    #[error("the clocks are {by_ms} ms apart: expected at most {PEER_SKEW_SECONDS_MAX} s")]
    Skewed {
        /// The difference in milliseconds.
        by_ms: u64,
        /// Whether the sender's time is the later one.
        is_ahead: bool,
    },
    /// The sender belongs to another cluster.
    #[error(
        "this is cluster {expected}, and the node belongs to cluster {got}. Keep its directory and disks: if the \
         gateways have lost their state, follow \"Disaster recovery\" in docs/guide/recovery.md (weir cluster restore)"
    )]
    Cluster {
        /// UUID of this cluster.
        expected: String,
        /// UUID of the sender's cluster.
        got: String,
    },
    /// The request is meant for another node. Addresses were assigned again, or the sender's map is old.
    #[error("the request is for node {got}, but this is {expected}")]
    Addressee {
        /// The IDs of this process.
        expected: String,
        /// The ID in the request.
        got: String,
    },
    /// The connection is not encrypted, and this node demands that.
    #[error("this node takes only encrypted connections of other nodes: set intra_tls = \"required\"")]
    Plain,
    /// The certificate at the other end of the connection is not for this ID.
    #[error("expected node {expected} at the other end, got [{got}]")]
    OtherNode {
        /// The ID that was wanted or claimed.
        expected: String,
        /// The IDs in the certificate.
        got: String,
    },
    /// The cluster map has another key for the ID.
    #[error(
        "node {id} has another key than the map has for it: restore its node.key, or set intra_tls = \"off\" everywhere to clear the keys"
    )]
    OtherKey {
        /// The ID.
        id: String,
    },
}

/// The sender that a value of [`PEER_HEADER`] names, without any check. Empty if the value is malformed.
pub fn sender_of(header: &str) -> &str {
    parse(header, "", "", b"").map_or("", |(statement, _)| statement.from)
}

/// Splits the field's value into the statement and its tag.
fn parse<'h>(
    header: &'h str,
    method: &'h str,
    target: &'h str,
    content: &'h [u8],
) -> Option<(Statement<'h>, &'h str)> {
    let mut parts = header.split(' ');
    if parts.next()? != VERSION {
        return None;
    }
    let (cluster, from, to) = (parts.next()?, parts.next()?, parts.next()?);
    let at_ms = parts.next()?.parse().ok()?;
    let tag = parts.next()?;
    let whole = parts.next().is_none() && !cluster.is_empty() && !from.is_empty() && !to.is_empty();
    whole.then_some((Statement { cluster, from, to, at_ms, method, target, content }, tag))
}

/// Whether `came` is the expected tag in hex. The time depends only on the lengths.
fn is_tag(expected: &[u8; 32], came: &str) -> bool {
    let expected = hex::encode(expected);
    Secret::new(expected.into_bytes()).matches(came.as_bytes())
}

/// HMAC-SHA256 over the parts. The length of each part precedes it.
pub(crate) fn mac(key: &Secret, parts: &[&[u8]]) -> [u8; 32] {
    let mut mac = Hmac::<Sha256>::new_from_slice(key.expose()).expect("HMAC takes keys of any length");
    for part in parts {
        mac.update(&(part.len() as u64).to_le_bytes());
        mac.update(part);
    }
    mac.finalize().into_bytes().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_700_000_000_000;

    fn key(secret: &str) -> PeerKey {
        PeerKey::new(&Secret::new(secret)).unwrap()
    }

    fn statement() -> Statement<'static> {
        Statement {
            cluster: "Yx3l2Jk9p",
            from: "p1p1p1p1",
            to: "t1t1t1t1",
            at_ms: NOW,
            method: "POST",
            target: "/v1/raft/append?x=1",
            content: b"body",
        }
    }

    fn judge(header: &str, now_ms: u64) -> Result<Peer, PeerDenied> {
        let s = statement();
        let verifier = PeerVerifier::new(key("0123456789abcdef"), "Yx3l2Jk9p", ["p0p0p0p0", "t1t1t1t1"]);
        verifier.verify(header, s.method, s.target, s.content, now_ms)
    }

    #[test]
    fn peers_are_recognised_by_the_secret() {
        let key = key("0123456789abcdef");
        let header = key.sign(&statement());
        let peer = judge(&header, NOW).unwrap();
        assert_eq!((peer.id(), peer.is_joining()), ("p1p1p1p1", false));
        let joining = Statement { cluster: NOT_KNOWN, to: NOT_KNOWN, ..statement() };
        assert!(judge(&key.sign(&joining), NOW).unwrap().is_joining());
        let answer = key.sign_answer(&header, 200, b"ok");
        assert!(key.is_answer(&header, 200, b"ok", &answer));
        for (proof, status, content) in [("x", 200, "ok"), (&header, 201, "ok"), (&header, 200, "no")] {
            assert!(!key.is_answer(proof, status, content.as_bytes(), &answer), "{proof} {status} {content}");
        }
    }

    #[test]
    fn every_changed_byte_is_refused() {
        let header = key("0123456789abcdef").sign(&statement());
        for at in 0..header.len() {
            let mut bytes = header.clone().into_bytes();
            bytes[at] = if bytes[at] == b'7' { b'8' } else { b'7' };
            let changed = String::from_utf8(bytes).unwrap();
            assert!(judge(&changed, NOW).is_err(), "{changed}");
        }
        let s = statement();
        let verifier = PeerVerifier::new(key("0123456789abcdef"), "Yx3l2Jk9p", ["t1t1t1t1"]);
        for (method, target, content) in [
            ("PUT", s.target, s.content),
            (s.method, "/v1/raft/append?x=2", s.content),
            (s.method, s.target, &b"bodz"[..]),
        ] {
            assert_eq!(verifier.verify(&header, method, target, content, NOW), Err(PeerDenied::Secret));
        }
    }

    #[test]
    fn refusals_say_what_is_wrong() {
        let sign = |s: Statement<'_>| key("0123456789abcdef").sign(&s);
        let far = PEER_SKEW_SECONDS_MAX * 1000;
        assert!(judge(&sign(statement()), NOW + far).is_ok());
        for (header, now, words) in [
            (key("another secret...").sign(&statement()), NOW, "join secret"),
            (sign(statement()), NOW + far + 1, "clocks"),
            (sign(Statement { cluster: "Zx3l2Jk9p", ..statement() }), NOW, "belongs to cluster Zx3l2Jk9p"),
            (sign(Statement { to: "t2t2t2t2", ..statement() }), NOW, "this is p0p0p0p0, t1t1t1t1"),
            (String::new(), NOW, "weir-peer"),
            (sign(statement()) + " x", NOW, "weir-peer"),
        ] {
            let error = judge(&header, now).unwrap_err().to_string();
            assert!(error.contains(words), "{error}");
        }
        assert!(PeerKey::new(&Secret::new("short")).unwrap_err().to_string().contains("join secret"));
        assert_eq!(format!("{:?}", key("0123456789abcdef")), "PeerKey");
    }
}
