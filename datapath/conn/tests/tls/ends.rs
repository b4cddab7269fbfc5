//! Both ends of a connection on loopback: a server that does as it is told, and a client that sees its records.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::PrivateKeyDer;
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, ServerConfig, StreamOwned, SupportedCipherSuite,
};
use weir_conn::{Conn, ConnError, Handshakes, KernelTls, Spoken, TlsSettings, full};
use weir_ring::{Fd, Reactor, ReactorConfig, sys};

const WAIT: Duration = Duration::from_secs(120);
/// The most bytes of one order.
pub(crate) const BYTES_MAX: usize = 1 << 20;

/// A command to the test's server. The client sends it as one byte, followed by a length in four bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Order {
    /// Return the bytes that follow.
    Echo,
    /// Send [`content`] from a file,
    File,
    /// from a buffer,
    Buffer,
    /// as a head and a body in one call,
    Two,
    /// or in two calls, of which the first leaves its record open.
    HeadFirst,
    /// Return the bytes that follow. They are received in pieces of many sizes, and sent from the same buffer.
    Pieces,
}

pub(crate) const ORDERS: [Order; 6] =
    [Order::Echo, Order::File, Order::Buffer, Order::Two, Order::HeadFirst, Order::Pieces];

pub(crate) fn content() -> &'static [u8] {
    static CONTENT: std::sync::OnceLock<Vec<u8>> = std::sync::OnceLock::new();
    CONTENT.get_or_init(|| (0..BYTES_MAX).map(|at| (at % 251) as u8).collect())
}

/// Follows orders until the connection ends.
async fn serve(conn: &mut Conn) -> Result<(), ConnError> {
    let mut file = tempfile::tempfile()?;
    file.write_all(content())?;
    let file = Fd::from(OwnedFd::from(file));
    while !conn.is_worn_out() {
        while conn.pending().len() < 5 {
            if let Err(error) = conn.more(WAIT, 4096).await {
                conn.say_end().await;
                return Err(error);
            }
        }
        let [order, len @ ..] = <[u8; 5]>::try_from(&conn.pending()[..5]).unwrap();
        let len = u32::from_be_bytes(len) as usize;
        conn.consume(5);
        match ORDERS[usize::from(order)] {
            Order::Echo => {
                while conn.pending().len() < len {
                    conn.more(WAIT, len).await?;
                }
                conn.send_bytes(&conn.pending()[..len]).await?;
                conn.consume(len);
            }
            Order::Pieces => {
                let mut buf = full(conn.handle.buffers().heap(len));
                let mut at = conn.pending().len().min(len);
                buf[..at].copy_from_slice(&conn.pending()[..at]);
                conn.consume(at);
                let mut sizes = [1, 16_384, 4, 70_000, 16_405, 5, 16_383, 200_000].into_iter().cycle();
                while at < len {
                    let most = sizes.next().unwrap().min(len - at);
                    let n;
                    (n, buf) = conn.recv(buf, at, most, WAIT).await?;
                    assert!((1..=most).contains(&n));
                    at += n;
                }
                conn.send(buf, 0..len).await?;
            }
            Order::File => {
                let mut at = 0;
                while at < len as u64 {
                    match conn.send_file(&file, at, len as u64 - at)? {
                        Some(sent) => at += sent as u64,
                        None => conn.writable().await?,
                    }
                }
            }
            Order::Buffer => {
                let mut buf = full(conn.handle.buffers().heap(len));
                buf[..len].copy_from_slice(&content()[..len]);
                conn.send_zero_copy(buf, 0..len).await?;
            }
            Order::Two => conn.send_two(&content()[..1], &content()[1..len]).await?,
            Order::HeadFirst => {
                conn.send_head(&content()[..len / 2]).await?;
                conn.send_bytes(&content()[len / 2..len]).await?;
            }
        }
        conn.flush().await?;
    }
    conn.close_after_answer().await;
    Ok(())
}

/// A socket that keeps all bytes that it has received.
pub(crate) struct Wire {
    pub(crate) socket: TcpStream,
    received: Vec<u8>,
}

impl Read for Wire {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.socket.read(into).inspect(|n| self.received.extend_from_slice(&into[..*n]))
    }
}

