//! Reads certificates and private keys from PEM files.

use std::io::{Error, ErrorKind, Read, Result};

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use weir_types::limits::CERTIFICATE_FILE_BYTES_MAX;

/// The certificates of a file. There is at least one.
pub fn certificates(file: impl Read) -> Result<Vec<CertificateDer<'static>>> {
    let all: Option<Vec<_>> = CertificateDer::pem_slice_iter(&read(file)?).map(|one| one.ok()).collect();
    all.filter(|all| !all.is_empty())
        .ok_or_else(|| expected("certificates in PEM (-----BEGIN CERTIFICATE-----)"))
}

/// The first private key of a file.
pub fn private_key(file: impl Read) -> Result<PrivateKeyDer<'static>> {
    PrivateKeyDer::from_pem_slice(&read(file)?)
        .map_err(|_| expected("a private key in PEM, without a passphrase"))
}

/// The content of a file of bounded size, without its byte order mark.
pub fn read(file: impl Read) -> Result<Vec<u8>> {
    let mut text = Vec::new();
    file.take(CERTIFICATE_FILE_BYTES_MAX + 1).read_to_end(&mut text)?;
    if text.len() as u64 > CERTIFICATE_FILE_BYTES_MAX {
        return Err(expected(&format!("at most {} MiB in PEM", CERTIFICATE_FILE_BYTES_MAX >> 20)));
    }
    Ok(weir_types::without_byte_order_mark(&text).to_vec())
}

fn expected(what: &str) -> Error {
    Error::new(ErrorKind::InvalidData, format!("expected {what}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_certificate_of_a_file_is_left_out() {
        let count = |parts: &[&str]| certificates(parts.concat().as_bytes()).ok().map(|all| all.len());
        let pem = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        assert_eq!(count(&["\u{feff}", pem, pem]), Some(2));
        assert_eq!(count(&[pem, &pem[..35]]), None);
        assert_eq!(count(&[pem, &"\n".repeat(CERTIFICATE_FILE_BYTES_MAX as usize), pem]), None);
        assert_eq!(count(&[]), None);
    }
}
