//! Tokens of other issuers, and requests that need no credential.

use std::net::IpAddr;
use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use ring::rand::SystemRandom;
use ring::signature::{self, EcdsaKeyPair, KeyPair, RsaKeyPair};
use serde_json::{Value, json};
use weir_auth::{
    Arrival, Denied, Gate, OpenRoute, Principal, TokenIssuers, TrustedNetwork, token_digest, token_expiry,
};
use weir_http::{HeaderSlots, parse_head};
use weir_types::Access;

use crate::signer;
use crate::signer::{DAY, admit, gate};

/// A pair that nothing else uses.
const PRIVATE: &[u8] = include_bytes!("keys/issuer.key");
const PUBLIC: &[u8] = include_bytes!("keys/issuer.pub");
const ISSUER: &str = "https://authn.example:52001";

/// Modulus and exponent of the test's RSA key, encoded as in a JWKS document.
static NUMBERS: LazyLock<(String, String)> = LazyLock::new(|| {
    let text: String = std::str::from_utf8(PUBLIC).unwrap().lines().filter(|l| !l.starts_with('-')).collect();
    let der = base64::engine::general_purpose::STANDARD.decode(text).unwrap();
    // The DER encoding ends with the modulus (257 bytes, the first one zero) and the exponent 65537.
    let end = der.len() - 5;
    (BASE64.encode(&der[end - 256..end]), BASE64.encode(&der[end + 2..]))
});

fn document(keys: &[Value]) -> Vec<u8> {
    json!({ "keys": keys }).to_string().into_bytes()
}

fn key(id: &str, more: Value) -> Value {
    let mut key = json!({"kty": "RSA", "kid": id, "use": "sig", "n": NUMBERS.0, "e": NUMBERS.1});
    key.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    key
}

fn claims(more: Value) -> Value {
    let mut claims = json!({"sub": "ann", "iss": ISSUER, "exp": DAY + 60, "admin": true});
    claims.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    claims
}

fn token(algorithm: Algorithm, id: Option<&str>, more: Value) -> String {
    let header = Header { kid: id.map(str::to_owned), ..Header::new(algorithm) };
    jsonwebtoken::encode(&header, &claims(more), &EncodingKey::from_rsa_pem(PRIVATE).unwrap()).unwrap()
}

fn ask(gate: &Gate, token: &str) -> Result<Principal, Denied> {
    let request = format!("GET /v1/buckets HTTP/1.1\r\nHost: h\r\nAuthorization: Bearer {token}\r\n\r\n");
    match admit(gate, &request, DAY) {
        Ok(grant) => Ok(grant.principal().clone()),
        Err(signer::Refusal::Denied(denied)) => Err(denied),
        Err(other) => panic!("{other:?}"),
    }
}

fn trusting(audiences: &[&str], public: Option<&[u8]>) -> (TokenIssuers, Gate) {
    let audiences = audiences.iter().map(|&one| one.to_owned()).collect();
    let issuers = TokenIssuers::new(vec![ISSUER.to_owned()], audiences, public, Vec::new()).unwrap();
    (issuers.clone(), gate().with_issuers(issuers))
}

#[test]
fn a_token_needs_the_key_of_its_issuer() {
    let (issuers, gate) = trusting(&[], None);
    let ann = Ok(Principal::Subject("ann".into()));
    let first = token(Algorithm::RS256, Some("k1"), json!({}));
    assert_eq!(ask(&gate, &first), Err(Denied::Token));
    assert!(gate.request_keys(&first, DAY).is_some(), "an unknown key is worth a look");
    assert_eq!(issuers.replace_keys(ISSUER, &document(&[key("k1", json!({}))])), Ok(1));
    assert!(gate.request_keys(&first, DAY).is_none());
    for algorithm in [Algorithm::RS256, Algorithm::RS384, Algorithm::RS512] {
        assert_eq!(ask(&gate, &token(algorithm, Some("k1"), json!({}))), ann);
        assert_eq!(ask(&gate, &token(algorithm, None, json!({}))), ann, "the only key needs no ID");
    }
    let check = |id: &str, more: Value, expected: Denied| {
        assert_eq!(
            ask(&gate, &token(Algorithm::RS256, Some(id), more.clone())),
            Err(expected),
            "{id} {more}"
        );
    };
    check("k2", json!({}), Denied::Token);
    check("../k1", json!({}), Denied::Token);
    check("k1\n", json!({}), Denied::Token);
    check(&"k".repeat(257), json!({}), Denied::Token);
    check("k1", json!({"iss": format!("{ISSUER}/")}), Denied::Token);
    check("k1", json!({"iss": ISSUER.to_uppercase()}), Denied::Token);
    check("k1", json!({"iss": ""}), Denied::Token);
    check("k1", json!({"exp": DAY}), Denied::TokenExpired);
    check("k1", json!({"nbf": DAY + 61}), Denied::Token);
    check("k1", json!({"sub": ""}), Denied::Token);
    // Replacing a key invalidates its tokens, even those that the gate has already verified.
    let narrow = key("k1", json!({"alg": "RS512"}));
    assert_eq!(issuers.replace_keys(ISSUER, &document(&[narrow])), Ok(1));
    assert_eq!(ask(&gate, &first), Err(Denied::Token));
    assert_eq!(ask(&gate, &token(Algorithm::RS512, Some("k1"), json!({}))), ann);
    issuers.forget_keys(ISSUER);
    assert_eq!(ask(&gate, &token(Algorithm::RS512, Some("k1"), json!({}))), Err(Denied::Token));
}

