//! Keeps MinIO from ending a listing too early.
//!
//! After `start-after=train/7`, MinIO reads `train-v2/` again, although those names come first. It counts them towards
//! `max-keys`, and then calls the page the last one. It has no such limit for a start with the mark of its own tokens.
//! But that start makes it scan on in the background, so only pages that claim to be the last are asked for again.

use std::sync::atomic::{AtomicBool, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderMap;

use crate::ListQuery;

/// Follows the last name in a token.
const MARK: &str = "[minio_cache:v2,return:]";

/// Whether an endpoint has turned out to be MinIO.
#[derive(Debug, Default)]
pub(crate) struct Minio(AtomicBool);

impl Minio {
    /// Looks at the header of an answer.
    pub(super) fn note_answer(&self, headers: &HeaderMap) {
        self.note(
            headers.get(http::header::SERVER).is_some_and(|server| server.as_bytes().starts_with(b"MinIO")),
        );
    }

    /// Looks at a continuation token. A proxy in front of MinIO may replace its name in the header.
    pub(super) fn note_token(&self, token: &str) {
        self.note(
            STANDARD
                .decode(token)
                .is_ok_and(|text| String::from_utf8_lossy(&text).contains("[minio_cache:v2,")),
        );
    }

    fn note(&self, is_minio: bool) {
        if is_minio {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    /// The `start-after` with which to ask again for a page that claims to be the last. `None` if the claim holds.
    pub(super) fn second_start(&self, query: &ListQuery) -> Option<String> {
        let is_in_directory =
            query.start_after.strip_prefix(&query.prefix).is_some_and(|rest| rest.contains('/'));
        (is_in_directory && self.0.load(Ordering::Relaxed)).then(|| format!("{}{MARK}", query.start_after))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_start_within_a_directory_of_minio_is_repeated() {
        let minio = Minio::default();
        let second = |prefix: &str, start: &str| {
            minio.second_start(&ListQuery {
                prefix: prefix.into(),
                start_after: start.into(),
                ..ListQuery::default()
            })
        };
        minio.note_token(&STANDARD.encode("train/7"));
        minio.note_token("no base64!");
        assert_eq!(second("", "train/7"), None);
        minio.note_token(&STANDARD.encode("train/7[minio_cache:v2,id:1,p:0,s:0]"));
        assert_eq!(second("tr", "train/7").as_deref(), Some("train/7[minio_cache:v2,return:]"));
        assert_eq!([second("", ""), second("", "7"), second("train/", "train/7")], [None, None, None]);
    }
}
