//! The actions that a policy can name, and the actions that the rights of the AIS API stand for.

use serde::{Deserialize, Serialize};

use crate::Access;

macro_rules! actions {
    (objects: $($object:ident)*, buckets: $($bucket:ident)*) => {
        /// An action of S3. Its position is its bit in the replicated state, so a new one goes at the end of its group.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        #[allow(missing_docs, reason = "each is named as in policies")]
        pub enum Action {
            /// Every other use of a bucket. Only `*` and `NotAction` cover it, and no policy can allow it.
            Other,
            $($object,)*
            /// Separates the actions on objects from those on buckets.
            Buckets = 23,
            $($bucket,)*
            /// Only the policy of a session is asked about this action and the next.
            CreateBucket = 62,
            ListAllMyBuckets = 63,
        }

        impl Action {
            /// The actions that a policy can name, with their names after `s3:`.
            pub const NAMED: &[(Self, &str)] =
                &[$((Self::$object, stringify!($object)),)* $((Self::$bucket, stringify!($bucket)),)*];
        }
    };
}

actions! {
    objects: GetObject GetObjectVersion PutObject DeleteObject DeleteObjectVersion GetObjectTagging
        GetObjectVersionTagging PutObjectTagging DeleteObjectTagging GetObjectAcl PutObjectAcl AbortMultipartUpload
        ListMultipartUploadParts GetObjectRetention GetObjectLegalHold GetObjectAttributes
        GetObjectVersionAttributes PutObjectVersionTagging DeleteObjectVersionTagging GetObjectVersionAcl
        PutObjectVersionAcl,
    buckets: ListBucket ListBucketVersions ListBucketMultipartUploads DeleteBucket GetBucketLocation GetBucketAcl
        PutBucketAcl GetBucketPolicy PutBucketPolicy DeleteBucketPolicy GetBucketPolicyStatus
        GetBucketPublicAccessBlock PutBucketPublicAccessBlock GetBucketCORS PutBucketCORS GetLifecycleConfiguration
        PutLifecycleConfiguration GetBucketTagging PutBucketTagging GetBucketVersioning PutBucketVersioning
        GetBucketWebsite GetEncryptionConfiguration GetReplicationConfiguration GetBucketObjectLockConfiguration
        GetBucketOwnershipControls GetBucketLogging GetBucketNotification GetAccelerateConfiguration
        GetBucketRequestPayment
}

impl Action {
    /// Whether its resource is an object. Otherwise it is the bucket.
    pub fn is_on_objects(self) -> bool {
        self != Self::Other && (self as u8) < Self::Buckets as u8
    }

    /// Whether it lists names, so that its request can have a prefix.
    pub fn is_listing(self) -> bool {
        matches!(self, Self::ListBucket | Self::ListBucketVersions | Self::ListBucketMultipartUploads)
    }

    /// The action that does the same to a named version.
    fn of_version(self) -> Self {
        match self {
            Self::GetObject => Self::GetObjectVersion,
            Self::DeleteObject => Self::DeleteObjectVersion,
            Self::GetObjectAttributes => Self::GetObjectVersionAttributes,
            Self::GetObjectTagging => Self::GetObjectVersionTagging,
            Self::PutObjectTagging => Self::PutObjectVersionTagging,
            Self::DeleteObjectTagging => Self::DeleteObjectVersionTagging,
            Self::GetObjectAcl => Self::GetObjectVersionAcl,
            Self::PutObjectAcl => Self::PutObjectVersionAcl,
            _ => self,
        }
    }

    /// Whether an administrator may always do it. Otherwise a wrong policy could never be removed.
    pub fn mends_policy(self) -> bool {
        matches!(self, Self::GetBucketPolicy | Self::PutBucketPolicy | Self::DeleteBucketPolicy)
    }
}

/// A set of actions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Actions(u64);

impl Actions {
    /// Every action, also those of later releases.
    pub const ALL: Self = Self(u64::MAX);

    /// The set with one more action.
    #[must_use]
    pub fn with(self, action: Action) -> Self {
        Self(self.0 | 1 << action as u8)
    }