#[test]
fn keys_that_cannot_sign_tokens_are_passed_over() {
    let (issuers, _) = trusting(&[], None);
    let check = |keys: &[Value], expected: Option<usize>| {
        assert_eq!(issuers.replace_keys(ISSUER, &document(keys)).ok(), expected, "{keys:?}");
    };
    check(
        &[key("a", json!({})), json!({"kty": "EC", "crv": "secp256k1", "x": "AQAB", "y": "AQAB"})],
        Some(1),
    );
    check(&[key("a", json!({"use": "enc"}))], None);
    check(&[key("a", json!({"alg": "HS256"}))], None);
    check(&[key("a", json!({"n": "AQAB"}))], None);
    check(&[], None);
    check(&vec![key("a", json!({})); 1000], Some(32));
    assert!(issuers.replace_keys(ISSUER, b"<html>").is_err());
    assert!(TokenIssuers::new(vec![], vec![], Some(b"no key"), vec![]).is_err());
}

/// A token that `jsonwebtoken` did not write.
fn signed_by(header: &Value, more: Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let message =
        format!("{}.{}", BASE64.encode(header.to_string()), BASE64.encode(claims(more).to_string()));
    format!("{message}.{}", BASE64.encode(sign(message.as_bytes())))
}

fn rsa(padding: &'static dyn signature::RsaEncoding) -> impl Fn(&[u8]) -> Vec<u8> {
    let pair = RsaKeyPair::from_der(EncodingKey::from_rsa_pem(PRIVATE).unwrap().inner()).unwrap();
    move |message| {
        let mut signed = vec![0; 256];
        pair.sign(padding, &SystemRandom::new(), message, &mut signed).unwrap();
        signed
    }
}

#[test]
fn tokens_may_have_the_forms_that_the_standards_allow() {
    let (issuers, gate) = trusting(&[], None);
    issuers.replace_keys(ISSUER, &document(&[key("k1", json!({}))])).unwrap();
    let check = |header: Value, more: Value, expected: Result<(), Denied>| {
        let token = signed_by(&header, more.clone(), rsa(&signature::RSA_PKCS1_SHA256));
        assert_eq!(ask(&gate, &token).map(drop), expected, "{header} {more}");
        assert!(expected.is_err() || token_expiry(&token).is_some(), "it can be withdrawn");
    };
    let (plain, now) = (|| json!({"alg": "RS256"}), DAY as f64);
    check(json!({"alg": "RS256", "gty": ["password"], "ver": 1, "x": null}), json!({}), Ok(()));
    check(json!({"alg": "RS256", "crit": ["x"], "x": "y"}), json!({}), Err(Denied::Token));
    check(json!({"alg": "PS256"}), json!({}), Err(Denied::Token));
    check(plain(), json!({"exp": now + 9.5, "iat": now - 0.25, "nbf": now - 0.25}), Ok(()));
    check(plain(), json!({"exp": now - 0.5}), Err(Denied::TokenExpired));
    check(plain(), json!({"nbf": DAY + 60}), Ok(()));
    for (name, padding) in [("PS256", &signature::RSA_PSS_SHA256), ("PS512", &signature::RSA_PSS_SHA512)] {
        assert!(ask(&gate, &signed_by(&json!({"alg": name}), json!({}), rsa(padding))).is_ok(), "{name}");
    }
}

