//! Notes facts about the request that is being polled.

use std::fmt::Write as _;

use weir_auth::{Grant, Principal};
use weir_types::Bucket;
use weir_types::limits::USAGE_NAME_BYTES_MAX;
use weir_types::meter::{self, CacheResult};

/// The error code of a request whose client has disconnected, or stopped reading.
pub(crate) const CLIENT_GONE: &str = "ClientGone";
/// That of a response that failed after its head.
pub(crate) const BODY_CUT: &str = "BodyCutShort";

/// Notes the caller.
pub(crate) fn caller(grant: &Grant) {
    meter::with(|meter| {
        if *grant.principal() != Principal::Public {
            set_name(&mut meter.account.user, grant.principal().name());
        }
        if let Principal::AccessKey(key) | Principal::User { key, .. } = grant.principal() {
            set_name(&mut meter.account.key_id, key);
        }
        if let Some(session) = grant.session() {
            set_name(&mut meter.person, &session.identity);
        }
    });
}

/// Counts the request for this user.
pub(crate) fn user(name: &str) {
    meter::with(|meter| set_name(&mut meter.account.user, name));
}

pub(super) fn set_name(to: &mut String, name: &str) {
    to.clear();
    if !name.is_empty() {
        to.push_str(&name[..name.floor_char_boundary(USAGE_NAME_BYTES_MAX)]);
    }
}

/// Notes the request's bucket, unless it has one. The bucket must exist, or any caller could fill the tables.
pub fn bucket(bucket: &Bucket) {
    meter::with(|meter| set_bucket(&mut meter.account.bucket, bucket));
}

pub(crate) fn set_bucket(to: &mut String, bucket: &Bucket) {
    if to.is_empty() && bucket.namespace.is_global() {
        to.extend([bucket.provider.scheme(), "://", bucket.name.as_str()]);
    } else if to.is_empty() {
        // Writing to a String cannot fail.
        let _ = write!(to, "{bucket}");
    }
}

/// Notes whether the cache had an object, if its bucket is remote.
pub fn lookup(bucket: &Bucket, is_hit: bool) {
    if bucket.is_remote() {
        meter::with(|meter| meter.note_lookup(if is_hit { CacheResult::Hit } else { CacheResult::Miss }));
    }
}

/// Forgets the lookups so far, which were for other objects than the one in the response.
pub fn forget_lookups() {
    meter::with(|meter| (meter.facts.lookup, meter.facts.used_origin) = (None, false));
}

/// Counts bytes of a remote object that came from the cache, and those that had to come from the origin.
pub(crate) fn read_bytes(hit: u64, missed: u64) {
    meter::with(|meter| {
        meter.facts.own.hit_bytes += hit;
        meter.facts.own.missed_bytes += missed;
    });
}

/// Notes why the request fails.
pub fn error(code: &str, cause: &str) {
    meter::with(|meter| meter.note_error(code, cause));
}

/// Notes an error response. The status stands in for an empty code.
pub fn refusal(status: u16, code: &str, cause: &str) {
    if code.is_empty() { error(&code_of(status), cause) } else { error(code, cause) }
}

/// A status as an error code, such as `BadGateway`.
pub(crate) fn code_of(status: u16) -> String {
    match status {
        ..400 => BODY_CUT.into(),
        _ => weir_http::reason(status).replace(' ', ""),
    }
}

/// Counts the file of a remote object that a cache node gives to a mount. Its owner may not hear of the read.
pub fn kept_file(bytes: u64) {
    meter::with(|meter| {
        meter.note_lookup(CacheResult::Hit);
        meter.facts.own.hit_bytes += if meter.facts.lookup == Some(CacheResult::Miss) { 0 } else { bytes };
    });
}

/// Counts bytes of the response.
pub fn sent(bytes: u64) {
    meter::with(|meter| meter.note_sent(bytes));
}

/// Notes that the request is a batch, whose items count in its place.
pub fn batch(items: &[weir_ais::BatchItem]) {
    let Some(first) = items.first() else { return };
    meter::with(|meter| {
        // Looking up the items' sizes has read nothing for the client.
        (meter.facts.is_batch, meter.facts.own.hit_bytes, meter.facts.own.missed_bytes) = (true, 0, 0);
        first.object.as_str().clone_into(&mut meter.first_key);
    });
}
