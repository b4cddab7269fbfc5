//! The cluster's own authority, and the certificates that it signs for the hosts.

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, Error, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use rustls::pki_types::CertificateDer;
use time::{Duration, OffsetDateTime};

/// Later hosts sign with this name too, so it must never change.
const AUTHORITY_NAME: &str = "Weir authority";
const AUTHORITY_DAYS: i64 = 3650;
/// The longest time that macOS accepts.
pub(super) const HOST_DAYS: i64 = 824;

/// A certificate and its private key, in PEM.
pub(super) struct Pair {
    pub(super) certificate: String,
    pub(super) key: String,
}

impl Pair {
    pub(super) fn of_new_authority() -> Result<Self, Error> {
        Self { certificate: String::new(), key: new_key()?.serialize_pem() }.renewed()
    }

    /// This authority with a new lifetime. Its name and its key stay, so all certificates that it has signed stay valid.
    pub(super) fn renewed(&self) -> Result<Self, Error> {
        Ok(Self {
            certificate: authority(AUTHORITY_NAME)?.self_signed(&KeyPair::from_pem(&self.key)?)?.pem(),
            key: self.key.clone(),
        })
    }

    /// Whether this is an authority of `weir init`, and has signed all these certificates.
    pub(super) fn has_signed(&self, certificates: &[CertificateDer<'_>]) -> bool {
        KeyPair::from_pem(&self.key).is_ok_and(|key| {
            certificates
                .iter()
                .all(|one| weir_node::x509::is_signed_by(one, AUTHORITY_NAME, key.public_key_raw()))
        })
    }

    /// Signs a certificate for these names and addresses, with this pair as the authority.
    pub(super) fn sign(&self, names: Vec<String>) -> Result<Self, Error> {
        self.sign_key(names, &new_key()?.serialize_pem())
    }

    /// The same for a private key that exists.
    pub(super) fn sign_key(&self, mut names: Vec<String>, key: &str) -> Result<Self, Error> {
        names.dedup();
        let params = server(names)?;
        let (key, issuer) =
            (KeyPair::from_pem(key)?, Issuer::new(authority(AUTHORITY_NAME)?, KeyPair::from_pem(&self.key)?));
        Ok(Self { certificate: params.signed_by(&key, &issuer)?.pem(), key: key.serialize_pem() })
    }
}

/// Each handshake makes a signature. With the library's default, P-384, that would hold a shard up for milliseconds.
pub(crate) fn new_key() -> Result<KeyPair, Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}

pub(crate) fn server(names: Vec<String>) -> Result<CertificateParams, Error> {
    let mut params = params("Weir node", names, HOST_DAYS)?;
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    // Python 3.13 and newer demand it.
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

pub(crate) fn authority(name: &str) -> Result<CertificateParams, Error> {
    let mut params = params(name, Vec::new(), AUTHORITY_DAYS)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    Ok(params)
}

fn params(name: &str, hosts: Vec<String>, days: i64) -> Result<CertificateParams, Error> {
    let (mut params, now) = (CertificateParams::new(hosts)?, OffsetDateTime::now_utc());
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    // The library would derive it from the key, and browsers refuse a renewed certificate with the old number.
    params.serial_number = Some(rand::random::<[u8; 16]>().to_vec().into());
    // The clocks of clients may be behind.
    (params.not_before, params.not_after) = (now - Duration::DAY, now + Duration::days(days));
    Ok(params)
}
