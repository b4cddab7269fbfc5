//! Bodies of control requests: S3's XML, AIS's JSON, and the YAML of transformers.

use weir_ais::{
    BatchRequest, BucketDelete, BucketGet, BucketPatch, BucketPost, BucketPut, BudgetsOp, CacheOrder,
    ClusterPut, DaemonPut, DeleteAction, DownloadQuery, DownloadStart, EtlMessage, JobQuery, MountpathMsg,
    ObjectsPost, PostAction, SortSpec, UsersOp, UsersOrder, custom_patch,
};
use weir_s3::{S3Config, documents};
use weir_types::{Bucket, BucketName, Provider};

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
    let users = [UsersOp::Add { name: "ann".into() }, UsersOp::AddKey, UsersOp::Withdraw];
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
        | DaemonPut::read(None, body).is_ok()
        | DeleteAction::read(body, None).is_ok()
        | custom_patch(body).is_ok()
        | DownloadStart::read(body).is_ok()
        | DownloadQuery::read(body).is_ok()
        | CacheOrder::read(body).is_ok()
        | BudgetsOp::SetQuota.change(body).is_ok()
        | (users.into_iter().filter_map(|op| UsersOrder::read(op, body).ok()).count() > 0)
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
        r#"{"type":"range","bucket":{"name":"b"},"template":"http://h/s-{0..9}.tar","headers":{"a":["b"]}}"#,
        r#"{"rights":[{"allow":["read","list"],"on":"ais://b/ann/"}]}"#,
        r#"{"action":"mpt-complete","value":[{"part-number":1,"etag":"x"}]}"#,
    ])
}

pub(crate) fn costly_xml(size: usize) -> Vec<Vec<u8>> {
    crate::repeated(
        size,
        &[
            ["<Delete>", "<a><b/></a>", "</Delete>"],
            ["", "<a>", ""],
            ["<Delete><Object><Key>", "&amp;", "</Key></Object></Delete>"],
            ["<Delete><Object><Key>k</Key><ETag>", "a,", "</ETag></Object></Delete>"],
            ["<Tagging", " a='b'", "/>"],
            ["<Tagging><TagSet>", "<Tag><Key>k</Key><Value/></Tag>", "</TagSet></Tagging>"],
        ],
    )
}

pub(crate) fn costly_json(size: usize) -> Vec<Vec<u8>> {
    crate::repeated(
        size,
        &[
            [r#"{"action":"list","value":["#, r#"{"":0},"#, "0]}"],
            ["", "[", ""],
            [r#"{"action":"list","value":"["#, r#"{\"\":0},"#, r#"0]"}"#],
            [r#"{"action":"delete-listrange","value":{"template":""#, "{", r#"}"}}"#],
            [
                r#"{"action":"delete-listrange","value":{"objnames":["#,
                r#""shard-0000000001.tar","#,
                r#""a"]}}"#,
            ],
            [r#"{"action":"list","value":{"props":""#, "name,", r#"size"}}"#],
            [r#"{"in":["#, r#"{"objname":"a"},"#, r#"{"objname":"a"}]}"#],
        ],
    )
}

pub(crate) fn yaml(body: &[u8]) -> bool {
    std::str::from_utf8(body).is_ok_and(|text| EtlMessage::read_yaml(text).is_ok())
}

pub(crate) fn definitions() -> Vec<Vec<u8>> {
    crate::texts(&[
        "name: upper-case\ncommunication: hpush://\nobj_timeout: 45s\nruntime:\n  image: python:3\n  command: [a, 'b c']\n  \
         env:\n    - {name: A, value: b}\n",
    ])
}

pub(crate) fn costly_yaml(size: usize) -> Vec<Vec<u8>> {
    crate::repeated(
        size,
        &[
            ["a: [", "{b: 0},", "0]"],
            ["", "[", ""],
            ["", "- ", "a"],
            ["a: &a [0,0,0,0,0,0,0,0]\nb: &b [*a,*a,*a,*a,*a,*a,*a,*a]\nc: [", "*b,", "0]"],
        ],
    )
}
