//! Finds the endpoint that has a bucket, and remembers it.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use http::Method;
use parking_lot::Mutex;
use weir_types::ObjectName;
use weir_types::limits::BUCKETS_MAX;

use super::client::{Ask, Client};
use crate::endpoint::{self, Address, Endpoint};
use crate::rest::About;
use crate::{Credentials, OriginBucket, OriginConfig, OriginError, RemoteBucket};

/// The known endpoints of buckets.
#[derive(Debug, Default)]
pub(crate) struct Routes {
    /// Endpoints found by a search, for providers with more than one endpoint. At most [`BUCKETS_MAX`].
    found: Mutex<HashMap<RemoteBucket, Arc<Endpoint>>>,
    /// Endpoints made from the properties of buckets. At most [`BUCKETS_MAX`].
    own: Mutex<HashMap<Own, Arc<Endpoint>>>,
    /// Buckets from which an object was read, although the origin refuses to say whether they exist. At most
    /// [`BUCKETS_MAX`].
    read: Mutex<HashSet<RemoteBucket>>,
}

/// The bucket properties that identify a separate endpoint. Buckets of two accounts never share an endpoint.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Own {
    url: String,
    region: String,
    profile: Option<String>,
    page: Option<usize>,
}

impl Routes {
    fn find(&self, bucket: &RemoteBucket) -> Option<Arc<Endpoint>> {
        self.found.lock().get(bucket).cloned()
    }

    /// Remembers where a bucket was found. The map's key includes the bucket's own endpoint and region, so buckets with
    /// the same name get separate entries.
    fn keep(&self, bucket: &RemoteBucket, endpoint: &Arc<Endpoint>) {
        let mut routes = self.found.lock();
        if routes.len() >= BUCKETS_MAX {
            routes.clear();
        }
        routes.insert(bucket.clone(), endpoint.clone());
    }

    fn note_read(&self, bucket: &RemoteBucket) {
        let mut read = self.read.lock();
        if read.len() >= BUCKETS_MAX {
            read.clear();
        }
        read.insert(bucket.clone());
    }

    fn was_read(&self, bucket: &RemoteBucket) -> bool {
        self.read.lock().contains(bucket)
    }

    fn forget(&self, bucket: &RemoteBucket) {
        self.found.lock().remove(bucket);
    }
}

/// The result of a search for a bucket.
enum Found {
    /// This endpoint has it. The text is the bucket's region, if the endpoint stated it.
    There(Arc<Endpoint>, Option<String>),
    /// No endpoint confirmed that it has the bucket, but this one refused to answer.
    Hidden(Arc<Endpoint>, OriginError),
}

impl Client {
    /// The endpoint to use for `bucket`: its own, the only one, or the one that was found to have it. Waits until a
    /// credential is ready and the bucket's rate allows a request for this name or prefix.
    pub(super) async fn route(
        &self,
        bucket: &RemoteBucket,
        name: &str,
    ) -> Result<Arc<Endpoint>, OriginError> {
        let endpoint = self.endpoint_of(bucket).await?;
        self.core.shared.ready(&endpoint, Some((&bucket.name, name))).await?;
        Ok(endpoint)
    }

    async fn endpoint_of(&self, bucket: &RemoteBucket) -> Result<Arc<Endpoint>, OriginError> {
        match self.candidates(bucket)?.as_slice() {
            [one] => Ok(one.clone()),
            many => match self.core.routes.find(bucket) {
                Some(endpoint) => Ok(endpoint),
                None => match self.search(bucket, many).await? {
                    Found::There(endpoint, _) => Ok(endpoint),
                    // Credentials that may read objects are not always allowed to look for buckets.
                    Found::Hidden(endpoint, _) => {
                        self.core.routes.keep(bucket, &endpoint);
                        Ok(endpoint)
                    }
                },
            },
        }
    }

