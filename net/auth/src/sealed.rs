//! Encrypts the secrets of users' access keys, as they are stored and sent between nodes.
//!
//! Signature Version 4 needs the secret itself: the server calculates the same HMAC as the client. So a one-way hash,
//! as for passwords, is not possible. Instead one random key encrypts all secrets. The cluster's state holds that key
//! only in encrypted form, once for each [`Opener`]. An opener comes from a file that is not a part of the state.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom as _, SystemRandom};
use zeroize::Zeroizing;

use crate::peer::mac;
use crate::{AuthError, Secret};

/// Length of the key for secrets, in bytes.
const KEY_BYTES: usize = 32;
/// Labels that separate the two uses of an opener's secret from each other and from all other uses.
const OPENS: &[u8] = b"weir seal v1";
const NAMES: &[u8] = b"weir seal id v1";
/// Letters of generated key IDs.
const LETTERS: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";

/// A key derived from a file that the nodes have. It encrypts the [`SecretsKey`].
#[derive(Clone)]
pub struct Opener {
    id: [u8; 16],
    key: SecretsKey,
}

/// The key that encrypts the secrets of users' keys.
#[derive(Clone)]
pub struct SecretsKey(Zeroizing<[u8; KEY_BYTES]>);

impl std::fmt::Debug for Opener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Opener")
    }
}

impl std::fmt::Debug for SecretsKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SecretsKey")
    }
}

impl Opener {
    /// Derives an opener from the content of a secret file, such as the token key or the join secret.
    pub fn new(file: &Secret) -> Self {
        let mut id = [0; 16];
        id.copy_from_slice(&mac(file, &[NAMES])[..16]);
        Self { id, key: SecretsKey(Zeroizing::new(mac(file, &[OPENS]))) }
    }

    /// Identifies the opener without revealing it.
    pub fn id(&self) -> [u8; 16] {
        self.id
    }

    /// Encrypts the key for secrets.
    pub fn seal(&self, key: &SecretsKey) -> Result<Vec<u8>, AuthError> {
        self.key.encrypt(OPENS, &*key.0)
    }

    /// Decrypts the result of [`Self::seal`]. `None` if another opener encrypted it, or if it was changed.
    pub fn open(&self, sealed: &[u8]) -> Option<SecretsKey> {
        let bytes = self.key.decrypt(OPENS, sealed)?;
        Some(SecretsKey(Zeroizing::new(bytes.as_slice().try_into().ok()?)))
    }
}

impl SecretsKey {
    /// A new random key.
    pub fn generate() -> Result<Self, AuthError> {
        let mut key = Zeroizing::new([0; KEY_BYTES]);
        random(&mut *key)?;
        Ok(Self(key))
    }

    /// Encrypts the secret of the access key with this ID.
    pub fn seal(&self, id: &str, secret: &Secret) -> Result<Vec<u8>, AuthError> {
        self.encrypt(id.as_bytes(), secret.expose())
    }

    /// Decrypts a secret. `None` if it belongs to another access key, or was changed.
    pub fn open(&self, id: &str, sealed: &[u8]) -> Option<Secret> {
        self.decrypt(id.as_bytes(), sealed).map(|bytes| Secret::new(bytes.to_vec()))
    }

    fn cipher(&self) -> LessSafeKey {
        let key = UnboundKey::new(&AES_256_GCM, &*self.0).expect("the key has the cipher's length");
        LessSafeKey::new(key)
    }

    /// The nonce is random and comes first. One key encrypts a few million texts at most, far from the number at
    /// which two nonces could be equal.
    fn encrypt(&self, context: &[u8], text: &[u8]) -> Result<Vec<u8>, AuthError> {
        let mut nonce = [0; NONCE_LEN];
        random(&mut nonce)?;
        let mut sealed = Zeroizing::new(text.to_vec());
        let done = self.cipher().seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::from(context),
            &mut *sealed,
        );
        done.map_err(|_| AuthError::Random)?;
        Ok([&nonce[..], &sealed].concat())
    }

    fn decrypt(&self, context: &[u8], sealed: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        let (nonce, text) = sealed.split_first_chunk::<NONCE_LEN>()?;
        let mut text = Zeroizing::new(text.to_vec());
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let length = self.cipher().open_in_place(nonce, Aad::from(context), &mut text).ok()?.len();
        text.truncate(length);
        Some(text)
    }
}

/// A new access key: its ID of 20 letters and digits, and its secret of 40 characters.
pub fn generate_access_key() -> Result<(String, Secret), AuthError> {
    use base64::Engine as _;
    let mut bytes = Zeroizing::new([0; 46]);
    random(&mut *bytes)?;
    let (id, secret) = bytes.split_at(16);
    let letters = id.iter().map(|byte| char::from(LETTERS[usize::from(*byte) % LETTERS.len()]));
    // This alphabet has no `/` and `+`, because people paste secrets into URLs.
    let secret = base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(secret);
    Ok(("WEIR".chars().chain(letters).collect(), Secret::new(secret)))
}

pub(crate) fn random(bytes: &mut [u8]) -> Result<(), AuthError> {
    SystemRandom::new().fill(bytes).map_err(|_| AuthError::Random)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_opens_for_its_key_alone() {
        let (file, other) = (Secret::new("a token key of enough bytes"), Secret::new("another token key..."));
        let (opener, key) = (Opener::new(&file), SecretsKey::generate().unwrap());
        let sealed = opener.seal(&key).unwrap();
        let opened = Opener::new(&file).open(&sealed).unwrap();
        let secret = key.seal("WEIR1", &Secret::new("planted-secret")).unwrap();
        assert!(opened.open("WEIR1", &secret).unwrap().matches(b"planted-secret"));
        assert!(opened.open("WEIR2", &secret).is_none(), "moved to another ID");
        assert!(Opener::new(&other).open(&sealed).is_none());
        assert_ne!(Opener::new(&other).id(), opener.id());
        for at in 0..secret.len() {
            let mut changed = secret.clone();
            changed[at] ^= 1;
            assert!(key.open("WEIR1", &changed).is_none(), "byte {at}");
        }
        assert!((0..28).all(|length| key.open("WEIR1", &secret[..length]).is_none()));
        assert_ne!(secret, key.seal("WEIR1", &Secret::new("planted-secret")).unwrap());
        assert!(!secret.windows(7).any(|part| part == b"planted"));
        assert_eq!(format!("{opener:?} {key:?}"), "Opener SecretsKey");
    }

    #[test]
    fn generated_keys_differ_and_fit_everywhere() {
        let (id, secret) = generate_access_key().unwrap();
        assert_eq!((id.len(), secret.len()), (20, 40));
        assert!(id.bytes().all(|b| b.is_ascii_uppercase() || b.is_ascii_digit()), "{id}");
        assert_ne!(generate_access_key().unwrap().0, id);
    }
}
