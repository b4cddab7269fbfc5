//! Creates, copies, moves and deletes keys.

use serde_json::json;
use weir_ais::mount::{CREATOR_HEADER, MOVE_HEADER, SIZE_HEADER, SOURCE_ETAG_HEADER};
use weir_client::{Method, Request, Response, Tries};
use weir_files::{Errno, Expect, Failure, Result, Stored, Transfer};

use super::write::{opened, patience};
use super::{Client, failure_after};
use crate::process;

/// A taken name is a usual answer, and is not logged.
fn as_taken(failure: Failure) -> Failure {
    match failure.errno {
        Errno::ESTALE => Failure { errno: Errno::EEXIST, why: String::new(), ..failure },
        _ => failure,
    }
}

impl Client {
    /// Sends a change with its precondition. If the origin has no conditions, the key's owner evaluates it.
    pub(super) fn send_if(
        &self,
        request: Request<'_>,
        expect: &Expect,
        tries: &mut Tries,
    ) -> Result<Response> {
        let request = request.headers(match expect {
            Expect::Any => None,
            Expect::Absent => Some(("If-None-Match", "*".to_owned())),
            Expect::Etag(etag) => Some(("If-Match", format!("\"{etag}\""))),
        });
        self.cluster.send_conditional(request, tries).map_err(|error| failure_after(tries, error))
    }

    pub(super) fn create_empty(&self, path: &str, token: String) -> Result<Stored> {
        let request = self.about(Method::Put, path).header(CREATOR_HEADER, token).timeout(patience(0));
        let answer = self.send_if(request, &Expect::Absent, &mut Tries::default()).map_err(as_taken)?;
        Ok(self.version(&answer.headers, 0))
    }

    pub(super) fn copy_object(&self, transfer: Transfer<'_>) -> Result<(Stored, String)> {
        let Transfer { from, to, size, is_exclusive, is_move, since } = transfer;
        let request = self
            .about(Method::Put, from)
            .query("object_to", self.settings.bucket.uname(&self.name(to)))
            .headers(is_move.then(|| (MOVE_HEADER, "1".to_owned())))
            .headers(opened(since))
            .timeout(patience(size));
        let expect = if is_exclusive { Expect::Absent } else { Expect::Any };
        let answer = self.send_if(request, &expect, &mut Tries::default()).map_err(as_taken)?;
        let size = answer.headers.parsed(SIZE_HEADER).unwrap_or(size);
        Ok((
            self.version(&answer.headers, size),
            answer.headers.get(SOURCE_ETAG_HEADER).unwrap_or_default().to_owned(),
        ))
    }

    /// Starts the job, and waits for its end.
    pub(super) fn rename_prefix(&self, from: &str, to: &str, token: u64, since: Option<u64>) -> Result<()> {
        let value =
            json!({ "from": self.prefix_of(from), "to": self.prefix_of(to), "id": format!("{token:016x}") });
        let order = json!({ "action": "rename-prefix", "value": value });
        let request = Request::bucket(Method::Post, &self.settings.bucket)
            .headers(opened(since))
            .json(&order)
            .idempotent();
        loop {
            let mut tries = Tries::default();
            match self.cluster.send_with(&request, &mut tries) {
                Ok(answer) if answer.status != 202 => return Ok(()),
                Ok(_) if process::is_interrupted(false) => return Err(Errno::EINTR.into()),
                Ok(_) => {}
                Err(error) if error.status() == Some(409) => return Err(Errno::ENOTEMPTY.into()),
                Err(error) => return Err(failure_after(&tries, error)),
            }
        }
    }
}
