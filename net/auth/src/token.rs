//! Bearer tokens: JSON Web Tokens with the claims of AIS's AuthN (`cmd/authn/tok`). This file has those that are
//! signed with the node's own key, by HS256.

mod signed;

use std::sync::Arc;

use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};
use weir_types::limits::{TOKEN_KEY_BYTES_MIN, TOKEN_SECONDS_MAX};
use weir_types::{Access, Bucket, BucketName, Namespace, Provider};

use crate::grant::Principal;
use crate::rights::Rights;
use crate::{AuthError, Denied, Directory, Secret, signatures};
pub(crate) use signed::Signed;

const SUBJECT_BYTES_MAX: usize = 256;
/// Seconds by which an issuer's clock may be ahead of this node's. A new token would be refused for that time.
const CLOCK_SECONDS_MAX: u64 = 60;

#[derive(Serialize, Deserialize)]
pub(crate) struct Claims {
    pub(crate) sub: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    iss: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    aud: Option<Audience>,
    exp: Seconds,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    nbf: Option<Seconds>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    iat: Option<Seconds>,
    /// A random ID. Tokens are revoked by their digest, so no two may be equal.
    #[serde(skip_deserializing)]
    jti: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    admin: bool,
    #[serde(default, deserialize_with = "or_null", skip_serializing_if = "Vec::is_empty")]
    clusters: Vec<ClusterClaim>,
    #[serde(default, deserialize_with = "or_null", skip_serializing_if = "Vec::is_empty")]
    buckets: Vec<BucketClaim>,
}

/// The claims of a token with a valid signature, by the party that has signed it.
pub(crate) enum Verified<'p> {
    /// A node of this cluster.
    Node(Claims),
    /// An issuer that may name rights.
    Issuer(Claims),
    Provider(&'p crate::Provider, Map<String, Value>),
}

/// Whole seconds since 1970. A token may add a fraction (RFC 7519, 2).
#[derive(Clone, Copy, Serialize)]
struct Seconds(u64);

impl<'d> Deserialize<'d> for Seconds {
    fn deserialize<D: Deserializer<'d>>(from: D) -> Result<Self, D::Error> {
        match f64::deserialize(from)? {
            seconds if seconds >= 0.0 => Ok(Self(seconds as u64)),
            _ => Err(serde::de::Error::custom("a time before 1970")),
        }
    }
}

/// Reads a list. AIS writes an empty one as null.
fn or_null<'d, D: Deserializer<'d>, T: Deserialize<'d>>(from: D) -> Result<Vec<T>, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

/// The receivers for which a token is meant.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Audience {
    One(String),
    Several(Vec<String>),
}

/// Rights on a cluster. An empty ID matches any cluster.
#[derive(Serialize, Deserialize)]
struct ClusterClaim {
    #[serde(default)]
    id: String,
    /// AIS leaves out an empty mask.
    #[serde(default)]
    perm: String,
}

#[derive(Serialize, Deserialize)]
struct BucketClaim {
    bck: BucketRef,
    #[serde(default)]
    perm: String,
}

#[derive(Serialize, Deserialize)]
struct BucketRef {
    name: String,
    #[serde(default)]
    provider: String,
    #[serde(default)]
    namespace: NamespaceRef,
}

#[derive(Serialize, Deserialize, Default)]
struct NamespaceRef {
    #[serde(default)]
    uuid: String,
    #[serde(default)]
    name: String,
}

/// Issues a token for `subject` with the rights `access` on this cluster and its buckets. If `access` is empty, the
/// token gives the rights that the cluster's user `subject` has at the time of each request. The token is valid for
/// `seconds` from `now` (seconds since 1970).
pub fn issue_token(
    key: &Secret,
    subject: &str,
    access: Access,
    seconds: u64,
    now: u64,
) -> Result<String, AuthError> {
    if key.len() < TOKEN_KEY_BYTES_MIN {
        return Err(AuthError::ShortTokenKey { got: key.len() });
    }
    if !(1..=TOKEN_SECONDS_MAX).contains(&seconds) {
        return Err(AuthError::Lifetime { got: seconds });
    }
    if !(1..=SUBJECT_BYTES_MAX).contains(&subject.len()) {
        return Err(AuthError::Subject { got: subject.len() });
    }
    let mut id = [0; 12];
    crate::sealed::random(&mut id)?;
    let claims = Claims {
        sub: subject.to_owned(),
        iss: None,
        aud: None,
        exp: Seconds(now.saturating_add(seconds)),
        nbf: None,
        iat: Some(Seconds(now)),
        jti: hex::encode(id),
        admin: access == Access::ALL,
        clusters: match access {
            Access(0) => Vec::new(),
            access => vec![ClusterClaim { id: String::new(), perm: access.0.to_string() }],
        },
        buckets: Vec::new(),
    };
    signatures::install();
    jsonwebtoken::encode(&Header::new(Algorithm::HS256), &claims, &EncodingKey::from_secret(key.expose()))
        .map_err(|e| AuthError::Encode(e.to_string()))
}

/// When a token expires, in seconds since 1970. The signature is not checked. `None` if the text is no token.
pub fn token_expiry(token: &str) -> Option<u64> {
    Some(Claims::of_provider(&Signed::parse(token).ok()?.claims().ok()?).ok()?.exp.0)
}

