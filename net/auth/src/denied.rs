//! Reasons to deny a request, and the status and code of each API for them. No other file maps denials.

use weir_types::policy::{Action, Need};
use weir_types::{Access, Class, Classified, Reason, limits};

use crate::Principal;

/// Why a request was not admitted, or an operation not permitted. The texts say what is missing and never
/// show a secret or a signature.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// The request has no credential but needs one.
    #[error("token required: expected a bearer token or a signature")]
    Missing,
    /// The request has more than one credential.
    #[error("expected one way of authentication, got several")]
    Ambiguous,
    /// `Authorization` has an unknown scheme.
    #[error("expected Authorization of AWS4-HMAC-SHA256 or Bearer")]
    Mechanism,
    /// Signature Version 2, in `Authorization` or in a presigned URL.
    #[error(
        "Signature Version 2 is not accepted: sign with Version 4, AWS4-HMAC-SHA256 (boto3: \
         Config(signature_version=\"s3v4\")). For presigned URLs and POST forms, `weir s3 set signature_v2=true` accepts it"
    )]
    Version2,
    /// `Authorization` has a malformed Signature Version 4.
    #[error("authorization header is malformed: {0}")]
    Malformed(&'static str),
    /// The query of a presigned URL is malformed.
    #[error("query-string authentication: {0}")]
    MalformedQuery(&'static str),
    /// The path or query has an invalid percent escape.
    #[error("the request target holds a bad percent escape")]
    BadEscape,
    /// The access key is unknown.
    #[error("the access key ID does not exist here")]
    UnknownKey,
    /// The access key has ended.
    #[error("the access key has expired: ask for a new one")]
    KeyEnded,
    /// The request's signature does not match its key.
    #[error(
        "the request signature does not match: check the secret key and how the request is signed. A proxy must pass on \
         the path, and Host with its port"
    )]
    Signature,
    /// The signature of a chunk or of the trailers is wrong. The server must keep nothing of the body.
    #[error("the signature of a chunk does not match")]
    ChunkSignature,
    /// The request has no date.
    #[error("expected x-amz-date or Date")]
    NoDate,
    /// The request's date is too far from this node's clock.
    #[error("the request time is more than {} s away from the server's", limits::SIGNATURE_SKEW_SECONDS_MAX)]
    Skewed,
    /// The presigned URL has expired.
    #[error("the presigned request has expired")]
    Expired,
    /// A header that must be signed is not signed.
    #[error("host and every x-amz header must be signed")]
    Unsigned,
    /// `x-amz-content-sha256` is missing.
    #[error("expected x-amz-content-sha256")]
    NoPayloadHash,
    /// `x-amz-content-sha256` is neither a digest nor a known mode.
    #[error("x-amz-content-sha256: expected a SHA-256 in lower-case hex or a payload mode")]
    PayloadHash,
    /// The payload mode exists in S3 but is not supported here.
    #[error("x-amz-content-sha256: this payload mode is not supported")]
    PayloadMode,
    /// This node does not accept tokens.
    #[error("bearer tokens are not accepted: no token key is configured")]
    TokensOff,
    /// The token was not signed with this node's key, or it lacks a claim.
    #[error("the token is not valid")]
    Token,
    /// The token has expired.
    #[error("the token has expired")]
    TokenExpired,
    /// The token was withdrawn.
    #[error("the token was revoked")]
    TokenWithdrawn,
    /// The token of an identity provider is valid, but not meant for this cluster.
    #[error("the token is for the audience {0}: expected one of `audiences` of its entry in auth.providers")]
    Audience(String),
    /// The token of an identity provider is valid, but stands for no user.
    #[error(
        "access denied: no entry in `users` of auth.providers maps {0} to a user that exists; an unverified email fits none"
    )]
    Unmapped(String),
    /// The token of an identity provider is valid, but its claims are not acceptable, for this reason.
    #[error("access denied: {0}")]
    Identity(String),
    /// An administrator has blocked this name of the caller.
    #[error("access denied: an administrator has blocked {0}")]
    Blocked(String),
    /// The token may be valid, but the node cannot fetch its issuer's keys.
    #[error("the node cannot fetch the signing keys of the token's issuer: try again, and see `weir top`")]
    IssuerUnreachable,
    /// A caller of this kind may not manage keys of its own.
    #[error("access denied: {0} cannot manage access keys")]
    NoSelfService(&'static str),
    /// A chained session asks for another source identity.
    #[error("access denied: a chained session cannot change its SourceIdentity")]
    SecondSourceIdentity,
    /// A web identity is not valid, for this reason.
    #[error("the token is not valid: {0}")]
    WebIdentity(String),
    /// A web identity is a valid token, but not one of an identity provider.
    #[error(
        "expected a token of an issuer in auth.providers: send any other token to AssumeRole, as a bearer token"
    )]
    NoProvider,
    /// The node demands no credentials, so a session could limit nothing.
    #[error("this node has no sessions, because it demands no credentials: set tokens = true in [auth]")]
    SessionsOff,
    /// The token of a session does not fit its key, or its source is gone.
    #[error(
        "the session token is not valid with this access key, or the session's key, token or user was removed"
    )]
    Session,
    /// The session has ended.
    #[error("the session has expired: ask for a new one")]
    SessionEnded,
    /// The terms of a new session do not fit into a token.
    #[error(
        "the session's token would have more than {} bytes: shorten its policy",
        limits::SESSION_TOKEN_BYTES_MAX
    )]
    SessionTooLarge,
    /// A session with a policy asks for a session with another.
    #[error("access denied: a session with a policy cannot ask for one with another policy")]
    SecondPolicy,
    /// A session with a policy would add or remove a name of a remote bucket.
    #[error(
        "access denied: a session with a policy cannot change backend_bck, or remove a bucket that has one"
    )]
    AliasBySession,
    /// An anonymous request from another host.
    #[error("without credentials, only requests from this host are served")]
    NotLoopback,
    /// An anonymous request from another user of this host, or from a socket whose user is unknown.
    #[error(
        "without authentication, a node serves only the user who runs it, and root. Connect as that user, or share the \
         node with auth.trusted_networks or `weir playground --share`"
    )]
    OtherUser,
    /// A request to a node without credentials whose cluster requires them.
    #[error(
        "the cluster requires authentication, but this node has no [auth] section: copy [auth] and token.key from \
         another node, and restart this one"
    )]
    NodeWithoutAuth,
    /// An anonymous request that a browser sent for another site.
    #[error("without credentials, requests made by other web sites are not served")]
    CrossSite,
    /// An anonymous request whose `Host` is not a name of this host.
    #[error(
        "without credentials, requests are served under 127.0.0.1, [::1] or localhost, and under the hosts that the \
         configuration lists (auth.hosts): the Host header names another"
    )]
    ForeignHost,
    /// A request from another node, or redirected by a gateway, without a valid and recent proof from a node
    /// of this cluster.
    #[error(
        "expected a request that a node of this cluster vouches for, not more than {} s ago",
        limits::PEER_SKEW_SECONDS_MAX
    )]
    Peer,
    /// A node vouches for the request, but to another node, whose address this one may have taken over.
    #[error("this request was meant for another node, which is no longer at this address: try again")]
    Misdirected,
    /// The clocks of this node and of another are too far apart to judge the request.
    #[error(
        "the clocks of the nodes are more than {} s apart: try again, and see `weir top` for the host with the wrong clock",
        limits::PEER_SKEW_SECONDS_MAX
    )]
    Clock,
    /// The ticket of a redirect is not for this read, or is too old.
    #[error("the ticket in this URL has expired, or is for another read: repeat the original request")]
    Ticket,
    /// The caller sends more requests than its rate allows.
    #[error("this user has exceeded its rate limit: try again in {0} s")]
    TooFast(u32),
    /// The node knows that its users and policies may be outdated.
    #[error(
        "this node cannot check permissions, because it lags behind the Raft log or has lost the quorum for too long: \
         use another node, and see `weir top`"
    )]
    Lagging,
    /// The credential is valid but does not allow the operation.
    #[error(
        "access denied: {} may not {} here; use a key or token with that permission, or have it granted by `weir user set`",
        .1.in_messages(), .0.in_words()
    )]
    Forbidden(Access, Principal),
    /// The caller's rights allow the operation, but the policy of its bucket denies it, or may deny a part of it.
    #[error(
        "access denied: the bucket's policy does not let {} {} here; `weir bucket policy show` prints it",
        .1.in_messages(), .0.in_words()
    )]
    ByPolicy(Access, Principal),
    /// The caller's rights allow the operation, but the policy of its session does not.
    #[error("access denied: the session's policy does not let {} {} here", .1.in_messages(), in_words(*.0))]
    BySession(Need, Principal),
}

