//! The only gate: it checks a request head and returns a [`Grant`]. Every handler needs a grant, and only
//! this crate makes grants.
//!
//! There are two kinds of credentials. One is an AWS Signature Version 4 for an access key, in a header or a presigned
//! query. Access keys are in the configuration file, or belong to users or sessions. The other is a bearer token in
//! the form of AIS's AuthN. This node signs tokens with HS256, and other issuers sign theirs with private keys. The grant
//! also decides which decoder reads the body, so no handler can choose a weaker one. This crate knows no sockets,
//! clocks and bodies: callers pass time and peer address as values.

mod body;
mod callers;
mod date;
mod delegation;
mod denied;
mod directory;
mod forwarded;
mod gate;
mod grant;
mod issuers;
mod login;
mod membership;
mod network;
mod parity;
mod peer;
mod peer_tls;
mod policy;
mod providers;
mod proxies;
mod redirects;
mod rights;
mod sealed;
mod secret;
mod session;
mod shares;
mod signatures;
mod sigv4;
mod token;
mod trusted;
mod version2;
mod vouched;

pub use body::BodyRule;
pub use delegation::Delegation;
pub use denied::{AuthError, Denied};
pub use directory::{
    Directory, SharedDirectory, TokenDigest, UserKey, canonical_name, token_digest, user_revocation,
};
pub use gate::trust::Trust;
pub use gate::{Arrival, Credentials, Gate, bearer_token};
pub use grant::{Grant, Permit, Principal, Proviso, StoredGrant};
pub use issuers::{Fetches, PendingFetch, TokenIssuers};
pub use login::{LoginCall, LoginClient, LoginCode, LoginEndpoints, LoginError, Redeemed};
pub use network::Network;
pub use parity::AuthParity;
pub use peer::{NOT_KNOWN, PEER_HEADER, Peer, PeerDenied, PeerKey, PeerVerifier, Statement, sender_of};
pub use peer_tls::{IntraTls, NodeCertificate, NodeKey, PeerTls, PublicKey};
pub use policy::{Facts, NewTags, Step};
pub use providers::{Mapping, Provider};
pub use proxies::{Source, TrustedProxies};
pub use redirects::Redirects;
pub use sealed::{Opener, SecretsKey, generate_access_key};
pub use secret::Secret;
pub use session::{Applicant, Session, SessionKey, is_session_token};
pub use shares::{Share, Shares};
pub use sigv4::{ChunkSigner, ForeignSecret, ForeignSignature, in_query as is_presigned};
pub use token::{issue_token, token_expiry, token_issuer};
pub use trusted::{OpenRoute, TrustedNetwork};
pub use version2::stands_for_field;
pub use vouched::{GRANT_HEADER, INDEX_HEADER, Proof, ReceivedRequest, RelayedRequest, Vouching, has_ticket};
