//! Encryption headers. The server does not encrypt objects itself. It passes requests for encryption on to the origin
//! of a remote bucket. It refuses all others instead of ignoring them, unless the operator's disks do what they ask for.

use crate::error::{Result, S3Code, S3Error};
use crate::request::RequestHead;

const SSE: &str = "x-amz-server-side-encryption";
/// The value of [`SSE`] for keys that the server manages.
const OF_DISKS: &str = "AES256";
const KMS_KEY: &str = "x-amz-server-side-encryption-aws-kms-key-id";
const CONTEXT: &str = "x-amz-server-side-encryption-context";
const BUCKET_KEY: &str = "x-amz-server-side-encryption-bucket-key-enabled";
const C_ALGORITHM: &str = "x-amz-server-side-encryption-customer-algorithm";
const C_KEY: &str = "x-amz-server-side-encryption-customer-key";
const C_MD5: &str = "x-amz-server-side-encryption-customer-key-md5";
const SOURCE: [&str; 3] = [
    "x-amz-copy-source-server-side-encryption-customer-algorithm",
    "x-amz-copy-source-server-side-encryption-customer-key",
    "x-amz-copy-source-server-side-encryption-customer-key-md5",
];

/// The encryption that a write asks for, as header fields. Empty if it asks for none.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Encryption(Vec<(&'static str, String)>);

impl Encryption {
    /// Reads the headers of a write. Fails with `InvalidArgument` if the request contradicts itself. Fails with
    /// `NotImplemented` if the client supplies a key (SSE-C), because this server would serve the object without that
    /// key.
    pub(crate) fn parse<H: RequestHead + ?Sized>(head: &H) -> Result<Self> {
        let customer = [C_ALGORITHM, C_KEY, C_MD5].map(|name| head.header(name));
        let has_key = customer.iter().any(Option::is_some);
        let kms_key = head.header(KMS_KEY);
        match head.header(SSE) {
            Some(sse) if has_key => {
                Err(S3Error::argument(SSE, sse, "two kinds of encryption are asked for at once"))
            }
            Some("AES256") if kms_key.is_some() => {
                let key = kms_key.unwrap_or_default();
                Err(S3Error::argument(KMS_KEY, key, "a KMS key does not fit AES256"))
            }
            Some("AES256" | "aws:kms" | "aws:kms:dsse") => {
                let field = |name: &'static str| Some((name, head.header(name)?.to_owned()));
                Ok(Self([SSE, KMS_KEY, CONTEXT, BUCKET_KEY].into_iter().filter_map(field).collect()))
            }
            Some(sse) => Err(S3Error::argument(SSE, sse, "expected AES256, aws:kms or aws:kms:dsse")),
            None => match kms_key {
                Some(key) => Err(S3Error::argument(KMS_KEY, key, "a KMS key is given, but no encryption")),
                None if head.header(CONTEXT).is_some() => {
                    Err(S3Error::argument(CONTEXT, "", "no encryption is asked for"))
                }
                None if has_key => Err(customer_refusal(customer)),
                None => refuse_source(head).map(|()| Self::default()),
            },
        }
    }

