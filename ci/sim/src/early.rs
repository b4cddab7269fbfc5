//! Bytes that an owner sends early. No message carries them here: their ticket says which bytes a target holds.

use weir_cluster::{ClusterView, NodeId};
use weir_replicas::{Named, Receivers};
use weir_store::{SentEarly, SliceRows};
use weir_types::Scheme;
use weir_types::checksum::Crc32c;

use crate::content::bytes_of;
use crate::target::ThisTarget;

/// The bytes that the other targets have got of a write. Every second write sends none.
pub(super) fn sent(view: &ClusterView, named: Named<'_>, write: u64) -> Vec<SentEarly> {
    let receivers = Receivers::of::<ThisTarget<'_>>(view, named, bytes_of(write).len() as u64);
    let Some(Receivers { scheme, targets }) = receivers.filter(|_| write % 8 < 4) else { return Vec::new() };
    let one = |(number, to): (usize, &NodeId)| {
        let slice = scheme.map(|scheme| (scheme, number));
        let Scheme { data, parity } = scheme.unwrap_or(Scheme { data: 0, parity: 0 });
        let ticket =
            write << 32 | u64::from(u32::from_be_bytes([to.digest() as u8, data, parity, number as u8]));
        SentEarly { target: to.to_string(), slice, ticket, crc32c: Crc32c::of(&bytes(write, slice)) }
    };
    targets.into_iter().enumerate().map(one).collect()
}

/// The bytes that a target holds under a ticket. It has lost those of every fifth ticket.
pub(super) fn held(at: &NodeId, ticket: u64) -> Option<Vec<u8>> {
    let (write, [target, data, parity, number]) = (ticket >> 32, (ticket as u32).to_be_bytes());
    assert_eq!(target, at.digest() as u8, "the ticket of another target");
    let slice = (data > 0).then_some((Scheme { data, parity }, number.into()));
    (!(write + u64::from(number)).is_multiple_of(5)).then(|| bytes(write, slice))
}

fn bytes(write: u64, slice: Option<(Scheme, usize)>) -> Vec<u8> {
    let Some((scheme, number)) = slice else { return bytes_of(write) };
    let mut rows = SliceRows::new(scheme).expect("a bucket has a valid scheme");
    assert!(!rows.fill(&mut &bytes_of(write)[..]), "a simulated object has one row");
    rows.cells().expect("the cells have one size")[number].to_vec()
}
