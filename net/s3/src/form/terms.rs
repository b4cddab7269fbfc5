//! The signed policy of a form: its end, and its conditions on the fields and on the size of the file.

use std::ops::RangeInclusive;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::Form;
use crate::dates::parse_any_date;
use crate::error::{Result, S3Code, S3Error};
use crate::policy::json::Json;

/// The fields that need no condition, besides those that begin with [`FREE_PREFIXES`].
const FREE: [&str; 4] = ["policy", "signature", "x-amz-signature", "awsaccesskeyid"];
const FREE_PREFIXES: [&str; 2] = ["x-ignore-", "x-amz-checksum-"];

/// A policy.
pub(super) struct Terms {
    /// Its end, in seconds since 1970.
    end: u64,
    conditions: Vec<Condition>,
    pub(super) sizes: RangeInclusive<u64>,
}

struct Condition {
    /// The field's name in lower case.
    field: String,
    value: String,
    is_prefix: bool,
}

impl Terms {
    pub(super) fn parse(encoded: &str) -> Result<Self> {
        let refused = |why| {
            S3Error::new(S3Code::InvalidPolicyDocument, format!("the form's policy is not valid: {why:.400}"))
        };
        Self::read(encoded).map_err(refused)
    }

    fn read(encoded: &str) -> Result<Self, String> {
        let bytes = BASE64
            .decode(encoded.split_ascii_whitespace().collect::<String>())
            .map_err(|_| "expected base64")?;
        let json = Json::parse(std::str::from_utf8(&bytes).map_err(|_| "expected UTF-8")?)?;
        let [Some(end), Some(conditions)] = json.only("it", ["expiration", "conditions"])? else {
            return Err("expected expiration and conditions".into());
        };
        let end = Some(end.text("expiration")?).filter(|text| !text.contains(' ')).and_then(parse_any_date);
        let end = end.ok_or("expiration: expected a time as 2030-01-31T12:00:00Z")?;
        let mut terms = Self { end, conditions: Vec::new(), sizes: 0..=u64::MAX };
        conditions.items().iter().try_for_each(|condition| terms.add(condition))?;
        Ok(terms)
    }

    fn add(&mut self, json: &Json) -> Result<(), String> {
        let (field, value, is_prefix) = match json {
            Json::Object(members) if let [(field, value)] = members.as_slice() => {
                (field.as_str(), value.text(field)?, false)
            }
            _ => match json.texts("a condition")?[..] {
                [kind, min, max] if kind.eq_ignore_ascii_case("content-length-range") => {
                    let bytes = |text: &str| {
                        text.parse::<u64>().map_err(|_| "content-length-range: expected two sizes")
                    };
                    self.sizes = bytes(min)?.max(*self.sizes.start())..=bytes(max)?.min(*self.sizes.end());
                    return Ok(());
                }
                [kind, field, value] if let Some(field) = field.strip_prefix('$') => {
                    match kind.to_ascii_lowercase().as_str() {
                        "eq" => (field, value, false),
                        "starts-with" => (field, value, true),
                        _ => return Err(format!("the condition {kind:?} is not known")),
                    }
                }
                _ => return Err(
                    "expected conditions as {\"acl\": \"private\"} or [\"starts-with\", \"$key\", \"in/\"]"
                        .into(),
                ),
            },
        };
        self.conditions.push(Condition {
            field: field.to_ascii_lowercase(),
            value: value.to_owned(),
            is_prefix,
        });
        Ok(())
    }

    /// Fails unless the policy has not ended, each condition holds, and each field has a condition.
    pub(super) fn check(&self, form: &Form, now: u64) -> Result<()> {
        let denied = |text: String| Err(S3Error::new(S3Code::AccessDenied, text));
        if now > self.end {
            return denied("the form has expired: ask for a new one".into());
        }
        if let Some(failed) = self.conditions.iter().find(|condition| !condition.holds(form)) {
            let Condition { field, value, is_prefix } = failed;
            return denied(format!(
                "the form's policy wants {field} to {} {value:?}",
                if *is_prefix { "begin with" } else { "be" }
            ));
        }
        let is_covered = |name: &str| {
            FREE.contains(&name)
                || FREE_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
                || self.conditions.iter().any(|condition| condition.field == name)
        };
        match form.fields.iter().find(|(name, _)| !is_covered(name)) {
            Some((name, _)) => denied(format!("the form's policy has no condition for its field {name:?}")),
            None => Ok(()),
        }
    }
}

impl Condition {
    fn holds(&self, form: &Form) -> bool {
        let value = form.field(&self.field).unwrap_or_default();
        match self.is_prefix {
            // A browser takes the last type of a list, so each must fit.
            true if self.field == "content-type" => {
                value.split(',').all(|kind| kind.trim_start().starts_with(&self.value))
            }
            true => value.starts_with(&self.value),
            false => value == self.value,
        }
    }
}
