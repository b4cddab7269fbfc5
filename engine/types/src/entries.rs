//! The internal buckets that hold the changes which an origin does not have yet, and the names of their objects.

use crate::{Bucket, Namespace, ObjectName, Provider};

/// The beginning of the namespaces of those buckets.
const NAMESPACE: &str = "weir-pending-";
/// The length of each of the three numbers in an entry's ID, in hex digits.
const DIGITS: usize = 16;

impl Bucket {
    /// The internal bucket for the pending changes of this one. Its name tells the remote bucket, so a restore needs
    /// only the disks. `None` unless the bucket is a cloud's, and its namespace is short enough.
    pub fn entries(&self) -> Option<Self> {
        let namespace =
            Namespace::parse(&format!("#{NAMESPACE}{}-{}", self.provider.as_str(), self.namespace.name))?;
        let is_cloud = self.provider != Provider::Ais && self.namespace.uuid.is_empty();
        is_cloud.then(|| Self { provider: Provider::Ais, namespace, name: self.name.clone() })
    }

    /// Whether this is an internal bucket for pending changes.
    #[inline]
    pub fn holds_entries(&self) -> bool {
        self.namespace.name.starts_with(NAMESPACE) && !self.is_remote()
    }

    /// The remote bucket whose pending changes this one holds. This is the inverse of [`Self::entries`].
    pub fn entries_of(&self) -> Option<Self> {
        let rest = self.namespace.name.strip_prefix(NAMESPACE).filter(|_| self.holds_entries())?;
        let (provider, name) = rest.split_once('-')?;
        let provider = Provider::parse(provider).filter(|provider| *provider != Provider::Ais)?;
        let namespace = Namespace { uuid: String::new(), name: name.into() };
        Some(Self { provider, namespace, name: self.name.clone() })
    }
}

/// Identifies one pending change. Its text is the name of the change's object in the internal bucket.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct EntryId {
    /// The digest of the remote object's name. Placement uses it, so the owner of the name has its entries.
    pub digest: u64,
    /// The version of the cluster map under which the change began.
    pub map_version: u64,
    /// Differs for all changes of one owner.
    pub nonce: u64,
}

impl EntryId {
    /// The name of the entry's object.
    pub fn name(self) -> ObjectName {
        let Self { digest, map_version, nonce } = self;
        ObjectName::new(format!("{digest:016x}-{map_version:016x}-{nonce:016x}"))
            .expect("hex digits are a name")
    }

    /// Reads the text that [`Self::name`] writes.
    pub fn parse(text: &str) -> Option<Self> {
        let number = |text: &str| u64::from_str_radix(text, 16).ok().filter(|_| text.len() == DIGITS);
        let mut numbers = text.split('-').map(number);
        let id = Self { digest: numbers.next()??, map_version: numbers.next()??, nonce: numbers.next()?? };
        numbers.next().is_none().then_some(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BucketName;

    #[test]
    fn the_internal_bucket_tells_its_remote_one() {
        let bucket = |provider, namespace| Bucket {
            provider,
            namespace: Namespace::parse(namespace).unwrap(),
            name: BucketName::new("a.b-c").unwrap(),
        };
        for remote in
            [bucket(Provider::Aws, ""), bucket(Provider::Gcp, "#two-words"), bucket(Provider::Azure, "")]
        {
            let entries = remote.entries().unwrap();
            assert!(entries.is_internal() && !entries.is_remote() && !remote.holds_entries());
            assert_eq!(entries.entries_of(), Some(remote));
        }
        assert_eq!(bucket(Provider::Ais, "").entries(), None);
        assert_eq!(bucket(Provider::Ais, "@other").entries(), None);
    }

    #[test]
    fn only_the_name_of_an_entry_is_an_id() {
        let id = EntryId { digest: u64::MAX, map_version: 0, nonce: 7 };
        assert_eq!(EntryId::parse(id.name().as_str()), Some(id));
        for other in ["", "1-2-3", &format!("{}-0000000000000000", id.name())] {
            assert_eq!(EntryId::parse(other), None, "{other}");
        }
    }
}