    /// Searches for the bucket anew, at every endpoint that may have it.
    pub(crate) async fn head_bucket(&self, bucket: &RemoteBucket) -> Result<OriginBucket, OriginError> {
        self.core.routes.forget(bucket);
        let (endpoint, region) = match self.search(bucket, &self.candidates(bucket)?).await? {
            Found::There(endpoint, region) => (endpoint, region),
            Found::Hidden(endpoint, _) if self.core.routes.was_read(bucket) => (endpoint, None),
            Found::Hidden(_, error) => return Err(error),
        };
        Ok(OriginBucket {
            provider: bucket.provider,
            name: bucket.name.clone(),
            endpoint: endpoint.url.clone(),
            region: region.unwrap_or_else(|| endpoint.region.clone()),
            created: None,
        })
    }

    /// Finds a bucket through one of its objects, if the origin refuses to say whether the bucket exists. An access key
    /// may be allowed to read objects but not to look up buckets. [`Client::head_bucket`] finds the bucket from then
    /// on.
    pub(crate) async fn find_by_object(
        &self,
        bucket: &RemoteBucket,
        object: &ObjectName,
    ) -> Result<(), OriginError> {
        if let Found::There(..) = self.search(bucket, &self.candidates(bucket)?).await? {
            return Ok(());
        }
        self.head(bucket, object).await?;
        self.core.routes.note_read(bucket);
        Ok(())
    }

    /// Endpoints that may have the bucket. Never empty.
    fn candidates(&self, bucket: &RemoteBucket) -> Result<Vec<Arc<Endpoint>>, OriginError> {
        let core = &self.core;
        let address = bucket.endpoint.as_deref().map(Address::parse).unwrap_or_default();
        let of_provider = || core.endpoints.iter().filter(|e| e.provider == bucket.provider);
        let fits = |e: &&Arc<Endpoint>| address.url.as_ref().is_none_or(|url| e.url == *url);
        let mut listed: Vec<_> = of_provider().filter(fits).cloned().collect();
        if let (true, Some(url), true) =
            (listed.is_empty(), &address.url, core.shared.config.bucket_endpoints)
        {
            let first = of_provider().next().map_or_else(|| OriginConfig::s3(""), |e| e.config.clone());
            let profiles = of_provider().flat_map(|e| e.config.profiles.clone()).collect();
            let region = if endpoint::is_aws(url) { String::new() } else { first.region.clone() };
            let config = OriginConfig { endpoint: url.clone(), region, path_style: None, profiles, ..first };
            listed = vec![self.own(&OriginConfig { kind: bucket.kind(), ..config }, &Address::default())?];
        }
        if listed.is_empty() {
            let wanted = address.url.unwrap_or_else(|| bucket.provider.as_str().to_owned());
            return Err(OriginError::NotConfigured { bucket: bucket.canonical(), wanted });
        }
        if let Some(first) = listed.first()
            && listed.iter().all(|e| is_directory_bucket(&e.url, bucket.name.as_str()))
        {
            let why =
                "NotImplemented: Weir does not support S3 directory buckets; use a general purpose bucket";
            return Err(About::bucket(first, bucket).unsupported(why));
        }
        if bucket.region.is_none() && address.profile.is_none() && address.page.is_none() {
            return Ok(listed);
        }
        if let Some(profile) = &address.profile {
            listed.retain(|e| e.config.allows(profile));
            if listed.is_empty() {
                let got =
                    format!("profile {profile:?}; expected one in `profiles` of the node's [[origins]]");
                return Err(OriginError::Config { place: bucket.canonical(), got });
            }
        }
        let own = |e: &Arc<Endpoint>| {
            let mut config = e.config.clone();
            if let Some(region) = bucket.region.as_deref() {
                config.endpoint = endpoint::url_in(&e.url, region);
                config.region = region.to_owned();
            }
            config.credentials = address.profile.clone().map_or(config.credentials, Credentials::Profile);
            self.own(&config, &address)
        };
        listed.iter().map(own).collect()
    }

    /// The endpoint for a configuration that was made from a bucket's properties.
    fn own(&self, config: &OriginConfig, address: &Address) -> Result<Arc<Endpoint>, OriginError> {
        let key = Own {
            url: config.endpoint.clone(),
            region: config.region.clone(),
            profile: address.profile.clone(),
            page: address.page,
        };
        let mut own = self.core.routes.own.lock();
        if let Some(endpoint) = own.get(&key) {
            return Ok(endpoint.clone());
        }
        let others = self.core.endpoints.iter().chain(own.values());
        let endpoint = Arc::new(Endpoint::of_bucket(config, address.page, others)?);
        if own.len() >= BUCKETS_MAX {
            own.clear();
        }
        own.insert(key, endpoint.clone());
        Ok(endpoint)
    }

