//! Reads a lifecycle configuration, and writes the header field that says when an object expires.

use std::collections::HashSet;
use std::fmt;
use std::str::FromStr;

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use weir_types::{Aging, DAY_SECONDS, Document, Expiry, ExpiryRule};
use weir_xml::Element;

use crate::dates::{parse_any_date, shown_date};
use crate::error::{Result, S3Code, S3Error};
use crate::xml::{self, Shape, Writer, malformed};

/// The header field with the end of an object.
pub const EXPIRATION: &str = "x-amz-expiration";

/// Longest ID of a rule, in characters.
const ID_CHARS_MAX: usize = 255;

/// Each element that has others in it, and those others.
const SHAPE: [(&str, &[&str]); 10] = [
    ("LifecycleConfiguration", &["Rule"]),
    (
        "Rule",
        &[
            "ID",
            "Status",
            "Prefix",
            "Filter",
            "Expiration",
            "AbortIncompleteMultipartUpload",
            "NoncurrentVersionExpiration",
            "Transition",
            "NoncurrentVersionTransition",
        ],
    ),
    ("Filter", &["Prefix", "Tag", "ObjectSizeGreaterThan", "ObjectSizeLessThan", "And"]),
    ("And", &["Prefix", "Tag", "ObjectSizeGreaterThan", "ObjectSizeLessThan"]),
    ("Tag", &["Key", "Value"]),
    ("Expiration", &["Days", "Date", "ExpiredObjectDeleteMarker"]),
    ("AbortIncompleteMultipartUpload", &["DaysAfterInitiation"]),
    ("NoncurrentVersionExpiration", &["NoncurrentDays", "NewerNoncurrentVersions"]),
    ("Transition", &["Days", "Date", "StorageClass"]),
    ("NoncurrentVersionTransition", &["NoncurrentDays", "NewerNoncurrentVersions", "StorageClass"]),
];

/// The elements that may come more than once.
const REPEATED: [&str; 4] = ["Rule", "Tag", "Transition", "NoncurrentVersionTransition"];

/// Reads a `LifecycleConfiguration`. Rules for old versions are kept, and have no effect.
pub(crate) fn parse(body: &[u8]) -> Result<Document> {
    let mut root = xml::parse(body, "LifecycleConfiguration")?;
    root.expect_xml_characters()?;
    name_rules(&mut root)?;
    let mut w = Writer::new("LifecycleConfiguration");
    copy_children(&root, &mut w)?;
    let rules = root.children.iter().map(rule).collect::<Result<Vec<_>>>()?;
    if root.children.iter().flat_map(|rule| &rule.children).any(|part| part.name.ends_with("Transition")) {
        let text = "transitions are not implemented, because all objects have one kind of storage: copy old objects to \
                    a remote bucket, and let them expire here";
        return Err(S3Error::new(S3Code::NotImplemented, text));
    }
    let xml = String::from_utf8(w.finish()).map_err(malformed)?;
    Ok(Document::Lifecycle { xml, rules: rules.into_iter().flatten().collect() })
}

/// Checks the IDs of the rules, and gives one to each rule that has none.
fn name_rules(root: &mut Element) -> Result<()> {
    if root.children.is_empty() {
        return Err(malformed("expected at least one Rule"));
    }
    let mut ids = HashSet::new();
    for id in root.children.iter().filter_map(|rule| rule.optional("ID")).filter(|id| !id.is_empty()) {
        if id.chars().count() > ID_CHARS_MAX || !ids.insert(id.to_owned()) {
            return Err(S3Error::argument(
                "ID",
                id,
                "each rule needs an ID of its own, of at most 255 characters",
            ));
        }
    }
    let mut free = (1..).map(|number| format!("rule-{number}")).filter(|id| !ids.contains(id));
    for rule in root.children.iter_mut().filter(|rule| rule.optional("ID").is_none_or(str::is_empty)) {
        rule.children.retain(|part| part.name != "ID");
        rule.children.insert(
            0,
            Element { name: "ID".into(), text: free.next().unwrap_or_default(), children: Vec::new() },
        );
    }
    Ok(())
}

/// Writes the children of an element. One that is misspelled or comes twice is refused: a lost filter deletes too much.
fn copy_children(node: &Element, w: &mut Writer) -> Result<()> {
    let known = SHAPE.iter().find(|(name, _)| *name == node.name).map(|(_, children)| *children);
    match known {
        None => w.own_text(&node.text),
        Some(_) if node.text.trim().is_empty() => {}
        Some(_) => return Err(malformed(format!("{} has text in place of elements", node.name))),
    }
    for child in &node.children {
        let name = known.unwrap_or_default().iter().find(|name| **name == child.name);
        let name = name.filter(|name| REPEATED.contains(name) || node.all(name).count() == 1);
        w.start(
            name.ok_or_else(|| malformed(format!("{} cannot have this {:.64}", node.name, child.name)))?,
            "",
        );
        copy_children(child, w)?;
        w.end();
    }
    Ok(())
}

