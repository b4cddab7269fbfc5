//! Creates, copies, moves and deletes keys.

use serde_json::json;
use weir_ais::mount::{CONDITIONS_HEADER, CREATOR_HEADER, MOVE_HEADER, SIZE_HEADER, SOURCE_ETAG_HEADER};
use weir_files::{Cluster as _, Errno, Expect, Failure, Result, Retry, Stored, Transfer};
use weir_http::Method;

use super::peer::{Answer, Body, Call};
use super::write::patience;
use super::{Client, To, Tries};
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
        path: &str,
        mut call: Call<'_>,
        expect: &Expect,
        tries: &mut Tries,
    ) -> Result<Answer> {
        call.fields.extend(match expect {
            Expect::Any => None,
            Expect::Absent => Some(("If-None-Match", "*".to_owned())),
            Expect::Etag(etag) => Some(("If-Match", format!("\"{etag}\""))),
        });
        match self.send(To::Owner(path), &call, tries) {
            Err(_) if tries.lacks_conditions => {
                call.fields.push((CONDITIONS_HEADER, "owner".to_owned()));
                self.send(To::Owner(path), &call, tries)
            }
            answer => answer,
        }
    }

    pub(super) fn create_empty(&self, path: &str, token: u64) -> Result<Stored> {
        let mut call = self.about(Method::Put, path, &[]);
        (call.fields, call.patience) = (vec![(CREATOR_HEADER, format!("{token:016x}"))], patience(0));
        let answer = self.send_if(path, call, &Expect::Absent, &mut Tries::default()).map_err(as_taken)?;
        Ok(self.version(&answer, 0))
    }

    pub(super) fn copy_object(&self, transfer: Transfer<'_>) -> Result<(Stored, String)> {
        let Transfer { from, to, size, is_exclusive, is_move } = transfer;
        let mut call =
            self.about(Method::Put, from, &[("object_to", &self.settings.bucket.uname(&self.name(to)))]);
        (call.fields, call.patience) =
            (Vec::from_iter(is_move.then(|| (MOVE_HEADER, "1".to_owned()))), patience(size));
        let expect = if is_exclusive { Expect::Absent } else { Expect::Any };
        let answer = self.send_if(from, call, &expect, &mut Tries::default()).map_err(as_taken)?;
        let size = answer.field(SIZE_HEADER).and_then(|size| size.parse().ok()).unwrap_or(size);
        Ok((self.version(&answer, size), answer.field(SOURCE_ETAG_HEADER).unwrap_or_default().to_owned()))
    }

    /// A move for nodes that only copy.
    pub(super) fn move_in_steps(&self, transfer: Transfer<'_>) -> Result<(Stored, String)> {
        let head = || self.head(transfer.from, true, Retry::UntilTimeout);
        let old = head()?.ok_or(Errno::ENOENT)?;
        let (new, _) = self.copy_object(Transfer {
            size: old.version.size,
            is_move: false,
            is_exclusive: false,
            ..transfer
        })?;
        // An origin gives the copy of a multipart object another ETag.
        let is_of_old = new.etag == old.etag || head()?.is_some_and(|now| now.version.is_same(&old.version));
        self.delete_object(transfer.from, &Expect::of(Some(&old)))?;
        let etag = if is_of_old { old.etag } else { new.etag.clone() };
        Ok((new, etag))
    }

    pub(super) fn delete_object(&self, path: &str, expect: &Expect) -> Result<()> {
        let call = Call { patience: patience(0), ..self.about(Method::Delete, path, &[]) };
        match self.send_if(path, call, expect, &mut Tries::default()) {
            Err(failure) if !matches!(failure.errno, Errno::ENOENT | Errno::ESTALE) => Err(failure),
            _ => Ok(()),
        }
    }

    /// Starts the job, and waits for its end.
    pub(super) fn rename_prefix(&self, from: &str, to: &str, token: u64) -> Result<()> {
        let value =
            json!({ "from": self.prefix_of(from), "to": self.prefix_of(to), "id": format!("{token:016x}") });
        let order = json!({ "action": "rename-prefix", "value": value }).to_string();
        let call = self.call(Method::Post, format!("/v1/buckets/{}", self.settings.bucket.name), &[]);
        let call = Call { body: Body::Bytes(order.as_bytes()), ..call };
        loop {
            let mut tries = Tries::default();
            match self.send(To::Gateway, &call, &mut tries) {
                Ok(answer) if answer.status != 202 => return Ok(()),
                Ok(_) if process::is_interrupted(false) => return Err(Errno::EINTR.into()),
                Ok(_) => {}
                Err(_) if tries.status == 409 => return Err(Errno::ENOTEMPTY.into()),
                Err(failure) => return Err(failure),
            }
        }
    }
}
