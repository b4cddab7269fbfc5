//! Chooses the headers of a request that go to the S3 origin of its bucket, and judges them for any other bucket.
//!
//! The origin sees the node's key and not the caller's. So only the bucket's administrators may spend its money, or use
//! its right to bypass a retention period.

use weir_types::{Bucket, PassedHeaders};

use crate::address::S3Config;
use crate::error::{Result, S3Code, S3Error};
use crate::request::RequestHead;

const BYPASS: &str = "x-amz-bypass-governance-retention";
const MFA: &str = "x-amz-mfa";

/// The headers that can be passed on with a request about an existing bucket or its objects.
pub const PASSED_HEADERS: [&str; 6] = [
    PassedHeaders::OWNER,
    PassedHeaders::SOURCE_OWNER,
    PassedHeaders::PAYER,
    PassedHeaders::UNSIGNED,
    BYPASS,
    MFA,
];

/// The headers for the origin of `bucket`. `is_admin` says whether the caller administers that bucket.
pub fn passed<H: RequestHead + ?Sized>(
    head: &H,
    config: &S3Config,
    bucket: &Bucket,
    is_admin: impl Fn() -> bool,
) -> Result<PassedHeaders> {
    if head.header(PassedHeaders::UNSIGNED).is_some() && !matches!(head.method(), "GET" | "HEAD") {
        return Err(S3Error::not_implemented("an unsigned change"));
    }
    admitted(PASSED_HEADERS.map(|name| (name, head.header(name))), config, bucket, is_admin)
}

/// The headers for reading the source of a copy, which is in `bucket`.
pub fn passed_for_source<H: RequestHead + ?Sized>(
    head: &H,
    config: &S3Config,
    bucket: &Bucket,
    is_admin: impl Fn() -> bool,
) -> Result<PassedHeaders> {
    let (owner, payer) = (head.header(PassedHeaders::SOURCE_OWNER), head.header(PassedHeaders::PAYER));
    admitted([(PassedHeaders::OWNER, owner), (PassedHeaders::PAYER, payer)], config, bucket, is_admin)
}

/// The headers for an origin that is to create a bucket.
pub fn passed_for_creation<H: RequestHead + ?Sized>(head: &H) -> PassedHeaders {
    let names =
        [PassedHeaders::OWNER, "x-amz-acl", "x-amz-bucket-object-lock-enabled", "x-amz-object-ownership"];
    names.into_iter().filter_map(|name| Some((name, head.header(name)?.to_owned()))).collect()
}

fn admitted<const N: usize>(
    headers: [(&'static str, Option<&str>); N],
    config: &S3Config,
    bucket: &Bucket,
    is_admin: impl Fn() -> bool,
) -> Result<PassedHeaders> {
    let goes_on = |name: &str, value: &str| match name {
        // Without the header, the origin refuses exactly those requests that it would charge for.
        PassedHeaders::PAYER => Ok(bucket.has_s3_origin() && is_admin()),
        // The source has its own bucket, and is judged when it is read.
        PassedHeaders::SOURCE_OWNER => Ok(bucket.has_s3_origin()),
        BYPASS if value.eq_ignore_ascii_case("false") => Ok(false),
        // Other clients may share an unsigned read, and would share its refusal.
        BYPASS | PassedHeaders::UNSIGNED if bucket.has_s3_origin() && !is_admin() => Err(S3Error::new(
            S3Code::AccessDenied,
            format!("{name} needs the admin permission on the bucket"),
        )),
        _ if bucket.has_s3_origin() => Ok(true),
        // A local bucket has no retention to bypass.
        BYPASS if !bucket.is_remote() => Ok(false),
        PassedHeaders::OWNER if !bucket.is_remote() && value == config.owner.id => Ok(false),
        PassedHeaders::OWNER if !bucket.is_remote() => Err(S3Code::AccessDenied.into()),
        _ => Err(S3Error::not_implemented(&format!("{name} for a bucket without an S3 origin"))),
    };
    let judged = |(name, value): (&'static str, Option<&str>)| {
        let value = value?.trim();
        goes_on(name, value).map(|goes_on| goes_on.then(|| (name, value.to_owned()))).transpose()
    };
    headers.into_iter().filter_map(judged).collect()
}

#[cfg(test)]
mod tests {
    use weir_types::{BucketName, Provider};

    use super::*;
    use crate::PlainHead;

    #[test]
    fn a_header_is_passed_on_or_judged_here() {
        use Provider::{Ais, Aws, Gcp};
        let (denied, missing) = (Err(S3Code::AccessDenied), Err(S3Code::NotImplemented));
        for (name, value, provider, is_admin, expected) in [
            (PassedHeaders::OWNER, "111122223333", Aws, false, Ok(true)),
            (PassedHeaders::OWNER, "111122223333", Ais, true, denied),
            (PassedHeaders::OWNER, "weir", Ais, false, Ok(false)),
            (PassedHeaders::OWNER, "weir", Gcp, true, missing),
            (PassedHeaders::PAYER, "requester", Aws, true, Ok(true)),
            (PassedHeaders::PAYER, "requester", Aws, false, Ok(false)),
            (PassedHeaders::PAYER, "requester", Ais, true, Ok(false)),
            (BYPASS, "true", Aws, true, Ok(true)),
            (BYPASS, "True", Aws, false, denied),
            (BYPASS, "false", Aws, false, Ok(false)),
            (BYPASS, "true", Ais, false, Ok(false)),
            (BYPASS, "true", Gcp, true, missing),
            (PassedHeaders::UNSIGNED, "1", Aws, true, missing),
            (MFA, "device 123456", Aws, false, Ok(true)),
            (MFA, "device 123456", Ais, true, missing),
        ] {
            let head = PlainHead::new("DELETE", "/b/o").header(name, value);
            let bucket = Bucket::global(provider, BucketName::new("b").unwrap());
            let got = passed(&head, &S3Config::default(), &bucket, || is_admin);
            assert_eq!(got.map(|all| all.has(name)).map_err(|e| e.code), expected, "{name} {value} {bucket}");
        }
    }
}
