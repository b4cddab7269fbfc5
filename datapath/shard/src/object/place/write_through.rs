//! Prepares the place of a remote object for a change: who waits for it, and whether the disk can take part.

use std::sync::Arc;

use weir_cache::Client;
use weir_ring::sys;

use super::{Place, Role};
use crate::http::request::Request;
use crate::peers::stand_in;

impl Place {
    /// The same place for a request's changes. The origin gets nothing more of them once the connection is closed.
    #[must_use]
    pub fn for_changes_of(self, request: &Request<'_>) -> Self {
        if !self.bucket.is_remote() || request.is_read() {
            return self;
        }
        let socket = request.socket.clone();
        Self { client: Client::Connected(Arc::new(move || sys::has_hung_up(&socket))), ..self }
    }

    /// The same place for a change that the origin can make alone. If the key's disk has stalled or failed, that is the
    /// place of a stand-in without disks.
    #[must_use]
    pub fn for_write_through(self) -> Self {
        let is_faulty = self.home.as_ref().is_some_and(|home| {
            home.disk().watch.is_stalled() || home.volume().mountpath().poisoned().is_some()
        });
        match is_faulty && stand_in::may_write(&self.view, &self.bucket, &self.name) {
            true => Self { home: None, role: Role::StandIn, ..self },
            false => self,
        }
    }

    /// Whether a disk that is out of service may have a copy of the object, and would bring it back.
    pub(crate) fn may_be_on_disabled_disk(&self) -> bool {
        self.set().away_of(self.digest).is_some()
    }
}
