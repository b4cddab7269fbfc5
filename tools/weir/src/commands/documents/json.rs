//! Converts the JSON that AWS's command line, console and guide have for a document to its XML.
//!
//! XML has no types, so a value of a wrong type or a repeated name could vanish on the way. A lifecycle rule would then
//! lose its filter. So this file checks both, and names each fault by its place in the JSON.

use std::collections::HashSet;
use std::fmt;

use quick_xml::escape::escape;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Value, json};

use super::xml::LISTS;

const FILTERS: &str = "Prefix Tag Tags ObjectSizeGreaterThan ObjectSizeLessThan";

/// Each object by the name of its element, with the names that it may have.
const OBJECTS: [(&str, &[&str]); 14] = [
    ("LifecycleConfiguration", &["Rules"]),
    (
        "Rule",
        &[
            "ID Status Prefix Filter Expiration AbortIncompleteMultipartUpload",
            "NoncurrentVersionExpiration Transitions NoncurrentVersionTransitions",
        ],
    ),
    ("Filter", &[FILTERS, "And"]),
    ("And", &[FILTERS]),
    ("Tag", &["Key Value"]),
    ("Expiration", &["Days Date ExpiredObjectDeleteMarker"]),
    ("AbortIncompleteMultipartUpload", &["DaysAfterInitiation"]),
    ("NoncurrentVersionExpiration", &["NoncurrentDays NewerNoncurrentVersions"]),
    ("Transition", &["Days Date StorageClass"]),
    ("NoncurrentVersionTransition", &["NoncurrentDays NewerNoncurrentVersions StorageClass"]),
    ("CORSConfiguration", &["CORSRules"]),
    ("CORSRule", &["ID AllowedOrigins AllowedMethods AllowedHeaders ExposeHeaders MaxAgeSeconds"]),
    ("Tagging", &["TagSet"]),
    (
        "PublicAccessBlockConfiguration",
        &["BlockPublicAcls IgnorePublicAcls BlockPublicPolicy RestrictPublicBuckets"],
    ),
];

/// The elements with a whole number.
const NUMBERS: [&str; 7] = [
    "Days",
    "DaysAfterInitiation",
    "MaxAgeSeconds",
    "NewerNoncurrentVersions",
    "NoncurrentDays",
    "ObjectSizeGreaterThan",
    "ObjectSizeLessThan",
];

/// Reads JSON in which no object has a name twice.
pub(super) fn parse(text: &str) -> Result<Value, String> {
    let read = serde_json::from_str::<Unique>(text).and_then(|Unique| serde_json::from_str(text));
    read.map_err(|error| format!("invalid JSON: {error}"))
}

/// The XML of a document with this root element. It may be only the list of its rules or tags, or have the name of its
/// root around it.
pub(super) fn to_xml(root: &str, mut json: Value) -> Result<String, String> {
    if let Some(members) = json.as_object_mut() {
        // `aws s3api` prints this beside lifecycle rules. It is about transitions, which Weir refuses.
        members.remove("TransitionDefaultMinimumObjectSize");
        if let Some(inner) = members.get(root).filter(|_| members.len() == 1) {
            json = inner.clone();
        }
    }
    if let (true, Some(&[list])) = (json.is_array(), members_of(root).as_deref()) {
        json = json!({ list: json });
    }
    element(root, &json, "")
}

fn members_of(element: &str) -> Option<Vec<&'static str>> {
    let (_, names) = OBJECTS.iter().find(|(name, _)| *name == element)?;
    Some(names.iter().flat_map(|line| line.split(' ')).collect())
}

/// The XML of one member of an object. One value may stand for a list.
fn member(name: &str, value: &Value, path: &str) -> Result<String, String> {
    if name == "Tags" && value.as_array().is_some_and(Vec::is_empty) {
        return Err(format!("{path}: expected at least one tag"));
    }
    let list = LISTS.iter().chain(&[("TagSet", "Tag")]).find(|(list, _)| *list == name);
    let items = match (list, value) {
        (None, _) => return element(name, value, path),
        (Some((_, item)), Value::Array(all)) => {
            let each = all.iter().enumerate().map(|(at, one)| element(item, one, &format!("{path}[{at}]")));
            each.collect::<Result<String, _>>()?
        }
        (Some((_, item)), one) => element(item, one, path)?,
    };
    Ok(if name == "TagSet" { format!("<TagSet>{items}</TagSet>") } else { items })
}