#[test]
fn an_issuer_may_have_keys_on_curves() {
    for (name, curve, by) in [
        ("ES256", "P-256", &signature::ECDSA_P256_SHA256_FIXED_SIGNING),
        ("ES384", "P-384", &signature::ECDSA_P384_SHA384_FIXED_SIGNING),
    ] {
        let random = SystemRandom::new();
        let pair = EcdsaKeyPair::generate_pkcs8(by, &random).unwrap();
        let pair = EcdsaKeyPair::from_pkcs8(by, pair.as_ref(), &random).unwrap();
        let point = &pair.public_key().as_ref()[1..];
        let (x, y) = point.split_at(point.len() / 2);
        let public = json!({"kty": "EC", "crv": curve, "x": BASE64.encode(x), "y": BASE64.encode(y)});
        let (issuers, gate) = trusting(&[], Some(PUBLIC));
        assert_eq!(issuers.replace_keys(ISSUER, &document(&[public, key("k1", json!({}))])), Ok(2));
        assert!(
            ask(&gate, &token(Algorithm::RS256, None, json!({}))).is_ok(),
            "the only RSA key needs no ID"
        );
        let header = json!({"alg": name});
        let sign = |message: &[u8]| pair.sign(&random, message).unwrap().as_ref().to_vec();
        let [one, other] = [(); 2].map(|()| signed_by(&header, json!({}), sign));
        assert!(ask(&gate, &one).is_ok() && ask(&gate, &other).is_ok() && one != other, "{name}");
        assert_eq!(token_digest(&one), token_digest(&other), "a withdrawal holds for every signature");
        // The gate remembers the verified token, and must not take another signature for it.
        let forged = signed_by(&header, json!({}), |_| vec![1; point.len()]);
        assert_eq!(ask(&gate, &forged), Err(Denied::Token));
        assert_eq!(ask(&gate, &signed_by(&header, json!({"iss": "authn"}), sign)), Err(Denied::Token));
    }
}

#[test]
fn forged_tokens_are_refused() {
    let (issuers, gate) = trusting(&[], Some(PUBLIC));
    issuers.replace_keys(ISSUER, &document(&[key("k1", json!({}))])).unwrap();
    let good = token(Algorithm::RS256, Some("k1"), json!({}));
    assert!(ask(&gate, &good).is_ok());
    for at in 0..good.len() {
        let mut bytes = good.clone().into_bytes();
        bytes[at] = if bytes[at] == b'A' { b'B' } else { b'A' };
        let changed = String::from_utf8(bytes).unwrap();
        assert_eq!(ask(&gate, &changed), Err(Denied::Token), "byte {at}");
    }
    // A token must not pass if its HMAC secret is the public key, in any form in which that key is published.
    let (modulus, _) = &*NUMBERS;
    for secret in [PUBLIC, PUBLIC.trim_ascii(), modulus.as_bytes(), &BASE64.decode(modulus).unwrap()] {
        for algorithm in [Algorithm::HS256, Algorithm::HS384, Algorithm::HS512] {
            let header = Header { kid: Some("k1".into()), ..Header::new(algorithm) };
            let key = EncodingKey::from_secret(secret);
            let forged = jsonwebtoken::encode(&header, &claims(json!({})), &key).unwrap();
            assert_eq!(ask(&gate, &forged), Err(Denied::Token));
        }
    }
    let payload = good.split('.').nth(1).unwrap();
    for algorithm in ["none", "None", "NONE", ""] {
        let header = BASE64.encode(json!({"alg": algorithm, "typ": "JWT"}).to_string());
        assert_eq!(ask(&gate, &format!("{header}.{payload}.")), Err(Denied::Token));
    }
}

#[test]
fn a_public_key_stands_for_issuers_without_a_document() {
    let (_, gate) = trusting(&["weir", "other"], Some(PUBLIC));
    let check = |more: Value, good: bool| {
        assert_eq!(ask(&gate, &token(Algorithm::RS256, None, more.clone())).is_ok(), good, "{more}");
    };
    check(json!({"iss": "authn", "aud": "weir"}), true);
    check(json!({"iss": null, "aud": ["x", "other"]}), true);
    check(json!({"iss": "authn", "aud": ["x"]}), false);
    check(json!({"iss": "authn"}), false);
    // The default `iss` is a configured issuer, so only its own keys count. The gate does not know them yet.
    check(json!({"aud": "weir"}), false);
}

