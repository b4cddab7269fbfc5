//! Certificates for nodes that speak HTTPS, from the variables that AIS's tools read.

use std::env;
use std::fs;
use std::sync::Arc;

use rustls::crypto::ring;
use ureq::tls::{Certificate, ClientCert, PemItem, PrivateKey, RootCerts, TlsConfig, parse_pem};

use crate::error::ToolError;

/// Variable that names the file with the CA certificates for nodes. Without it, the client trusts the host's CAs.
const AUTHORITIES: &str = "AIS_CLIENT_CA";
/// `true` accepts any certificate of a node.
const SKIP_VERIFY: &str = "AIS_SKIP_VERIFY_CRT";
/// File with the client's own certificate, for nodes that ask for one.
const CERTIFICATE: &str = "AIS_CRT";
/// File with its private key.
const KEY: &str = "AIS_CRT_KEY";

/// Reads the files that the variables name.
pub(super) fn config() -> Result<TlsConfig, ToolError> {
    let skip = variable(SKIP_VERIFY).unwrap_or_default();
    let disable = match skip.to_ascii_lowercase().as_str() {
        "true" | "yes" | "1" => true,
        "" | "false" | "no" | "0" => false,
        _ => return Err(ToolError::Usage(format!("{SKIP_VERIFY}={skip:?}: expected true or false"))),
    };
    let roots = match variable(AUTHORITIES) {
        _ if disable => Vec::new(),
        Some(path) => read(AUTHORITIES, &path)?.0,
        None => {
            let found = rustls_native_certs::load_native_certs().certs;
            found.iter().map(|certificate| Certificate::from_der(certificate).to_owned()).collect()
        }
    };
    let own = match (variable(CERTIFICATE), variable(KEY)) {
        (None, None) => None,
        (Some(certificate), Some(key)) => {
            let (chain, _) = read(CERTIFICATE, &certificate)?;
            let (_, found) = read_all(KEY, &key)?;
            let found = found.ok_or_else(|| unfit(KEY, &key, "expected a private key in PEM"))?;
            Some(ClientCert::new_with_certs(&chain, found))
        }
        _ => {
            return Err(ToolError::Usage(format!("one of {CERTIFICATE} and {KEY}: expected both or none")));
        }
    };
    Ok(TlsConfig::builder()
        .disable_verification(disable)
        .root_certs(RootCerts::from(roots))
        .client_cert(own)
        .unversioned_rustls_crypto_provider(Arc::new(ring::default_provider()))
        .build())
}

/// Says what to do about a failed handshake.
pub(super) fn explained(error: &ureq::Error) -> String {
    let of_tls = match error {
        ureq::Error::Rustls(error) => Some(error),
        ureq::Error::Io(error) => error.get_ref().and_then(|inner| inner.downcast_ref()),
        _ => None,
    };
    let advice = match of_tls {
        Some(rustls::Error::InvalidCertificate(_)) => {
            "name the authority that signed the node's certificate in AIS_CLIENT_CA"
        }
        Some(rustls::Error::InvalidMessage(_)) => {
            "does the node speak plain HTTP? Then its URL begins with http://"
        }
        Some(rustls::Error::AlertReceived(_)) => {
            "if the node asks for a certificate, name yours in AIS_CRT and AIS_CRT_KEY"
        }
        _ => return error.to_string(),
    };
    format!("{error}; {advice}")
}

fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

type Found = (Vec<Certificate<'static>>, Option<PrivateKey<'static>>);

/// The certificates and the key of a PEM file. There must be a certificate.
fn read(variable: &str, path: &str) -> Result<Found, ToolError> {
    let found = read_all(variable, path)?;
    match found.0.is_empty() {
        true => Err(unfit(variable, path, "expected certificates in PEM")),
        false => Ok(found),
    }
}

fn read_all(variable: &str, path: &str) -> Result<Found, ToolError> {
    let text = fs::read(path).map_err(|error| unfit(variable, path, &error.to_string()))?;
    let mut found = (Vec::new(), None);
    for item in parse_pem(&text) {
        match item.map_err(|error| unfit(variable, path, &error.to_string()))? {
            PemItem::Certificate(certificate) => found.0.push(certificate),
            PemItem::PrivateKey(key) => found.1 = Some(key),
            _ => {}
        }
    }
    Ok(found)
}

fn unfit(variable: &str, path: &str, why: &str) -> ToolError {
    ToolError::Usage(format!("{variable}={path}: {why}"))
}
