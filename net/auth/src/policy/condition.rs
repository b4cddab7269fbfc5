//! Tests the conditions of statements against the facts of a request.

use std::borrow::Cow;
use std::net::IpAddr;

use weir_types::policy::{Action, Condition, Key, Test};
use weir_types::tag_pairs;

use super::{Case, Truth};
use crate::rights::Touched;
use crate::trusted::masked;

/// The values of a fact. Empty if the request does not have it.
type Values<'v> = Vec<Cow<'v, str>>;

impl Case<'_> {
    /// Whether a condition of a statement with the effect `allows` holds.
    pub(super) fn holds(&self, condition: &Condition, allows: bool, action: Action) -> Truth {
        if self.facts.is_judged_elsewhere(&condition.key) {
            return allows.into();
        }
        let Some(values) = self.values(&condition.key, action) else { return Truth::Maybe };
        let passes = |value: &Cow<'_, str>| self.passes(&condition.test, value) != condition.is_negated;
        Truth::from(match condition.of_all {
            _ if values.is_empty() => condition.if_absent,
            true => values.iter().all(passes),
            false => values.iter().any(passes),
        })
    }

    /// `None` if the fact is not known.
    fn values(&self, key: &Key, action: Action) -> Option<Values<'_>> {
        let facts = self.facts;
        let one = |text: String| vec![Cow::Owned(text)];
        let is_listing = matches!(
            action,
            Action::ListBucket | Action::ListBucketVersions | Action::ListBucketMultipartUploads
        );
        Some(match key {
            Key::SourceIp => one(facts.peer.to_string()),
            Key::SecureTransport => one(facts.is_secure.to_string()),
            Key::Time => one(facts.now.to_string()),
            Key::UserName => self.user().map(Cow::Borrowed).into_iter().collect(),
            Key::Prefix => match self.touched {
                _ if !is_listing => Vec::new(),
                Touched::Names(_, prefix) => vec![prefix.into()],
                Touched::Object(..) | Touched::Some(_) | Touched::Cluster => return None,
            },
            // The AIS API has other ways to group names and to copy, so these conditions cannot be tested there.
            Key::Parameter(_) if !facts.is_s3 && is_listing => return None,
            Key::S3Field(name) if !facts.is_s3 && name == "x-amz-copy-source" => return None,
            Key::Field(name) | Key::S3Field(name) | Key::Parameter(name) => {
                facts.text(name).map(Cow::Borrowed).into_iter().collect()
            }
            Key::RequestTag(name) => tag(facts.tags(), name),
            Key::RequestTagKeys => tag_pairs(facts.tags()).map(|(key, _)| key).collect(),
            Key::ObjectTag(name) if action.is_on_objects() => tag(self.object_tags?, name),
            Key::ObjectTag(_) => Vec::new(),
        })
    }

    fn passes(&self, test: &Test, value: &str) -> bool {
        match test {
            Test::Matches(patterns) => patterns.iter().any(|pattern| pattern.matches(value, self.user())),
            Test::InLowerCase(texts) => texts.contains(&value.to_lowercase()),
            Test::Within(bounds) => value
                .parse()
                .is_ok_and(|number| bounds.iter().any(|(min, max)| (*min..=*max).contains(&number))),
            Test::InNetwork(networks) => value.parse().is_ok_and(|peer: IpAddr| {
                networks.iter().any(|(address, bits)| {
                    peer.is_ipv4() == address.is_ipv4() && masked(peer, *bits) == masked(*address, *bits)
                })
            }),
            Test::Always(result) => *result,
        }
    }
}

fn tag<'t>(tags: &'t str, name: &str) -> Values<'t> {
    tag_pairs(tags).filter(|(key, _)| key == name).map(|(_, value)| value).collect()
}