/// The author of a policy knows an operation by its action.
fn in_words(need: Need) -> String {
    match need.action {
        None | Some(Action::Other) => need.access.in_words(),
        Some(action) => format!("use s3:{action:?}"),
    }
}

impl Denied {
    /// Whether a wrong clock of this node can cause the refusal of a valid credential.
    pub fn depends_on_clock(&self) -> bool {
        matches!(
            self,
            Self::Skewed
                | Self::Expired
                | Self::KeyEnded
                | Self::Token
                | Self::TokenExpired
                | Self::SessionEnded
                | Self::Ticket
                | Self::Peer
        )
    }

    /// HTTP status and error code of the S3 API.
    pub fn s3(&self) -> (u16, &'static str) {
        match self {
            Self::Missing
            | Self::NoDate
            | Self::Expired
            | Self::Unsigned
            | Self::NotLoopback
            | Self::OtherUser
            | Self::NodeWithoutAuth
            | Self::CrossSite
            | Self::ForeignHost
            | Self::Peer
            | Self::Ticket
            | Self::ByPolicy(..)
            | Self::BySession(..)
            | Self::Unmapped(_)
            | Self::SecondPolicy
            | Self::SecondSourceIdentity
            | Self::Identity(_)
            | Self::Blocked(_)
            | Self::NoSelfService(_)
            | Self::AliasBySession
            | Self::SessionsOff
            | Self::Forbidden(..) => (403, "AccessDenied"),
            Self::Ambiguous | Self::PayloadHash => (400, "InvalidArgument"),
            Self::Mechanism | Self::Version2 => (400, "InvalidRequest"),
            Self::Malformed(_) => (400, "AuthorizationHeaderMalformed"),
            Self::MalformedQuery(_) => (400, "AuthorizationQueryParametersError"),
            Self::BadEscape => (400, "InvalidURI"),
            Self::UnknownKey | Self::KeyEnded => (403, "InvalidAccessKeyId"),
            Self::Signature | Self::ChunkSignature => (403, "SignatureDoesNotMatch"),
            Self::Skewed => (403, "RequestTimeTooSkewed"),
            Self::NoPayloadHash => (400, "MissingSecurityHeader"),
            Self::TooFast(_) => (503, "SlowDown"),
            Self::Lagging | Self::IssuerUnreachable | Self::Misdirected | Self::Clock => {
                (503, "ServiceUnavailable")
            }
            Self::PayloadMode => (501, "NotImplemented"),
            Self::TokensOff
            | Self::Token
            | Self::TokenWithdrawn
            | Self::Audience(_)
            | Self::WebIdentity(_)
            | Self::NoProvider
            | Self::Session => (400, "InvalidToken"),
            Self::TokenExpired | Self::SessionEnded => (400, "ExpiredToken"),
            Self::SessionTooLarge => (400, "PackedPolicyTooLarge"),
        }
    }

