//! The parameters of calls to STS, and the terms in the token of a session.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use weir_auth::{Arrival, Denied};
use weir_http::{HeaderSlots, parse_head};
use weir_s3::sts::Call;

use crate::credentials::{GATE, NOW};

const POLICY: &str = r#"{"Statement":[{"Effect":"Allow","Action":["s3:Get*","kms:Decrypt"],"Resource":"arn:aws:s3:::b/?*",
    "Condition":{"IpAddress":{"aws:SourceIp":"10.0.0.0/8"}}}]}"#;

pub(crate) fn call(body: &[u8]) -> bool {
    Call::parse("", body).is_ok()
}

pub(crate) fn calls() -> Vec<Vec<u8>> {
    crate::texts(&[
        &format!("Action=AssumeRole&RoleArn=a&RoleSessionName=job&DurationSeconds=900&Policy={POLICY}"),
        "Action=AssumeRoleWithWebIdentity&WebIdentityToken=a.b.c%0A&Version=2011-06-15",
    ])
}

pub(crate) fn costly_calls(size: usize) -> Vec<Vec<u8>> {
    let start = r#"Action=AssumeRole&Policy={"Statement":{"Effect":"Allow","Resource":"*","Action":["#;
    let shapes = [
        ["Action=AssumeRole", "&a=", ""],
        ["Action=AssumeRole&Policy=", "[", ""],
        [start, r#""s3:*t*","#, r#""*"]}}"#],
    ];
    crate::repeated(size, &shapes)
}

/// The gate reads the terms before it knows that they are genuine. They count as accepted if only the signature is wrong.
pub(crate) fn terms(bytes: &[u8]) -> bool {
    let token = format!("WS1.{}", URL_SAFE_NO_PAD.encode(bytes));
    let text = format!(
        "GET /b/o HTTP/1.1\r\nHost: h\r\nAuthorization: AWS4-HMAC-SHA256 Credential={}/20231114/us-east-1/s3/aws4_request, \
         SignedHeaders=host;x-amz-security-token, Signature={}\r\nx-amz-date: 20231114T221320Z\r\n\
         x-amz-content-sha256: UNSIGNED-PAYLOAD\r\nx-amz-security-token: {token}\r\n\r\n",
        SESSION.0,
        "0".repeat(64)
    );
    let mut slots = HeaderSlots::default();
    let Ok(Some((head, _))) = parse_head(text.as_bytes(), &mut slots) else { return false };
    matches!(GATE.admit(&head, &Arrival { peer: [127, 0, 0, 1].into(), now: NOW }), Err(Denied::Signature))
}

pub(crate) fn genuine_terms() -> Vec<Vec<u8>> {
    vec![SESSION.1.clone()]
}

/// The ID and the terms of a session with a policy.
static SESSION: std::sync::LazyLock<(String, Vec<u8>)> = std::sync::LazyLock::new(|| {
    let token = GATE.issue("ann", weir_types::Access::GET, 60, NOW).expect("the gate has a key");
    let text = format!("POST / HTTP/1.1\r\nHost: h\r\nAuthorization: Bearer {token}\r\n\r\n");
    let mut slots = HeaderSlots::default();
    let (head, _) = parse_head(text.as_bytes(), &mut slots).ok().flatten().expect("the head is valid");
    let applicant = GATE.admit_to_sts(&head, b"", NOW).expect("the token is valid");
    let policy = Call::parse("", &calls()[0]).ok().and_then(|call| call.wish()?.policy.clone());
    let key = GATE.open_session(&applicant, "job", NOW + 60, policy).expect("the policy is short");
    (key.id.to_string(), URL_SAFE_NO_PAD.decode(&key.token["WS1.".len()..]).expect("the token is base64"))
});
