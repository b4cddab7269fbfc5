//! Lists the samples of a dataset into an index. It holds the names of all shards, but only one page of objects and the
//! members of one round of shards at a time.

use std::collections::{BTreeMap, HashMap};
use std::io::Write;

use weir_types::Template;
use xxhash_rust::xxh3::xxh3_64;

use super::listing::Listed;
use super::parallel::THREADS_MAX;
use super::shard::{Grouped, is_clutter, is_shard};
use super::{Failure, IndexWriter, Info, Item, Location, Part, Sample, Version, parse};
use crate::{Client, Error, Uri};

/// Named objects that are looked up in one round.
const LOOKUPS_MAX: usize = 1024;
/// Shards that are listed at a time in a large cluster.
const SHARD_THREADS_MAX: usize = 128;
/// Shards of each thread in one round. The threads wait for each other at its end.
const SHARDS_PER_THREAD: usize = 4;

/// The definition of a dataset.
pub struct Dataset {
    /// Directories, objects, or templates of either. Each must match an object.
    pub uris: Vec<String>,
    /// Whether the objects are archives of samples.
    pub has_shards: bool,
    /// If there are any, they select among the objects of a directory, in upper or lower case.
    pub suffixes: Vec<String>,
}

impl Dataset {
    /// Writes the index. Returns its fingerprint, and a warning if data may be left out.
    /// `progress` gets the number of listed shards, and that of all, and returns whether to go on.
    pub fn list(
        &self,
        client: &Client,
        out: impl Write,
        mut progress: impl FnMut(usize, usize) -> bool,
    ) -> Result<(u64, Option<String>), Failure> {
        let mut lister = Lister {
            dataset: self,
            client,
            index: IndexWriter::new(out),
            shards: Vec::new(),
            warnings: BTreeMap::new(),
            claims: HashMap::new(),
        };
        let mut uris = self.uris.iter().flat_map(|uri| expand(uri)).map(|uri| parse(&uri)).peekable();
        while uris.peek().is_some() {
            lister.add_uris(uris.by_ref().take(LOOKUPS_MAX).collect::<Result<_, _>>()?)?;
        }
        let (shards, mut listed) = (std::mem::take(&mut lister.shards), 0);
        // The owner downloads a cold shard to list it, so each target needs several at a time.
        let targets = shards
            .first()
            .and_then(|(shard, _)| client.owners(&shard.bucket).ok())
            .map_or(1, |owners| owners.count());
        let threads = (THREADS_MAX * targets).clamp(THREADS_MAX, SHARD_THREADS_MAX);
        for some in shards.chunks(SHARDS_PER_THREAD * threads) {
            lister.add_shards(some, threads)?;
            listed += some.len();
            progress(listed, shards.len())
                .then_some(())
                .ok_or(Error::Cancelled)
                .map_err(Failure::of("listing"))?;
        }
        let warnings =
            lister.warnings.iter().map(|(what, (count, first))| format!("{count} {what}, such as {first}"));
        let warning = warnings.reduce(|all, next| format!("{all}; {next}"));
        Ok((lister.index.finish().map_err(Failure::of_index)?, warning))
    }

    fn selects(&self, key: &str) -> bool {
        let is_wanted = match self.suffixes.is_empty() {
            true => !self.has_shards || is_shard(key),
            false => self.suffixes.iter().any(|suffix| key.to_lowercase().ends_with(&suffix.to_lowercase())),
        };
        is_wanted && !is_clutter(key)
    }
}

fn expand(uri: &str) -> impl Iterator<Item = String> {
    let template = Template::parse(uri);
    let count = template.as_ref().map_or(1, Template::count);
    (0..count)
        .map(move |number| template.as_ref().map_or_else(|| uri.into(), |template| template.name(number)))
}

/// The samples of a shard, and their version. If a GET has another ETag than the origin's listing or HEAD, the other of
/// these two tells it, because a listing shows the ETag of a cached copy.
fn list_shard(client: &Client, shard: &Uri, expected: Version) -> Result<(Version, Grouped), Error> {
    let list =
        |version| Ok((version, client.samples_in(&Item { version: Some(version), ..shard.clone().into() })?));
    match list(expected) {
        Err(changed @ Error::Changed(_)) => {
            let other =
                |info: Info| info.version.filter(|version| info.key == shard.name && *version != expected);
            let relisted = || other(client.info_page(shard, true, "", 1).ok()?.0.pop()?);
            list(other(client.info(shard)?).or_else(relisted).ok_or(changed)?)
        }
        listed => listed,
    }
}

struct Lister<'a, W: Write> {
    dataset: &'a Dataset,
    client: &'a Client,
    index: IndexWriter<W>,
    /// The shards whose members are listed last.
    shards: Vec<(Uri, Version)>,
    /// For each warning, the number of its cases and the first one.
    warnings: BTreeMap<&'static str, (usize, String)>,
    /// The digests of the named URIs (true), and of the directories above them (false).
    claims: HashMap<u64, bool>,
}