    /// Returns the first endpoint, in the order of the configuration, that has the bucket. If none says so,
    /// it returns the first that refused to answer.
    ///
    /// If an endpoint could not be reached, the search fails: `BucketNotFound` is reported only if all
    /// endpoints agree.
    async fn search(&self, bucket: &RemoteBucket, endpoints: &[Arc<Endpoint>]) -> Result<Found, OriginError> {
        let (mut doubt, mut hidden) = (None, None);
        for endpoint in endpoints {
            match self.look(bucket, endpoint).await {
                Ok(region) => {
                    self.core.routes.keep(bucket, endpoint);
                    return Ok(Found::There(endpoint.clone(), region));
                }
                Err(error) if error.is_absence() => {}
                Err(error @ OriginError::Denied { status: 401 | 403, .. }) => {
                    hidden = hidden.or(Some((endpoint, error)));
                }
                Err(error) => doubt = doubt.or(Some(error)),
            }
        }
        match (doubt, hidden) {
            (Some(error), _) => Err(error),
            (None, Some((endpoint, error))) => Ok(Found::Hidden(endpoint.clone(), error)),
            (None, None) => Err(OriginError::BucketNotFound { bucket: bucket.canonical() }),
        }
    }

    /// Asks one endpoint whether it has the bucket. Returns the bucket's region if the endpoint states it.
    async fn look(&self, bucket: &RemoteBucket, endpoint: &Endpoint) -> Result<Option<String>, OriginError> {
        let about = About::bucket(endpoint, bucket);
        self.core.shared.ready(endpoint, Some((&bucket.name, ""))).await?;
        let head = Ask { method: Method::HEAD, ..Ask::of_bucket(&bucket.name, &[]) };
        match self.ask(endpoint, about, &head).await {
            Ok(response) => {
                let region = response.headers().get("x-amz-bucket-region");
                Ok(region.and_then(|v| v.to_str().ok()).map(str::to_owned))
            }
            // An answer to HEAD has no body, so it does not say whether the name, the access key or the
            // request is wrong. (If the name is wrong, the bucket does not exist.) An empty listing needs the
            // same right, and its answer does say it.
            Err(refused @ OriginError::Denied { .. }) => {
                let query = [("list-type", "2"), ("max-keys", "0")];
                match self.ask(endpoint, about, &Ask::of_bucket(&bucket.name, &query)).await {
                    Ok(_) => Ok(None),
                    Err(error @ OriginError::Denied { .. }) => Err(error),
                    Err(error) if error.is_absence() => Err(error),
                    Err(_) => Err(refused),
                }
            }
            Err(error) => Err(error),
        }
    }

    /// Forgets the endpoint of a bucket that no longer exists there.
    pub(super) fn note<T>(
        &self,
        bucket: &RemoteBucket,
        answer: Result<T, OriginError>,
    ) -> Result<T, OriginError> {
        if matches!(answer, Err(OriginError::BucketNotFound { .. })) {
            self.core.routes.forget(bucket);
        }
        answer
    }
}

/// Whether a bucket is one of S3 Express, which has its own endpoints and sessions. Only AWS reserves the suffix.
fn is_directory_bucket(url: &str, name: &str) -> bool {
    name.ends_with("--x-s3") && (endpoint::is_aws(url) || url.contains("://s3express-"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_aws_has_directory_buckets() {
        let name = "data--usw2-az1--x-s3";
        assert!(is_directory_bucket("https://s3.us-west-2.amazonaws.com", name));
        assert!(is_directory_bucket("https://s3express-usw2-az1.us-west-2.amazonaws.com", name));
        assert!(!is_directory_bucket("https://s3.us-west-2.amazonaws.com", "data"));
        assert!(!is_directory_bucket("http://127.0.0.1:9000", name));
    }
}
