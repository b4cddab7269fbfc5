//! Reads the fields of X.509 certificates that rustls does not show.

use std::net::IpAddr;

use der::asn1::{AnyRef, GeneralizedTime, UtcTime};
use der::{Decode as _, Encode as _, SliceReader, Tag, Tagged as _};
use weir_control::CertificateFacts;

/// Whether a certificate in DER was signed by the authority with this common name and raw public key. It may have expired.
pub fn is_signed_by(certificate: &[u8], issuer: &str, public_key: &[u8]) -> bool {
    let verified = || {
        let mut parts = members(AnyRef::from_der(certificate).ok()?);
        let mut buffer = vec![0; certificate.len()];
        // A bit string begins with its number of unused bits.
        let (signed, signature) =
            (parts.next()?.encode_to_slice(&mut buffer).ok()?, parts.nth(1)?.value().get(1..)?);
        let algorithms = rustls::crypto::ring::default_provider().signature_verification_algorithms.all;
        algorithms.iter().find_map(|algorithm| algorithm.verify_signature(public_key, signed, signature).ok())
    };
    facts(certificate).is_some_and(|facts| facts.issuer == issuer) && verified().is_some()
}

/// The DNS names and IP addresses of a certificate in DER (RFC 5280, 4.2.1.6). `None` if it has a name of another kind.
pub fn subject_alt_names(certificate: &[u8]) -> Option<Vec<String>> {
    /// The object identifier 2.5.29.17.
    const SUBJECT_ALT_NAME: &[u8] = &[0x55, 29, 17];
    const DNS_NAME: u8 = 0x82;
    const IP_ADDRESS: u8 = 0x87;
    let names = || {
        let signed = members(AnyRef::from_der(certificate).ok()?).next()?;
        let mut extensions = members(members(signed).last()?).flat_map(members);
        let found =
            extensions.find(|one| members(*one).next().is_some_and(|id| id.value() == SUBJECT_ALT_NAME))?;
        AnyRef::from_der(members(found).last()?.value()).ok()
    };
    let text = |name: AnyRef<'_>| match (name.tag().octet(), name.value()) {
        (DNS_NAME, bytes) => String::from_utf8(bytes.to_vec()).ok(),
        (IP_ADDRESS, bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            Some(v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?.to_string())
        }
        _ => None,
    };
    names().into_iter().flat_map(members).map(text).collect()
}

/// Parses a certificate's issuer, serial number and validity period (RFC 5280, 4.1). rustls checks only the
/// certificates of peers, not the node's own.
pub(crate) fn facts(certificate: &[u8]) -> Option<CertificateFacts> {
    let signed = members(AnyRef::from_der(certificate).ok()?).next()?;
    // The version is absent in version 1.
    let mut fields = members(signed).skip_while(|field| field.tag() != Tag::Integer);
    let (serial, _algorithm, issuer) = (fields.next()?, fields.next()?, fields.next()?);
    let mut period = members(fields.next()?).map(seconds);
    Some(CertificateFacts {
        issuer: common_name(issuer).unwrap_or_default(),
        serial: serial.value().iter().skip_while(|byte| **byte == 0).flat_map(|byte| hex(*byte)).collect(),
        begins: period.next()??,
        ends: period.next()??,
        ..CertificateFacts::default()
    })
}

/// The members of a sequence or set, up to the first malformed one.
fn members(of: AnyRef<'_>) -> impl Iterator<Item = AnyRef<'_>> {
    let mut reader = SliceReader::new(of.value()).ok();
    std::iter::from_fn(move || AnyRef::decode(reader.as_mut()?).ok())
}

fn hex(byte: u8) -> impl Iterator<Item = char> {
    [byte >> 4, byte & 15].into_iter().filter_map(|digit| char::from_digit(digit.into(), 16))
}

fn common_name(name: AnyRef<'_>) -> Option<String> {
    /// The object identifier 2.5.4.3.
    const COMMON_NAME: &[u8] = &[0x55, 4, 3];
    members(name).flat_map(members).find_map(|attribute| {
        let mut parts = members(attribute);
        let (kind, value) = (parts.next()?, parts.next()?);
        (kind.value() == COMMON_NAME).then(|| String::from_utf8_lossy(value.value()).into_owned())
    })
}

/// A time in seconds since 1970.
fn seconds(time: AnyRef<'_>) -> Option<u64> {
    let since = match time.tag() {
        Tag::UtcTime => time.decode_as::<UtcTime>().ok()?.to_unix_duration(),
        _ => time.decode_as::<GeneralizedTime>().ok()?.to_unix_duration(),
    };
    Some(since.as_secs())
}
