//! Answers the requests for a file. The tree of its commit says whether it exists, and answers a HEAD.

use std::time::Duration;

use serde::Deserialize;
use weir_conn::Conn;
use weir_http::{BodyLength, Method};
use weir_origin::hub_masks::is_masked;
use weir_shard::Op;
use weir_shard::http::answer::{Answer, add_field, start_head};
use weir_shard::http::body::Body;
use weir_shard::http::request::{HUB_PATH, Handled};
use weir_shard::records::peer::add_costs;
use weir_types::hub::{Head, NO_REVISION, Revision, Subject};

use super::Hub;
use super::api::{document_about, no_entry};
use super::documents::has_failed;
use super::errors::{COMMIT_HEADER, HubError, Refusal};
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

impl Entry {
    fn of_file(tree: &[u8], head: &Head, path: &str) -> Result<Self, HubError> {
        let found = Tree(tree).find(path).and_then(|row| serde_json::from_slice::<Self>(row.json).ok());
        found.filter(|entry| entry.r#type == "file").ok_or_else(|| no_entry(head, path))
    }
}

impl Hub<'_, '_> {
    /// Answers with a file as git has it.
    pub(super) async fn raw(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        (asked, head): (&Revision, &Head),
        path: &str,
    ) -> Result<Handled, Refusal> {
        let Entry { size, lfs: Some(Large { oid }), .. } =
            Entry::of_file(&self.tree(head).await?, head, path)?
        else {
            return self.file(conn, body, (asked, head), path).await;
        };
        let pointer = format!("version https://git-lfs.github.com/spec/v1\noid sha256:{oid}\nsize {size}\n");
        let answer = Answer::new(200).header(COMMIT_HEADER, &head.commit.name).body("text/plain", pointer);
        Ok(self.request.answer(conn, Op::Get, answer).await?)
    }

    pub(super) async fn file(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        (asked, head): (&Revision, &Head),
        path: &str,
    ) -> Result<Handled, Refusal> {
        let mut entry = None;
        if !has_failed(&document_about(head, Subject::Tree))
            && let Ok(tree) = self.request.shard.handle.timeout(TREE_WAIT_MAX, self.tree(head)).await
        {
            match tree {
                Ok(lines) => entry = Some(Entry::of_file(&lines, head, path)?),
                // The branch must not lead to that commit. The commit's own cached files stay readable.
                Err(error) if error.code == NO_REVISION && asked.name != head.commit.name => {
                    return Err(error.into());
                }
                Err(_) => {}
            }
        }
        let Revision { kind, id, name: commit } = &head.commit;
        if asked.name != *commit {
            // A client fetches the bytes from this location, and resumes there. So a branch may move meanwhile.
            let kind = if *kind == "models" { String::new() } else { format!("{kind}/") };
            let location = format!("{HUB_PATH}{kind}{id}/resolve/{commit}/{}", encoded(path));
            let answer = Answer::new(307).header("Location", location).header(COMMIT_HEADER, commit);
            return Ok(self.request.answer(conn, Op::Head, answer).await?);
        }
        match entry {
            // The client for JavaScript asks for the first byte of each file, and takes the size from this field.
            Some(Entry { size: 0, oid, .. }) if self.request.head.header("range") == Some("bytes=0-0") => {
                conn.send_two(
                    &self.file_head(200, (commit, &oid), Some("bytes */0"), BodyLength::Length(0)),
                    &[],
                )
                .await?;
                Ok(Handled { op: Op::Get, status: 200, broken: false })
            }
            Some(Entry { size, oid, lfs, .. }) if self.request.head.method == Method::Head => {
                self.describe(conn, commit, &lfs.map_or(oid, |large| large.oid), size).await
            }
            _ => self.send_file(conn, body, head, path).await,
        }
    }

    /// Whether the trees of two commits are known, and have the same file at a path.
    pub(super) async fn is_same_file(&self, [one, other]: [&Head; 2], path: &str) -> bool {
        let oid = async |head| Some(Entry::of_file(&self.tree(head).await.ok()?, head, path).ok()?.oid);
        let first = oid(one).await;
        first.is_some() && first == oid(other).await
    }

    /// Answers a HEAD.
    pub(super) async fn describe(
        &self,
        conn: &Conn,
        commit: &str,
        etag: &str,
        size: u64,
    ) -> Result<Handled, Refusal> {
        let version = self.request.head.header("user-agent").and_then(|agent| agent.split_once("hf_hub/"));
        // The client then takes the size from its GET. Its versions before 1.0 refuse a file without a size.
        let length =
            if version.is_some_and(|(_, version)| !version.starts_with("0.")) && size > SHOWN_BYTES_MAX {
                BodyLength::Absent
            } else {
                BodyLength::Length(size)
            };
        let mut head = self.file_head(200, (commit, etag), None, length);
        add_costs(&mut head);
        conn.send_two(&head, &[]).await?;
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
        let mut head = start_head(&mut out, status, &self.request.shard.date());
        fields.for_each(|(name, value)| add_field(&mut head, name, value));
        self.request.add_own_fields(&mut head);
        head.finish(length, self.request.keep);
        out
    }
}
