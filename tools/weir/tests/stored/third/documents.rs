//! Buckets with policies, a public access block, lifecycle rules, CORS rules and tags, and the cluster's settings for S3.

use serde_json::json;

use super::{create, long_tags};
use crate::nodes::until;
use crate::stored::answers::Recorded;
use crate::stored::record::{change, text};
use crate::stored::second::key;
use crate::stored::world::{ALONE, World};

/// The bucket with the lifecycle rules.
pub(super) const EXPIRING: &str = "expiring";

/// No enabled rule ends a stored object before the year 2200, so the archive does not depend on the date of the test.
/// The rules that end objects earlier are for names that the test writes itself.
const LIFECYCLE: &str = "<LifecycleConfiguration>\
    <Rule><ID>far</ID><Status>Enabled</Status><Filter><Prefix>kept/</Prefix></Filter>\
        <Expiration><Date>2200-01-01T00:00:00Z</Date></Expiration></Rule>\
    <Rule><ID>past</ID><Status>Enabled</Status><Filter><Prefix>past/</Prefix></Filter>\
        <Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration></Rule>\
    <Rule><ID>disabled</ID><Status>Disabled</Status><Filter><Prefix></Prefix></Filter>\
        <Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration></Rule>\
    <Rule><ID>daily</ID><Status>Enabled</Status><Filter><And><Prefix>scratch/</Prefix>\
        <Tag><Key>kind</Key><Value>passing</Value></Tag>\
        <ObjectSizeGreaterThan>10</ObjectSizeGreaterThan><ObjectSizeLessThan>100</ObjectSizeLessThan></And></Filter>\
        <Expiration><Days>1</Days></Expiration></Rule>\
    <Rule><ID>uploads</ID><Status>Enabled</Status><Filter><Prefix>scratch/</Prefix></Filter>\
        <AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload>\
    </Rule></LifecycleConfiguration>";
const CORS: &str = "<CORSConfiguration><CORSRule><ID>labels</ID><AllowedOrigin>https://*.label.example</AllowedOrigin>\
    <AllowedMethod>GET</AllowedMethod><AllowedHeader>range</AllowedHeader><ExposeHeader>ETag</ExposeHeader>\
    <MaxAgeSeconds>600</MaxAgeSeconds></CORSRule></CORSConfiguration>";
const TAGS: &str = "<Tagging><TagSet><Tag><Key>team</Key><Value>vision</Value></Tag></TagSet></Tagging>";
const BLOCK: &str = "<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls>\
    <IgnorePublicAcls>false</IgnorePublicAcls><BlockPublicPolicy>true</BlockPublicPolicy>\
    <RestrictPublicBuckets>true</RestrictPublicBuckets></PublicAccessBlockConfiguration>";

