//! Finds the endpoint that has a bucket, and remembers it.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use http::Method;
use parking_lot::Mutex;
use weir_types::ObjectName;
use weir_types::limits::BUCKETS_MAX;

use super::client::{Ask, Client};
use crate::endpoint::{self, Address, Endpoint};
use crate::rest::{About, is_allowed, prefixes_around};
use crate::{Credentials, OriginBucket, OriginConfig, OriginError, RemoteBucket};

/// The known endpoints of buckets.
#[derive(Debug, Default)]
pub(crate) struct Routes {
    /// Endpoints found by a search, for providers with more than one endpoint. The flag is false for a guess among
    /// endpoints that all refuse the lookup. At most [`BUCKETS_MAX`].
    found: Mutex<HashMap<RemoteBucket, (Arc<Endpoint>, bool)>>,
    /// Endpoints made from the properties of buckets. At most [`BUCKETS_MAX`].
    own: Mutex<HashMap<Own, Arc<Endpoint>>>,
    /// Buckets in which a name could be used, although the origin refuses to say whether they exist. At most
    /// [`BUCKETS_MAX`].
    read: Mutex<HashSet<RemoteBucket>>,
    /// The regions of buckets. At most [`BUCKETS_MAX`].
    regions: Mutex<HashMap<RemoteBucket, String>>,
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
        self.found.lock().get(&bucket.plain()).map(|(endpoint, _)| endpoint.clone())
    }

    /// Remembers where a bucket was found. The map's key includes the bucket's own endpoint and region, so buckets with
    /// the same name get separate entries.
    fn keep(&self, bucket: &RemoteBucket, endpoint: &Arc<Endpoint>, is_sure: bool) {
        let mut routes = self.found.lock();
        if routes.len() >= BUCKETS_MAX {
            routes.clear();
        }
        routes.insert(bucket.plain(), (endpoint.clone(), is_sure));
    }

    fn note_read(&self, bucket: &RemoteBucket) {
        let mut read = self.read.lock();
        if read.len() >= BUCKETS_MAX {
            read.clear();
        }
        read.insert(bucket.plain());
    }

    fn was_read(&self, bucket: &RemoteBucket) -> bool {
        self.read.lock().contains(&bucket.plain())
    }

    pub(super) fn region(&self, bucket: &RemoteBucket) -> Option<String> {
        self.regions.lock().get(&bucket.plain()).cloned()
    }

    pub(super) fn note_region(&self, bucket: &RemoteBucket, region: &str) {
        let mut regions = self.regions.lock();
        if regions.len() >= BUCKETS_MAX {
            regions.clear();
        }
        regions.insert(bucket.plain(), region.to_owned());
    }

    pub(super) fn forget(&self, bucket: &RemoteBucket) {
        self.found.lock().remove(&bucket.plain());
        self.regions.lock().remove(&bucket.plain());
    }

    fn forget_guess(&self, bucket: &RemoteBucket) {
        let (mut found, bucket) = (self.found.lock(), &bucket.plain());
        if found.get(bucket).is_some_and(|(_, is_sure)| !is_sure) {
            found.remove(bucket);
        }
    }
}

/// The result of a search for a bucket.
enum Found {
    /// This endpoint has it. The text is the bucket's region, if the endpoint stated it.
    There(Arc<Endpoint>, Option<String>),
    /// No endpoint confirmed that it has the bucket, but these refused to answer. The error is that of the first one.
    Hidden(Vec<Arc<Endpoint>>, OriginError),
}

impl Client {
    /// The endpoint to use for `bucket`: its own, the only one, or the one that was found to have it. Waits until a
    /// credential is ready and the bucket's rate allows a request for this name or prefix.
    pub(super) async fn route(
        &self,
        bucket: &RemoteBucket,
        name: &str,
    ) -> Result<Arc<Endpoint>, OriginError> {
        let endpoint = self.endpoint_of(bucket, name).await?;
        self.core.shared.ready(&endpoint, Some((&bucket.name, name))).await?;
        Ok(endpoint)
    }

    /// Like [`Self::route`], for a listing. All listings of a bucket share one rate.
    pub(super) async fn route_listing(
        &self,
        bucket: &RemoteBucket,
        prefix: &str,
    ) -> Result<Arc<Endpoint>, OriginError> {
        let endpoint = self.endpoint_of(bucket, prefix).await?;
        self.core.shared.ready(&endpoint, Some((&bucket.name, ""))).await?;
        Ok(endpoint)
    }

