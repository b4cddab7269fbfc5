//! Tells which operations are about a setting that the origin of a remote bucket keeps. The server must not answer
//! those from its own state.

use crate::error::{S3Code, S3Error};
use crate::op::BucketOp;

/// Settings that say who may use this server's endpoint. They are the server's own, also for a remote bucket.
const OF_ENDPOINT: [&str; 4] = ["cors", "policy", "policyStatus", "publicAccessBlock"];

/// A request about a setting of a bucket or an object, with the setting's name in the query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Setting {
    /// The request reads the setting.
    Read(&'static str),
    /// The request replaces or deletes the setting.
    Change(&'static str),
}

impl Setting {
    /// The name to ask the origin of a remote bucket for. A change is refused.
    pub fn to_read_at_origin(self) -> Result<&'static str, S3Error> {
        match self {
            Self::Read(name) => Ok(name),
            Self::Change(name) => Err(Self::unchangeable(name)),
        }
    }

    /// The refusal to change a setting of a remote bucket or of one of its objects.
    pub fn unchangeable(name: &str) -> S3Error {
        let text =
            format!("the origin of a remote bucket keeps the setting {name:?}: change it at the origin");
        S3Error::new(S3Code::NotImplemented, text)
    }
}

impl BucketOp {
    /// The operation's setting, if the origin of a remote bucket keeps it.
    ///
    /// An ACL is read as this server's own, because clients read it to learn whether a bucket exists. But a client that
    /// changes it expects to open or close the origin's bucket.
    pub fn setting_of_origin(&self) -> Option<Setting> {
        let setting = match self {
            Self::GetVersioning => Setting::Read("versioning"),
            Self::PutVersioning(_) => Setting::Change("versioning"),
            Self::GetTagging => Setting::Read("tagging"),
            Self::PutTagging(_) | Self::DeleteTagging => Setting::Change("tagging"),
            Self::PutAcl(..) => Setting::Change("acl"),
            Self::Absent(setting, _) => *setting,
            Self::DeleteAbsent(name) => Setting::Change(name),
            Self::Create(_)
            | Self::Delete
            | Self::Head
            | Self::GetLocation
            | Self::ListObjects(_)
            | Self::ListVersions(_)
            | Self::ListUploads(_)
            | Self::DeleteObjects(_)
            | Self::GetAcl => return None,
        };
        let (Setting::Read(name) | Setting::Change(name)) = setting;
        (!OF_ENDPOINT.contains(&name)).then_some(setting)
    }
}
