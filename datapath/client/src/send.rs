//! Sends a request until it has a final response.
//!
//! | outcome of an attempt | next step |
//! |---|---|
//! | a redirect | follow it; if its node is unreachable, ask for a relay from then on |
//! | 421 for a hot object | ask the node that the owner has named |
//! | 401 or 403 | retry once if the credential was replaced |
//! | a temporary failure | back off and ask a gateway, unless the request could take effect twice |

use std::sync::atomic::Ordering::Relaxed;

use serde::de::DeserializeOwned;
use time::OffsetDateTime;
use weir_types::{HOT_HEADER, MAP_HEADER};

use crate::exchange::Attempt;
use crate::{Client, Error, Node, Request, Response, Result, Routing, Tries};

/// Redirects that one request follows.
const REDIRECTS_MAX: usize = 4;

impl Client {
    /// Sends a request, and returns when the head of a successful response has arrived.
    pub fn send(&self, request: &Request<'_>) -> Result<Response> {
        self.send_with(request, &mut Tries::default())
    }

    /// The same, as a part of a call with several requests.
    pub fn send_with(&self, request: &Request<'_>, tries: &mut Tries) -> Result<Response> {
        request.check()?;
        let (mut detour, mut redirects, mut may_renew) = (None::<(Node, String)>, 0, true);
        loop {
            let ((node, is_routed), location) = match &detour {
                Some((node, target)) => ((node.clone(), false), &**target),
                None => (self.choose(&request.to, tries.failures > 0)?, &*request.target),
            };
            let now = OffsetDateTime::now_utc();
            let signer = self.signer(now);
            let attempt = Attempt { client: self, request, node: &node, target: location, is_routed };
            let mut may_have_arrived = false;
            let outcome = attempt.run(&attempt.head(&signer, now), &mut may_have_arrived);
            tries.may_have_effect |= may_have_arrived;
            let error = match outcome.inspect(|response| self.note_response(response)) {
                Ok(response) if response.status < 300 => return Ok(response),
                Ok(response) => response.into_refusal(),
                Err(error) => error,
            };
            tries.may_have_effect |= matches!(error.status(), Some(408 | 500 | 502..=504));
            match error.status() {
                Some(301..=303 | 307 | 308) if redirects < REDIRECTS_MAX => {
                    (detour, redirects) = (Some(self.location(&node, &error)?), redirects + 1);
                }
                Some(421) if is_routed => {
                    detour = Some((self.replica(node, &error)?, request.target.clone()))
                }
                Some(401 | 403) if may_renew && self.renew(now).credential != signer.credential => {
                    may_renew = false;
                }
                // Behind a forwarded port or a load balancer, only the endpoint may be reachable.
                None if redirects == 1 && !may_have_arrived && matches!(error, Error::Unreachable { .. }) => {
                    self.shared.reach.needs_relay.store(true, Relaxed);
                    (detour, redirects) = (None, 2);
                }
                _ if request.is_idempotent || !may_have_arrived && invites_retry(&error) => {
                    self.pause(tries, error)?;
                    detour.take_if(|_| self.options.routing != Routing::Redirects);
                }
                _ => return Err(error),
            }
        }
    }

    /// The whole body of the response.
    pub fn bytes(&self, request: &Request<'_>) -> Result<Vec<u8>> {
        self.receive_with(request, &mut Tries::default(), Response::bytes)
    }

    /// That body as text.
    pub fn text(&self, request: &Request<'_>) -> Result<String> {
        self.receive_with(request, &mut Tries::default(), Response::text)
    }

    /// That body as JSON.
    pub fn json<T: DeserializeOwned>(&self, request: &Request<'_>) -> Result<T> {
        self.receive_with(request, &mut Tries::default(), Response::json)
    }

    /// Sends a request, and reads its response with `read`. If the response breaks off, an idempotent request starts over.
    pub fn receive_with<T>(
        &self,
        request: &Request<'_>,
        tries: &mut Tries,
        read: fn(&mut Response) -> Result<T>,
    ) -> Result<T> {
        loop {
            match read(&mut self.send_with(request, tries)?) {
                Err(error) if request.is_idempotent => self.pause(tries, error)?,
                body => return body,
            }
        }
    }

    fn note_response(&self, response: &Response) {
        self.shared.reach.note_response();
        if let Some(version) = response.headers.parsed(MAP_HEADER) {
            self.note_map(version);
        }
    }

    /// The node and the request target of a redirect.
    fn location(&self, from: &Node, redirect: &Error) -> Result<(Node, String)> {
        let url = redirect.header("Location").unwrap_or_default();
        let (origin, target) = url.match_indices('/').nth(2).map_or((url, "/"), |(at, _)| url.split_at(at));
        let node = self.node(origin).map_err(|_| Error::Protocol {
            what: format!("redirect from {}", from.url()),
            expected: "a Location with the same scheme",
            got: format!("{url:?}"),
        })?;
        Ok((node, target.into()))
    }

    /// The node that should serve a hot object. The owner does so too, if it is asked a second time.
    fn replica(&self, owner: Node, hint: &Error) -> Result<Node> {
        match hint.header(HOT_HEADER).and_then(|id| self.shared.maps.nodes.load().target(id)) {
            Some(node) if self.contact(&node)? => Ok(node),
            _ => Ok(owner),
        }
    }
}

/// Whether a request that is not idempotent may be retried. A node sends `Retry-After` with its 503. A proxy's 5xx has
/// none, and can mean that it has lost the node's response.
fn invites_retry(error: &Error) -> bool {
    match error.status() {
        None | Some(423 | 429) => true,
        Some(status) => status == 503 && error.header("Retry-After").is_some(),
    }
}