    /// The actions that are not in the set.
    #[must_use]
    pub fn others(self) -> Self {
        Self(!self.0)
    }

    /// The actions of the set that a policy can name, with their names.
    pub fn named(self) -> impl Iterator<Item = (Action, &'static str)> {
        let all = if self.0 == 0 { &[] } else { Action::NAMED };
        all.iter().copied().filter(move |(action, _)| self.has(*action))
    }

    /// Whether the set has an action.
    pub fn has(self, action: Action) -> bool {
        self.0 >> action as u8 & 1 == 1
    }
}

/// The rights that an operation needs: those of the caller's rules, or else the leave of the bucket's policy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Need {
    /// The rights in rules and masks.
    pub access: Access,
    /// The action of an S3 operation. Without it, each right stands for the actions of its row in `OF_RIGHTS`.
    pub action: Option<Action>,
    /// Further actions that the policy must not deny.
    pub guards: Actions,
    /// Whether the operation names a version. Its actions are then those for versions, and the plain ones are guards.
    pub has_version: bool,
}

/// For each right: an action that it stands for, and whether a policy can give the right by allowing that action.
const OF_RIGHTS: [(Access, Action, bool); 16] = [
    (Access::GET, Action::GetObject, true),
    (Access::HEAD_OBJECT, Action::GetObject, true),
    (Access::PUT, Action::PutObject, true),
    (Access::APPEND, Action::PutObject, true),
    (Access::UPDATE_OBJECT, Action::PutObject, true),
    (Access::DELETE_OBJECT, Action::DeleteObject, true),
    (Access::MOVE_OBJECT, Action::GetObject, true),
    (Access::MOVE_OBJECT, Action::DeleteObject, true),
    (Access::HEAD_BUCKET, Action::ListBucket, true),
    (Access::LIST_OBJECTS, Action::ListBucket, true),
    // These reach beyond the bucket's objects: files of hosts, other buckets, or the bucket's name.
    (Access::PROMOTE, Action::PutObject, false),
    (Access::PATCH, Action::Other, false),
    (Access::SET_BUCKET_ACL, Action::PutBucketAcl, false),
    (Access::DESTROY_BUCKET, Action::DeleteBucket, false),
    (Access::DESTROY_BUCKET, Action::DeleteObject, false),
    (Access::MOVE_BUCKET, Action::DeleteBucket, false),
];

impl Need {
    /// The need of an S3 operation.
    pub fn of(access: Access, action: Action) -> Self {
        Self { access, action: Some(action), guards: Actions::default(), has_version: false }
    }

    /// The need of the same operation on a named version. A denial of the plain action holds for it too.
    #[must_use]
    pub fn of_version(self, has_version: bool) -> Self {
        Self { has_version, ..self }
    }

    /// The same need, for an operation that also has the effect of this action if `has_effect` is set.
    #[must_use]
    pub fn guarded(self, action: Action, has_effect: bool) -> Self {
        Self { guards: if has_effect { self.guards.with(action) } else { self.guards }, ..self }
    }

    /// The actions to judge. Each comes with the rights that it stands for, and whether a policy can give these.
    pub fn parts(self) -> impl Iterator<Item = (Access, Action, bool)> {
        let named = move |action: Action| if self.has_version { action.of_version() } else { action };
        let of_s3 = self.action.map(|action| (self.access, named(action), action != Action::Other));
        let is_needed = move |(right, ..): &(Access, _, _)| of_s3.is_none() && self.access.allows(*right);
        let guards = move || self.guards.named().map(|(action, _)| action);
        let plain = self.action.into_iter().chain(guards()).filter(move |action| named(*action) != *action);
        let guards = guards().map(named).chain(plain).map(|action| (Access(0), action, false));
        of_s3.into_iter().chain(OF_RIGHTS.into_iter().filter(is_needed)).chain(guards)
    }
}

impl From<Access> for Need {
    fn from(access: Access) -> Self {
        Self { access, action: None, guards: Actions::default(), has_version: false }
    }
}
