//! Signs and verifies tokens with `ring`, which TLS needs anyway. The crypto backends that `jsonwebtoken` offers
//! support more families of algorithms, and would be a tenth of all crates in the binary.

use jsonwebtoken::crypto::{CryptoProvider, JwkUtils, JwtSigner, JwtVerifier};
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::signature::{self, Signer, Verifier};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, EncodingKey};
use ring::signature::{
    self as rsa, RsaKeyPair, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
use ring::{hmac, rand::SystemRandom};

static PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: |algorithm, key| Ok(Box::new(Signing::new(*algorithm, key)?)),
    verifier_factory: |algorithm, key| Ok(Box::new(Verifying::new(*algorithm, key)?)),
    // `jsonwebtoken` needs these only for thumbprints and to derive public keys from private ones.
    jwk_utils: JwkUtils::new_unimplemented(),
};

/// Installs this module as the crypto provider of `jsonwebtoken`. Repeated calls do nothing, so all code that uses
/// `jsonwebtoken` calls this first.
pub(crate) fn install() {
    // An error only means that a provider is already installed.
    let _ = PROVIDER.install_default();
}

/// Verifies a signature by ES512, which neither `jsonwebtoken` nor `ring` has.
pub(crate) fn verify_es512(key: &DecodingKey, message: &[u8], signed: &[u8]) -> Result<(), signature::Error> {
    let (AlgorithmFamily::Ec, DecodingKeyKind::SecretOrDer(point)) = (key.family(), key.kind()) else {
        return Err(signature::Error::new());
    };
    p521::ecdsa::VerifyingKey::from_sec1_bytes(point)?
        .verify(message, &p521::ecdsa::Signature::from_slice(signed)?)
}

/// Signs tokens.
struct Signing(Algorithm, SigningKey);

enum SigningKey {
    Secret(hmac::Key),
    Rsa(Box<RsaKeyPair>, &'static dyn rsa::RsaEncoding),
}

impl Signing {
    fn new(algorithm: Algorithm, key: &EncodingKey) -> Result<Self, Error> {
        let secret =
            |by| Ok(Self(algorithm, SigningKey::Secret(hmac::Key::new(by, key.try_get_hmac_secret()?))));
        let encoding: &'static dyn rsa::RsaEncoding = match algorithm {
            Algorithm::HS256 => return secret(hmac::HMAC_SHA256),
            Algorithm::HS384 => return secret(hmac::HMAC_SHA384),
            Algorithm::HS512 => return secret(hmac::HMAC_SHA512),
            Algorithm::RS256 => &rsa::RSA_PKCS1_SHA256,
            Algorithm::RS384 => &rsa::RSA_PKCS1_SHA384,
            Algorithm::RS512 => &rsa::RSA_PKCS1_SHA512,
            _ => return Err(ErrorKind::InvalidAlgorithm.into()),
        };
        if key.family() != AlgorithmFamily::Rsa {
            return Err(ErrorKind::InvalidKeyFormat.into());
        }
        let pair = RsaKeyPair::from_der(key.inner()).map_err(|_| ErrorKind::InvalidKeyFormat)?;
        Ok(Self(algorithm, SigningKey::Rsa(Box::new(pair), encoding)))
    }
}

impl Signer<Vec<u8>> for Signing {
    fn try_sign(&self, message: &[u8]) -> Result<Vec<u8>, signature::Error> {
        match &self.1 {
            SigningKey::Secret(key) => Ok(hmac::sign(key, message).as_ref().to_vec()),
            SigningKey::Rsa(pair, encoding) => {
                let mut signed = vec![0; pair.public().modulus_len()];
                let done = pair.sign(*encoding, &SystemRandom::new(), message, &mut signed);
                done.map(|()| signed).map_err(|_| signature::Error::new())
            }
        }
    }
}

impl JwtSigner for Signing {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

/// Verifies tokens.
struct Verifying(Algorithm, VerifyingKey);

enum VerifyingKey {
    Secret(hmac::Key),
    Rsa(DecodingKey, &'static RsaParameters),
    Curve(UnparsedPublicKey<Vec<u8>>),
}

impl Verifying {
    fn new(algorithm: Algorithm, key: &DecodingKey) -> Result<Self, Error> {
        let curve = |by: &'static dyn VerificationAlgorithm| match (key.family(), key.kind()) {
            (AlgorithmFamily::Ec | AlgorithmFamily::Ed, DecodingKeyKind::SecretOrDer(point)) => {
                Ok(Self(algorithm, VerifyingKey::Curve(UnparsedPublicKey::new(by, point.clone()))))
            }
            _ => Err(Error::from(ErrorKind::InvalidKeyFormat)),
        };
        let parameters = match algorithm {
            // Fails for a public key, so that nobody can use it as a secret.
            Algorithm::HS256 => {
                let secret = hmac::Key::new(hmac::HMAC_SHA256, key.try_get_hmac_secret()?);
                return Ok(Self(algorithm, VerifyingKey::Secret(secret)));
            }
            Algorithm::RS256 => &rsa::RSA_PKCS1_2048_8192_SHA256,
            Algorithm::RS384 => &rsa::RSA_PKCS1_2048_8192_SHA384,
            Algorithm::RS512 => &rsa::RSA_PKCS1_2048_8192_SHA512,
            Algorithm::PS256 => &rsa::RSA_PSS_2048_8192_SHA256,
            Algorithm::PS384 => &rsa::RSA_PSS_2048_8192_SHA384,
            Algorithm::PS512 => &rsa::RSA_PSS_2048_8192_SHA512,
            Algorithm::ES256 => return curve(&ring::signature::ECDSA_P256_SHA256_FIXED),
            Algorithm::EdDSA => return curve(&ring::signature::ED25519),
            Algorithm::ES384 => return curve(&ring::signature::ECDSA_P384_SHA384_FIXED),
            _ => return Err(ErrorKind::InvalidAlgorithm.into()),
        };
        match key.family() {
            AlgorithmFamily::Rsa => Ok(Self(algorithm, VerifyingKey::Rsa(key.clone(), parameters))),
            _ => Err(ErrorKind::InvalidKeyFormat.into()),
        }
    }
}

impl Verifier<Vec<u8>> for Verifying {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), signature::Error> {
        let verified = match &self.1 {
            VerifyingKey::Secret(key) => hmac::verify(key, message, signature),
            VerifyingKey::Curve(key) => key.verify(message, signature),
            VerifyingKey::Rsa(key, parameters) => match key.kind() {
                DecodingKeyKind::SecretOrDer(der) => {
                    UnparsedPublicKey::new(*parameters, der).verify(message, signature)
                }
                DecodingKeyKind::RsaModulusExponent { n, e } => {
                    RsaPublicKeyComponents { n, e }.verify(parameters, message, signature)
                }
            },
        };
        verified.map_err(|_| signature::Error::new())
    }
}

impl JwtVerifier for Verifying {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}