    /// The header fields for the origin.
    pub fn fields(&self) -> &[(&'static str, String)] {
        &self.0
    }

    /// Fails if the write asks for an encryption that the disks lack. Call this for an object that stays in the cluster.
    pub fn refuse(&self, are_disks_encrypted: bool) -> Result<()> {
        match self.0.first().map(|(_, kind)| kind.as_str()) {
            None => Ok(()),
            Some(OF_DISKS) if are_disks_encrypted => Ok(()),
            Some(OF_DISKS) => Err(S3Error::not_implemented(
                "server-side encryption outside of remote buckets, unless the nodes have disks_encrypted = true",
            )),
            Some(_) => {
                Err(S3Error::not_implemented("server-side encryption by KMS outside of remote buckets"))
            }
        }
    }

    /// The field with which an answer confirms that encrypted disks have met the request.
    pub fn confirmation<H: RequestHead + ?Sized>(head: &H) -> Option<(&'static str, &'static str)> {
        (head.header(SSE) == Some(OF_DISKS)).then_some((SSE, OF_DISKS))
    }
}

/// Refuses encryption where S3 does not accept it.
pub(crate) fn refuse_on_part<H: RequestHead + ?Sized>(head: &H) -> Result<()> {
    match Encryption::parse(head)?.0.first() {
        None => Ok(()),
        Some((name, value)) => {
            Err(S3Error::argument(name, value, "the upload decides about it, not its parts"))
        }
    }
}

fn customer_refusal([algorithm, key, md5]: [Option<&str>; 3]) -> S3Error {
    match (algorithm, key, md5) {
        (None, ..) => S3Error::argument(C_ALGORITHM, "", "the algorithm is missing"),
        (Some(a), ..) if a != "AES256" => {
            S3Error::new(S3Code::InvalidEncryptionAlgorithmError, "expected AES256")
        }
        (_, None, _) => S3Error::argument(C_KEY, "", "the key is missing"),
        (_, _, None) => S3Error::argument(C_MD5, "", "the MD5 of the key is missing"),
        _ => S3Error::not_implemented("server-side encryption with customer keys"),
    }
}

/// Refuses a read that sends a key or names an encryption. No object here is encrypted, and S3 accepts the
/// name of an encryption only in writes.
pub(crate) fn refuse_on_read<H: RequestHead + ?Sized>(head: &H) -> Result<()> {
    match [C_ALGORITHM, C_KEY, C_MD5, SSE, KMS_KEY].into_iter().find(|name| head.header(name).is_some()) {
        Some(_) => Err(S3Error::new(
            S3Code::InvalidRequest,
            "encryption parameters do not apply: the object is not encrypted",
        )),
        None => Ok(()),
    }
}

fn refuse_source<H: RequestHead + ?Sized>(head: &H) -> Result<()> {
    match SOURCE.into_iter().find(|name| head.header(name).is_some()) {
        Some(_) => Err(S3Error::new(
            S3Code::InvalidRequest,
            "encryption parameters do not apply: the source is not encrypted",
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::PlainHead;

    #[test]
    fn no_request_for_encryption_is_ignored() {
        let check = |headers: &[(&str, &str)], expected: Result<usize, S3Code>| {
            let head = headers.iter().fold(PlainHead::new("PUT", "/b/o"), |h, (n, v)| h.header(n, v));
            let got =
                Encryption::parse(&head).map(|encryption| encryption.fields().len()).map_err(|e| e.code);
            assert_eq!(got, expected, "{headers:?}");
        };
        let (argument, missing) = (Err(S3Code::InvalidArgument), Err(S3Code::NotImplemented));
        check(&[], Ok(0));
        check(&[(SSE, "AES256")], Ok(1));
        check(&[(SSE, "aws:kms"), (KMS_KEY, "k"), (CONTEXT, "c"), (BUCKET_KEY, "true")], Ok(4));
        check(&[(SSE, "aes:kms")], argument);
        check(&[(SSE, "AES256"), (KMS_KEY, "k")], argument);
        check(&[(SSE, "AES256"), (C_ALGORITHM, "AES256"), (C_KEY, "k"), (C_MD5, "m")], argument);
        check(&[(KMS_KEY, "k")], argument);
        check(&[(CONTEXT, "c")], argument);
        check(&[(C_KEY, "k"), (C_MD5, "m")], argument);
        check(&[(C_ALGORITHM, "AES256")], argument);
        check(&[(C_ALGORITHM, "AES256"), (C_KEY, "k")], argument);
        check(&[(C_ALGORITHM, "DES")], Err(S3Code::InvalidEncryptionAlgorithmError));
        check(&[(C_ALGORITHM, "AES256"), (C_KEY, "k"), (C_MD5, "m")], missing);
        check(&[(SOURCE[0], "AES256")], Err(S3Code::InvalidRequest));
        let encrypted = PlainHead::new("PUT", "/b/o").header(SSE, "AES256");
        assert_eq!(
            Encryption::parse(&encrypted).unwrap().refuse(false).unwrap_err().code,
            S3Code::NotImplemented
        );
        assert_eq!(refuse_on_part(&encrypted).unwrap_err().code, S3Code::InvalidArgument);
        assert_eq!(refuse_on_read(&PlainHead::new("GET", "/b/o")), Ok(()));
        for name in [C_ALGORITHM, SSE, KMS_KEY] {
            let get = PlainHead::new("GET", "/b/o").header(name, "AES256");
            assert_eq!(refuse_on_read(&get).unwrap_err().code, S3Code::InvalidRequest, "{name}");
        }
    }
}
