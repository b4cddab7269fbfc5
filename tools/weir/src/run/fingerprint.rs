//! Decides which runs may share a cache's process. That process has the credentials, the network and the groups of its first run.

use std::fs;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use weir_origin::AwsSettings;
use weir_types::{OriginKind, Provider};

use super::plan::Plan;

/// The variables of AWS that select no identity. Any other might. The first two differ between the jobs of a sweep.
const NO_IDENTITY: [&str; 12] = [
    "AWS_BATCH_",
    "AWS_OFI_",
    "AWS_REGION",
    "AWS_DEFAULT_REGION",
    "AWS_DEFAULT_OUTPUT",
    "AWS_PAGER",
    "AWS_MAX_ATTEMPTS",
    "AWS_RETRY_MODE",
    "AWS_ALLOW_HTTP",
    "AWS_CA_BUNDLE",
    "AWS_REQUEST_CHECKSUM_",
    "AWS_RESPONSE_CHECKSUM_",
];

/// Hashes of all that decides what a run may read.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Identities(pub(super) [String; 3]);

impl Identities {
    /// The kinds of origins, in the order of the hashes.
    pub(super) const KINDS: [OriginKind; 3] =
        [OriginKind::Cloud(Provider::Aws), OriginKind::Hub, OriginKind::Directory];

    pub(super) fn of_process() -> Self {
        let file = |variable, name| {
            let named = std::env::var(variable).ok().filter(|path| !path.is_empty());
            fs::read(super::source::expand_home(&named.unwrap_or(format!("~/.aws/{name}")))).ok()
        };
        let files = [file("AWS_CONFIG_FILE", "config"), file("AWS_SHARED_CREDENTIALS_FILE", "credentials")];
        let of_aws = variables(|name| {
            name.starts_with("AWS_") && !NO_IDENTITY.iter().any(|start| name.starts_with(start))
        });
        let mut groups = Vec::from_iter(nix::unistd::getgroups().into_iter().flatten().map(u32::from));
        groups.push(nix::unistd::getegid().into());
        groups.sort_unstable();
        groups.dedup();
        Self([
            hash(&(of_aws, files)),
            hash(&variables(|name| matches!(name, "HF_ENDPOINT" | "HF_TOKEN"))),
            hash(&groups),
        ])
    }
}

/// A text that is the same for all runs that may share a process.
pub(super) fn of_process(plan: &Plan, aws: &AwsSettings, identities: &Identities) -> String {
    let bundle = aws.ca_bundle.as_ref().map(|file| std::path::absolute(file).ok());
    let network =
        variables(|name| name.to_ascii_lowercase().ends_with("_proxy") || name.starts_with("SSL_CERT_"));
    // All reads of a pool have its rules.
    let pool =
        plan.pool().map(|group| (&group.name, group.hosts, plan.rules.fingerprint(), &plan.directories));
    let route = (
        &aws.endpoint,
        &aws.region,
        aws.path_style,
        bundle,
        network,
        fs::read_link("/proc/self/ns/net").ok(),
    );
    hash(&(env!("CARGO_PKG_VERSION"), env!("WEIR_COMMIT"), &identities.0, route, pool))
}

fn variables(counts: impl Fn(&str) -> bool) -> Vec<(std::ffi::OsString, std::ffi::OsString)> {
    let mut all = Vec::from_iter(
        std::env::vars_os().filter(|(name, value)| !value.is_empty() && name.to_str().is_some_and(&counts)),
    );
    all.sort();
    all
}

fn hash(value: &impl std::fmt::Debug) -> String {
    hex::encode(&Sha256::digest(format!("{value:?}"))[..16])
}