#[test]
fn trusted_networks_and_open_routes_need_no_credential() {
    let network = |text: &str| TrustedNetwork::new(text, "lab", Some(Access::READ_ONLY));
    for text in ["10.0.0.0", "10.0.0.1/8", "0.0.0.0/0", "10.0.0.0/33", "::/0", "lab/8", "10.0.0.0/-1"] {
        assert!(network(text).is_err(), "{text}");
    }
    let networks = vec![network("10.1.0.0/16").unwrap(), network("fd00::/8").unwrap()];
    let gate = gate().with_exempt(networks, vec![OpenRoute::Health], ["store.lab".to_owned()]);
    let ask = |peer: &str, line: &str, fields: &str| {
        let request = format!("{line} HTTP/1.1\r\n{fields}\r\n");
        let mut slots = HeaderSlots::default();
        let (head, _) = parse_head(request.as_bytes(), &mut slots).unwrap().unwrap();
        gate.admit(&head, &Arrival { peer: peer.parse::<IpAddr>().unwrap(), now: DAY })
    };
    let denied = |peer: &str, line: &str, fields: &str| ask(peer, line, fields).err();
    let lab = Principal::Subject("lab".into());
    for peer in ["10.1.0.0", "10.1.255.255", "::ffff:10.1.2.3", "fd12::1"] {
        for host in ["10.1.0.9:8080", "store.lab", "[fd00::2]:80", "localhost"] {
            let grant = ask(peer, "PUT /b/o", &format!("Host: {host}\r\n")).unwrap();
            assert_eq!(*grant.principal(), lab);
            assert!(grant.require_cluster(Access::SHOW_CLUSTER).is_ok());
            assert!(grant.require_cluster(Access::CREATE_BUCKET).is_err());
        }
    }
    let host = "Host: 10.1.0.9\r\n";
    for peer in ["10.2.0.0", "10.0.255.255", "127.0.0.1", "fc00::1", "::1"] {
        assert_eq!(denied(peer, "GET /b/o", host), Some(Denied::Missing), "{peer}");
        let claim = format!("{host}X-Forwarded-For: 10.1.0.1\r\n");
        assert_eq!(denied(peer, "GET /b/o", &claim), Some(Denied::Missing), "{peer}");
        assert!(ask(peer, "GET /v1/health?prr=true", host).is_ok());
        for line in
            ["PUT /v1/health", "GET /metrics", "GET /v1/health/", "GET /v1/healthy", "GET /v1//health"]
        {
            assert_eq!(denied(peer, line, host), Some(Denied::Missing), "{line}");
        }
    }
    // Requests that a browser in the trusted network sends for pages of other sites.
    assert_eq!(denied("10.1.0.1", "GET /b/o", "Host: rebound.example\r\n"), Some(Denied::ForeignHost));
    let from = |origin: &str| format!("{host}Origin: {origin}\r\n");
    assert_eq!(denied("10.1.0.1", "GET /b/o", &from("http://10.1.0.66")), Some(Denied::CrossSite));
    assert_eq!(denied("10.1.0.1", "GET /b/o", &from("null")), Some(Denied::CrossSite));
    assert_eq!(denied("10.1.0.1", "GET /b/o", &from("https://10.1.0.9")), None);
    // A credential that is wrong is refused, and not passed over.
    let bad = format!("{host}Authorization: Bearer x.y.z\r\n");
    assert_eq!(denied("10.1.0.1", "GET /b/o", &bad), Some(Denied::Token));
    let mut signed = signer::Plan::new("GET", "/b/o");
    signed.secret = "another secret".into();
    assert_eq!(denied("10.1.0.1", "GET /b/o", &lines(&signed.clone().in_header())), Some(Denied::Signature));
    // S3 clients cannot leave out the signature, so they sign with an invented key.
    (signed.id, signed.headers) = ("anybody".into(), vec![("host".into(), "store.lab".into())]);
    let fields = lines(&signed.in_header());
    let admitted = ask("10.1.0.1", "GET /b/o", &fields);
    assert!(matches!(admitted, Ok(ref grant) if *grant.principal() == lab), "{admitted:?} {fields}");
    assert_eq!(denied("10.2.0.1", "GET /b/o", &fields), Some(Denied::UnknownKey));
}

/// The header lines of a request.
fn lines(request: &str) -> String {
    let (_, rest) = request.split_once("\r\n").unwrap();
    rest.strip_suffix("\r\n").unwrap().to_owned()
}
