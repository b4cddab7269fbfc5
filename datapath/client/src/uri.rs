//! `ais://bucket/object`, `s3://bucket/object`, `ais://@uuid#namespace/bucket/object`: the names that users write.
//! `hf://`, `hdfs://`, `dir://`, `ht://` and the URLs of web servers are short for names of the form `ais://@ALIAS/...`.

use std::str::FromStr;

use percent_encoding::percent_decode_str;
use weir_types::{Bucket, BucketName, Namespace, OriginKind, Provider, web_bucket};

/// A bucket, and the name or prefix after it, which may be empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Uri {
    /// The bucket.
    pub bucket: Bucket,
    /// The object key or the prefix.
    pub name: String,
}

impl FromStr for Uri {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let form = "expected PROVIDER://BUCKET[/NAME], as in ais://data/x.bin or s3://data";
        let (scheme, rest) = text.split_once("://").ok_or(form)?;
        if matches!(scheme, "http" | "https") {
            return Self::of_url(scheme, rest);
        }
        if OriginKind::with_alias(scheme).is_some() {
            return format!("ais://@{scheme}/{rest}").parse();
        }
        let provider = Provider::parse(scheme).filter(|_| !scheme.is_empty());
        let provider = provider.ok_or_else(|| format!("no provider is called {scheme:?}; {form}"))?;
        let (namespace, rest) = match rest.chars().next() {
            Some('@' | '#') => {
                let (text, rest) = rest.split_once('/').ok_or(form)?;
                (Namespace::parse(text).ok_or_else(|| format!("{text:?} is no namespace"))?, rest)
            }
            _ => (Namespace::default(), rest),
        };
        let (bucket, name) = rest.split_once('/').unwrap_or((rest, ""));
        let bucket = BucketName::new(bucket).map_err(|e| e.to_string())?;
        Ok(Self { bucket: Bucket { provider, namespace, name: bucket }, name: name.to_owned() })
    }
}

impl std::fmt::Display for Uri {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let slash = if self.name.is_empty() { "" } else { "/" };
        write!(f, "{}{slash}{}", self.bucket, self.name)
    }
}

impl Uri {
    /// A file of a web server.
    fn of_url(scheme: &str, rest: &str) -> Result<Self, String> {
        let (server, path) = rest.split_once('/').unwrap_or((rest, ""));
        let bucket = web_bucket(scheme, server).filter(|_| !path.contains(['?', '#']));
        let bucket = bucket.ok_or(
            "expected a URL with a short host name, no user and no query; `weir download` takes any URL",
        )?;
        let name = percent_decode_str(path).decode_utf8().map_err(|_| "expected a path in UTF-8")?;
        Ok(Self { bucket, name: name.into_owned() })
    }

    /// A name without the directories of this prefix.
    pub fn relative<'n>(&self, name: &'n str) -> &'n str {
        name.get(self.name.rfind('/').map_or(0, |slash| slash + 1)..).unwrap_or_default()
    }
}
