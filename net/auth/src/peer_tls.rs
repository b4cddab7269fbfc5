//! TLS between the nodes of a cluster. Each process has a key of its own, and operators keep no certificates.
//!
//! Both ends of a connection are nodes, so a certificate is not X.509. It has a public key, the IDs of its
//! process, and a MAC by the join secret. The handshake refuses a certificate without that MAC. After it,
//! [`PeerTls::check`] refuses an ID for which the cluster map has another key.
//! [Decision 55](../../../docs/decisions/0055-tls-between-nodes.md) has the reasons.

mod verifier;

use std::fmt;
use std::sync::Arc;

use ring::signature::{Ed25519KeyPair, KeyPair as _};
use rustls::client::Resumption;
use rustls::crypto::ring::sign::any_eddsa_type;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName};
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SigningKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{ClientConfig, CommonState, ServerConfig};
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

use crate::peer::mac;
use crate::{AuthError, PeerDenied, PeerKey, Proof, Secret};
use verifier::Verifier;

/// The least length of the secret from which a node's key is derived, in bytes.
pub(crate) const NODE_SECRET_BYTES_MIN: usize = 32;
/// The bytes before the seed of an Ed25519 key in PKCS #8 (RFC 8410, section 7).
const PKCS8_HEAD: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// The protocol, for ALPN, of nodes that take [`Proof::Connection`]. Nodes of release 0.3.0 and before name none.
const PROTOCOL: &[u8] = b"weir/2";

/// The public key of a process.
pub type PublicKey = [u8; 32];

/// Whether a node encrypts its traffic with other nodes. It accepts encrypted connections in every case, so a
/// running cluster can change from one value to the next node by node.
#[derive(Clone, Copy, Default, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum IntraTls {
    /// Its own connections are plain.
    #[default]
    Off,
    /// Its own connections are encrypted. It still accepts plain ones.
    On,
    /// It also refuses plain connections.
    Required,
}

/// The key pair of one process.
#[derive(Clone, Debug)]
pub struct NodeKey {
    public: PublicKey,
    private: Arc<dyn SigningKey>,
}

impl NodeKey {
    /// Derives the pair from a secret that only this process has.
    pub fn new(secret: &Secret) -> Result<Self, AuthError> {
        if secret.len() < NODE_SECRET_BYTES_MIN {
            return Err(AuthError::ShortNodeKey { got: secret.len() });
        }
        let seed = Zeroizing::new(mac(secret, &[b"weir node key v1"]));
        let pair = Ed25519KeyPair::from_seed_unchecked(&*seed).expect("any 32 bytes are a seed");
        let encoded = Zeroizing::new([PKCS8_HEAD, &*seed].concat());
        Ok(Self {
            public: pair.public_key().as_ref().try_into().expect("a key of Ed25519 has 32 bytes"),
            private: any_eddsa_type(&PrivatePkcs8KeyDer::from(&encoded[..])).expect("the encoding is fixed"),
        })
    }

    /// The public key, as the cluster map has it.
    pub fn public(&self) -> PublicKey {
        self.public
    }
}

/// The certificate of a process. In the handshake, a MAC made with the join secret follows the encoded certificate.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeCertificate {
    key: PublicKey,
    /// The IDs of the process. A process that has not found its cluster yet has none.
    ids: Vec<String>,
}

impl NodeCertificate {
    fn sign(&self, by: &PeerKey) -> Vec<u8> {
        let content = postcard::to_stdvec(self).expect("writing to memory cannot fail");
        [&content[..], &by.certificate_tag(&content)].concat()
    }

    /// Decodes a certificate. `None` if the bytes are malformed, or if their MAC was not made with the key `by`.
    fn verify(bytes: &[u8], by: &PeerKey) -> Option<Self> {
        let (content, tag) = bytes.split_last_chunk::<32>()?;
        bool::from(by.certificate_tag(content).ct_eq(tag)).then(|| postcard::from_bytes(content).ok())?
    }
}

/// Finds the key that the cluster map has for a node ID.
type MappedKeys = dyn Fn(&str) -> Option<PublicKey> + Send + Sync;