impl Write for Wire {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.socket.write(bytes)
    }

    // rustls passes all its records at once, and tests rely on their arriving together.
    fn write_vectored(&mut self, pieces: &[io::IoSlice<'_>]) -> io::Result<usize> {
        self.socket.write_vectored(pieces)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A client, and the thread of its server.
pub(crate) struct Ends {
    pub(crate) client: StreamOwned<ClientConnection, Wire>,
    /// Returns whether the kernel had the keys, and how the connection ended.
    server: JoinHandle<(bool, Result<(), ConnError>)>,
}

impl Ends {
    /// Connects with one cipher suite. The handshake is made with the first order.
    pub(crate) fn new(suite: SupportedCipherSuite, kernel: Option<KernelTls>) -> Self {
        let provider = Arc::new(CryptoProvider { cipher_suites: vec![suite], ..ring::default_provider() });
        let own = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
        let server = ServerConfig::builder_with_provider(provider.clone());
        let server = server.with_protocol_versions(&[suite.version()]).unwrap().with_no_client_auth();
        let mut server = server.with_single_cert(vec![own.cert.der().clone()], key).unwrap();
        server.enable_secret_extraction = true;
        let mut roots = RootCertStore::empty();
        roots.add(own.cert.der().clone()).unwrap();
        let client = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[suite.version()]);
        let client = client.unwrap().with_root_certificates(roots).with_no_client_auth();
        let client = ClientConnection::new(client.into(), "localhost".try_into().unwrap()).unwrap();

        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        socket.set_read_timeout(Some(WAIT)).unwrap();
        socket.set_nodelay(true).unwrap();
        let accepted = listener.accept().unwrap().0;
        accepted.set_nonblocking(true).unwrap();
        accepted.set_nodelay(true).unwrap();
        // Use the smallest send buffer that TCP would choose by itself, so that the socket is often full.
        sys::send_buffer_bytes(&accepted, 23 << 10).unwrap();
        let server = std::thread::spawn(move || {
            let config = ReactorConfig { buffers: 0, spin: Duration::ZERO, ..ReactorConfig::default() };
            let reactor = Reactor::new(&config).unwrap();
            let handshakes = Handshakes::new(TlsSettings::new(Arc::new(server).into()), kernel);
            let mut conn = Conn::new(reactor.handle(), OwnedFd::from(accepted).into());
            reactor.block_on(async move {
                assert_eq!(handshakes.shake_hands(&mut conn, WAIT).await.unwrap(), Spoken::Tls);
                (conn.is_offloaded(), serve(&mut conn).await)
            })
        });
        Self { client: StreamOwned::new(client, Wire { socket, received: Vec::new() }), server }
    }

    /// Sends an order. The first order travels together with the client's last handshake message.
    pub(crate) fn order(&mut self, order: Order, len: usize) {
        let mut bytes = [&[order as u8][..], &(len as u32).to_be_bytes()].concat();
        if matches!(order, Order::Echo | Order::Pieces) {
            bytes.extend_from_slice(&content()[..len]);
        }
        self.client.conn.set_buffer_limit(None);
        self.client.conn.writer().write_all(&bytes).unwrap();
        self.client.flush().unwrap();
    }

    /// Receives the answer to an order, and compares it.
    pub(crate) fn expect(&mut self, len: usize) -> io::Result<()> {
        let mut answer = vec![0; len];
        self.client.read_exact(&mut answer)?;
        assert!(answer == content()[..len]);
        Ok(())
    }

    /// The contents of all records that the client has received, still encrypted.
    pub(crate) fn records(&self) -> Vec<&[u8]> {
        let (mut rest, mut records) = (&self.client.sock.received[..], Vec::new());
        while let [_, _, _, high, low, after @ ..] = rest
            && let Some((record, after)) = after.split_at_checked(u16::from_be_bytes([*high, *low]).into())
        {
            records.push(record);
            rest = after;
        }
        records
    }

    /// Closes the client's socket. Returns the server's results.
    pub(crate) fn end(self) -> (bool, Result<(), ConnError>) {
        drop(self.client);
        self.server.join().unwrap()
    }
}
