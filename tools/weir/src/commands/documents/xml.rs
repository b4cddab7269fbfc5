//! Converts the XML of S3's documents to the JSON that `aws s3api` has for them.

use serde_json::{Map, Value, json};
use weir_xml::Element;

/// The name of each list in JSON, and that of its repeated element.
pub(super) const LISTS: [(&str, &str); 9] = [
    ("Rules", "Rule"),
    ("Tags", "Tag"),
    ("Transitions", "Transition"),
    ("NoncurrentVersionTransitions", "NoncurrentVersionTransition"),
    ("CORSRules", "CORSRule"),
    ("AllowedOrigins", "AllowedOrigin"),
    ("AllowedMethods", "AllowedMethod"),
    ("AllowedHeaders", "AllowedHeader"),
    ("ExposeHeaders", "ExposeHeader"),
];

/// The elements whose text stays a text, even if it looks like a number.
const TEXTS: [&str; 6] = ["ID", "Prefix", "Key", "Value", "AllowedHeader", "ExposeHeader"];

/// The JSON of a document.
pub(super) fn to_json(xml: &str) -> Result<Value, String> {
    Element::parse(xml.as_bytes()).map(|root| value_of(&root))
}

fn value_of(element: &Element) -> Value {
    let (name, mut members) = (element.name.as_str(), Map::new());
    for child in &element.children {
        // A filter has one tag, or else a list of them in `And`.
        match LISTS.iter().find(|(_, item)| *item == child.name && name != "Filter") {
            Some((list, item)) => {
                _ = members.entry(*list).or_insert_with(|| element.all(item).map(value_of).collect())
            }
            None => _ = members.insert(child.name.clone(), value_of(child)),
        }
    }
    if name == "TagSet" {
        return members.remove("Tags").unwrap_or(json!([]));
    }
    if !members.is_empty() || name == "Filter" {
        return members.into();
    }
    let is_typed = |value: &Value| !TEXTS.contains(&name) && (value.is_number() || value.is_boolean());
    element.text.parse().ok().filter(is_typed).unwrap_or_else(|| element.text.as_str().into())
}
