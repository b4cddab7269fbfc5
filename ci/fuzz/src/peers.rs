//! Messages of other nodes and of transformers: calls, snapshots, rows of listings, and the heads of frames.

use weir_agreement::{Command, PeerCall, is_peer_message};
use weir_etl::Frame;
use weir_store::{Record, Rows};
use weir_types::{Bucket, BucketName, Provider};

pub(crate) fn message(bytes: &[u8]) -> bool {
    let rows = Rows::from_bytes(bytes.to_vec())
        .is_some_and(|rows| rows.iter().filter(|row| row.object().is_ok()).count() == rows.len());
    rows | is_peer_message(bytes) | Frame::read(bytes).is_some()
}

pub(crate) fn messages() -> Vec<Vec<u8>> {
    let bucket = Bucket::global(Provider::Ais, BucketName::new("b").expect("the name is valid"));
    let call = PeerCall::Propose(Box::new(Command::DestroyBucket { bucket, bid: Some(7) }));
    let mut rows = Rows::default();
    for name in ["a", "d/ü"] {
        rows.push_record(name, 0, &Record { size: 5, ..Record::default() });
    }
    vec![call.encode().expect("a command can be encoded"), rows.into_bytes(), Frame::Data.head(5).to_vec()]
}
