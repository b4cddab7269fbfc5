//! Answers the requests for a file. The tree of its commit says whether it exists, and answers a HEAD.

use std::time::Duration;

use serde::Deserialize;
use weir_conn::Conn;
use weir_http::{BodyLength, Method};
use weir_origin::hub_masks::is_masked;
use weir_shard::Op;
use weir_shard::http::answer::{Answer, write_head};
use weir_shard::http::body::Body;
use weir_shard::http::serve::{HUB_PATH, Handled};
use weir_types::hub::{Head, Revision};

use super::Hub;
use super::api::no_entry;
use super::errors::{COMMIT_HEADER, Refusal};
use super::tree::{Tree, encoded};

/// How long a request waits for a tree. A large one takes many requests to the hub, and a file needs only one.
const TREE_WAIT_MAX: Duration = Duration::from_secs(3);
/// Without Xet, `huggingface_hub` refuses a file that a HEAD shows to have more bytes than this.
const SHOWN_BYTES_MAX: u64 = 50_000_000_000;

/// A row of a tree.
#[derive(Deserialize)]
struct Entry {
    r#type: String,
    #[serde(default)]
    size: u64,
    oid: String,
    lfs: Option<Large>,
}

#[derive(Deserialize)]
struct Large {
    oid: String,
}

impl Hub<'_, '_> {
    pub(super) async fn file(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        (asked, head): (&Revision, &Head),
        path: &str,
    ) -> Result<Handled, Refusal> {
        let mut entry = None;
        if let Ok(Ok(lines)) = self.request.shard.handle.timeout(TREE_WAIT_MAX, self.tree(head)).await {
            let found =
                Tree(&lines).find(path).and_then(|row| serde_json::from_slice::<Entry>(row.json).ok());
            entry = Some(found.filter(|entry| entry.r#type == "file").ok_or_else(|| no_entry(head, path))?);
        }
        let Revision { kind, id, name: commit } = &head.commit;
        if asked.name != *commit {
            // A client fetches the bytes from this location, and resumes there. So a branch may move meanwhile.
            let kind = if *kind == "models" { String::new() } else { format!("{kind}/") };
            let location = format!("{HUB_PATH}{kind}{id}/resolve/{commit}/{}", encoded(path));
            let answer = Answer::new(307).header("Location", location).header(COMMIT_HEADER, commit);
            return Ok(self.request.answer(conn, Op::Head, answer).await?);
        }
        match entry.filter(|_| self.request.head.method == Method::Head) {
            Some(Entry { size, oid, lfs, .. }) => {
                self.describe(conn, commit, &lfs.map_or(oid, |large| large.oid), size).await
            }
            None => self.send_file(conn, body, head, path).await,
        }
    }

    /// Answers a HEAD.
    pub(super) async fn describe(
        &self,
        conn: &Conn,
        commit: &str,
        etag: &str,
        size: u64,
    ) -> Result<Handled, Refusal> {
        let is_hubs_client =
            self.request.head.header("user-agent").is_some_and(|agent| agent.contains("hf_hub/"));
        // The client then takes the size from its GET.
        let length = if is_hubs_client && size > SHOWN_BYTES_MAX {
            BodyLength::Absent
        } else {
            BodyLength::Length(size)
        };
        conn.send_two(&self.file_head(200, (commit, etag), None, length), &[]).await?;
        Ok(Handled { op: Op::Head, status: 200, broken: false })
    }

    pub(super) fn file_head(
        &self,
        status: u16,
        (commit, etag): (&str, &str),
        range: Option<&str>,
        length: BodyLength,
    ) -> Vec<u8> {
        // Clients store a file under its ETag, so they must not get one that other files have too.
        let is_own = !etag.is_empty() && !is_masked(etag);
        let (mut out, etag) = (Vec::with_capacity(512), format!("\"{etag}\""));
        let fields = [
            (COMMIT_HEADER, commit),
            ("Accept-Ranges", "bytes"),
            ("Content-Type", "application/octet-stream"),
            ("X-Content-Type-Options", "nosniff"),
        ];
        let fields = fields.into_iter().chain(is_own.then_some(("ETag", etag.as_str())));
        let fields = fields.chain(range.map(|range| ("Content-Range", range)));
        write_head(&mut out, status, &self.request.shard.date(), fields, length, self.request.keep.into());
        out
    }
}
