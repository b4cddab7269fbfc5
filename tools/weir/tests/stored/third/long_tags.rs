//! Tags that fit into no record: of small and large objects, of an upload, and in the protected buckets.

use super::{create, element};
use crate::nodes::until;
use crate::stored::answers::Recorded;
use crate::stored::record::{change, text};
use crate::stored::second::{OBJECTS, PROTECTED};
use crate::stored::world::World;

/// An object of the first release's data that has a sidecar too.
const LARGE: &str = "/data/with%20checksums%20beside%20it";

/// One of the ten tags of an object, with S3's greatest lengths. Its value begins with `mark`.
pub(super) fn tag(number: usize, mark: &str) -> (String, String) {
    (format!("{number:k<128}"), format!("{mark:.<256}"))
}

/// All ten tags in URL encoding.
pub(super) fn encoded(mark: &str) -> String {
    Vec::from_iter((0..10).map(|number| tag(number, mark)).map(|(key, value)| format!("{key}={value}")))
        .join("&")
}

/// All ten tags as a header line.
pub(super) fn field(mark: &str) -> String {
    format!("x-amz-tagging: {}", encoded(mark))
}

fn tag_xml(number: usize, mark: &str) -> String {
    let (key, value) = tag(number, mark);
    format!("<Tag><Key>{key}</Key><Value>{value}</Value></Tag>")
}

fn set_xml(mark: &str) -> String {
    format!("<TagSet>{}</TagSet>", String::from_iter((0..10).map(|number| tag_xml(number, mark))))
}

fn add(world: &World, node: usize, path: &str, mark: &str) {
    let document = format!("<Tagging>{}</Tagging>", set_xml(mark));
    change(world, node, &format!("PUT {path}?tagging"), &[], document.as_bytes());
}

fn expect(world: &World, node: usize, path: &str, mark: &str) {
    let tags = world.of(node, &format!("GET {path}?tagging"), &[], b"").text();
    assert!(tags.contains(&set_xml(mark)), "{node}: {path}: {tags}");
}

pub(super) fn store(world: &World, node: usize) {
    create(world, node, "tagged");
    for name in ["lasting", "passing"] {
        change(world, node, &format!("PUT /tagged/{name}"), &[&field(name)], &text(name, 100));
    }
    add(world, node, LARGE, "large");
    let begun = world.of(node, "POST /tagged/upload?uploads", &[&field("upload")], b"").text();
    let line = format!("PUT /tagged/upload?partNumber=1&uploadId={}", element(&begun, "UploadId"));
    change(world, node, &line, &[], b"the only part");
}

pub(super) fn ask_for_all(world: &World, node: usize) -> Vec<Recorded> {
    let rests = ["/lasting", "/lasting?tagging", "/passing", "/passing?tagging", "?list-type=2", "?uploads"];
    rests.map(|rest| Recorded::new(world, node, &format!("GET /tagged{rest}"), "")).into()
}

/// Completes the upload, and has a new lifecycle rule choose by the tags, which it reads from the index of names.
pub(super) fn check(world: &World, node: usize) {
    let read = |target: &str| world.of(node, &format!("GET {target}"), &[], b"");
    let upload = format!("/tagged/upload?uploadId={}", element(&read("/tagged?uploads").text(), "UploadId"));
    let part = format!("<PartNumber>1</PartNumber><ETag>{}</ETag>", element(&read(&upload).text(), "ETag"));
    let order = format!("<CompleteMultipartUpload><Part>{part}</Part></CompleteMultipartUpload>");
    change(world, node, &format!("POST {upload}"), &[], order.as_bytes());

    let rule = format!(
        "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter>{}</Filter>\
         <Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration></Rule></LifecycleConfiguration>",
        tag_xml(9, "passing")
    );
    change(world, node, "PUT /tagged?lifecycle", &[], rule.as_bytes());
    until("the object with the tag expires", || (read("/tagged/passing").status == 404).then_some(()));
    for (path, mark) in [("/tagged/lasting", "lasting"), ("/tagged/upload", "upload"), (LARGE, "large")] {
        expect(world, node, path, mark);
    }
}

/// The bucket and the name of each protected object.
pub(super) fn protected() -> impl Iterator<Item = (&'static str, String)> {
    PROTECTED.into_iter().flat_map(|(bucket, _)| (0..OBJECTS).map(move |n| (bucket, format!("o{n}"))))
}

pub(super) fn store_protected(world: &World) {
    protected().for_each(|(bucket, name)| add(world, 1, &format!("/{bucket}/{name}"), &name));
}

pub(super) fn ask_for_protected(world: &World) -> Vec<Recorded> {
    let ask = |(bucket, name)| Recorded::new(world, 2, &format!("GET /{bucket}/{name}?tagging"), "");
    protected().map(ask).collect()
}

pub(super) fn check_protected(world: &World) {
    protected().for_each(|(bucket, name)| expect(world, 1, &format!("/{bucket}/{name}"), &name));
}