    /// HTTP status and error code of STS. `is_web_identity` says that the credential is the token of a provider.
    pub fn sts(&self, is_web_identity: bool) -> (u16, &'static str) {
        match self.s3() {
            // SDKs retry this code only with this status.
            _ if *self == Self::IssuerUnreachable => (400, "IDPCommunicationError"),
            (_, "InvalidToken") if is_web_identity => (400, "InvalidIdentityToken"),
            (_, "ExpiredToken") if is_web_identity => (400, "ExpiredTokenException"),
            (_, "InvalidToken" | "InvalidAccessKeyId") => (403, "InvalidClientTokenId"),
            (_, "SlowDown") => (400, "Throttling"),
            _ if *self == Self::Missing => (403, "MissingAuthenticationToken"),
            other => other,
        }
    }

    /// HTTP status of the AIS API: 429 for too many requests, 403 for a known caller without the right, 401 for
    /// everything else (AIS `ais/prxauth.go`).
    pub fn ais_status(&self) -> u16 {
        match self {
            Self::Forbidden(..)
            | Self::ByPolicy(..)
            | Self::BySession(..)
            | Self::AliasBySession
            | Self::Unmapped(_)
            | Self::NotLoopback
            | Self::OtherUser
            | Self::NodeWithoutAuth
            | Self::CrossSite
            | Self::ForeignHost
            | Self::Ticket
            | Self::Identity(_)
            | Self::Blocked(_)
            | Self::NoSelfService(_)
            | Self::Peer => 403,
            Self::BadEscape => 400,
            Self::TooFast(_) => 429,
            Self::Lagging | Self::IssuerUnreachable | Self::Misdirected | Self::Clock => 503,
            _ => 401,
        }
    }
}

