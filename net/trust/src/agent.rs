//! A blocking HTTP client with our own settings of TLS. Those of ureq cannot take a verifier.

use std::io::{Read, Write};
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use ureq::config::Config;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{
    Buffers, ConnectProxyConnector, ConnectionDetails, Connector, Either, LazyBuffers, NextTimeout,
    TcpConnector, Transport, TransportAdapter,
};
use ureq::{Agent, Error};

/// A client that uses `tls` for `https://` URLs.
pub fn agent(config: Config, tls: Arc<ClientConfig>) -> Agent {
    Agent::with_parts(
        config,
        ().chain(ConnectProxyConnector::default()).chain(TcpConnector::default()).chain(Encrypt(tls)),
        DefaultResolver::default(),
    )
}

#[derive(Debug)]
struct Encrypt(Arc<ClientConfig>);

impl<T: Transport> Connector<T> for Encrypt {
    type Out = Either<T, Encrypted>;

    fn connect(&self, to: &ConnectionDetails<'_>, tcp: Option<T>) -> Result<Option<Self::Out>, Error> {
        let tcp = match tcp {
            Some(tcp) if to.needs_tls() => tcp,
            plain => return Ok(plain.map(Either::A)),
        };
        let host = to.uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let name = ServerName::try_from(host).map_err(|_| Error::BadUri(to.uri.to_string()))?;
        let mut session = ClientConnection::new(self.0.clone(), name).map_err(std::io::Error::other)?;
        let mut socket = TransportAdapter::new(Box::new(tcp) as Box<dyn Transport>, to.current_time.clone());
        socket.set_timeout(to.timeout);
        session.complete_io(&mut socket)?;
        let buffers = LazyBuffers::new(to.config.input_buffer_size(), to.config.output_buffer_size());
        Ok(Some(Either::B(Encrypted { stream: StreamOwned::new(session, socket), buffers })))
    }
}

struct Encrypted {
    stream: StreamOwned<ClientConnection, TransportAdapter>,
    buffers: LazyBuffers,
}

impl std::fmt::Debug for Encrypted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Encrypted")
    }
}

impl Transport for Encrypted {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, bytes: usize, within: NextTimeout) -> Result<(), Error> {
        self.stream.sock.set_timeout(within);
        self.stream.write_all(&self.buffers.output()[..bytes])?;
        Ok(self.stream.flush()?)
    }

    fn await_input(&mut self, within: NextTimeout) -> Result<bool, Error> {
        self.stream.sock.set_timeout(within);
        let bytes = self.stream.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(bytes);
        Ok(bytes > 0)
    }

    fn is_open(&mut self) -> bool {
        self.stream.sock.get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}
