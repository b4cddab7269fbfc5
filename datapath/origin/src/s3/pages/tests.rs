//! Seeded random trees behind models of servers. Each listing must equal the sorted keys.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use weir_types::ObjectName;

use super::directories::walk_order;
use super::*;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Standard,
    Minio,
    Walking,
    Seaweed,
    VersionedSeaweed,
    Rclone,
    /// Ignores `start-after`.
    TokensOnly,
    WalkingByTokens,
    Hashed,
    /// Answers every request with the first rows of the bucket.
    Stuck,
}

struct Model {
    kind: Kind,
    /// The `Server` header.
    name: &'static str,
    keys: BTreeSet<String>,
    rows_max: usize,
    requests: AtomicUsize,
}

impl Model {
    fn new(kind: Kind, name: &'static str, keys: impl IntoIterator<Item = String>, rows_max: usize) -> Self {
        Self { kind, name, keys: keys.into_iter().collect(), rows_max, requests: AtomicUsize::new(0) }
    }

    fn rows(&self, query: &ListQuery) -> Vec<&str> {
        let keys = self.keys.iter().filter(|key| key.starts_with(&query.prefix));
        Vec::from_iter(BTreeSet::from_iter(keys.map(|key| query.common_prefix(key).unwrap_or(key))))
    }

    fn respond(&self, query: &ListQuery) -> ListPage {
        let token = query
            .continuation
            .as_ref()
            .map(|token| String::from_utf8(STANDARD.decode(token).unwrap()).unwrap());
        let seeks = !matches!(self.kind, Kind::TokensOnly | Kind::WalkingByTokens | Kind::Hashed);
        let marked = token.as_deref().unwrap_or(if seeks { &query.start_after } else { "" });
        let (start, mut rows) = (marked.trim_end_matches(minio::MARK), self.rows(query));
        let is_object = |row: &str| query.common_prefix(row).is_none();
        match self.kind {
            Kind::Standard | Kind::TokensOnly => rows.retain(|row| *row > start),
            Kind::Minio => {
                let mut around = stems(start, query.prefix.len(), |c| c == '/');
                around.retain(|stem| start == marked && rows.iter().any(|row| is_neighbour(row, stem)));
                rows.retain(|row| *row > start && !around.iter().any(|stem| row.starts_with(stem)));
            }
            Kind::Walking | Kind::WalkingByTokens | Kind::Seaweed => {
                rows.sort_by(|a, b| walk_order(a, b));
                rows.retain(|row| walk_order(row, start).is_gt());
                let (named, skipped) = (format!("{}/", query.prefix), format!("{start}/"));
                let is_lost = |row: &str| {
                    row.starts_with(&skipped) || start.starts_with(&named) && !row.starts_with(&named)
                };
                rows.retain(|row| self.kind != Kind::Seaweed || !is_lost(row));
            }
            Kind::VersionedSeaweed => {
                let path = |row: &str| format!("{row}{}", if row.ends_with('/') { "" } else { ".versions" });
                rows.sort_by(|a, b| walk_order(&path(a), &path(b)));
                rows.retain(|row| walk_order(&path(row), start).is_gt());
            }
            Kind::Rclone => {
                // The keys that end with `z` or `-` were written last.
                rows.sort_by_key(|row| row.ends_with(['z', '-']));
                let shown = rows[..rows.iter().position(|row| *row == start).map_or(0, |at| at + 1)].to_vec();
                rows.retain(|row| is_object(row) != is_object(start) || !shown.contains(row));
                rows.sort_by_key(|row| is_object(row));
            }
            Kind::Hashed => {
                rows.sort_by_cached_key(|row| BuildHasherDefault::<DefaultHasher>::default().hash_one(row));
                rows.drain(..rows.iter().position(|row| *row == start).map_or(0, |at| at + 1));
            }
            Kind::Stuck => rows = self.rows(&ListQuery::default()),
        }
        let (more, mark) =
            (rows.len() > query.limit, if self.kind == Kind::Minio { minio::MARK } else { "" });
        rows.truncate(query.limit);
        let continuation = rows.last().filter(|_| more).map(|last| STANDARD.encode(format!("{last}{mark}")));
        let (objects, prefixes): (Vec<_>, Vec<_>) =
            rows.into_iter().map(str::to_owned).partition(|row| is_object(row));
        let entry = |key| ListEntry {
            name: ObjectName::new(key).unwrap(),
            size: 0,
            etag: None,
            last_modified: None,
            storage_class: None,
        };
        ListPage {
            entries: objects.into_iter().map(entry).collect(),
            common_prefixes: prefixes,
            more,
            continuation,
            refused: 0,
        }
    }

    fn page(&self, order: &KnownOrder, query: &ListQuery) -> Result<ListPage, OriginError> {
        let list = |request: ListQuery| -> Answer<'_, ListPage> {
            self.requests.fetch_add(1, Ordering::Relaxed);
            let mut headers = http::HeaderMap::new();
            headers.insert("server", self.name.parse().unwrap());
            if self.kind != Kind::Rclone {
                headers.insert("x-amz-bucket-region", "us-east-1".parse().unwrap());
            }
            order.note_answer(&headers);
            Box::pin(std::future::ready(Ok(self.respond(&request))))
        };
        let about = About { endpoint: "http://h", bucket: None, object: "", if_match: None };
        futures_executor::block_on(Server { list: &list, order, rows_max: self.rows_max, about }.page(query))
    }

    /// All pages, from these processes in turn.
    fn list(
        &self,
        processes: &[KnownOrder],
        mut query: ListQuery,
        has_tokens: bool,
    ) -> Result<Vec<String>, OriginError> {
        let mut all = Vec::new();
        for order in processes.iter().cycle().take(self.keys.len() + 1) {
            let page = self.page(order, &query)?;
            assert!(keys(&page).count() <= query.limit && is_sorted(&page));
            all.extend(BTreeSet::from_iter(keys(&page).map(str::to_owned)));
            if !page.more {
                return Ok(all);
            }
            query.start_after.clone_from(all.last().unwrap());
            query.continuation = page.continuation.filter(|_| has_tokens);
        }
        panic!("the listing does not end");
    }
}