impl Classified for Denied {
    fn class(&self) -> Class {
        if let Self::TooFast(retry_s) = *self {
            return Class::Limited { retry_s };
        }
        if matches!(self, Self::Lagging | Self::IssuerUnreachable | Self::Misdirected | Self::Clock) {
            return Class::Unavailable;
        }
        Reason::Credential { status: self.ais_status(), code: self.s3().1 }.into()
    }
}

/// Why credentials cannot be configured, or why a token cannot be issued.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AuthError {
    /// A gate needs at least one credential. For a gate without any, use
    /// [`crate::Gate::anonymous_loopback_only`].
    #[error("no credential is configured: expected an access key or a token key")]
    NoCredential,
    /// An access key ID is empty, or has characters other than visible ASCII without `/` and `,`.
    #[error("access key ID {got:?}: expected visible ASCII without '/' and ','")]
    AccessKey {
        /// The ID in the configuration.
        got: String,
    },
    /// An access key ID is configured twice.
    #[error("access key ID {got:?} is configured twice")]
    Twice {
        /// The ID.
        got: String,
    },
    /// The secret of an access key is empty.
    #[error("the secret key of {of:?} is empty")]
    EmptySecret {
        /// The ID of that access key.
        of: String,
    },
    /// Too many access keys.
    #[error("{got} access keys are configured: expected at most {}", limits::ACCESS_KEYS_MAX)]
    TooManyKeys {
        /// Number of configured keys.
        got: usize,
    },
    /// The token key is too short.
    #[error("the token key has {got} bytes: expected at least {}", limits::TOKEN_KEY_BYTES_MIN)]
    ShortTokenKey {
        /// Its length in bytes.
        got: usize,
    },
    /// The join secret is too short.
    #[error("the join secret has {got} bytes: expected at least {}", limits::JOIN_SECRET_BYTES_MIN)]
    ShortJoinSecret {
        /// Its length in bytes.
        got: usize,
    },
    /// The secret of a node's own key is too short.
    #[error("the key has {got} bytes: expected at least {}", crate::peer_tls::NODE_SECRET_BYTES_MIN)]
    ShortNodeKey {
        /// Its length in bytes.
        got: usize,
    },
    /// A public key for tokens is malformed or too short.
    #[error("public key of tokens: {0}")]
    PublicKey(String),
    /// A trusted network is malformed, or nobody is named as its user.
    #[error("trusted network {got:?}: expected an address with its prefix, as in 10.0.0.0/8, and a user")]
    Network {
        /// The network in the configuration.
        got: String,
    },
    /// The system has no random numbers.
    #[error("the system gives no random numbers")]
    Random,
    /// No token key is configured, so no token can be issued.
    #[error("no token key is configured")]
    NoTokenKey,
    /// The token's lifetime is out of bounds.
    #[error("a token may live 1 to {} s, got {got}", limits::TOKEN_SECONDS_MAX)]
    Lifetime {
        /// Requested lifetime in seconds.
        got: u64,
    },
    /// The token's subject is empty or too long.
    #[error("the subject of a token must have 1 to 256 bytes, got {got}")]
    Subject {
        /// Its length in bytes.
        got: usize,
    },
    /// The token could not be encoded.
    #[error("the token cannot be encoded: {0}")]
    Encode(String),
}
