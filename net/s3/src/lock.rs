//! The headers of an object lock. The server locks no objects itself. It passes these headers on to the S3 origin of a
//! remote bucket, which checks their values.

use crate::error::{Result, S3Code, S3Error};
use crate::request::RequestHead;

/// The names of the header fields.
pub const LOCK_HEADERS: [&str; 6] = [
    "x-amz-object-lock-mode",
    "x-amz-object-lock-retain-until-date",
    LEGAL_HOLD,
    "x-amz-object-lock-event-hold",
    "x-amz-object-lock-event-hold-duration-days",
    "x-amz-object-lock-event-hold-duration-years",
];

const LEGAL_HOLD: &str = "x-amz-object-lock-legal-hold";

/// The lock that a write asks for, as header fields. Empty if it asks for none.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Lock(Vec<(&'static str, String)>);

impl Lock {
    /// Reads the headers of a write. A legal hold that is `OFF` asks for nothing.
    pub(crate) fn parse<H: RequestHead + ?Sized>(head: &H) -> Self {
        let field = |name: &'static str| {
            Some((
                name,
                head.header(name)
                    .filter(|value| name != LEGAL_HOLD || !value.eq_ignore_ascii_case("off"))?
                    .to_owned(),
            ))
        };
        Self(LOCK_HEADERS.into_iter().filter_map(field).collect())
    }

    /// The header fields for the origin.
    pub fn fields(&self) -> &[(&'static str, String)] {
        &self.0
    }

    /// Fails if the write asks for a lock. Call this for an object that no S3 origin gets.
    pub fn refuse(&self) -> Result<()> {
        match self.0.first() {
            None => Ok(()),
            Some(_) => Err(S3Error::new(
                S3Code::InvalidRequest,
                "this server does not lock objects: only the S3 origin of a remote bucket can",
            )),
        }
    }
}
