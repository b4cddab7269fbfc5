//! Tests the conditions of statements against the facts of a request.

use std::borrow::Cow;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};

use ipnet::IpNet;
use weir_types::policy::{Action, Condition, Key, Test};
use weir_types::tag_pairs;

use super::{Case, NewTags, Truth};
use crate::rights::Touched;

/// The values of a fact. Empty if the request does not have it.
type Values<'v> = Vec<Cow<'v, str>>;

/// A text of a request is tested again for each name if it has at most this many bytes. That is faster than a lookup.
const RETESTED_BYTES_MAX: usize = 64;

/// The results of the conditions on long texts of one request, by the address of the condition. The request holds its
/// policies, so no address is used twice.
#[derive(Default)]
pub(crate) struct Tested(Mutex<HashMap<usize, bool>>);

/// A copy may get other facts, so it begins empty.
impl Clone for Tested {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl Case<'_> {
    /// Whether a condition of a statement with the effect `allows` holds.
    pub(super) fn holds(&self, condition: &Condition, allows: bool, action: Action) -> Truth {
        let is_about_new_tags = matches!(condition.key, Key::RequestTag(_) | Key::RequestTagKeys);
        if self.step.leaves_out(&condition.key) || is_about_new_tags && *self.new_tags == NewTags::Later {
            return allows.into();
        }
        let Some(mut values) = self.values(&condition.key, action) else { return Truth::Maybe };
        if condition.key == Key::Prefix && matches!(condition.test, Test::Always(_)) {
            // Other tests take a missing prefix for an empty one, as policies for folders expect.
            values.retain(|prefix| !prefix.is_empty());
        }
        if condition.key == Key::UserName
            && let Some(omitted) = self.omitted(allows == condition.is_negated)
            && condition.test.may_match(&|name| omitted.may_include(name, self.policies))
        {
            return (!allows).into();
        }
        let passes = |value: &Cow<'_, str>| {
            let matches = self.users(allows == condition.is_negated).any(|user| {
                let value = user.filter(|_| condition.key == Key::UserName).unwrap_or(value);
                Self::passes(&condition.test, value, user)
            });
            matches != condition.is_negated
        };
        let is_of_head = matches!(condition.key, Key::Field(_) | Key::S3Field(_) | Key::Parameter(_));
        Truth::from(match values.as_slice() {
            [] => condition.if_absent,
            [text] if is_of_head && text.len() > RETESTED_BYTES_MAX => {
                let mut tested = self.tested.0.lock().unwrap_or_else(PoisonError::into_inner);
                *tested.entry(std::ptr::from_ref(condition).addr()).or_insert_with(|| passes(text))
            }
            _ if condition.of_all => values.iter().all(passes),
            _ => values.iter().any(passes),
        })
    }

    /// `None` if the fact is not known.
    fn values(&self, key: &Key, action: Action) -> Option<Values<'_>> {
        let facts = self.facts;
        let one = |text: String| vec![Cow::Owned(text)];
        let is_listing = action.is_listing();
        let new_tags = || if let NewTags::These(tags) = self.new_tags { Some(tags.as_str()) } else { None };
        Some(match key {
            Key::SourceIp => one(facts.peer.to_string()),
            Key::SecureTransport => one(facts.is_secure.to_string()),
            // The lowest version that a node accepts. Policies can only test for lower ones.
            Key::TlsVersion => facts.is_secure.then_some("1.2".into()).into_iter().collect(),
            Key::PrincipalIsService => vec!["false".into()],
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
            Key::CreatesObject if action != Action::PutObject => Vec::new(),
            Key::CreatesObject => one(self.step.creates_object().to_string()),
            // Any other value lets a write replace the object.
            Key::S3Field(name) if name == "if-none-match" && action == Action::PutObject => {
                facts.text(name).filter(|value| value.trim() == "*").map(Cow::Borrowed).into_iter().collect()
            }
            Key::Field(name) | Key::S3Field(name) | Key::Parameter(name) => {
                facts.text(name).map(Cow::Borrowed).into_iter().collect()
            }
            Key::RequestTag(name) => tag(new_tags()?, name),
            Key::RequestTagKeys => tag_pairs(new_tags()?).map(|(key, _)| key).collect(),
            Key::ObjectTag(name) if action.is_on_objects() => tag(self.object_tags?, name),
            Key::ObjectTag(_) => Vec::new(),
        })
    }

    fn passes(test: &Test, value: &str, user: Option<&str>) -> bool {
        match test {
            Test::Matches(patterns) => patterns.iter().any(|pattern| pattern.matches(value, user)),
            Test::InLowerCase(texts) => texts.contains(&value.to_lowercase()),
            Test::Within(bounds) => value
                .parse()
                .is_ok_and(|number| bounds.iter().any(|(min, max)| (*min..=*max).contains(&number))),
            Test::InNetwork(networks) => value.parse().is_ok_and(|peer: IpAddr| {
                networks
                    .iter()
                    .any(|(address, bits)| IpNet::new(*address, *bits).is_ok_and(|net| net.contains(&peer)))
            }),
            Test::Always(result) => *result,
        }
    }
}

/// The values of a tag. Its name is a part of a condition's key, and so has no case.
fn tag<'t>(tags: &'t str, name: &str) -> Values<'t> {
    let name = name.to_lowercase();
    tag_pairs(tags).filter(|(key, _)| key.to_lowercase() == name).map(|(_, value)| value).collect()
}
