//! Access rights as a set of bits, with AIS's values.

/// A set of access bits, with the values of AIS (`api/apc/access.go`). It says what an operation needs, or
/// what a bucket or a credential allows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
pub struct Access(pub u64);

#[allow(missing_docs, reason = "each constant is named after AIS's bit")]
impl Access {
    pub const GET: Self = Self(1);
    pub const HEAD_OBJECT: Self = Self(1 << 1);
    pub const PUT: Self = Self(1 << 2);
    pub const APPEND: Self = Self(1 << 3);
    pub const DELETE_OBJECT: Self = Self(1 << 4);
    pub const MOVE_OBJECT: Self = Self(1 << 5);
    pub const PROMOTE: Self = Self(1 << 6);
    pub const UPDATE_OBJECT: Self = Self(1 << 7);
    pub const HEAD_BUCKET: Self = Self(1 << 8);
    pub const LIST_OBJECTS: Self = Self(1 << 9);
    pub const PATCH: Self = Self(1 << 10);
    pub const SET_BUCKET_ACL: Self = Self(1 << 11);
    pub const LIST_BUCKETS: Self = Self(1 << 12);
    pub const SHOW_CLUSTER: Self = Self(1 << 13);
    pub const CREATE_BUCKET: Self = Self(1 << 14);
    pub const DESTROY_BUCKET: Self = Self(1 << 15);
    pub const MOVE_BUCKET: Self = Self(1 << 16);
    pub const ADMIN: Self = Self(1 << 17);
    /// Opens the metrics and the overview. [`Self::SHOW_CLUSTER`] includes it. The bit is Weir's own, and leaves room for
    /// further bits of AIS. Releases up to 0.5.0 store it, and grant nothing for it.
    pub const MONITOR: Self = Self(1 << 32);
    pub const READ_ONLY: Self = Self(1 | 1 << 1 | 1 << 8 | 1 << 9 | 1 << 12 | 1 << 13);
    pub const ALL: Self = Self(u64::MAX);

    /// Whether every bit of `needed` is granted.
    pub fn allows(self, needed: Self) -> bool {
        self.0 & needed.0 == needed.0
    }

    /// The bits of this set that are not in `other`.
    #[must_use]
    pub fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

impl std::ops::BitOr for Access {
    type Output = Self;
    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl std::ops::BitAnd for Access {
    type Output = Self;
    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl Access {
    /// The operations of these bits in words, such as "write objects and delete objects".
    pub fn in_words(self) -> String {
        const WORDS: [&str; 18] = [
            "read objects",
            "see the properties of objects",
            "write objects",
            "append to objects",
            "delete objects",
            "rename objects",
            "promote files",
            "change the metadata of objects",
            "see the properties of buckets",
            "list objects",
            "change the properties of buckets",
            "change the access to buckets",
            "list buckets",
            "see the state of the cluster",
            "create buckets",
            "delete buckets",
            "rename buckets",
            "administer the cluster",
        ];
        let set = WORDS.iter().enumerate().filter(|(bit, _)| self.0 >> bit & 1 == 1);
        let monitor = (self == Self::MONITOR).then_some("monitor the cluster");
        Vec::from_iter(set.map(|(_, words)| *words).chain(monitor)).join(" and ")
    }
}
