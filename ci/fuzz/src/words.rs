//! Short texts in headers, queries and bodies: ranges, sizes, names, handles, templates and regular expressions.

use weir_ais::{AppendHandle, HeadProps};
use weir_archive::Pattern;
use weir_cluster::units::{PartSize, Size, parse_duration};
use weir_dsort::OutputNames;
use weir_s3::conditions::EtagMatch;
use weir_s3::tags::Tags;
use weir_types::{BlocksId, Namespace, ObjectName, RangeSpec, SlicesId, Template};

pub(crate) fn word(bytes: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(bytes) else { return false };
    let range = RangeSpec::parse(text).ok();
    for size in [0, 1, 1000, u64::MAX] {
        if let Some(Ok(range)) = range.map(|range| range.resolve(size)) {
            assert!(range.start.checked_add(range.len).is_some_and(|end| end <= size), "{text}");
        }
    }
    let _ = (EtagMatch::parse(text), ObjectName::new(text), Tags::from_text(text));
    range.is_some()
        | Size::parse(text).is_some()
        | PartSize::parse(text).is_some()
        | parse_duration(text).is_some()
        | Namespace::parse(text).is_some()
        | BlocksId::parse(text).is_some()
        | SlicesId::parse(text).is_some()
        | AppendHandle::parse(text).is_ok()
        | HeadProps::parse(text).is_ok()
        | Tags::parse_header(text).is_ok()
        | weir_replicas::spread::Want::parse(text).is_some()
        | weir_types::hub::Document::parse(text).is_some()
        | weir_types::hub::Head::parse(text).is_some()
        | weir_handlers::hub::route(weir_http::Method::Get, text).is_ok()
        | (weir_handlers::hub::Tree(bytes).within("a", "a/b", false).count() > 0)
}

pub(crate) fn words() -> Vec<Vec<u8>> {
    crate::texts(&[
        "bytes=5-20",
        "bytes=-7",
        "1.5GiB",
        "1h30m0.5s",
        "@far#team",
        "ab-3-2",
        "t1t1t1t1|0a|2|00000000000000ff",
        "a=b&c=%41",
        "0123456789abcdef0123456789abcdef 10 2 8 target01 target02",
        "models/a/b@refs%2Fpr%2F1/access.ab",
        "api/datasets/a/b/tree/main/x%2Fy",
        "a {}\na/b {}\na/b/c {}\n",
    ])
}

pub(crate) fn costly_words(size: usize) -> Vec<Vec<u8>> {
    crate::repeated(
        size,
        &[["bytes=", "0-1,", "2-"], ["", "9", "s"], ["0.", "9", "GiB"], ["", "1h", ""], ["", "\"", ""]],
    )
}

/// A template must recognise its own names.
pub(crate) fn template(bytes: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(bytes) else { return false };
    let template = Template::parse(text);
    if let Some(template) = &template {
        let names = [0, template.count() - 1].map(|number| template.name(number));
        let mut valid = names.iter().filter(|name| ObjectName::new(name.as_str()).is_ok());
        assert!(valid.all(|name| template.has(name)), "{text}");
        template.has(&"1".repeat(weir_types::limits::OBJECT_NAME_BYTES_MAX));
    }
    template.is_some() | OutputNames::parse(text).and_then(|mut names| names.take()).is_ok()
}

pub(crate) fn templates() -> Vec<Vec<u8>> {
    crate::texts(&["a-{001..100..3}-{1..2}.tar", "n-%03d.tar", "n-@0100"])
}

pub(crate) fn costly_templates(size: usize) -> Vec<Vec<u8>> {
    crate::repeated(size, &[["", "{", "}"], ["", "{1..", "2}"], ["", "{0..999}", ""], ["", "@1", ""]])
}

pub(crate) fn regexp(bytes: &[u8]) -> bool {
    let pattern = std::str::from_utf8(bytes).ok().and_then(|text| Pattern::new("regexp", text).ok());
    pattern.map(|pattern| pattern.fits(&[b'a'; weir_types::limits::MEMBER_NAME_BYTES_MAX])).is_some()
}

pub(crate) fn regexps() -> Vec<Vec<u8>> {
    crate::texts(&[r"^train/[0-9]{3}\.(?i:jpg|png)$"])
}

pub(crate) fn costly_regexps(size: usize) -> Vec<Vec<u8>> {
    crate::repeated(
        size,
        &[["(?i)", r"[\s\S]", ""], ["", r"\W", ""], ["", "(", ""], ["", "a?", "b"], ["a", "{9}", ""]],
    )
}
