//! Hands an open file to a process on this host.

use std::io::ErrorKind;
use std::os::fd::AsFd;

use weir_ring::sys;

use crate::{Conn, ConnError};

impl Conn {
    /// Sends a head, and a file with it. The connection must be [local](Conn::is_local).
    pub async fn send_with_file(&self, head: &[u8], file: &impl AsFd) -> Result<(), ConnError> {
        loop {
            match sys::send_with_file(&self.sock, head, file) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.has_room().await?,
                Ok(sent) if sent == head.len() => return Ok(()),
                sent => return self.send_bytes(&head[sent?..]).await,
            }
        }
    }
}
