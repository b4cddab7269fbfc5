//! Bodies of control requests: S3's XML, and AIS's JSON with the templates, sizes and durations in its strings.

use weir_ais::{
    BatchRequest, BucketDelete, BucketGet, BucketPatch, BucketPost, BucketPut, ClusterPut, EtlMessage,
    JobQuery, MountpathMsg, ObjectsPost, PostAction, SortSpec,
};
use weir_s3::{S3Config, documents};
use weir_types::{Bucket, BucketName, Provider, Template};

pub(crate) fn xml(body: &[u8]) -> bool {
    documents::parse_create_bucket(body).is_ok()
        | documents::parse_versioning(body).is_ok()
        | documents::parse_tagging(body, 10).is_ok()
        | documents::parse_acl(body, &S3Config::default().owner).is_ok()
        | documents::parse_delete(body).is_ok()
        | documents::parse_complete(body).is_ok()
}

pub(crate) fn documents() -> Vec<Vec<u8>> {
    crate::texts(&[
        "<?xml version=\"1.0\"?><Delete><Quiet>true</Quiet><Object><Key>a&amp;&#x62;</Key></Object></Delete>",
        "<Tagging><TagSet><Tag><Key>k</Key><Value><![CDATA[v]]></Value></Tag></TagSet></Tagging>",
        "<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>",
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>\"d41d8cd98f00b204e9800998ecf8427e\"</ETag>\
         <ChecksumCRC32>NSRBwg==</ChecksumCRC32></Part></CompleteMultipartUpload>",
    ])
}

pub(crate) fn json(body: &[u8]) -> bool {
    let bucket = Bucket::global(Provider::Ais, BucketName::new("b").expect("the name is valid"));
    let text = std::str::from_utf8(body).unwrap_or_default();
    let _ = Template::parse(text).map(|template| template.names().take(3).count());
    BucketGet::read(body, "b").is_ok()
        | BucketPost::read(body, &bucket, Some(&bucket), None).is_ok()
        | BucketPut::read(body, &bucket).is_ok()
        | BucketPatch::read(body).is_ok()
        | BucketDelete::read(body, &bucket).is_ok()
        | PostAction::read(body, Some("u".into()), &bucket).is_ok()
        | ObjectsPost::read(body).is_ok()
        | ClusterPut::read(None, body).is_ok()
        | MountpathMsg::read(body).is_ok()
        | JobQuery::read(body).is_ok()
        | BatchRequest::read(body, Some(&bucket)).is_ok()
        | SortSpec::read(body).is_ok()
        | EtlMessage::read(body).is_ok()
}

pub(crate) fn messages() -> Vec<Vec<u8>> {
    crate::texts(&[
        r#"{"action":"list","value":{"prefix":"a/","pagesize":10,"flags":"8","props":"name,size"}}"#,
        r#"{"action":"copy-listrange","value":{"template":"a-{001..100..3}-{1..2}.tar","prepend":"p/"}}"#,
        r#"{"action":"set-bprops","value":{"mirror":{"enabled":true,"copies":2},"ec":{"objsize_limit":"1KiB"}}}"#,
        r#"{"action":"set-config","value":{"lru":{"dont_evict_time":"1h30m"}}}"#,
        r#"{"in":[{"objname":"a.tar","archpath":"b"},{"objname":"c","start":1,"length":2}],"mime":".tar","coer":true}"#,
        r#"{"input_bck":{"name":"a"},"input_format":{"template":"s-{0..9}"},"input_extension":".tar",
            "output_format":"n-%03d","output_shard_size":"1.5MB","algorithm":{"kind":"shuffle","seed":"7"}}"#,
    ])
}
