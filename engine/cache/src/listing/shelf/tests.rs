//! Compares pages from a shelf with those of a model origin.

use proptest::prelude::*;
use weir_types::limits::STORED_LISTINGS_BYTES_MAX;
use weir_types::{BucketName, Provider};
use weir_work::{KeyState, RemoteEntry, RemotePage};

use super::*;
use crate::listing::span;

/// Names with their sizes.
type Objects = BTreeMap<String, u64>;

fn listed(objects: &Objects, query: &ListQuery) -> RemotePage {
    let ListQuery { prefix, start_after, delimiter, limit } = query;
    let mut keys = BTreeMap::new();
    for (name, size) in objects.iter().filter(|(name, _)| name.starts_with(prefix)) {
        match name[prefix.len()..].find(delimiter).filter(|_| !delimiter.is_empty()) {
            Some(at) => keys.insert(&name[..prefix.len() + at + delimiter.len()], None),
            None => keys.insert(name.as_str(), Some(*size)),
        };
    }
    keys.retain(|key, _| *key > start_after.as_str());
    let mut page = RemotePage { more: keys.len() > *limit, ..RemotePage::default() };
    for (key, size) in keys.into_iter().take(*limit) {
        match size {
            Some(size) => page.entries.push(entry(key, size)),
            None => page.common_prefixes.push(key.to_owned()),
        }
    }
    page
}

fn entry(name: &str, size: u64) -> RemoteEntry {
    let name = ObjectName::new(name).unwrap();
    RemoteEntry {
        name,
        size,
        etag: None,
        version: None,
        modified_ns: None,
        storage_class: None,
        created_ns: None,
        state: KeyState::Unknown,
    }
}

#[derive(Default)]
struct World {
    objects: Objects,
    shelf: Shelf,
    tick: u64,
    requests: usize,
}

impl World {
    fn tick(&mut self) -> u64 {
        self.tick += 1;
        self.tick
    }

    fn write(&mut self, name: &str, size: Option<u64>) {
        let outcome = size.map(|size| WriteOutcome::Stored { size, etag: None, modified_ns: None });
        match size {
            Some(size) => self.objects.insert(name.to_owned(), size),
            None => self.objects.remove(name),
        };
        let (tick, name) = (self.tick(), ObjectName::new(name).unwrap());
        self.shelf.note(&name, outcome.unwrap_or(WriteOutcome::Deleted), tick);
        self.shelf.note(&name, WriteOutcome::Unknown, tick);
    }

    /// Answers a query as the keeper does, with pages of three entries from the origin.
    fn page(&mut self, query: &ListQuery) -> RemotePage {
        let level = Level::of(&Bucket::global(Provider::Aws, BucketName::new("b").unwrap()), query);
        let demand = Demand { tick: self.tick(), now: Instant::now(), ttl: Duration::MAX };
        let mut reader = Reader::new(query);
        loop {
            self.shelf.read_current(&level, &mut reader, demand);
            if reader.wants().is_none() || reader.is_full() {
                break;
            }
            self.requests += 1;
            let asked = ListQuery { start_after: reader.after().to_owned(), limit: 3, ..query.clone() };
            let (from, until, names) = span(&asked, &listed(&self.objects, &asked));
            let tick = self.tick();
            self.shelf.insert(
                level.clone(),
                from,
                Page { until, names, asked: (tick, demand.now), used: tick },
            );
            reader.rewind();
        }
        let (names, more) = reader.finish();
        names.page(more)
    }

    fn check(&mut self, query: &ListQuery) {
        let (got, expected) = (self.page(query), listed(&self.objects, query));
        assert_eq!((&got.entries, &got.common_prefixes), (&expected.entries, &expected.common_prefixes));
        let is_full = got.entries.len() + got.common_prefixes.len() == query.limit;
        assert!(got.more == expected.more || (got.more && is_full), "{query:?}");
    }
}