impl<W: Write> Lister<'_, W> {
    fn add_uris(&mut self, uris: Vec<Uri>) -> Result<(), Failure> {
        let client = self.client;
        let is_directory = |uri: &Uri| uri.name.is_empty() || uri.name.ends_with('/');
        let found =
            client.map_in_parallel(&uris, |uri| (!is_directory(uri)).then(|| client.info(uri)).transpose());
        for (uri, found) in uris.into_iter().zip(found) {
            let absence = match found {
                Ok(Some(info)) => {
                    self.claim(&uri).and_then(|()| self.add_object(&uri, info)).map(|()| None)?
                }
                Ok(None) => (!self.add_directory(&uri)?)
                    .then(|| Error::refused(404, "the directory has no matching object")),
                // A caller who may read only below `train/` is denied the key `train`.
                Err(error) if matches!(error.status(), Some(403 | 404)) => (!self
                    .add_directory(&Uri { name: format!("{}/", uri.name), ..uri.clone() })?)
                .then_some(error),
                Err(error) => Some(error),
            };
            absence.map_or(Ok(()), Err).map_err(Failure::of(Item::from(uri)))?;
        }
        Ok(())
    }

    /// Refuses a URI that equals, contains or lies within an earlier one.
    fn claim(&mut self, uri: &Uri) -> Result<(), Failure> {
        let text = format!("{}/{}", uri.bucket, uri.name);
        let digest = |len: usize| xxh3_64(&text.as_bytes()[..len]);
        let mut above = text.match_indices('/').map(|(at, _)| at + 1).filter(|len| *len < text.len());
        if above.any(|len| *self.claims.entry(digest(len)).or_default())
            || self.claims.insert(digest(text.len()), true).is_some()
        {
            return Err(Failure::of(&text)(Error::Config(
                "it overlaps an earlier URI, so samples would come twice".into(),
            )));
        }
        Ok(())
    }

    /// Returns whether the directory has an object of the dataset.
    fn add_directory(&mut self, directory: &Uri) -> Result<bool, Failure> {
        self.claim(directory)?;
        let (dataset, mut token, mut has_objects) = (self.dataset, String::new(), false);
        loop {
            let page = self.client.listed_page(directory, true, &token, 0);
            let (mut objects, next) = page.map_err(Failure::of(Item::from(directory.clone())))?;
            if !dataset.has_shards {
                self.confirm_versions(directory, &mut objects)?;
            }
            for Listed { info, .. } in objects {
                if !info.is_dir && dataset.selects(&info.key) {
                    self.add_object(directory, info)?;
                    has_objects = true;
                } else if info.key.ends_with('/') && info.size > 0 {
                    self.warn(
                        "directory markers have content that is no sample",
                        format!("{}/{}", directory.bucket, info.key),
                    );
                }
            }
            if next.is_empty() {
                return Ok(has_objects);
            }
            token = next;
        }
    }

    /// Some origins list other ETags than they serve, for all objects or for those that were uploaded in parts. So if
    /// a page's largest object contradicts the listing, each object gets the version of its own HEAD.
    fn confirm_versions(&self, within: &Uri, page: &mut [Listed]) -> Result<(), Failure> {
        let client = self.client;
        let uri = |info: &Info| Uri { bucket: within.bucket.clone(), name: info.key.clone() };
        let unconfirmed = page.iter_mut().filter(|row| !row.is_served).map(|row| &mut row.info);
        let doubtful =
            Vec::from_iter(unconfirmed.filter(|info| !info.is_dir && self.dataset.selects(&info.key)));
        let Some(largest) = doubtful.iter().max_by_key(|info| info.size) else { return Ok(()) };
        // A HEAD is cheap but may lack the ETag, so a read has the last word.
        let start = Item { version: largest.version, range: Some(0..1), ..uri(largest).into() };
        if client.info(&start.object).is_ok_and(|served| served.version != largest.version)
            && matches!(client.read_many(&[start])[..], [Err(Error::Changed(_))])
        {
            let served = client.map_in_parallel(&doubtful, |info| client.info(&uri(info)));
            for (info, served) in doubtful.into_iter().zip(served) {
                *info = served.map_err(Failure::of(Item::from(uri(info))))?;
            }
        }
        Ok(())
    }

    fn add_object(&mut self, within: &Uri, info: Info) -> Result<(), Failure> {
        let uri = format!("{}/{}", within.bucket, info.key);
        let object = || Uri { bucket: within.bucket.clone(), name: info.key };
        let Some(version) = info.version else {
            return self.add_object(within, self.client.info(&object()).map_err(Failure::of(uri))?);
        };
        if self.dataset.has_shards {
            self.shards.push((object(), version));
            return Ok(());
        }
        let parts = vec![Part { extension: "data".into(), size: info.size, location: Location::Object }];
        self.index
            .push(&Sample { uri, version: version.0, stem: String::new(), parts })
            .map_err(Failure::of_index)
    }

    fn warn(&mut self, what: &'static str, case: String) {
        self.warnings.entry(what).or_insert((0, case)).0 += 1;
    }

    fn add_shards(&mut self, shards: &[(Uri, Version)], threads: usize) -> Result<(), Failure> {
        let client = self.client;
        let listed =
            client.map_on_threads(threads, shards, |(shard, version)| list_shard(client, shard, *version));
        for ((shard, _), listed) in shards.iter().zip(listed) {
            let uri = Item::from(shard.clone()).to_string();
            let (Version(version), grouped) = listed.map_err(Failure::of(&uri))?;
            for member in grouped.skipped {
                self.warn("members belong to no sample", format!("{uri}/{member}"));
            }
            if grouped.has_doubtful_end {
                self.warn(
                    "shards end with zeros that are lost samples unless `tar -b` wrote them",
                    uri.clone(),
                );
            }
            for (stem, parts) in grouped.samples {
                self.index
                    .push(&Sample { uri: uri.clone(), version, stem, parts })
                    .map_err(Failure::of_index)?;
            }
        }
        Ok(())
    }
}
