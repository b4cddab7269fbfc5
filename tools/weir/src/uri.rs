//! Arguments that must name a bucket alone, or an object.

use std::fmt;
use std::str::FromStr;

pub(crate) use weir_client::{PATH, QUERY, Uri};
use weir_types::{Bucket, Keys, ObjectName};

/// The keys that a URI stands for, in a command that must not reach its neighbours.
pub(crate) fn keys(uri: &Uri) -> Keys {
    Keys::named(&uri.bucket, &uri.name)
}

/// Fails if the last part of a name is a pattern, for which a rule would have no effect.
pub(crate) fn expect_no_pattern(name: &str) -> Result<(), String> {
    match name.rsplit('/').next().is_some_and(|last| last.contains(['*', '?', '{'])) {
        true => Err("patterns are not supported: name the directory, with its last slash".into()),
        false => Ok(()),
    }
}

/// A bucket alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BucketUri(pub(crate) Bucket);

/// An object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ObjectUri {
    pub(crate) bucket: Bucket,
    pub(crate) name: ObjectName,
}

impl FromStr for BucketUri {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let uri: Uri = text.parse()?;
        match uri.name.as_str() {
            "" => Ok(Self(uri.bucket)),
            name => Err(format!("expected a bucket alone, without {name:?} after it")),
        }
    }
}

impl FromStr for ObjectUri {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let uri: Uri = text.parse()?;
        let name =
            ObjectName::new(uri.name).map_err(|e| format!("{e}; expected PROVIDER://BUCKET/OBJECT"))?;
        Ok(Self { bucket: uri.bucket, name })
    }
}

impl ObjectUri {
    pub(crate) fn new(bucket: &Bucket, name: &str) -> Result<Self, String> {
        let name = ObjectName::new(name).map_err(|e| format!("{bucket}/{name}: {e}"))?;
        Ok(Self { bucket: bucket.clone(), name })
    }

    /// The shard and the member that the name means, if one of its directories has the extension of a shard.
    pub(crate) fn as_member(&self) -> Option<(&str, &str)> {
        let name = self.name.as_str();
        let mut splits = name.match_indices('/').map(|(at, _)| (&name[..at], &name[at + 1..]));
        splits.find(|(shard, member)| weir_archive::Format::of_shard(shard).is_some() && !member.is_empty())
    }
}

impl fmt::Display for ObjectUri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.bucket, self.name)
    }
}

#[cfg(test)]
mod tests {
    use weir_client::{Method, Request};

    use super::*;

    #[test]
    fn uris_become_targets() {
        let check = |text: &str, target: &str| {
            let uri: ObjectUri = text.parse().unwrap();
            let request = Request::object(Method::Get, &uri.bucket, uri.name.as_str());
            assert_eq!(uri.to_string(), text.replace("aws://", "s3://"));
            assert_eq!(request.to_string(), format!("GET {target}"));
        };
        check("ais://b/o", "/v1/objects/b/o?provider=ais");
        check("s3://b/dir/o 1+%.bin", "/v1/objects/b/dir/o%201%2B%25.bin?provider=aws");
        check("aws://b/o", "/v1/objects/b/o?provider=aws");
        check("ais://b//../x/", "/v1/objects/b//../x/?provider=ais");
        check("ais://@u1#n/b/o", "/v1/objects/b/o?provider=ais&namespace=%40u1%23n");
    }

    #[test]
    fn other_texts_are_refused() {
        for bad in [
            "",
            "b",
            "b/o",
            "://b/o",
            "ftp://b/o",
            "ais://",
            "ais:///o",
            "ais://b",
            "ais://b/",
            "ais://a..b/o",
            "ais://@../b/o",
        ] {
            assert!(bad.parse::<ObjectUri>().is_err(), "{bad}");
        }
        assert!("ais://b/o".parse::<BucketUri>().is_err());
        assert!("ais://b/".parse::<BucketUri>().is_ok());
        assert_eq!("s3://b/p".parse::<Uri>().unwrap().name, "p");
    }
}