fn element(name: &str, value: &Value, path: &str) -> Result<String, String> {
    let place = if path.is_empty() { "the document" } else { path };
    let wrong = |expected: &str| Err(format!("{place}: expected {expected}, got {:.60}", value.to_string()));
    let inside = match (members_of(name), value) {
        (Some(_), Value::Object(members)) if name == "Tag" && !members.contains_key("Key") => {
            return wrong("a Key");
        }
        (Some(known), Value::Object(members)) => {
            let one = |(inner, value): (&String, &Value)| {
                // XML's name for the items of a list stands for the list.
                let list = LISTS
                    .iter()
                    .find(|(list, item)| item == inner && known.contains(list))
                    .map(|(list, _)| *list);
                let Some(name) = known.iter().copied().find(|name| name == inner).or(list) else {
                    return Err(format!("{place} has {inner:?}: expected {}", known.join(", ")));
                };
                member(name, value, format!("{path}.{inner}").trim_start_matches('.'))
            };
            members.iter().map(one).collect::<Result<String, _>>()?
        }
        (Some(_), _) => return wrong("an object"),
        (None, _) if NUMBERS.contains(&name) => match whole_number(value) {
            Some(number) => number.to_string(),
            None => return wrong("a whole number"),
        },
        // `aws` takes a day without a time.
        (None, Value::String(day)) if name == "Date" && !day.contains('T') => {
            format!("{}T00:00:00Z", escape(day))
        }
        (None, Value::String(text)) => escape(text).replace('\r', "&#13;"),
        (None, Value::Number(_) | Value::Bool(_)) => value.to_string(),
        (None, _) => return wrong("a text"),
    };
    Ok(format!("<{name}>{inside}</{name}>"))
}

/// Also reads `7.0`, `1e8` and `"7"`.
fn whole_number(value: &Value) -> Option<u64> {
    let text = value.as_str().map(str::to_owned).or_else(|| Some(value.as_f64()?.to_string()));
    value.as_u64().or_else(|| text?.trim().parse().ok())
}

/// Any JSON without a repeated name. serde_json would keep the last value.
struct Unique;

impl<'de> Deserialize<'de> for Unique {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self)
    }
}

macro_rules! scalars {
    ($($visit:ident($($kind:ty)?)),*) => {
        $(fn $visit<E>(self $(, _: $kind)?) -> Result<Self, E> {
            Ok(Self)
        })*
    };
}

impl<'de> Visitor<'de> for Unique {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    scalars!(visit_unit(), visit_bool(bool), visit_i64(i64), visit_u64(u64), visit_f64(f64), visit_str(&str));

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self, A::Error> {
        while items.next_element::<Self>()?.is_some() {}
        Ok(Self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self, A::Error> {
        let mut names = HashSet::new();
        while let Some((name, Self)) = members.next_entry::<String, Self>()? {
            if let Some(name) = names.replace(name) {
                return Err(A::Error::custom(format!("{name:?} comes twice in one object")));
            }
        }
        Ok(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lifecycle(text: &str) -> Result<String, String> {
        to_xml("LifecycleConfiguration", parse(text)?)
    }

    #[test]
    fn the_forms_of_aws_give_one_document() {
        let rules = r#"[{"Expiration": {"Days": 7.0}, "Filter": {"Tag": {"Key": "k"}}}]"#;
        let xml = "<LifecycleConfiguration><Rule><Expiration><Days>7</Days></Expiration>\
                   <Filter><Tag><Key>k</Key></Tag></Filter></Rule></LifecycleConfiguration>";
        for form in [
            "@",
            r#"{"Rules": @}"#,
            r#"{"TransitionDefaultMinimumObjectSize": "x", "Rules": @}"#,
            r#"{"LifecycleConfiguration": {"Rule": @}}"#,
        ] {
            assert_eq!(lifecycle(&form.replace('@', rules)).as_deref(), Ok(xml), "{form}");
        }
    }

    #[test]
    fn a_filter_is_never_lost() {
        for (members, named) in [
            (r#""Filter": {"Prefix": "a"}, "Filter": {}"#, r#""Filter" comes twice"#),
            (r#""Filter": {"Prefix": []}"#, "Rules[0].Filter.Prefix: expected a text"),
            (r#""Filter": {"Prefix": null}"#, "Rules[0].Filter.Prefix: expected a text"),
            (r#""Filter": {"Prefix": {}}"#, "Rules[0].Filter.Prefix: expected a text"),
            (r#""Filter": {"And": {"Tags": []}}"#, "Rules[0].Filter.And.Tags: expected at least one"),
            (r#""Filter": {"Tag": {}}"#, "Rules[0].Filter.Tag: expected a Key"),
            (r#""Filter": []"#, "Rules[0].Filter: expected an object"),
            (r#""Filter": {"Tag": []}"#, "Rules[0].Filter.Tag: expected an object"),
            (r#""Filter": {"prefix": "a"}"#, r#"Rules[0].Filter has "prefix""#),
            (r#""Expiration": {"Days": 0.5}"#, "Rules[0].Expiration.Days: expected a whole number"),
        ] {
            let refusal = lifecycle(&format!(r#"{{"Rules": [{{{members}}}]}}"#)).unwrap_err();
            assert!(refusal.contains(named), "{members}: {refusal}");
        }
    }
}
