//! Uploads in parts keep S3's promises at origins that have other rules for them.

use super::World;
use crate::blobs::Blobs;
use crate::google::Google;
use crate::nodes::{Answer, content};

/// The smallest object that a node sends in parts.
const LARGE: usize = (64 << 20) + 1;

/// A client's upload that has all its parts.
pub(crate) struct Upload<'w> {
    node: &'w World,
    /// The request that completes it.
    line: String,
    document: String,
}

impl<'w> Upload<'w> {
    pub(crate) fn of(node: &'w World, place: &str, parts: &[Vec<u8>]) -> Self {
        let fields = ["x-amz-meta-a-b: c", "Content-Type: image/jpeg"];
        let begun = node.ask(&format!("POST {place}?uploads"), &fields, b"").text();
        let upload = begun.split_once("<UploadId>").unwrap().1.split_once('<').unwrap().0;
        let part = |(number, body): (usize, &Vec<u8>)| {
            let put = node.ask(&format!("PUT {place}?partNumber={number}&uploadId={upload}"), &[], body);
            assert_eq!(put.status, 200, "{}", put.text());
            format!(
                "<Part><PartNumber>{number}</PartNumber><ETag>{}</ETag></Part>",
                put.field("etag").unwrap()
            )
        };
        let list: String = (1..).zip(parts).map(part).collect();
        let document = format!("<CompleteMultipartUpload>{list}</CompleteMultipartUpload>");
        Self { node, line: format!("POST {place}?uploadId={upload}"), document }
    }

    pub(crate) fn complete(&self, fields: &[&str]) -> Answer {
        self.node.ask(&self.line, fields, self.document.as_bytes())
    }
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn google_checks_the_conditions_of_large_writes() {
    let google = Google::start();
    let node = World::anonymous("gs", &google.server);
    let old = google.put("data", "o", b"old");
    node.weir(&["ls", "gs://data"]);
    let stored = || google.object("data", "o").unwrap();

    let parts = [content(1, 5 << 20), content(2, 10)];
    let upload = Upload::of(&node, "/s3/data/o", &parts);
    for unmet in ["If-None-Match: *", "If-Match: \"7\""] {
        assert_eq!((upload.complete(&[unmet]).status, stored().1), (412, b"old".to_vec()), "{unmet}");
    }
    let done = upload.complete(&[&format!("If-Match: \"{old}\"")]);
    assert_eq!(done.status, 200, "{}", done.text());
    let (resource, body) = stored();
    assert!(body == parts.concat() && node.ask("GET /s3/data/o", &[], b"").body == body);
    assert_eq!(resource["metadata"], serde_json::json!({ "a-b": "c" }));
    assert_eq!((resource["contentType"].as_str(), google.uploads()), (Some("image/jpeg"), 0));

    assert_eq!(node.ask("PUT /s3/data/o", &["If-None-Match: *"], &vec![7; LARGE]).status, 412);
    assert!(stored().1 == body);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn writers_of_one_blob_do_not_break_each_other() {
    let azure = Blobs::start();
    let node = World::anonymous("az", &azure.server);
    node.weir(&["ls", "az://data"]);
    let check = |upload: Upload<'_>, parts: &[Vec<u8>]| {
        let done = upload.complete(&[]);
        assert_eq!(done.status, 200, "{}", done.text());
        let blob = azure.blob("data", "o").unwrap();
        assert!(blob.body == parts.concat() && node.ask("GET /s3/data/o", &[], b"").body == blob.body);
        assert_eq!(
            (&*blob.fields["content-type"], &*blob.fields["x-ms-meta-a_x002d_b"]),
            ("image/jpeg", "c")
        );
    };
    let (one, other) = ([content(1, 10)], [content(2, 5 << 20), content(3, 10)]);
    let (first, second) = (Upload::of(&node, "/s3/data/o", &one), Upload::of(&node, "/s3/data/o", &other));
    check(first, &one);
    check(second, &other);

    // Another program has left a block whose ID is too short to match.
    azure.stage("o", "1");
    check(Upload::of(&node, "/s3/data/o", &one), &one);
    azure.stage("o", "1");
    let large = vec![7; LARGE];
    let put = node.ask("PUT /s3/data/o", &[], &large);
    assert!(put.status == 200 && azure.blob("data", "o").unwrap().body == large, "{}", put.text());
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn a_full_node_knows_the_blocks_that_it_has_passed_on() {
    let azure = Blobs::start();
    let node = World::anonymous("az", &azure.server);
    node.weir(&["ls", "az://data"]);
    crate::write_through::world::fill_up(node.port);
    let parts = [content(1, 5 << 20), content(2, 10)];
    let upload = Upload::of(&node, "/s3/data/o", &parts);
    let listed = node.ask(&upload.line.replace("POST", "GET"), &[], b"").text();
    assert!(listed.contains("<Size>5242880</Size>") && listed.contains("<Size>10</Size>"), "{listed}");
    let done = upload.complete(&[]);
    assert_eq!(done.status, 200, "{done:?}");
    assert!(azure.blob("data", "o").unwrap().body == parts.concat());
    assert!(node.ask("GET /s3/data/o", &[], b"").body == parts.concat());

    // This ID would make the node send header fields of the client's choice.
    let forged = "origin.0.MDEyMzQ1Njc4OWFiY2RlZi5XMTA.0000000000000000";
    assert_eq!(node.ask(&format!("PUT /s3/data/o?partNumber=1&uploadId={forged}"), &[], b"x").status, 404);
}