fn is_sorted(page: &ListPage) -> bool {
    order::descent(page, str::cmp).is_none() && page.common_prefixes.is_sorted()
}

fn random_key(random: &mut StdRng) -> String {
    let depth = random.random_range(0..4);
    let directories =
        String::from_iter((0..depth).map(|_| *["a/", "a-b/", "a-b.c/", "a0/", "é/"].choose(random).unwrap()));
    directories + ["a.b", "a-", "a b", ".a", "0", "0.1", "z", "a/"].choose(random).unwrap()
}

fn check(kind: Kind, name: &'static str) {
    for seed in 0..120 {
        let random = &mut StdRng::seed_from_u64(seed);
        let rows_max = *[3, 4, 7, 1000].choose(random).unwrap();
        let model = Model::new(kind, name, (0..50).map(|_| random_key(random)), rows_max);
        let start_after =
            random_key(random).chars().take(random.random_range(0..16usize).saturating_sub(8)).collect();
        // A few keys can be in order by chance, so a server without any order shows itself only in a long listing.
        let prefixes = if kind == Kind::Hashed { &[""][..] } else { &["", "", "a", "a/", "a-b", "a/a"] };
        let query = ListQuery {
            prefix: (*prefixes.choose(random).unwrap()).to_owned(),
            start_after,
            delimiter: [None, None, Some("/"), Some("-")].choose(random).unwrap().map(str::to_owned),
            limit: *[1, 2, 3, 5, 20, 1000].choose(random).unwrap(),
            continuation: None,
        };
        let mut expected = model.rows(&query);
        expected.retain(|row| *row > query.start_after.as_str());
        let processes = Vec::from_iter((0..random.random_range(1..9)).map(|_| KnownOrder::default()));
        let listed = model.list(&processes, query.clone(), random.random());
        let case = format!("{kind:?} as {name}, seed {seed}, {rows_max} rows, {query:?}");
        assert_eq!(listed.unwrap_or_else(|error| panic!("{case}: {error}")), expected, "{case}");
    }
}

#[test]
fn servers_in_byte_order_are_listed_completely() {
    check(Kind::Standard, "AmazonS3");
    check(Kind::Standard, "proxy");
    check(Kind::Minio, "MinIO");
}

#[test]
fn servers_that_walk_directories_are_listed_completely() {
    check(Kind::Seaweed, "SeaweedFS 4.18");
    check(Kind::VersionedSeaweed, "SeaweedFS 4.18");
    check(Kind::Walking, "proxy");
}

#[test]
fn servers_that_cannot_seek_are_listed_completely() {
    check(Kind::Rclone, "AmazonS3");
    check(Kind::TokensOnly, "proxy");
}

#[test]
fn servers_without_a_usable_order_are_listed_completely() {
    check(Kind::WalkingByTokens, "proxy");
    check(Kind::Hashed, "proxy");
}

fn dataset() -> impl Iterator<Item = String> {
    ["train", "train-v2"]
        .into_iter()
        .flat_map(|directory| (0..100).map(move |n| format!("{directory}/{n:02}")))
}

#[test]
fn a_contradicted_order_or_a_cycle_of_tokens_fails_every_attempt() {
    for (kind, name) in [(Kind::Walking, "AmazonS3"), (Kind::Hashed, "SeaweedFS"), (Kind::Stuck, "proxy")] {
        let (model, process) = (Model::new(kind, name, dataset(), 10), [KnownOrder::default()]);
        for has_tokens in [false, true, false] {
            let listed = model.list(&process, ListQuery { limit: 10, ..ListQuery::default() }, has_tokens);
            assert!(matches!(listed, Err(OriginError::Protocol { .. })), "{kind:?}: {listed:?}");
        }
    }
}

#[test]
fn twenty_pages_take_few_requests() {
    for (kind, name, has_tokens, most) in [
        (Kind::Standard, "AmazonS3", false, 20),
        (Kind::Standard, "proxy", false, 24),
        (Kind::Minio, "MinIO", true, 24),
        (Kind::Minio, "proxy", false, 44),
        (Kind::Seaweed, "proxy", false, 64),
    ] {
        let (model, query) =
            (Model::new(kind, name, dataset(), 10), ListQuery { limit: 10, ..ListQuery::default() });
        assert_eq!(model.list(&[KnownOrder::default()], query, has_tokens).unwrap().len(), 200);
        let requests = model.requests.into_inner();
        assert!(requests <= most, "{kind:?} as {name}: {requests}");
    }
}

#[test]
fn no_start_reveals_a_key_outside_the_prefix() {
    let model = Model::new(Kind::Stuck, "proxy", ["a", "open/1", "secret/1"].map(str::to_owned), 1000);
    for start in ["", "a", "open/../", "secret/"] {
        let query =
            ListQuery { prefix: "open/".into(), start_after: start.into(), limit: 9, ..ListQuery::default() };
        assert!(keys(&model.page(&KnownOrder::default(), &query).unwrap()).all(|key| key == "open/1"));
    }
}