    async fn endpoint_of(&self, bucket: &RemoteBucket, name: &str) -> Result<Arc<Endpoint>, OriginError> {
        match self.candidates(bucket)?.as_slice() {
            [one] => Ok(one.clone()),
            many => match self.core.routes.find(bucket) {
                Some(endpoint) => Ok(endpoint),
                None => match self.search(bucket, many).await? {
                    Found::There(endpoint, _) => Ok(endpoint),
                    // Credentials that may read objects are not always allowed to look for buckets.
                    Found::Hidden(hidden, _) => {
                        let allowing = match hidden.as_slice() {
                            [one] => Some(one),
                            several => Box::pin(self.first_allowing(bucket, several, name)).await?,
                        };
                        let endpoint = allowing.unwrap_or(&hidden[0]);
                        self.core.routes.keep(bucket, endpoint, allowing.is_some());
                        Ok(endpoint.clone())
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
            Found::Hidden(hidden, _) if self.core.routes.was_read(bucket) => (hidden[0].clone(), None),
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

    /// Finds a bucket through a key or a prefix, if the origin refuses to say whether the bucket exists.
    /// [`Client::head_bucket`] finds the bucket from then on.
    pub(crate) async fn find_by_object(
        &self,
        bucket: &RemoteBucket,
        object: &ObjectName,
    ) -> Result<(), OriginError> {
        if let Found::Hidden(hidden, refusal) = self.search(bucket, &self.candidates(bucket)?).await? {
            if hidden.len() == 1 && refusal.is_about_credentials() {
                return Err(refusal);
            }
            self.first_allowing(bucket, &hidden, object.as_str()).await?.ok_or(refusal)?;
        }
        // The lookup itself may have succeeded only because the client has agreed to pay.
        self.core.routes.note_read(bucket);
        Ok(())
    }

    /// The first endpoint that allows a HEAD of this key or prefix, or a listing around it.
    async fn first_allowing<'e>(
        &self,
        bucket: &RemoteBucket,
        endpoints: &'e [Arc<Endpoint>],
        name: &str,
    ) -> Result<Option<&'e Arc<Endpoint>>, OriginError> {
        for endpoint in endpoints.iter().filter(|_| !name.is_empty()) {
            let head = Ask { method: Method::HEAD, key: name, ..Ask::of_bucket(&bucket.name, &[]) };
            if is_allowed(self.ask(endpoint, About::object(endpoint, bucket, name), &head).await)? {
                return Ok(Some(endpoint));
            }
            for prefix in prefixes_around(name) {
                let query = [("list-type", "2"), ("max-keys", "0"), ("delimiter", "/"), ("prefix", &prefix)];
                let list = Ask::of_bucket(&bucket.name, &query);
                if is_allowed(self.ask(endpoint, About::bucket(endpoint, bucket), &list).await)? {
                    return Ok(Some(endpoint));
                }
            }
        }
        Ok(None)
    }

    /// Endpoints that may have the bucket. Never empty.
    pub(super) fn candidates(&self, bucket: &RemoteBucket) -> Result<Vec<Arc<Endpoint>>, OriginError> {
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
    /// it returns those that refused to answer.
    ///
    /// If an endpoint could not be reached, the search fails: `BucketNotFound` is reported only if all
    /// endpoints agree.
    async fn search(&self, bucket: &RemoteBucket, endpoints: &[Arc<Endpoint>]) -> Result<Found, OriginError> {
        let (mut doubt, mut hidden, mut refusal) = (None, Vec::new(), None);
        for endpoint in endpoints {
            match self.look(bucket, endpoint).await {
                Ok(region) => {
                    self.core.routes.keep(bucket, endpoint, true);
                    return Ok(Found::There(endpoint.clone(), region));
                }
                Err(error) if error.is_absence() => {}
                Err(error @ OriginError::Denied { status: 401 | 403, .. }) => {
                    hidden.push(endpoint.clone());
                    refusal = refusal.or(Some(error));
                }
                Err(error) => doubt = doubt.or(Some(error)),
            }
        }
        match (doubt, refusal) {
            (Some(error), _) => Err(error),
            (None, Some(error)) => Ok(Found::Hidden(hidden, error)),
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
                let region = super::buckets::region_in(response.headers());
                Ok(region.inspect(|region| self.core.routes.note_region(bucket, region)))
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

    /// Forgets the endpoint of a bucket that no longer exists there, or that was a wrong guess.
    pub(super) fn note<T>(
        &self,
        bucket: &RemoteBucket,
        answer: Result<T, OriginError>,
    ) -> Result<T, OriginError> {
        match answer {
            Err(OriginError::BucketNotFound { .. }) => self.core.routes.forget(bucket),
            Err(OriginError::Denied { status: 401 | 403, .. }) => self.core.routes.forget_guess(bucket),
            _ => {}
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
