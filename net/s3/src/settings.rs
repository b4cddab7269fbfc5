//! Tells which operations are about a setting that the origin of a remote bucket keeps. The server must not answer
//! those from its own state.

use weir_types::{DocumentKind, DocumentUse};

use crate::error::{S3Code, S3Error};
use crate::op::BucketOp;

/// A request about a setting of a bucket or an object, with the setting's name in the query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Setting {
    /// The request reads the setting.
    Read(&'static str),
    /// The request replaces or deletes the setting.
    Change(&'static str),
}

impl Setting {
    /// The use of a document.
    pub fn of_document(kind: DocumentKind, of: DocumentUse) -> Self {
        if of == DocumentUse::Get { Self::Read(kind.as_str()) } else { Self::Change(kind.as_str()) }
    }

    /// The name to ask the origin of a remote bucket for. A change is refused.
    pub fn to_read_at_origin(self) -> Result<&'static str, S3Error> {
        match self {
            Self::Read(name) => Ok(name),
            Self::Change(name) => Err(Self::unchangeable(name)),
        }
    }

    /// The refusal to change a setting of a remote bucket or of one of its objects.
    pub fn unchangeable(name: &str) -> S3Error {
        let instead = match name {
            "lifecycle" => {
                ". This server never lets objects of an origin expire; the cache rules (`weir cache set`) limit the cache"
            }
            "policy" | "cors" | "publicAccessBlock" => {
                ". `weir bucket` manages the access through this server"
            }
            _ => "",
        };
        let text = format!(
            "the origin of a remote bucket keeps the setting {name:?}: change it at the origin{instead}"
        );
        S3Error::new(S3Code::NotImplemented, text)
    }
}

impl BucketOp {
    /// The operation's setting, if the origin of a remote bucket keeps it. This server has a policy, CORS rules and a
    /// public access block of its own for such a bucket, but an S3 client means those of the origin.
    pub fn setting_of_origin(&self) -> Option<Setting> {
        Some(match self {
            Self::GetVersioning => Setting::Read("versioning"),
            Self::PutVersioning(_) => Setting::Change("versioning"),
            Self::Document(kind, of, _) => Setting::of_document(*kind, *of),
            Self::GetPolicyStatus => Setting::Read("policyStatus"),
            Self::GetAcl => Setting::Read("acl"),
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
            | Self::DeleteObjects(_) => return None,
        })
    }
}
