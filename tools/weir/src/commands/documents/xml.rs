//! Converts the XML of S3's documents to the JSON that `aws s3api` has for them.

use quick_xml::Reader;
use quick_xml::escape::unescape;
use quick_xml::events::Event;
use serde_json::{Map, Value, json};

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
    let mut reader = Reader::from_str(xml);
    reader.config_mut().expand_empty_elements = true;
    // Each open element: its name, the position of its content, and its members so far.
    let mut open: Vec<(String, usize, Map<String, Value>)> = Vec::new();
    loop {
        let before = reader.buffer_position() as usize;
        match reader.read_event().map_err(|error| error.to_string())? {
            Event::Start(start) => {
                let name = String::from_utf8_lossy(start.local_name().into_inner()).into_owned();
                open.push((name, reader.buffer_position() as usize, Map::new()));
            }
            Event::End(_) => {
                let (name, start, members) = open.pop().ok_or("an element ends that did not begin")?;
                let value = value_of(&name, xml.get(start..before).unwrap_or_default(), members)?;
                let Some((parent, _, siblings)) = open.last_mut() else { return Ok(value) };
                // A filter has one tag, or else a list of them in `And`.
                match LISTS.iter().find(|(_, element)| *element == name && parent != "Filter") {
                    Some((list, _)) => siblings
                        .entry(*list)
                        .or_insert(json!([]))
                        .as_array_mut()
                        .into_iter()
                        .for_each(|items| items.push(value.clone())),
                    None => drop(siblings.insert(name, value)),
                }
            }
            Event::Eof => return Err("a document without an end".into()),
            _ => {}
        }
    }
}

fn value_of(name: &str, text: &str, mut members: Map<String, Value>) -> Result<Value, String> {
    if name == "TagSet" {
        return Ok(members.remove("Tags").unwrap_or(json!([])));
    }
    if !members.is_empty() || name == "Filter" {
        return Ok(members.into());
    }
    let text = unescape(text).map_err(|error| error.to_string())?;
    let typed = text
        .parse()
        .ok()
        .filter(|value: &Value| !TEXTS.contains(&name) && (value.is_number() || value.is_boolean()));
    Ok(typed.unwrap_or_else(|| text.into()))
}