fn queries() -> impl Strategy<Value = ListQuery> {
    ("[aж/]{0,2}", "[aж/]{0,3}", prop::sample::select(vec!["", "/", "a/"]), 1..12usize).prop_map(
        |(prefix, start_after, delimiter, limit)| ListQuery {
            prefix,
            start_after,
            delimiter: delimiter.into(),
            limit,
        },
    )
}

const NAME: &str = "[aж][aж/]{0,3}";

proptest! {
    #[test]
    fn pages_are_those_of_the_origin_whatever_was_stored_and_written(
        objects in prop::collection::btree_map(NAME, 0..9u64, 0..40),
        steps in prop::collection::vec((queries(), NAME, prop::option::of(0..9u64), 0..8u8), 1..25),
    ) {
        let mut world = World { objects, ..World::default() };
        for (query, name, size, choice) in steps {
            match choice {
                0..3 => world.write(&name, size),
                3 => drop(world.shelf.drop_unused(world.tick / 2)),
                _ => {}
            }
            world.check(&query);
        }
        let counted = world.shelf.bytes();
        world.shelf.drop_unused(0);
        prop_assert_eq!(counted, world.shelf.bytes());
    }

    #[test]
    fn one_flat_listing_answers_every_query(
        objects in prop::collection::btree_map(NAME, 0..9u64, 0..40),
        queries in prop::collection::vec(queries(), 1..10),
    ) {
        let mut world = World { objects, ..World::default() };
        world.check(&ListQuery { limit: 99, ..ListQuery::default() });
        let requests = world.requests;
        queries.iter().for_each(|query| world.check(query));
        prop_assert_eq!(world.requests, requests);
    }
}

#[test]
fn too_many_writes_outdate_every_page() {
    let (mut world, query) =
        (World::default(), ListQuery { prefix: "a".into(), limit: 9, ..ListQuery::default() });
    world.check(&query);
    world.write("a", Some(1));
    (0..LISTING_WRITES_BYTES_MAX / 1000).for_each(|i| world.write(&format!("{i:01000}"), None));
    assert!(world.shelf.bytes() < LISTING_WRITES_BYTES_MAX);
    world.check(&query);
}

#[test]
fn two_million_names_fit() {
    let entries = (0..1000).map(|i| RemoteEntry {
        etag: Some("e".repeat(32)),
        modified_ns: Some(1 << 60),
        storage_class: Some("STANDARD".into()),
        ..entry(&format!("{i:050}"), 1 << 30)
    });
    let names = Names::of(&RemotePage { entries: entries.collect(), ..RemotePage::default() });
    assert!(2000 * (names.bytes() + PAGE_BYTES) < STORED_LISTINGS_BYTES_MAX, "{}", names.bytes());
}

#[test]
fn a_version_that_a_read_has_seen_outdates_only_the_pages_that_lack_it() {
    for delimiter in ["", "/"] {
        let objects = [("a", 1), ("b/c", 2)].map(|(name, size)| (name.to_owned(), size)).into();
        let mut world = World { objects, ..World::default() };
        let query = ListQuery { delimiter: delimiter.into(), limit: 9, ..ListQuery::default() };
        world.check(&query);
        let mut read = |name: &str, size: Option<u64>| {
            world.objects.remove(name);
            world.objects.extend(size.map(|size| (name.to_owned(), size)));
            let (tick, before) = (world.tick(), world.requests);
            world.shelf.note(
                &ObjectName::new(name).unwrap(),
                WriteOutcome::Seen(size.map(|size| (size, None))),
                tick,
            );
            world.check(&query);
            world.requests - before
        };
        assert_eq!(
            [read("a", Some(1)), read("b/c", Some(2)), read("b/absent", None), read("z", None)],
            [0; 4]
        );
        assert_eq!([read("a", Some(5)), read("a", None), read("c/new", Some(1))], [1; 3]);
    }
}
