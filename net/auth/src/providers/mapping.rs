//! One entry of a provider's `users`, and how it compares the claims of a token.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The wildcard of a mapping.
pub(super) const ANY: &str = "*";
pub(super) const EMAIL: &str = "email";

/// Gives the tokens with some claims the rights of a user.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Mapping {
    /// The name of the claim. Dots lead into nested claims, unless a claim has the whole name.
    #[serde(default = "subject")]
    pub claim: String,
    /// The value that the claim must have, or contain if it is a list. One `*` stands for any text.
    pub is: String,
    /// Further claims that the token must have, each with a value like `is`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub and: BTreeMap<String, Value>,
    /// The user. `*` is the user whose name the wildcard stands for.
    pub user: String,
}

fn subject() -> String {
    "sub".into()
}

/// How a claim is compared.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Comparison {
    /// Only strings match, byte for byte.
    Exact,
    /// Numbers and booleans match as their text, and an email address in any case.
    Normalized,
}

impl Mapping {
    /// Why the mapping cannot work, if it cannot.
    pub fn fault(&self) -> Option<&'static str> {
        let is_pattern = |value| text(value).is_some_and(|text| text.matches(ANY).count() <= 1);
        match self.is.matches(ANY).count() {
            _ if [&self.claim, &self.is, &self.user].iter().any(|text| text.is_empty()) => {
                Some("expected claim, is and user not to be empty")
            }
            _ if !self.and.values().all(is_pattern) => {
                Some("expected single values with at most one * in and; quote a claim's name if it has dots")
            }
            0 if self.user == ANY => Some("user = \"*\" needs a * in is"),
            0 | 1 => None,
            _ => Some("expected at most one * in is"),
        }
    }

    /// The users that the claims map to. The caller decides whether an address in `claim` must be verified.
    pub(super) fn users(&self, claims: &Map<String, Value>, comparison: Comparison) -> Vec<String> {
        let holds = |(claim, value): (&String, &Value)| {
            (claim != EMAIL || is_email_verified(claims) == Some(true))
                && text(value)
                    .is_some_and(|is| !captures(claims, claim, &is, Comparison::Normalized).is_empty())
        };
        if !self.and.iter().all(holds) {
            return Vec::new();
        }
        let user = |captured| if self.user == ANY { captured } else { self.user.clone() };
        captures(claims, &self.claim, &self.is, comparison).into_iter().map(user).collect()
    }

    /// A claim that it tests, and that the token only refers to (OpenID Connect Core, 5.6.2), as Entra ID does beyond 200
    /// groups. In a token for a URL, it sets `hasgroups` instead.
    pub(super) fn omitted_claim(&self, claims: &Map<String, Value>) -> Option<&String> {
        let is_omitted = |claim: &str| {
            claims.get("_claim_names").is_some_and(|names| names.get(claim).is_some())
                || claim == "groups" && flag(claims, "hasgroups") == Some(true)
        };
        self.and.keys().chain([&self.claim]).find(|claim| is_omitted(claim) && !claims.contains_key(*claim))
    }

    /// Whether its claim names an individual, and not a group.
    pub(super) fn is_personal(&self) -> bool {
        ["sub", EMAIL, "preferred_username", "upn"].contains(&self.claim.as_str())
    }
}

/// For each value of a claim that matches a pattern, the text that the wildcard stands for.
fn captures(claims: &Map<String, Value>, claim: &str, pattern: &str, comparison: Comparison) -> Vec<String> {
    let values = match nested(claims, claim) {
        Some(Value::Array(values)) => values.as_slice(),
        one => one.map(std::slice::from_ref).unwrap_or_default(),
    };
    let is_exact = comparison == Comparison::Exact;
    let folded = |text: String| if claim == EMAIL && !is_exact { text.to_ascii_lowercase() } else { text };
    let pattern = folded(pattern.to_owned());
    let capture = |value: String| match pattern.split_once(ANY) {
        None => (value == pattern).then(String::new),
        Some((start, end)) => Some(value.strip_prefix(start)?.strip_suffix(end)?.to_owned()),
    };
    values
        .iter()
        .filter(|value| value.is_string() || !is_exact)
        .filter_map(text)
        .map(folded)
        .filter_map(capture)
        .collect()
}

/// The text of a string, a number or a boolean.
pub(super) fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        _ => None,
    }
}

/// A boolean claim. Some providers write it as a string.
pub(super) fn flag(claims: &Map<String, Value>, name: &str) -> Option<bool> {
    claims.get(name).map(|flag| flag == true || flag == "true")
}

/// At many providers anybody can enter any address. `None` if the token does not say. `xms_edov` is Entra ID's claim.
pub(super) fn is_email_verified(claims: &Map<String, Value>) -> Option<bool> {
    ["email_verified", "xms_edov"].into_iter().filter_map(|name| flag(claims, name)).min()
}

/// The value at a path. The names along it may have dots themselves, as `kubernetes.io` has.
pub(super) fn nested<'c>(claims: &'c Map<String, Value>, path: &str) -> Option<&'c Value> {
    let below = |(at, _)| nested(claims.get(&path[..at])?.as_object()?, &path[at + 1..]);
    claims.get(path).or_else(|| path.match_indices('.').find_map(below))
}