/// The settings of one process for both ends of connections between nodes.
#[derive(Clone)]
pub struct PeerTls {
    mode: IntraTls,
    shared: PeerKey,
    mapped: Arc<MappedKeys>,
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

impl PeerTls {
    /// The settings of the process with the key `own` and these `ids`. `mapped` finds the key of an ID in the
    /// current cluster map.
    pub fn new(
        mode: IntraTls,
        own: &NodeKey,
        shared: &PeerKey,
        ids: impl IntoIterator<Item = impl ToString>,
        mapped: impl Fn(&str) -> Option<PublicKey> + Send + Sync + 'static,
    ) -> Self {
        let ids = ids.into_iter().map(|id| id.to_string()).collect();
        let certificate = CertificateDer::from(NodeCertificate { key: own.public, ids }.sign(shared));
        let own = Arc::new(SingleCertAndKey::from(CertifiedKey::new(vec![certificate], own.private.clone())));
        let (provider, verifier) =
            (Arc::new(weir_tls::fastest_ciphers()), Arc::new(Verifier(shared.clone())));
        let mut client = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])
            .expect("the provider has TLS 1.3")
            .dangerous()
            .with_custom_certificate_verifier(verifier.clone())
            .with_client_cert_resolver(own.clone());
        let mut server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .expect("the provider has TLS 1.3")
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(own);
        // Connections are pooled, so resumption would save little. A session ticket that arrives on an idle connection
        // would also make the connection look broken.
        client.resumption = Resumption::disabled();
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        // Shards take the keys after the handshake. Nodes of older releases offer AES-256 first.
        (client.enable_secret_extraction, server.enable_secret_extraction) = (true, true);
        server.ignore_client_order = true;
        (client.alpn_protocols, server.alpn_protocols) = (vec![PROTOCOL.into()], vec![PROTOCOL.into()]);
        let (client, server) = (Arc::new(client), Arc::new(server));
        Self { mode, shared: shared.clone(), mapped: Arc::new(mapped), client, server }
    }

    /// The TLS settings for connections that this process opens, and a placeholder for the server name. `None` if this
    /// process opens plain connections.
    pub fn client(&self) -> Option<(Arc<ClientConfig>, ServerName<'static>)> {
        let any = ServerName::from(std::net::Ipv4Addr::UNSPECIFIED);
        (self.mode != IntraTls::Off).then(|| (self.client.clone(), any))
    }

    /// The settings for connections that this process accepts.
    pub fn server(&self) -> Arc<ServerConfig> {
        self.server.clone()
    }

    /// The certificate of the other end, after a handshake with these settings.
    pub fn certificate(&self, tls: &CommonState) -> Result<NodeCertificate, PeerDenied> {
        let bytes = tls.peer_certificates().and_then(<[_]>::first);
        bytes.and_then(|bytes| NodeCertificate::verify(bytes, &self.shared)).ok_or(PeerDenied::Secret)
    }

    /// The proof that the other end needs in requests, after a handshake with these settings.
    pub fn proof(tls: &CommonState) -> Proof {
        if tls.alpn_protocol() == Some(PROTOCOL) { Proof::Connection } else { Proof::Mac }
    }

    /// Checks that a connection is as secure as this process demands. `other` is `None` for a plain one.
    pub fn admit(&self, other: Option<&NodeCertificate>) -> Result<(), PeerDenied> {
        if other.is_none() && self.mode == IntraTls::Required { Err(PeerDenied::Plain) } else { Ok(()) }
    }

    /// Like [`PeerTls::admit`], and checks that the other end of an encrypted connection is the node `id`.
    ///
    /// The check passes if the cluster map has no key for the ID. Either the node is new, or this process has an old
    /// map. In that case the join secret alone vouches for the node.
    pub fn check(&self, other: Option<&NodeCertificate>, id: &str) -> Result<(), PeerDenied> {
        match other {
            Some(other) if !other.ids.iter().any(|own| own == id) => {
                Err(PeerDenied::OtherNode { expected: id.into(), got: other.ids.join(", ") })
            }
            Some(other) if (self.mapped)(id).is_some_and(|key| key != other.key) => {
                Err(PeerDenied::OtherKey { id: id.into() })
            }
            _ => self.admit(other),
        }
    }
}

impl fmt::Debug for PeerTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PeerTls({:?})", self.mode)
    }
}

#[cfg(test)]
mod tests;
