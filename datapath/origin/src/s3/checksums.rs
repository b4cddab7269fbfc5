//! S3's flexible checksums in writes. Many S3 services refuse them, or refuse some kinds, in words of their own. So a
//! refused write goes again without its checksum. If that succeeds, the endpoint gets no such checksum for a while.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use weir_types::{Checksum, ChecksumKind};

use crate::{OriginError, UploadChecksum};

/// For this long, an endpoint gets no checksum of a kind that it has refused. The refusal may have had another cause.
const PAUSE: Duration = Duration::from_secs(60 * 60);

/// Each kind with its header, and with its name in `x-amz-checksum-algorithm`.
pub(super) const KINDS: [(ChecksumKind, &str, &str); 10] = [
    (ChecksumKind::Crc32c, "x-amz-checksum-crc32c", "CRC32C"),
    (ChecksumKind::Crc32, "x-amz-checksum-crc32", "CRC32"),
    (ChecksumKind::Crc64Nvme, "x-amz-checksum-crc64nvme", "CRC64NVME"),
    (ChecksumKind::Sha1, "x-amz-checksum-sha1", "SHA1"),
    (ChecksumKind::Sha256, "x-amz-checksum-sha256", "SHA256"),
    (ChecksumKind::Sha512, "x-amz-checksum-sha512", "SHA512"),
    (ChecksumKind::Md5, "x-amz-checksum-md5", "MD5"),
    (ChecksumKind::XxHash2, "x-amz-checksum-xxhash64", "XXHASH64"),
    (ChecksumKind::Xxh3, "x-amz-checksum-xxhash3", "XXHASH3"),
    (ChecksumKind::Xxh128, "x-amz-checksum-xxhash128", "XXHASH128"),
];

/// The header field that states the checksum of a body.
pub(super) fn field(sum: &Checksum) -> Option<(&'static str, String)> {
    let (_, header, _) = KINDS.into_iter().find(|(kind, ..)| *kind == sum.kind)?;
    Some((header, STANDARD.encode(&sum.value)))
}

/// The name of a kind in S3.
pub(super) fn algorithm(kind: ChecksumKind) -> Option<&'static str> {
    KINDS.into_iter().find(|(other, ..)| *other == kind).map(|(.., name)| name)
}

/// The XML element that states the checksum of a part.
pub(super) fn element(sum: &Checksum) -> Option<String> {
    let name = algorithm(sum.kind)?;
    Some(format!("<Checksum{name}>{}</Checksum{name}>", STANDARD.encode(&sum.value)))
}

/// Whether a write may have failed because the origin does not know its checksum. Some services leave unknown headers
/// out of the signature.
pub(super) fn may_be_unknown(error: &OriginError) -> bool {
    let OriginError::Denied { status, code, .. } = error else { return false };
    matches!(status, 400 | 501) && !code.ends_with("Digest") && !code.ends_with("Mismatch")
        || code == "SignatureDoesNotMatch"
}

/// A use of checksums. An origin may take a kind for objects, and refuse it for uploads.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Use {
    Object(ChecksumKind),
    Upload(UploadChecksum),
}

/// The uses that an endpoint has refused, each with the end of its pause.
#[derive(Debug, Default)]
pub(crate) struct RefusedChecksums(Mutex<HashMap<Use, Instant>>);

impl RefusedChecksums {
    pub(super) fn has(&self, wanted: Use) -> bool {
        self.0.lock().get(&wanted).is_some_and(|until| Instant::now() < *until)
    }

    pub(super) fn note(&self, url: &str, refused: Use) {
        if self.0.lock().insert(refused, Instant::now() + PAUSE).is_none() {
            let (kind, of) = match refused {
                Use::Object(kind) => (kind, "objects"),
                Use::Upload(checksum) => (checksum.kind, "multipart uploads"),
            };
            let kind = algorithm(kind).unwrap_or_default();
            tracing::info!("origin {url} keeps no {kind} of {of}: only their cached copies have it");
        }
    }
}
