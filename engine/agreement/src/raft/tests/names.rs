//! Pins the tagged format: `tagged.bin` has values with every field and variant of the state and the messages.
//!
//! After adding one, run this test with `WEIR_RECORD_FORMAT=1`. It rewrites the file only if the old one still passes.

use std::collections::BTreeMap;
use std::fmt::Debug;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_bytes::ByteBuf;
use weir_cluster::JobOrder;
use weir_types::policy::Condition;
use weir_types::{Document, tagged};

use super::samples::Sampler;
use crate::raft::snapshot::Image;
use crate::{Command, PeerAnswer, PeerCall, Saved};

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/raft/tests/tagged.bin");

/// Encoded values by the name of their type.
type Corpus = BTreeMap<String, Vec<ByteBuf>>;

/// Any MessagePack value.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug, serde::Deserialize)]
#[serde(untagged)]
enum Tree {
    Nil,
    Bool(bool),
    Number(u64),
    Text(String),
    List(Vec<Tree>),
    Map(BTreeMap<Tree, Tree>),
}

/// Asserts that `new` has all of `old`. A renamed optional field decodes without an error, but fails here.
fn assert_kept(old: &Tree, new: Option<&Tree>, path: &str) {
    match (old, new) {
        (Tree::Map(old), Some(Tree::Map(new))) => {
            old.iter().for_each(|(key, old)| assert_kept(old, new.get(key), &format!("{path}/{key:?}")));
        }
        (Tree::List(old), Some(Tree::List(new))) => {
            old.iter().enumerate().for_each(|(at, old)| assert_kept(old, new.get(at), path));
        }
        _ => assert_eq!(Some(old), new, "{path}"),
    }
}

/// Checks the stored values of a type, and replaces them by new samples, which must survive a round trip.
fn check<T: Serialize + DeserializeOwned + Debug>(name: &str, corpus: &mut Corpus, sampler: &mut Sampler) {
    let decode = |bytes: &[u8]| {
        tagged::decode::<T>(bytes).unwrap_or_else(|e| panic!("{name}: {e}: {}", bytes.escape_ascii()))
    };
    for old in &corpus[name] {
        let new = tagged::encode(&decode(old)).unwrap();
        assert_kept(&tagged::decode(old).unwrap(), Some(&tagged::decode(&new).unwrap()), name);
    }
    let encode = |sample: &T| {
        let bytes = tagged::encode(sample).unwrap();
        assert_eq!(format!("{:?}", decode(&bytes)), format!("{sample:?}"));
        ByteBuf::from(bytes)
    };
    corpus.insert(name.into(), sampler.samples().iter().map(encode).collect());
}

#[test]
fn every_field_and_variant_keeps_its_name_and_value() {
    let mut corpus: Corpus = tagged::decode(&std::fs::read(FILE).unwrap()).unwrap();
    let sampler = &mut Sampler::default();
    // Inner types go first, so that their variants need few and small samples.
    check::<Condition>("Condition", &mut corpus, sampler);
    check::<Document>("Document", &mut corpus, sampler);
    check::<JobOrder>("JobOrder", &mut corpus, sampler);
    check::<Command>("Command", &mut corpus, sampler);
    check::<PeerCall>("PeerCall", &mut corpus, sampler);
    check::<PeerAnswer>("PeerAnswer", &mut corpus, sampler);
    check::<Image>("Image", &mut corpus, sampler);
    check::<Saved>("Saved", &mut corpus, sampler);
    if std::env::var_os("WEIR_RECORD_FORMAT").is_some() {
        std::fs::write(FILE, tagged::encode(&corpus).unwrap()).unwrap();
    }
}