/// Lets everybody read `public/`, and `ann` also `ann/` and objects with a certain long tag. Nobody may delete.
fn policy(bucket: &str) -> String {
    let below = |prefix: &str| format!("arn:aws:s3:::{bucket}/{prefix}*");
    let (key, value) = long_tags::tag(0, "for-ann");
    let statements = json!([
        {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": below("public/")},
        {"Effect": "Allow", "Principal": {"AWS": "ann"}, "Action": "s3:Get*", "Resource": below("${aws:username}/"),
            "Condition": {"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}}},
        {"Effect": "Allow", "Principal": {"AWS": "ann"}, "Action": "s3:GetObject", "Resource": below(""),
            "Condition": {"StringEquals": {format!("s3:ExistingObjectTag/{key}"): value}}},
        {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": below("")},
    ]);
    json!({"Version": "2012-10-17", "Statement": statements}).to_string()
}

/// The target and the text of each document. The block comes after the policy that it would refuse.
fn documents() -> [(String, String); 6] {
    [
        ("/shared?policy".into(), policy("shared")),
        ("/shared?cors".into(), CORS.into()),
        ("/shared?tagging".into(), TAGS.into()),
        ("/blocked?policy".into(), policy("blocked")),
        ("/blocked?publicAccessBlock".into(), BLOCK.into()),
        (format!("/{EXPIRING}?lifecycle"), LIFECYCLE.into()),
    ]
}

pub(super) fn store(world: &World, node: usize) {
    change(world, node, "PUT /v1/s3", &[], br#"{"anonymous": true, "signature_v2": true}"#);
    ["shared", "blocked", EXPIRING].into_iter().for_each(|bucket| create(world, node, bucket));
    for path in ["shared/public/old", "shared/ann/old", "blocked/public/old", &format!("{EXPIRING}/kept/old")]
    {
        change(world, node, &format!("PUT /{path}"), &[], &text(path, 100));
    }
    for name in ["for-ann", "for-others"] {
        change(world, node, &format!("PUT /shared/{name}"), &[&long_tags::field(name)], &text(name, 100));
    }
    for (target, document) in documents() {
        change(world, node, &format!("PUT {target}"), &[], document.as_bytes());
    }
}

pub(super) fn ask_for_all(world: &World, node: usize) -> Vec<Recorded> {
    let others = ["/v1/s3".into(), "/shared/public/old".into(), format!("/{EXPIRING}/kept/old")];
    let targets = documents().map(|(target, _)| target).into_iter().chain(others);
    targets.map(|target| Recorded::new(world, node, &format!("GET {target}"), "")).collect()
}

pub(super) fn check(world: &World, node: usize) {
    check_policies(world, node);
    check_cors(world, node);
    check_lifecycle(world, node);
    let status =
        |line: &str, fields: &[&str], body: &str| world.of(node, line, fields, body.as_bytes()).status;
    let public_acl = |bucket: &str| status(&format!("PUT /{bucket}/new"), &["x-amz-acl: public-read"], "");
    assert_eq!(["shared", "blocked"].map(public_acl), [200, 403]);
    let public_policy = |bucket: &str| status(&format!("PUT /{bucket}?policy"), &[], &policy(bucket));
    assert_eq!(["shared", "blocked"].map(public_policy), [204, 403]);
    if node == ALONE {
        let anonymous = |path| world.ask_as_nobody(node, &format!("GET /{path}"), &[]).status;
        assert_eq!(["shared/ann/old", "blocked/public/old"].map(anonymous), [403, 403]);
    }
}

/// After a restore, the policy allows nothing until it is set again.
pub(super) fn confirm_policy(world: &World, node: usize) {
    if node == ALONE {
        assert_eq!(world.ask_with(&key(), node, "GET /shared/for-ann", &[], b"").unwrap().status, 403);
    }
    let stored = world.of(node, "GET /shared?policy", &[], b"").text();
    assert_eq!(world.of(node, "PUT /v1/s3", &[], br#"{"anonymous": true}"#).status, 200);
    assert_eq!(world.of(node, "PUT /shared?policy", &[], stored.as_bytes()).status, 204);
}

/// Checks the denial of the policy, and on the node with credentials also the rights of `ann`.
pub(super) fn check_policies(world: &World, node: usize) {
    assert_eq!(world.of(node, "DELETE /shared/ann/old", &[], b"").status, 403);
    if node == ALONE {
        let as_ann =
            |name| world.ask_with(&key(), node, &format!("GET /shared/{name}"), &[], b"").unwrap().status;
        assert_eq!(["ann/old", "for-ann", "for-others"].map(as_ann), [200, 200, 403]);
    }
}

/// Reads a public object as a page of another site does. A node without credentials refuses such pages.
fn check_cors(world: &World, node: usize) {
    const SITE: &str = "https://www.label.example";
    let (line, origin) = ("OPTIONS /shared/public/old", format!("Origin: {SITE}"));
    let preflight = |origin: &str, method: &str| {
        world.ask_as_nobody(node, line, &[origin, &format!("Access-Control-Request-Method: {method}")])
    };
    let allowed = preflight(&origin, "GET");
    assert_eq!((allowed.status, allowed.field("access-control-max-age")), (200, Some("600")));
    assert_eq!(preflight(&origin, "PUT").status, 403);
    assert_eq!(preflight("Origin: https://other.example", "GET").status, 403);
    if node == ALONE {
        let read = world.ask_as_nobody(node, "GET /shared/public/old", &[&origin]);
        let fields =
            ["allow-origin", "expose-headers"].map(|name| read.field(&format!("access-control-{name}")));
        assert_eq!((read.status, fields), (200, [Some(SITE), Some("ETag")]));
    }
}

/// Has the stored rules remove new objects and a new upload. Short days start the job without a change of the rules.
fn check_lifecycle(world: &World, node: usize) {
    let ask = |method: &str, rest: &str| world.of(node, &format!("{method} /{EXPIRING}{rest}"), &[], b"");
    // Name, tag, size, and whether the object stays. Those that stay are the oldest.
    let objects = [
        ("scratch/small", "passing", 10, true),
        ("scratch/large", "passing", 100, true),
        ("scratch/other", "lasting", 50, true),
        ("scratch/fitting", "passing", 50, false),
        ("past/new", "lasting", 50, false),
    ];
    for (name, kind, bytes, _) in objects {
        let tag = format!("x-amz-tagging: kind={kind}");
        change(world, node, &format!("PUT /{EXPIRING}/{name}"), &[&tag], &text(name, bytes));
    }
    assert_eq!(ask("POST", "/scratch/upload?uploads").status, 200);
    change(world, node, "PUT /v1/s3", &[], br#"{"day_seconds": 1}"#);
    for (name, ..) in objects.iter().filter(|(.., stays)| !stays) {
        until(&format!("{name} expires"), || (ask("HEAD", &format!("/{name}")).status == 404).then_some(()));
    }
    until("the upload expires", || (!ask("GET", "?uploads").text().contains("<Upload>")).then_some(()));
    change(world, node, "PUT /v1/s3", &[], br#"{"day_seconds": 86400}"#);
    for (name, ..) in objects.iter().filter(|(.., stays)| *stays) {
        let answer = ask("HEAD", &format!("/{name}"));
        assert_eq!((answer.status, answer.field("x-amz-expiration")), (200, None), "{name}");
    }
    let kept = ask("HEAD", "/kept/old");
    assert!(kept.field("x-amz-expiration").is_some_and(|end| end.contains("Jan 2200")), "{}", kept.head);
}

/// Checks that a restore has kept the lifecycle rules, and has disabled them. They may have been withdrawn after the backup.
pub(super) fn check_disabled_lifecycle(world: &World, node: usize) {
    let rules = world.of(node, &format!("GET /{EXPIRING}?lifecycle"), &[], b"").text();
    assert_eq!(rules.matches("<Status>Disabled<").count(), LIFECYCLE.matches("<Rule>").count(), "{rules}");
    let kept = world.of(node, &format!("HEAD /{EXPIRING}/kept/old"), &[], b"");
    assert_eq!((kept.status, kept.field("x-amz-expiration")), (200, None));
}
