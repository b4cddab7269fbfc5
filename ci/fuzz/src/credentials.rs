//! Credentials in request heads: Signature V4, bearer tokens, and the proofs of peers and redirects.

use std::net::Ipv4Addr;
use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use weir_auth::{
    Arrival, Credentials, Denied, Gate, Grant, PeerKey, PeerVerifier, Proof, RelayedRequest, Secret,
    Vouching, token_expiry,
};
use weir_http::{HeaderSlots, parse_head};
use weir_types::Access;

/// 2023-11-14T22:13:20Z, in seconds.
pub(crate) const NOW: u64 = 1_700_000_000;
const NODE: &str = "t1t1t1t1";
const SECRET: &str = "the secret of the fuzz targets";

pub(crate) static GATE: LazyLock<Gate> = LazyLock::new(|| {
    let access_keys = vec![("key".into(), Secret::new(SECRET))];
    Gate::new(Credentials { access_keys, token_key: Some(Secret::new(SECRET)) }).expect("the keys are valid")
});

fn vouching() -> Vouching {
    let key = PeerKey::new(&Secret::new(SECRET)).expect("the secret is long enough");
    Vouching::new(PeerVerifier::new(key, "Yx3l2Jk9p", [NODE]), "Yx3l2Jk9p", NODE)
}

/// A Signature V4 counts as accepted if only its value is wrong.
pub(crate) fn head(bytes: &[u8]) -> bool {
    let mut slots = HeaderSlots::default();
    let Ok(Some((head, _))) = parse_head(bytes, &mut slots) else { return false };
    let admitted = GATE.admit(&head, &Arrival { peer: Ipv4Addr::LOCALHOST.into(), now: NOW });
    matches!(admitted, Ok(_) | Err(Denied::Signature))
        | [Proof::Mac, Proof::Connection].iter().any(|by| vouching().take(&head, NOW * 1000, *by).is_ok())
        | matches!(vouching().take_redirected(&head, 7, NOW * 1000), Some(Ok(_)))
}

pub(crate) fn heads() -> Vec<Vec<u8>> {
    let (scope, signature) = ("key/20231114/us-east-1/s3/aws4_request", "0".repeat(64));
    let token = GATE.issue("ann", Access::GET, 60, NOW).expect("the gate has a key");
    let grant = Grant::of_job("job", []);
    let passed = RelayedRequest { to: NODE, method: "GET", target: "/b/o?a=1", index: 7, at_ms: NOW * 1000 };
    let vouched =
        vouching().fields(&grant, &passed, Proof::Mac).map(|(name, value)| format!("{name}: {value}\r\n"));
    let signed = format!(
        "Authorization: AWS4-HMAC-SHA256 Credential={scope}, SignedHeaders=host;x-amz-content-sha256;x-amz-date, \
         Signature={signature}\r\nx-amz-date: 20231114T221320Z\r\nx-amz-content-sha256: UNSIGNED-PAYLOAD\r\n"
    );
    let presigned = format!(
        "&X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential={scope}&X-Amz-Date=20231114T221320Z&X-Amz-Expires=60\
         &X-Amz-SignedHeaders=host&X-Amz-Signature={signature}"
    );
    let parts = [
        (String::new(), signed),
        (presigned, String::new()),
        (String::new(), format!("Authorization: Bearer {token}\r\n")),
        (String::new(), vouched.concat()),
        (format!("&{}", vouching().voucher(&grant, &passed)), String::new()),
    ];
    parts
        .map(|(query, fields)| {
            format!("GET /b/o?a=1{query} HTTP/1.1\r\nHost: h\r\n{fields}\r\n").into_bytes()
        })
        .into()
}

/// The seeds with many parameters, with many signed fields, or with a long token.
pub(crate) fn costly(size: usize) -> Vec<Vec<u8>> {
    let line = weir_types::limits::REQUEST_LINE_BYTES_MAX;
    let mut inputs = Vec::new();
    for seed in heads().iter().map(|seed| String::from_utf8_lossy(seed)) {
        for (mark, middle, size) in [("a=1", "b&", line), ("host;", "host;", size), ("ey", "ey", line)] {
            if let Some(at) = seed.find(mark) {
                inputs.extend(crate::repeated(size, &[[&seed[..at], middle, &seed[at..]]]));
            }
        }
    }
    inputs
}

/// The claims of a token. Within a whole head, the fuzzer would not get past the signature.
pub(crate) fn claims(json: &[u8]) -> bool {
    let [header, claims] = [br#"{"alg":"HS256"}"#, json].map(|part| URL_SAFE_NO_PAD.encode(part));
    token_expiry(&format!("{header}.{claims}.AA")).is_some()
}

pub(crate) fn tokens() -> Vec<Vec<u8>> {
    crate::texts(&[
        r#"{"sub":"ann","exp":5,"aud":["a"],"clusters":null,"buckets":[{"bck":{"name":"b"},"perm":"3"}]}"#,
    ])
}
