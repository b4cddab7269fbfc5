//! Certificates for nodes that speak HTTPS, from the variables that AIS's tools read.

use std::sync::Arc;

use rustls::CertificateError::{Expired, ExpiredContext, NotValidForName, NotValidForNameContext};
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use weir_trust::Trust;

use crate::commands::env;
use crate::error::ToolError;

/// Variable that names the file with the CA certificates for nodes. Without it, the client trusts the host's CAs.
const AUTHORITIES: &str = "AIS_CLIENT_CA";
/// The variable that AWS's tools read in its place.
const AUTHORITIES_OF_S3: &str = "AWS_CA_BUNDLE";
/// `true` accepts any certificate of a node.
const SKIP_VERIFY: &str = "AIS_SKIP_VERIFY_CRT";
/// File with the client's own certificate, for nodes that ask for one.
const CERTIFICATE: &str = "AIS_CRT";
/// File with its private key.
const KEY: &str = "AIS_CRT_KEY";

/// Reads the files that the variables name.
pub(super) fn config() -> Result<Arc<ClientConfig>, ToolError> {
    trusting_first_of(&[AUTHORITIES])
}

/// Like [`config`], for commands that also act as S3 clients.
pub(crate) fn config_with_s3() -> Result<Arc<ClientConfig>, ToolError> {
    trusting_first_of(&[AUTHORITIES, AUTHORITIES_OF_S3])
}

fn trusting_first_of(variables: &[&str]) -> Result<Arc<ClientConfig>, ToolError> {
    let skip = env(&[SKIP_VERIFY]).unwrap_or_default();
    let disable = match skip.to_ascii_lowercase().as_str() {
        "true" | "yes" | "1" => true,
        "" | "false" | "no" | "0" => false,
        _ => return Err(ToolError::Usage(format!("{SKIP_VERIFY}={skip:?}: expected true or false"))),
    };
    let trust = match variables.iter().find_map(|variable| Some((variable, env(&[variable])?))) {
        _ if disable => Trust::everyone(),
        Some((variable, path)) => Trust::of(read(variable, &path)?),
        None => Trust::of(rustls_native_certs::load_native_certs().certs),
    };
    let config = match (env(&[CERTIFICATE]), env(&[KEY])) {
        (None, None) => trust.client().with_no_client_auth(),
        (Some(certificate), Some(path)) => {
            let chain = read(CERTIFICATE, &certificate)?;
            let key = PrivateKeyDer::from_pem_slice(&content(KEY, &path)?);
            let key = key.map_err(|_| unfit(KEY, &path, "expected a private key in PEM"))?;
            trust.client().with_client_auth_cert(chain, key).map_err(|e| unfit(KEY, &path, &e.to_string()))?
        }
        _ => {
            return Err(ToolError::Usage(format!("one of {CERTIFICATE} and {KEY}: expected both or none")));
        }
    };
    Ok(Arc::new(config))
}

/// The settings that trust only the certificates in one file.
pub(super) fn trusting(path: &str) -> Result<Arc<ClientConfig>, ToolError> {
    Ok(Arc::new(Trust::of(read("authority", path)?).client().with_no_client_auth()))
}

/// The settings for a node that speaks plain HTTP: no certificate is trusted.
pub(super) fn none() -> Arc<ClientConfig> {
    Arc::new(Trust::of(Vec::new()).client().with_no_client_auth())
}

/// Says what to do about a failed handshake.
pub(super) fn explained(error: &ureq::Error) -> String {
    match error {
        ureq::Error::Io(inner) => advised(error, inner),
        _ => error.to_string(),
    }
}

/// The text of `error`, with advice if its `cause` is one of TLS.
pub(crate) fn advised(error: &impl std::fmt::Display, cause: &std::io::Error) -> String {
    let advice = match cause.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. })) => {
            "call the node by a name or an address that its certificate has in subjectAltName"
        }
        Some(rustls::Error::InvalidCertificate(Expired | ExpiredContext { .. })) => {
            "give the node a new certificate"
        }
        Some(rustls::Error::InvalidCertificate(_)) => {
            "name the node's certificate, or the authority that signed it, in AIS_CLIENT_CA"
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

/// The certificates of a PEM file. There must be one.
fn read(variable: &str, path: &str) -> Result<Vec<CertificateDer<'static>>, ToolError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&content(variable, path)?).collect();
    let found = found.ok().filter(|found| !found.is_empty());
    found.ok_or_else(|| unfit(variable, path, "expected certificates in PEM"))
}

fn content(variable: &str, path: &str) -> Result<Vec<u8>, ToolError> {
    std::fs::read(path).map_err(|error| unfit(variable, path, &error.to_string()))
}

fn unfit(variable: &str, path: &str, why: &str) -> ToolError {
    ToolError::Usage(format!("{variable}={path}: {why}"))
}
