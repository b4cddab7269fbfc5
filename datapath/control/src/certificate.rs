//! Shows the public listener's certificate to operators: its issuer and validity, AIS's state flags, and metrics.

use std::collections::BTreeMap;
use std::fmt::Debug;

use weir_agreement::runtime;
use weir_ais::{NodeStateFlags, rfc3339};
use weir_http::prometheus::Metrics;

use crate::core::ControlCore;

/// The node warns about a certificate that ends within this time, in seconds.
pub const CERTIFICATE_SOON_SECONDS: u64 = 14 * 24 * 3600;
const SECOND_NS: u64 = 1_000_000_000;

/// The part of the node that keeps the certificate.
pub trait Certificate: Debug + Send + Sync + 'static {
    /// The certificate that new connections get. This does not block.
    fn facts(&self) -> CertificateFacts;

    /// Reads the certificate's files again at once. If they are refused, returns the reason, and the old
    /// certificate stays. This blocks.
    fn reload(&self) -> Result<(), String>;
}

/// A certificate in use.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CertificateFacts {
    /// Common name of its issuer; empty if it has none.
    pub issuer: String,
    /// Serial number, in hexadecimal.
    pub serial: String,
    /// Begin of its validity, in seconds since 1970.
    pub begins: u64,
    /// End of its validity, in seconds since 1970.
    pub ends: u64,
    /// Why the node refused newer certificate files; `None` if it refused none.
    pub refused: Option<String>,
    /// A digest of the CAs of client certificates, which are public.
    pub client_ca: Option<u64>,
}

impl CertificateFacts {
    /// AIS's alerts about certificates.
    pub(crate) fn flags(&self, now_ns: u64) -> NodeStateFlags {
        let now = now_ns / SECOND_NS;
        let age = match self.ends.saturating_sub(now) {
            0 => NodeStateFlags::CERTIFICATE_EXPIRED,
            1..=CERTIFICATE_SOON_SECONDS => NodeStateFlags::CERTIFICATE_ENDS_SOON,
            _ => NodeStateFlags::default(),
        };
        let is_invalid = self.refused.is_some() || self.begins > now;
        if is_invalid { age | NodeStateFlags::CERTIFICATE_INVALID } else { age }
    }

    /// The answer to `what=tls_certificate`. `ais tls validate-certificates` compares it between nodes, and reports the
    /// members `error` and `warning`.
    pub(crate) fn shown(&self, now_ns: u64) -> BTreeMap<&'static str, String> {
        let [begins, ends] = [self.begins, self.ends].map(|at| rfc3339(at.saturating_mul(SECOND_NS)));
        let mut shown = BTreeMap::from([
            ("issued-by (CN)", self.issuer.clone()),
            ("serial-number", format!("0x{}", self.serial)),
            ("valid", format!("from {begins} to {ends}")),
        ]);
        let flags = self.flags(now_ns);
        if flags.any(NodeStateFlags::CERTIFICATE_ENDS_SOON) {
            shown.insert("warning", "the certificate expires soon: replace its files".into());
        }
        if let Some(why) = &self.refused {
            shown.insert("error", format!("new files are refused, and this certificate stays in use: {why}"));
        } else if flags.any(NodeStateFlags::CERTIFICATE_EXPIRED | NodeStateFlags::CERTIFICATE_INVALID) {
            shown.insert("error", "the certificate is not valid at this time: clients refuse it".into());
        }
        shown
    }

    /// Metrics, in Prometheus text.
    pub(crate) fn figures(&self, out: &mut Metrics) {
        let refused = u64::from(self.refused.is_some());
        out.gauge(
            "weir_certificate_end_timestamp_seconds",
            "Expiry time of the certificate in use.",
            self.ends,
        );
        out.gauge(
            "weir_certificate_refused",
            "1: the new certificate files were rejected, and the old certificate stays in use.",
            refused,
        );
    }
}

impl ControlCore {
    /// The flags that both roles of this process have: whether it has started, and alerts about its certificate.
    pub(crate) fn flags(&self) -> NodeStateFlags {
        let started =
            if self.backend.is_ready() { NodeStateFlags::OK } else { NodeStateFlags::CLUSTER_STARTED };
        self.config.certificate.as_ref().map_or(started, |one| started | one.facts().flags(runtime::now_ns()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_and_remarks_follow_the_time() {
        let facts =
            CertificateFacts { begins: 100, ends: 200 + CERTIFICATE_SOON_SECONDS, ..Default::default() };
        let check = |facts: &CertificateFacts, now: u64, flags: NodeStateFlags, remark: Option<&str>| {
            assert_eq!(facts.flags(now * SECOND_NS), flags, "{now}");
            let shown = facts.shown(now * SECOND_NS);
            assert_eq!(["error", "warning"].into_iter().find(|key| shown.contains_key(key)), remark, "{now}");
        };
        check(&facts, 99, NodeStateFlags::CERTIFICATE_INVALID, Some("error"));
        check(&facts, 199, NodeStateFlags::default(), None);
        check(&facts, 200, NodeStateFlags::CERTIFICATE_ENDS_SOON, Some("warning"));
        check(&facts, facts.ends, NodeStateFlags::CERTIFICATE_EXPIRED, Some("error"));
        let refused = CertificateFacts { refused: Some("no key".into()), ..facts };
        check(&refused, 199, NodeStateFlags::CERTIFICATE_INVALID, Some("error"));
    }
}