/// The issuer that a token names. The signature is not checked.
pub fn token_issuer(token: &str) -> Option<String> {
    Signed::parse(token).ok()?.claims::<Claims>().ok()?.iss
}

/// Checks tokens with one key.
#[derive(Clone)]
pub(crate) struct Verifier {
    key: DecodingKey,
}

impl Verifier {
    pub(crate) fn new(key: &Secret) -> Self {
        signatures::install();
        Self { key: DecodingKey::from_secret(key.expose()) }
    }

    /// Verifies the signature. The caller checks the times.
    pub(crate) fn verify(&self, token: &Signed<'_>) -> Result<Claims, Denied> {
        // The algorithm is fixed, so a token cannot choose a weaker one.
        if token.header.alg != "HS256" {
            return Err(Denied::Token);
        }
        token.verify(&self.key)?;
        token.claims()
    }
}

/// The time in which a token is valid, in seconds since 1970.
#[derive(Clone, Copy)]
pub(crate) struct Lifetime {
    pub(crate) begins: u64,
    pub(crate) ends: u64,
}

impl Lifetime {
    pub(crate) fn check(self, now: u64) -> Result<(), Denied> {
        if now.saturating_add(CLOCK_SECONDS_MAX) < self.begins {
            return Err(Denied::Token);
        }
        if now >= self.ends { Err(Denied::TokenExpired) } else { Ok(()) }
    }
}

impl Claims {
    pub(crate) fn lifetime(&self) -> Lifetime {
        Lifetime { begins: self.nbf.map_or(0, |nbf| nbf.0), ends: self.exp.0 }
    }

    /// The subject of a verified token, and its rights in the cluster `cluster_uuid`.
    pub(crate) fn admit(
        &self,
        cluster_uuid: &str,
        users: &Directory,
        now: u64,
    ) -> Result<(Principal, Rights), Denied> {
        if self.sub.is_empty() {
            return Err(Denied::Token);
        }
        self.lifetime().check(now)?;
        let names_rights = self.admin || !self.clusters.is_empty() || !self.buckets.is_empty();
        if !names_rights
            && users.user(&self.sub).is_some()
            && users.is_of_removed_user(&self.sub, self.issued())
        {
            return Err(Denied::TokenWithdrawn);
        }
        let rights = match users.user(&self.sub) {
            Some(of_user) if !names_rights => of_user.clone(),
            _ => rights(self, cluster_uuid)?,
        };
        Ok((Principal::Subject(Arc::from(self.sub.as_str())), rights))
    }

    /// The claims of a provider's token. Its other claims may have any meaning there, so they name no rights here.
    pub(crate) fn of_provider(all: &Map<String, Value>) -> Result<Self, Denied> {
        let known = ["sub", "aud", "exp", "nbf", "iat"]
            .into_iter()
            .filter_map(|name| Some((name, all.get(name)?.clone())));
        serde_json::from_value(known.collect()).map_err(|_| Denied::Token)
    }

    /// When the token was issued, in seconds since 1970. Zero if it does not say.
    pub(crate) fn issued(&self) -> u64 {
        self.iat.or(self.nbf).map_or(0, |time| time.0)
    }

    /// The first of these receivers that the token is meant for.
    pub(crate) fn audience<'a>(&self, accepted: &'a [String]) -> Option<&'a String> {
        accepted.iter().find(|name| match &self.aud {
            None => false,
            Some(Audience::One(one)) => one == *name,
            Some(Audience::Several(several)) => several.contains(name),
        })
    }
}

/// Like AIS, the first match decides: admin, the bucket's entry, this cluster's entry, the entry of any
/// cluster. Without a match there are no rights.
fn rights(claims: &Claims, cluster_uuid: &str) -> Result<Rights, Denied> {
    if claims.admin {
        return Ok(Rights::Everywhere(Access::ALL));
    }
    let of = |id: &str| claims.clusters.iter().find(|c| c.id == id);
    let own = if cluster_uuid.is_empty() { None } else { of(cluster_uuid) };
    let cluster = own.or_else(|| of("")).map_or(Ok(Access(0)), |c| access(&c.perm))?;
    let mut buckets = Vec::new();
    for claim in &claims.buckets {
        if let Some(bucket) = bucket(&claim.bck, cluster_uuid).filter(|bucket| !bucket.is_internal()) {
            buckets.push((bucket, access(&claim.perm)?));
        }
    }
    Ok(Rights::of_entries(cluster, buckets))
}

/// The bucket that a claim names; `None` if it belongs to another cluster.
fn bucket(claim: &BucketRef, cluster_uuid: &str) -> Option<Bucket> {
    if !claim.namespace.uuid.is_empty() && claim.namespace.uuid != cluster_uuid {
        return None;
    }
    Some(Bucket {
        provider: Provider::parse(&claim.provider)?,
        namespace: Namespace { uuid: String::new(), name: claim.namespace.name.clone() },
        name: BucketName::new(claim.name.as_str()).ok()?,
    })
}

/// Reads a decimal access mask. An invalid mask denies the whole token, not only some of its rights.
fn access(perm: &str) -> Result<Access, Denied> {
    if perm.is_empty() {
        return Ok(Access(0));
    }
    perm.parse().map(Access).map_err(|_| Denied::Token)
}
