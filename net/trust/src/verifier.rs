//! Decides whether a server's certificate is trusted.
//!
//! `openssl req -x509` marks its self-signed certificates as authorities, and webpki refuses an authority as the
//! certificate of a server. Like curl, Weir accepts one that is itself among the trusted certificates, and so
//! it does if the issuer is unknown.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WantsClientCert, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore,
    SignatureScheme,
};

/// The certificates that a client trusts.
#[derive(Debug)]
pub struct Trust {
    /// `None` if every certificate is accepted.
    roots: Option<RootCertStore>,
    certificates: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    /// Trusts these certificates, and those that they have signed. Leaves out any that cannot be parsed.
    pub fn of(certificates: Vec<CertificateDer<'static>>) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().map(|one| CertificateDer::from(one.as_ref())));
        Self { roots: Some(roots), certificates, ..Self::everyone() }
    }

    /// Accepts every certificate, for a user who has asked for that.
    pub fn everyone() -> Self {
        let algorithms = ring::default_provider().signature_verification_algorithms;
        Self { roots: None, certificates: Vec::new(), algorithms }
    }

    /// Whether no server is trusted.
    pub fn is_empty(&self) -> bool {
        self.roots.as_ref().is_some_and(RootCertStore::is_empty)
    }

    /// The settings of a client. The caller adds the client's own certificate, or none.
    pub fn client(self) -> ConfigBuilder<ClientConfig, WantsClientCert> {
        ClientConfig::builder().dangerous().with_custom_certificate_verifier(Arc::new(self))
    }
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(roots) = &self.roots else { return Ok(ServerCertVerified::assertion()) };
        let parsed = ParsedCertificate::try_from(own)?;
        match verify_server_cert_signed_by_trust_anchor(&parsed, roots, chain, now, self.algorithms.all) {
            // webpki has checked the dates before it reports either.
            Err(error) if is_authority(&error) || error == CertificateError::UnknownIssuer.into() => {
                if !self.certificates.iter().any(|trusted| trusted.as_ref() == own.as_ref()) {
                    return Err(CertificateError::UnknownIssuer.into());
                }
            }
            signed => signed?,
        }
        verify_server_name(&parsed, name).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.roots {
            Some(_) => verify_tls12_signature(message, certificate, signature, &self.algorithms),
            None => Ok(HandshakeSignatureValid::assertion()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.roots {
            Some(_) => verify_tls13_signature(message, certificate, signature, &self.algorithms),
            None => Ok(HandshakeSignatureValid::assertion()),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Whether a server's certificate was refused because it is marked as an authority.
fn is_authority(error: &Error) -> bool {
    let Error::InvalidCertificate(CertificateError::Other(other)) = error else { return false };
    other.0.downcast_ref() == Some(&webpki::Error::CaUsedAsEndEntity)
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};

    use super::*;

    /// `None` asks for the certificate of an unknown issuer, and not for a self-signed one.
    fn certificate(is_ca: Option<IsCa>, years: (i32, i32)) -> CertificateDer<'static> {
        let mut params = CertificateParams::new(["node".to_owned()]).unwrap();
        params.is_ca = is_ca.unwrap_or(IsCa::NoCa);
        (params.not_before, params.not_after) = (date_time_ymd(years.0, 1, 1), date_time_ymd(years.1, 1, 1));
        params.distinguished_name.push(rcgen::DnType::CommonName, "node");
        let key = KeyPair::generate().unwrap();
        let issuer = rcgen::Issuer::new(CertificateParams::default(), KeyPair::generate().unwrap());
        let signed = if is_ca.is_some() { params.self_signed(&key) } else { params.signed_by(&key, &issuer) };
        signed.unwrap().der().clone()
    }

    fn verdict(trusted: &CertificateDer<'static>, shown: &CertificateDer<'_>, name: &str) -> String {
        let (trust, name) = (Trust::of(vec![trusted.clone()]), ServerName::try_from(name).unwrap());
        format!("{:?}", trust.verify_server_cert(shown, &[], &name, &[], UnixTime::now()))
    }

    #[test]
    fn a_server_s_own_certificate_counts_only_if_it_is_trusted_valid_and_has_the_name() {
        for is_ca in [Some(IsCa::NoCa), Some(IsCa::Ca(BasicConstraints::Unconstrained)), None] {
            let [good, other, old, early] = [(2000, 2200), (2000, 2200), (2000, 2001), (2199, 2200)]
                .map(|years| certificate(is_ca, years));
            assert!(verdict(&good, &good, "node").starts_with("Ok"));
            assert!(verdict(&good, &other, "node").starts_with("Err"));
            assert!(verdict(&good, &good, "another").contains("NotValidForName"));
            assert!(verdict(&old, &old, "node").contains("Expired"));
            assert!(verdict(&early, &early, "node").contains("NotValidYet"));
        }
    }
}
