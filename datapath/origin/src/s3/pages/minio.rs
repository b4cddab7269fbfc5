//! Avoids the starts after which MinIO skips keys.
//!
//! After `start-after=train/7`, MinIO reads the neighbour `train-v2/` again and counts its keys towards `max-keys`. It then leaves
//! `train/` too early. Its continuation tokens do not have this fault, nor does a start in their form. But each such start makes
//! MinIO scan the rest of the listing in the background, so it is used only to leave a directory that has neighbours.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::{PROBE_ROWS, Pager, Run, Stop, is_neighbour, keys, stems};
use crate::{ListQuery, OriginError};

/// Follows the last key in a token.
pub(super) const MARK: &str = "[minio_cache:v2,return:]";

/// Whether MinIO has made this continuation token.
pub(super) fn is_token(token: &str) -> bool {
    STANDARD.decode(token).is_ok_and(|text| String::from_utf8_lossy(&text).contains("[minio_cache:v2,"))
}

impl Pager<'_, '_> {
    /// The rows after a key, or after a token.
    pub(super) async fn read_minio(&mut self, after: &str, token: Option<String>) -> Result<Run, Stop> {
        let prefix = &self.query.prefix;
        let directory = if token.is_none() { self.directory_with_neighbours(after).await? } else { None };
        let Some(directory) = directory else { return self.follow(prefix, after, after, token).await };
        if self.delimiter.is_none() {
            let inside = self.follow(&directory, after, after, None).await?;
            if inside.until.is_some() {
                return Ok(Run { token: None, ..inside });
            }
        }
        self.follow(prefix, after, &format!("{after}{MARK}"), None).await
    }

    /// The innermost directory around a key that has neighbours within the query's prefix.
    async fn directory_with_neighbours(&mut self, key: &str) -> Result<Option<String>, Stop> {
        for stem in stems(key, self.query.prefix.len(), |c| c == '/').into_iter().rev() {
            let request = ListQuery { delimiter: Some("/".into()), ..self.request(stem, "", PROBE_ROWS) };
            let has_neighbours = match self.first_rows(request).await {
                // A policy may allow only the query's exact prefix.
                Err(Stop::Failed(OriginError::Denied { status: 403, .. })) => true,
                response => keys(&response?).any(|key| is_neighbour(key, stem)),
            };
            if has_neighbours {
                return Ok(Some(format!("{stem}/")));
            }
        }
        Ok(None)
    }
}
