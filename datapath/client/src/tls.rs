//! Certificates for nodes that speak HTTPS, from the variables that AIS's tools read.

use std::fs::File;
use std::sync::Arc;

use rustls::CertificateError::{Expired, ExpiredContext, NotValidForName, NotValidForNameContext};
use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use weir_trust::{Trust, pem};

use crate::{Error, Result, Variables};

/// Variable that names the file with the CA certificates for nodes. Without it, the client trusts the host's CAs.
const AUTHORITIES: &str = "AIS_CLIENT_CA";
/// The variable that AWS's tools read in its place. `client.env` sets it.
const AUTHORITIES_OF_S3: &str = "AWS_CA_BUNDLE";
/// `true` accepts any certificate of a node.
const SKIP_VERIFY: &str = "AIS_SKIP_VERIFY_CRT";
/// File with the client's own certificate, for nodes that ask for one.
const CERTIFICATE: &str = "AIS_CRT";
/// File with its private key.
const KEY: &str = "AIS_CRT_KEY";

impl Variables {
    /// The TLS settings, from the files that the variables name.
    pub fn tls(&self) -> Result<Arc<ClientConfig>> {
        let skip = self.first(&[SKIP_VERIFY]).unwrap_or_default();
        let disable = match skip.to_ascii_lowercase().as_str() {
            "true" | "yes" | "1" => true,
            "" | "false" | "no" | "0" => false,
            _ => return Err(Error::Config(format!("{SKIP_VERIFY}={skip:?}: expected true or false"))),
        };
        let trust = match self.first(&[AUTHORITIES]) {
            _ if disable => Trust::everyone(),
            Some(path) => Trust::of(read(AUTHORITIES, path)?),
            // The variable of AWS may be meant for another service, so the host's authorities count too.
            None => {
                let of_s3 =
                    self.first(&[AUTHORITIES_OF_S3]).map(|path| read(AUTHORITIES_OF_S3, path)).transpose()?;
                Trust::of(
                    [rustls_native_certs::load_native_certs().certs, of_s3.unwrap_or_default()].concat(),
                )
            }
        };
        self.with_own_certificate(trust)
    }

    /// Adds the client's certificate, if the variables name one.
    fn with_own_certificate(&self, trust: Trust) -> Result<Arc<ClientConfig>> {
        let config = match (self.first(&[CERTIFICATE]), self.first(&[KEY])) {
            (None, None) => trust.client().with_no_client_auth(),
            (Some(certificate), Some(path)) => {
                let chain = read(CERTIFICATE, certificate)?;
                let key = File::open(path)
                    .and_then(pem::private_key)
                    .map_err(|e| unfit(KEY, path, &e.to_string()))?;
                trust
                    .client()
                    .with_client_auth_cert(chain, key)
                    .map_err(|e| unfit(KEY, path, &e.to_string()))?
            }
            _ => {
                return Err(Error::Config(format!("one of {CERTIFICATE} and {KEY}: expected both or none")));
            }
        };
        Ok(Arc::new(config))
    }

    /// The settings that trust the certificates in one file, and those of [`AUTHORITIES`] if that file exists.
    pub(crate) fn tls_trusting(&self, path: &str) -> Result<Arc<ClientConfig>> {
        let more =
            self.first(&[AUTHORITIES]).and_then(|path| read(AUTHORITIES, path).ok()).unwrap_or_default();
        self.with_own_certificate(Trust::of([read("authority", path)?, more].concat()))
    }
}

/// What to do about a failed connection, if the cause is one of TLS.
pub(crate) fn advice(cause: &std::io::Error) -> Option<&'static str> {
    Some(match cause.get_ref()?.downcast_ref() {
        Some(rustls::Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. })) => {
            "call the node by a name or an address that its certificate has in subjectAltName"
        }
        Some(rustls::Error::InvalidCertificate(Expired | ExpiredContext { .. })) => {
            "give the node a new certificate"
        }
        Some(rustls::Error::InvalidCertificate(_)) => {
            "name the node's certificate, or the CA that signed it, in AIS_CLIENT_CA"
        }
        Some(rustls::Error::InvalidMessage(_)) => {
            "does the node speak plain HTTP? Then its URL begins with http://"
        }
        Some(rustls::Error::AlertReceived(_)) => {
            "if the node asks for a certificate, name yours in AIS_CRT and AIS_CRT_KEY"
        }
        _ => return None,
    })
}

/// The certificates of a PEM file. There must be one.
fn read(variable: &str, path: &str) -> Result<Vec<CertificateDer<'static>>> {
    File::open(path).and_then(pem::certificates).map_err(|error| unfit(variable, path, &error.to_string()))
}

fn unfit(variable: &str, path: &str, why: &str) -> Error {
    Error::Config(format!("{variable}={path}: {why}"))
}
