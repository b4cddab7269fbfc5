//! Counts the open uploads and appends of a mountpath, and shares their limit among the users.
//!
//! A user may begin an upload while more places are free than that user holds. So one user alone gets half of the
//! places, and no user can take the last one from a user who has none.

use std::collections::HashMap;

use weir_types::limits::UPLOADS_MAX;
use weir_types::{Bucket, CustomMeta, reserved};

use crate::StoreError;

/// The places for uploads of all users.
const PLACES: usize = 2 * UPLOADS_MAX;

/// The user who began an upload. Uploads without this mark count as those of one user.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Uploader(String);

impl Uploader {
    /// The user that the metadata of an upload names.
    pub(crate) fn of(custom: &CustomMeta) -> Self {
        Self(reserved::value(custom, reserved::UPLOADER).unwrap_or_default().to_owned())
    }
}

/// The numbers of open uploads. None of them is 0.
#[derive(Default)]
pub(super) struct OpenUploads(HashMap<(Bucket, Uploader), usize>);

impl OpenUploads {
    /// Refuses a further upload of a user who holds a full share.
    pub(super) fn admit(&self, user: &Uploader) -> Result<(), StoreError> {
        let own: usize = self.0.iter().filter(|((_, of), _)| of == user).map(|(_, count)| count).sum();
        if own < PLACES.saturating_sub(self.0.values().sum()) {
            return Ok(());
        }
        let what = "open uploads and appends of this user on one mountpath (complete or abort some)";
        Err(StoreError::TooMany { what, max: own })
    }

    /// Notes that an upload has begun (1) or ended (-1).
    pub(super) fn add(&mut self, bucket: &Bucket, user: Uploader, more: i8) {
        let key = (bucket.clone(), user);
        let count = self.0.remove(&key).unwrap_or(0).saturating_add_signed(more.into());
        if count > 0 {
            self.0.insert(key, count);
        }
    }

    /// Forgets the uploads of a removed bucket.
    pub(super) fn remove(&mut self, bucket: &Bucket) {
        self.0.retain(|(of, _), _| of != bucket);
    }
}

#[cfg(test)]
mod tests {
    use weir_types::{BucketName, Provider};

    use super::*;

    #[test]
    fn each_greedy_user_gets_half_of_the_rest() {
        let bucket = |name| Bucket::global(Provider::Ais, BucketName::new(name).unwrap());
        let (buckets, mut open) = ([bucket("a"), bucket("b")], OpenUploads::default());
        let take_all = |open: &mut OpenUploads, name: &str| {
            let (user, mut taken) = (Uploader(name.into()), 0);
            while open.admit(&user).is_ok() {
                open.add(&buckets[taken % 2], user.clone(), 1);
                taken += 1;
            }
            taken
        };
        assert_eq!(["ann", "bob", "", "ann"].map(|name| take_all(&mut open, name)), [10_000, 5000, 2500, 0]);
        open.remove(&buckets[0]);
        assert_eq!(take_all(&mut open, "ann"), 3125);
    }
}
