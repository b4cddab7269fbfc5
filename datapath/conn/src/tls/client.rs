//! Makes the TLS handshake with a server outside the cluster.

use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;

use super::session::Session;
use super::stream::Tls;
use crate::conn::{Conn, ConnError};

impl Conn {
    /// Encrypts a connection that this process has opened. The settings must allow the extraction of secrets. The caller limits
    /// the whole time; `within` limits each wait for the server.
    pub async fn secure_to(
        &mut self,
        (settings, name): (Arc<ClientConfig>, ServerName<'static>),
        within: Duration,
    ) -> Result<(), ConnError> {
        let mut session = Session::client(settings, name)?;
        session.shake_hands(self, within).await?;
        self.encrypt(Tls::new(session.into_records()?.taking_tickets()));
        Ok(())
    }
}
