//! The URLs of a download, and the names of their objects.

use std::collections::BTreeMap;

use serde_json::Value;
use weir_cluster::Links;
use weir_http::percent_decode;
use weir_types::{ObjectName, Template};

use crate::AisError;
use crate::bucket_action::short_template;

/// A URL for messages. It lacks the parts that may hold a secret: user and password, parameters, query and fragment.
pub fn shown_link(link: &str) -> String {
    let link = link.split(['?', '#']).next().unwrap_or_default();
    let (scheme, rest) = link.split_at(link.find("://").map_or(0, |at| at + 3));
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let host = authority.rsplit('@').next().unwrap_or_default();
    format!("{scheme}{host}{}", path.split(';').next().unwrap_or_default())
}

/// Reads a JSON list of URLs, or a JSON map from object names to URLs. Returns the URLs by object name.
pub(super) fn several(objects: &Value) -> Result<BTreeMap<String, String>, AisError> {
    let text = |value: &Value| match value.as_str() {
        Some(link) => whole(link),
        None => Err(AisError::Bad(format!("download objects: expected URLs, got {value}"))),
    };
    match objects {
        Value::Array(links) => {
            let mut named = BTreeMap::new();
            for link in links {
                let link = text(link)?;
                let name = name_of(&link)?;
                if let Some(other) = named.insert(name.clone(), link.clone()).filter(|other| *other != link) {
                    let (first, second) = (shown_link(&other), shown_link(&link));
                    return Err(AisError::Bad(format!(
                        "{first:?} and {second:?} would both become {name:?}: send a map from object names to URLs"
                    )));
                }
            }
            Ok(named)
        }
        Value::Object(map) => {
            let named =
                |(name, link): (&String, &Value)| Ok((ObjectName::new(name.clone())?.into(), text(link)?));
            map.iter().map(named).collect()
        }
        other => {
            Err(AisError::Bad(format!("download objects: expected a list or a map of URLs, got {other}")))
        }
    }
}

/// Reads a URL with number ranges. The ranges must be in the last part of the path, which gives the objects
/// their names.
pub(super) fn range(template: &str, subdir: &str) -> Result<Links, AisError> {
    let (template, subdir) = (whole(short_template(template)?)?, short_template(subdir)?);
    let (path, query) = template.split_at(template.find(['?', '#']).unwrap_or(template.len()));
    let directory = path.rsplit_once('/').map_or("", |(directory, _)| directory);
    if Template::parse(directory).is_some() || Template::parse(query).is_some_and(|query| query.count() > 1) {
        return Err(AisError::Bad(format!(
            "{:?}: several files would get the same name; use ranges only in the last part of the path",
            shown_link(&template)
        )));
    }
    name_of(&template)?;
    let subdir = subdir.trim_matches('/');
    let directory = if subdir.is_empty() { String::new() } else { format!("{subdir}/") };
    Ok(Links::Template { template, directory })
}

/// A URL with its scheme. As in AIS, `http://` is the default.
pub(super) fn whole(link: &str) -> Result<String, AisError> {
    // A list from a file may bring its line ends and its byte order mark.
    let link = weir_types::text_without_byte_order_mark(link).trim();
    match link.split_once("://") {
        None if link.is_empty() => Err(AisError::Bad("download request: missing \"link\"".into())),
        None => Ok(format!("http://{link}")),
        Some(("http" | "https", _)) => Ok(link.to_owned()),
        Some(_) => {
            Err(AisError::Bad(format!("{:?}: expected a URL with http:// or https://", shown_link(link))))
        }
    }
}

/// The name that the object of a URL gets: the last part of the path, decoded. `None` if the path has none.
pub fn name_of_link(link: &str) -> Option<String> {
    let path = link.split(['?', '#']).next()?.split_once("://")?.1;
    let (_, name) = path.trim_end_matches('/').rsplit_once('/')?;
    // A browser leaves a lone `%`, and escapes that are no UTF-8, as they are.
    Some(percent_decode(name).unwrap_or(name.into()).into_owned())
}

pub(super) fn name_of(link: &str) -> Result<String, AisError> {
    let name = name_of_link(link).ok_or_else(|| {
        AisError::Bad(format!("{:?} gives the object no name: set \"object_name\"", shown_link(link)))
    })?;
    Ok(ObjectName::new(name)?.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_cannot_be_decoded_stays() {
        for (last, name) in [("a%20b", "a b"), ("100%.jpg", "100%.jpg"), ("caf%E9", "caf%E9")] {
            assert_eq!(name_of_link(&format!("http://h/d/{last}?x")).as_deref(), Some(name));
        }
    }

    #[test]
    fn messages_have_no_secrets() {
        for (link, expected) in [
            ("https://h:8/d/a.tar?X-Amz-Signature=s", "https://h:8/d/a.tar"),
            ("https://user:p@ss@h/@scope/a#token=s", "https://h/@scope/a"),
            ("ftp://user:s@h", "ftp://h"),
            ("user:s@h/a;session=s", "h/a"),
        ] {
            assert_eq!(shown_link(link), expected);
        }
    }
}