/// `None` if the rule has no effect.
fn rule(node: &Element) -> Result<Option<ExpiryRule>> {
    let is_enabled = match node.required("Status")?.trim() {
        "Enabled" => true,
        "Disabled" => false,
        other => return Err(malformed(format!("Status: expected Enabled or Disabled, got {other:.32}"))),
    };
    if node.children.iter().all(|part| ["ID", "Status", "Prefix", "Filter"].contains(&part.name.as_str())) {
        return Err(S3Error::new(
            S3Code::InvalidRequest,
            "a rule needs at least one action, such as Expiration",
        ));
    }
    let mut rule = ExpiryRule { id: node.required("ID")?.to_owned(), ..ExpiryRule::default() };
    let filter = node.child("Filter");
    for part in [Some(node), filter, filter.and_then(|filter| filter.child("And"))].into_iter().flatten() {
        narrow(&mut rule, part)?;
    }
    rule.objects = node.child("Expiration").map(expiry).transpose()?.flatten();
    let of_part = |part, name| node.child(part).map(|part| days(part, name)).transpose();
    rule.upload_days = of_part("AbortIncompleteMultipartUpload", "DaysAfterInitiation")?;
    of_part("NoncurrentVersionExpiration", "NoncurrentDays")?;
    node.all("Transition")
        .filter_map(|transition| transition.optional("Date"))
        .try_for_each(|text| date(text).map(drop))?;
    if rule.upload_days.is_some()
        && (!rule.tags.is_empty() || rule.larger_than.or(rule.smaller_than).is_some())
    {
        return Err(S3Error::new(S3Code::InvalidRequest, "a rule for uploads can filter by prefix alone"));
    }
    Ok((is_enabled && (rule.objects.is_some() || rule.upload_days.is_some())).then_some(rule))
}

/// Adds the filters among the children of an element. An object must pass all filters of a rule.
fn narrow(rule: &mut ExpiryRule, node: &Element) -> Result<()> {
    match node.optional("Prefix") {
        Some(prefix) if prefix.starts_with(&rule.prefix) => prefix.clone_into(&mut rule.prefix),
        Some(prefix) if !rule.prefix.starts_with(prefix) => {
            return Err(malformed("a rule has two different prefixes"));
        }
        _ => {}
    }
    for tag in node.all("Tag") {
        rule.tags
            .push((tag.required("Key")?.to_owned(), tag.optional("Value").unwrap_or_default().to_owned()));
    }
    rule.larger_than = rule.larger_than.max(number(node, "ObjectSizeGreaterThan")?);
    rule.smaller_than = rule.smaller_than.into_iter().chain(number(node, "ObjectSizeLessThan")?).min();
    Ok(())
}

fn expiry(node: &Element) -> Result<Option<Expiry>> {
    match (node.child("Days"), node.optional("Date"), node.child("ExpiredObjectDeleteMarker")) {
        (Some(_), None, _) => Ok(Some(Expiry::Days(days(node, "Days")?))),
        (None, Some(text), _) => Ok(Some(Expiry::Date(date(text)?))),
        (None, None, Some(_)) => Ok(None),
        _ => Err(malformed("Expiration: expected either Days or Date")),
    }
}

fn number<T: FromStr>(node: &Element, name: &'static str) -> Result<Option<T>> {
    let read = |text: &str| {
        text.trim().parse().map_err(|_| S3Error::argument(name, text, "expected a whole number"))
    };
    node.optional(name).map(read).transpose()
}

fn days(node: &Element, name: &'static str) -> Result<u32> {
    let refused = || {
        S3Error::argument(name, node.optional(name).unwrap_or_default(), format!("{name} must be at least 1"))
    };
    number(node, name)?.filter(|days| *days > 0).ok_or_else(refused)
}

fn date(text: &str) -> Result<u64> {
    let midnight = parse_any_date(text).filter(|seconds| seconds.is_multiple_of(DAY_SECONDS.into()));
    midnight.ok_or_else(|| {
        S3Error::argument("Date", text, "Date must be a midnight (UTC), as 2030-01-31T00:00:00Z")
    })
}

/// The value of [`EXPIRATION`], if a rule ends the object. It counts in real days.
pub fn expiration<'r>(rules: &'r [ExpiryRule], object: &Aging<'_>) -> Option<impl fmt::Display + use<'r>> {
    const ESCAPED: &AsciiSet = &CONTROLS.add(b'"').add(b'%').add(b'\\');
    let (end, rule) = object.end(rules, DAY_SECONDS)?;
    let (date, id) = (shown_date(end.saturating_mul(1_000_000_000)), utf8_percent_encode(&rule.id, ESCAPED));
    Some(fmt::from_fn(move |f| write!(f, "expiry-date=\"{date}\", rule-id=\"{id}\"")))
}
