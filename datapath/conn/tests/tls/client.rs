//! A connection that this process opens to a server of rustls.

use std::io::Write as _;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::PrivateKeyDer;
use rustls::{
    ClientConfig, HandshakeKind, RootCertStore, ServerConfig, ServerConnection, StreamOwned, version,
};
use weir_conn::PeerConns;
use weir_ring::{Reactor, ReactorConfig};

const WAIT: Duration = Duration::from_secs(120);

#[test]
fn each_later_connection_resumes_its_session() {
    for protocol in [&version::TLS13, &version::TLS12] {
        let own = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
        let server = ServerConfig::builder_with_protocol_versions(&[protocol]).with_no_client_auth();
        let server = Arc::new(server.with_single_cert(vec![own.cert.der().clone()], key).unwrap());
        let mut roots = RootCertStore::empty();
        roots.add(own.cert.der().clone()).unwrap();
        let mut client = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
        client.enable_secret_extraction = true;
        let (client, listener) = (Arc::new(client), TcpListener::bind("127.0.0.1:0").unwrap());
        let address = listener.local_addr().unwrap();
        let serve = move |_| {
            let session = ServerConnection::new(server.clone()).unwrap();
            let mut stream = StreamOwned::new(session, listener.accept().unwrap().0);
            stream.write_all(b"hello").and_then(|()| stream.flush()).unwrap();
            stream.conn.handshake_kind() == Some(HandshakeKind::Resumed)
        };
        let served = std::thread::spawn(move || [0; 5].map(serve));
        let reactor = Reactor::new(&ReactorConfig { buffers: 1, ..ReactorConfig::default() }).unwrap();
        let handle = reactor.handle();
        for _ in 0..5 {
            reactor.block_on(async {
                let mut conn = PeerConns::connect(&handle, address).await.unwrap();
                conn.secure_to((client.clone(), "localhost".try_into().unwrap()), WAIT).await.unwrap();
                conn.more(WAIT, 100).await.unwrap();
                assert_eq!(conn.pending(), b"hello");
            });
        }
        assert_eq!(served.join().unwrap(), [false, true, true, true, true], "{protocol:?}");
    }
}
