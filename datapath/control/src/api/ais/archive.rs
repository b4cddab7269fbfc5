//! Starts a job that puts objects into one archive: checks the name of the archive and the rights.

use weir_ais::AisError;
use weir_archive::Format;
use weir_auth::{Denied, Grant};
use weir_cluster::{ArchiveOrder, JobOrder};
use weir_types::Access;

use super::job_permissions::READ;
use super::{Answer, error, jobs, on_mask};
use crate::api::Asked;
use crate::core::ControlCore;

/// Starts the job, and returns its ID. `mime` is the type that the client states, or empty.
pub(super) async fn begin(core: &ControlCore, order: ArchiveOrder, mime: &str, asked: &Asked<'_>) -> Answer {
    format_of(order.name.as_str(), mime)?;
    jobs::bounded(&order.selection)?;
    let at_archive = authorize(&asked.grant, &order).map_err(AisError::of)?;
    let from = core.bucket_with(&order.from, order.selection.first_prefix()).await.map_err(error::of)?;
    let to = core.bucket_with(&order.to, order.name.as_str()).await.map_err(error::of)?;
    on_mask(asked, READ, &order.from, &from, "ARCHIVE")?;
    on_mask(asked, at_archive, &order.to, &to, "ARCHIVE")?;
    let order = ArchiveOrder { from_bid: from.bid, to_bid: to.bid, ..order };
    jobs::start_for(core, JobOrder::Archive(Box::new(order)), asked).await
}

/// Fails unless the grant may read the members and write the archive. Returns the access to the archive.
pub(super) fn authorize(grant: &Grant, order: &ArchiveOrder) -> Result<Access, Denied> {
    // Adding to an archive reads it.
    let at_archive = if order.append { Access::PUT | Access::GET } else { Access::PUT };
    let _permit = grant.require_for_job(READ, &order.from, order.selection.prefixes())?;
    grant.require_for_job(at_archive, &order.to, [order.name.as_str()].into_iter()).map(|_| at_archive)
}

/// The format that an archive's name implies. Fails if `mime` states another one. The error messages are AIS's.
pub(crate) fn format_of(name: &str, mime: &str) -> Result<Format, AisError> {
    let bad = |what: String| AisError::Bad(what);
    let format = Format::of_name(name).ok_or_else(|| {
        let extension = name.rsplit_once('.').map_or("", |(_, extension)| extension);
        bad(format!("unknown filename extension ({name:?}, {extension:?})"))
    })?;
    match mime {
        "" => Ok(format),
        mime => match Format::of_mime(mime).map_err(|error| bad(error.to_string()))? {
            same if same == format => Ok(format),
            _ => Err(bad(format!("mime mismatch {mime:?} vs {name:?}"))),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_types_agree() {
        let text = |name, mime| format_of(name, mime).map_err(|error| error.to_string());
        assert_eq!(text("d/a.tar", ""), Ok(Format::Tar));
        assert_eq!(text("a.tgz", "application/gzip"), Ok(Format::TarGz));
        assert_eq!(text("a.zip", ".zip"), Ok(Format::Zip));
        for (name, mime, expected) in [
            ("a.jpg", "", "unknown filename extension (\"a.jpg\", \"jpg\")"),
            ("a.tar", "text/plain", "unknown mime type \"text/plain\""),
            ("a.tar", ".zip", "mime mismatch \".zip\" vs \"a.tar\""),
        ] {
            assert_eq!(text(name, mime), Err(expected.into()));
        }
    }
}
