//! Opens and accepts the connections between nodes, encrypted or not.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use weir_auth::{NodeCertificate, PeerDenied, PeerTls, Proof};
use weir_ring::{Handle, sys};
use weir_types::limits;

use super::session::Session;
use super::stream::Tls;
use super::{Handshakes, TlsSettings};
use crate::conn::{Conn, ConnError};

/// A shard's end of the connections between nodes. The default value does not encrypt.
#[derive(Default)]
pub struct PeerConns {
    tls: Option<(PeerTls, Handshakes)>,
}

impl PeerConns {
    /// Uses these settings for all connections.
    pub fn new(tls: PeerTls) -> Self {
        let handshakes = Handshakes::new(TlsSettings::new(tls.server().into()), None);
        Self { tls: Some((tls, handshakes)) }
    }

    /// Opens a connection to the node `id`. With TLS, it checks that the other end is that node.
    pub async fn open(&self, handle: &Handle, to: SocketAddr, id: &str) -> Result<Conn, ConnError> {
        self.secure(Self::connect(handle, to).await?, id).await
    }

    /// The first step of [`PeerConns::open`], which needs only the other node's kernel.
    pub async fn connect(handle: &Handle, to: SocketAddr) -> Result<Conn, ConnError> {
        let within = Duration::from_secs(limits::PEER_CONNECT_SECONDS_MAX);
        let late = |_| io::Error::new(io::ErrorKind::TimedOut, format!("no connection in {within:?}"));
        let sock = handle.timeout(within, handle.connect(to)).await.map_err(late)??;
        // If the system refuses this, the connection is only slower.
        let _ = sys::nodelay(&sock, true);
        Ok(Conn::new(handle.clone(), sock))
    }

    /// The second step of [`PeerConns::open`]: the handshake, if the nodes use TLS.
    pub async fn secure(&self, mut conn: Conn, id: &str) -> Result<Conn, ConnError> {
        let handle = conn.handle.clone();
        if let Some((tls, _)) = &self.tls
            && let Some((settings, name)) = tls.client()
        {
            let within = Duration::from_secs(limits::HANDSHAKE_SECONDS_MAX);
            // Box the handshake. Otherwise its state would enlarge the future of every relayed request, even in
            // clusters without TLS between nodes.
            let handshake = Box::pin(async {
                let mut session = Session::client(settings, name)?;
                session.shake_hands(&mut conn, within).await?;
                encrypt(&mut conn, session, tls)
            });
            handle.timeout(within, handshake).await.map_err(|_| ConnError::Stalled(within))??;
            self.check(&conn, id)?;
        }
        Ok(conn)
    }

    /// Makes the handshake if the other end begins one. The caller limits the whole time; `within` limits each wait.
    pub async fn accept(&self, conn: &mut Conn, within: Duration) -> Result<(), ConnError> {
        if let Some((tls, handshakes)) = &self.tls
            && let Some(session) = handshakes.session(conn, within).await?
        {
            encrypt(conn, session, tls)?;
        }
        Ok(())
    }

    /// Checks that the other end may speak as the node `id`. Only this process itself has a local connection as a peer.
    pub fn check(&self, conn: &Conn, id: &str) -> Result<(), PeerDenied> {
        self.tls
            .as_ref()
            .filter(|_| !conn.is_local)
            .map_or(Ok(()), |(tls, _)| tls.check(certificate(conn), id))
    }
}

/// Encrypts a connection after its handshake, and notes the certificate of the other node.
fn encrypt(conn: &mut Conn, session: Session, settings: &PeerTls) -> Result<(), ConnError> {
    let node = (settings.certificate(session.state())?, PeerTls::proof(session.state()));
    let mut tls = Tls::new(session.into_records()?);
    tls.node = Some(node);
    conn.encrypt(tls);
    Ok(())
}

fn certificate(conn: &Conn) -> Option<&NodeCertificate> {
    Some(&conn.tls.as_ref()?.node.as_ref()?.0)
}

impl Conn {
    /// The proof that the other end needs in the requests of this node.
    pub fn proof_to_send(&self) -> Proof {
        self.tls.as_ref().and_then(|tls| tls.node.as_ref()).map_or(Proof::Mac, |(_, proof)| *proof)
    }

    /// The proof that this node needs in a request of the other end, which has passed [`PeerConns::check`].
    pub fn proof_to_expect(&self) -> Proof {
        certificate(self).map_or(Proof::Mac, |_| Proof::Connection)
    }
}
