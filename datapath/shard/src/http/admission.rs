//! Admits a request: the gate checks its credential, and the grant is put under the policies of buckets.

use std::time::Instant;

use weir_auth::{Arrival, Denied, Facts, Grant, has_ticket};
use weir_disks::committer::now_ns;
use weir_http::Method;
use weir_s3::form::Signed;
use weir_types::policy::Policy;

use crate::http::request::Request;
use crate::records::peer::{CLIENT_HEADER, read_client};
use crate::shard::Side;

/// The path of the live page.
pub const PAGE: &str = "/metrics/live";

impl Request<'_> {
    /// Asks the gate for the request's rights at the wall-clock time. Counts a client's request towards its rate limit.
    pub fn admit(&self) -> Result<Grant, Denied> {
        let (shard, now_ns) = (self.shard, now_ns());
        if self.side == Side::Peers {
            let received = shard.shared.vouching.as_ref().ok_or(Denied::Peer)?.take(
                &self.head,
                now_ns / 1_000_000,
                self.proof,
            )?;
            if let Some(client) = self.head.header(CLIENT_HEADER) {
                read_client(client);
            }
            return Ok(match received.facts {
                Some(facts) => received.grant.under(shard.view(), facts),
                None => received.grant,
            });
        }
        if has_ticket(&self.head) {
            return self.count(self.admit_ticket(now_ns), now_ns);
        }
        let arrival = self.arrival(now_ns);
        let admitted =
            shard.gate.admit(&self.head, &arrival).or_else(|denied| self.admit_by_settings(denied, &arrival));
        self.count(admitted, now_ns)
    }

    /// Replaces the verdict on a credential with a retryable error, if this node's peers refuse it for its clock.
    pub fn unless_clock_is_wrong(&self, admitted: Result<Grant, Denied>) -> Result<Grant, Denied> {
        let (view, lease) = (self.shard.shared.view.load(), &self.shard.shared.lease);
        let is_wrong = match &admitted {
            // This also covers the seconds between a step and the end of the lease.
            Err(denied) => {
                denied.depends_on_clock()
                    && view.clocks(Instant::now(), now_ns() / 1_000_000).is_own_refused()
            }
            Ok(_) => view.health.is_clock_refused() && !lease.holds(self.began) && !self.is_monitoring(),
        };
        if is_wrong { Err(Denied::Clock) } else { admitted }
    }

    fn admit_ticket(&self, now_ns: u64) -> Result<Grant, Denied> {
        // Under a bucket's host name, the ticket's path would name another object.
        let vouching = self.shard.shared.vouching.as_ref().filter(|_| !self.is_virtual_hosted());
        vouching.ok_or(Denied::Ticket)?.take_ticket(&self.head, now_ns / 1_000_000)
    }

    /// The value for [`Request::follower`] in a request of the S3 or hub API.
    pub fn follower_of<'g>(&self, grant: &'g Grant) -> Option<&'g Grant> {
        let view = self.follows_redirects().then(|| self.shard.view())?;
        let stays = view.me.ids().filter_map(|id| view.smap.node(id.as_str())).any(|node| node.is_cache())
            // The policy may not fit into a URL.
            || grant.session_policy().is_some()
            // Each use of a ticket counts, so the read would count twice.
            || self.shard.has_rate_limit(grant)
            // Some clients set this header when they follow, which could change the verdict.
            || view.documents.tested().is_some_and(|tested| tested.contains("referer"));
        (!stays).then_some(grant)
    }

    pub(crate) fn follows_redirects(&self) -> bool {
        self.side == Side::Public && self.shard.shared.redirects.apply_to(&self.head, self.peer.ip())
    }

    /// Whether this node is fit to have clients sent to it.
    pub(crate) fn takes_more_clients(&self) -> bool {
        self.shard.shared.lease.holds(self.began) && !self.shard.is_draining() && !self.may_miss_revocations()
    }

    /// Like [`Request::admit`], for the PUT that a form stands for.
    pub fn admit_form(&self, signed: Option<Signed<'_>>) -> Result<Grant, Denied> {
        let Some(Signed { policy, credential, signature, is_version_2, token }) = signed else {
            return self.admit();
        };
        let (gate, now_ns) = (&self.shard.gate, now_ns());
        if is_version_2 && !gate.anonymous_allowed() && !self.shard.view().documents.settings.signature_v2 {
            return Err(Denied::Version2);
        }
        self.count(
            gate.admit_form(
                &self.head,
                &self.arrival(now_ns),
                policy,
                (credential, signature, is_version_2),
                token,
            ),
            now_ns,
        )
    }

    /// Puts the grant of a client's request under the policies of buckets, and under that of its session.
    pub fn under_policies(&self, grant: Grant) -> Grant {
        let view = self.shard.view();
        let (of_buckets, of_session) = (view.documents.tested(), grant.session_policy());
        if of_buckets.is_none() && of_session.is_none() {
            return grant;
        }
        let tested = of_buckets.into_iter().flatten().chain(of_session.into_iter().flat_map(Policy::tested));
        let kind = (self.source().is_secure, self.is_s3());
        let facts = Facts::of(&self.head, &self.arrival(now_ns()), kind, tested);
        grant.under(view, facts)
    }

    fn arrival(&self, now_ns: u64) -> Arrival {
        Arrival { peer: self.client(), now: now_ns / 1_000_000_000 }
    }

    fn count(&self, admitted: Result<Grant, Denied>, now_ns: u64) -> Result<Grant, Denied> {
        let grant = self.unless_clock_is_wrong(admitted)?;
        let grant = self.shard.gate.confine(grant, &self.head, self.is_own_user)?.of_run(self.run);
        self.note_caller(&grant);
        if self.may_miss_revocations() && !self.is_monitoring() {
            return Err(Denied::Lagging);
        }
        self.pace_at(&grant, now_ns)?;
        Ok(self.under_policies(grant))
    }

    fn may_miss_revocations(&self) -> bool {
        let health = &self.shard.shared.view.load().health;
        health.is_lagging() || health.is_expired() && !self.shard.shared.lease.holds(self.began)
    }

    /// Whether it only reads the state of nodes, which an operator needs from a faulty one too.
    fn is_monitoring(&self) -> bool {
        let paths = ["/metrics", PAGE, "/v1/health", "/v1/daemon", "/v1/cluster"];
        self.head.method == Method::Get && !self.is_s3() && paths.contains(&self.head.path)
    }

    fn is_s3(&self) -> bool {
        !weir_ais::claims(self.head.path) || self.is_virtual_hosted()
    }

    /// Admits a refused request, if the cluster's settings allow its kind.
    fn admit_by_settings(&self, denied: Denied, arrival: &Arrival) -> Result<Grant, Denied> {
        let (shard, head) = (self.shard, &self.head);
        let settings = shard.view().documents.settings;
        match denied {
            Denied::Missing if settings.anonymous && self.is_about_buckets() || self.opens_page() => {
                shard.gate.admit_public(head)
            }
            // The AIS API has parameters that such a signature would not cover.
            Denied::Version2 if settings.signature_v2 && self.is_s3() => {
                shard.gate.admit_version_2(head, &weir_s3::path_style(head, &shard.s3), arrival)
            }
            denied => Err(denied),
        }
    }

    /// Whether the route reads or writes objects, or lists them. Some other routes answer every admitted caller.
    fn is_about_buckets(&self) -> bool {
        let is_below = |paths: &[&str]| paths.iter().any(|path| self.head.path.starts_with(path));
        let reads = matches!(self.head.method, Method::Get | Method::Head);
        self.is_s3()
            || is_below(&["/v1/objects/", "/v1/ml/", weir_ais::mount::PATH, "/ais/", "/gs/", "/az/"])
            || reads && is_below(&["/v1/buckets/"])
    }

    /// Whether a browser asks for the live page, which has the form to log in, and no data.
    fn opens_page(&self) -> bool {
        self.head.method == Method::Get
            && self.head.path.trim_end_matches('/') == PAGE
            && self.head.header("accept").is_some_and(|types| types.contains("text/html"))
    }
}
