//! Signatures of requests to S3 (S3 API reference, "Authenticating requests: using the Authorization header").

use std::borrow::Cow;
use std::cell::RefCell;
use std::sync::Arc;
use std::time::SystemTime;

use sha2::{Digest, Sha256};
use weir_sigv4::{Request, Scope, Signer};

use crate::config::Keys;
use crate::endpoint::Target;

/// SHA-256 of an empty body.
pub(super) const EMPTY_SHA256: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

thread_local! {
    /// The signing key that this thread has used last, and its secret. Deriving one costs more than a signature.
    static LAST_SIGNER: RefCell<Option<(String, Signer<'static>)>> = const { RefCell::new(None) };
}

/// The hash of a body in memory.
pub(super) fn hash(body: &[u8]) -> String {
    hex::encode(Sha256::digest(body))
}

/// Signs a request to S3 with all of its `headers`, whose names are in lower case, and adds those of the signature. An
/// anonymous request gets none. The target's own region takes precedence over the endpoint's `region`.
pub(super) fn sign<N: AsRef<str> + From<&'static str>>(
    (method, target, payload): (&str, &Target, &str),
    headers: &mut Vec<(N, String)>,
    (region, now): (&str, SystemTime),
    keys: Option<Arc<Keys>>,
) {
    let Some(keys) = keys else { return };
    headers.push(("x-amz-content-sha256".into(), payload.to_owned()));
    let request = Request { method, host: &target.host, path: &target.path, query: &target.query, payload };
    sign_for("s3", request, headers, (target.region.as_deref().unwrap_or(region), now), &keys);
}

/// Like [`sign`], for any service of AWS. The last header is `authorization`.
pub(super) fn sign_for<N: AsRef<str> + From<&'static str>>(
    service: &str,
    request: Request<'_>,
    headers: &mut Vec<(N, String)>,
    (region, now): (&str, SystemTime),
    keys: &Keys,
) {
    let stamp = weir_sigv4::stamp(now.into());
    headers.push(("x-amz-date".into(), stamp.clone()));
    headers.extend(keys.session.iter().map(|token| ("x-amz-security-token".into(), token.clone())));
    let values = Vec::from_iter(headers.iter().map(|(_, value)| with_ascii_spaces(value)));
    let signed = headers.iter().zip(&values).map(|((name, _), value)| (name.as_ref(), &**value));
    let scope = Scope { date: stamp[..8].into(), region: region.into(), service: service.into() };
    let mut authorization = String::with_capacity(320);
    LAST_SIGNER.with_borrow_mut(|last| {
        last.take_if(|(secret, signer)| *secret != keys.secret || *signer.scope() != scope);
        let new = || (keys.secret.clone(), Signer::new(keys.secret.as_bytes(), scope.to_static()));
        last.get_or_insert_with(new).1.authorization_into(
            &mut authorization,
            (&keys.id, &stamp),
            request,
            signed,
        );
    });
    headers.push(("authorization".into(), authorization));
}

/// User metadata may have the white space of Unicode. Like botocore, this client signs a run of it as one space.
fn with_ascii_spaces(value: &str) -> Cow<'_, str> {
    if value.is_ascii() { value.into() } else { Vec::from_iter(value.split_whitespace()).join(" ").into() }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn keys(id: &str, secret: &str, session: Option<&str>) -> Arc<Keys> {
        let session = session.map(str::to_owned);
        Arc::new(Keys { id: id.into(), secret: secret.into(), session, ends: None })
    }

    /// The examples of the S3 API reference ("Examples: signature calculations"): GET of an object with a
    /// range, GET of a bucket's lifecycle, a listing, and a PUT.
    #[test]
    fn published_signatures() {
        let keys = keys("AKIAIOSFODNN7EXAMPLE", "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY", None);
        let check = |line: &str, headers: &[(&'static str, &str)], body: &str, signature: &str| {
            let (method, rest) = line.split_once(' ').unwrap();
            let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
            let host = "examplebucket.s3.amazonaws.com".into();
            let target = Target { host, path: path.into(), query: query.into(), ..target(None) };
            let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_369_353_600);
            let mut headers =
                Vec::from_iter(headers.iter().map(|(name, value)| (*name, (*value).to_owned())));
            sign(
                (method, &target, &hash(body.as_bytes())),
                &mut headers,
                ("us-east-1", now),
                Some(keys.clone()),
            );
            let (name, value) = headers.last().unwrap();
            assert_eq!(*name, "authorization");
            assert!(value.ends_with(&format!("Signature={signature}")), "{value}");
        };
        let range = [("range", "bytes=0-9")];
        check(
            "GET /test.txt",
            &range,
            "",
            "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41",
        );
        check(
            "GET /?lifecycle=",
            &[],
            "",
            "fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543",
        );
        let signature = "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7";
        check("GET /?max-keys=2&prefix=J", &[], "", signature);
        let signature = "98ad721746da40c64f1a55b78f14c238d841ea1380cd77a1b5971af0ece108bd";
        for class in [" REDUCED_REDUNDANCY", "REDUCED_REDUNDANCY\u{a0}"] {
            let fields = [("date", "Fri, 24 May 2013 00:00:00 GMT"), ("x-amz-storage-class", class)];
            check("PUT /test%24file.text", &fields, "Welcome to Amazon S3.", signature);
        }
    }

    fn target(region: Option<&str>) -> Target {
        let region = region.map(Into::into);
        Target { scheme: "http", host: "h".into(), path: "/".into(), query: String::new(), region }
    }

    fn signed(target: &Target, payload: &str, keys: Option<Arc<Keys>>) -> Vec<String> {
        let mut headers = Vec::<(String, String)>::new();
        sign(("PUT", target, payload), &mut headers, ("r", SystemTime::UNIX_EPOCH), keys);
        headers.into_iter().map(|(name, value)| format!("{name}: {value}")).collect()
    }

    #[test]
    fn anonymous_adds_nothing_and_a_session_is_signed() {
        assert!(signed(&target(None), EMPTY_SHA256, None).is_empty());
        let added = signed(&target(None), EMPTY_SHA256, Some(keys("i", "s", Some("token"))));
        assert!(added.contains(&"x-amz-security-token: token".into()));
        assert!(added.last().unwrap().contains("x-amz-date;x-amz-security-token,"));
    }

    #[test]
    fn the_target_decides_the_region() {
        let scope = |region| signed(&target(region), EMPTY_SHA256, Some(keys("i", "s", None))).pop().unwrap();
        assert!(scope(None).contains("/r/s3/"));
        assert!(scope(Some("eu-west-9")).contains("/eu-west-9/s3/"));
    }

    #[test]
    fn the_stated_hash_of_a_body_is_signed() {
        let with = |hash: &str| signed(&target(None), hash, Some(keys("i", "s", None)));
        let unsigned = with("UNSIGNED-PAYLOAD");
        assert_eq!(unsigned[0], "x-amz-content-sha256: UNSIGNED-PAYLOAD");
        assert!(unsigned.last().unwrap().contains("host;x-amz-content-sha256;x-amz-date,"));
        assert_ne!(unsigned.last(), with(EMPTY_SHA256).last());
        assert_eq!(hash(b""), EMPTY_SHA256);
    }
}
