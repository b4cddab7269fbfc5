//! Direct batches: the requests of clients, and the frames and member pages of nodes.

use weir_ais::ItemRange;
use weir_ais::direct::{Address, Frame, Item, Member, MemberPage, Request, Status, Version};
use weir_types::{Bucket, BucketName, Provider};

/// A node encodes the items that it relays again, so each accepted input must survive that.
pub(crate) fn message(input: &[u8]) -> bool {
    let request = Request::read(input).inspect(|items| {
        assert_eq!(Request::read(&Request::write(items.iter().map(Item::from))).as_ref(), Ok(items));
    });
    let frame = input.first_chunk().and_then(|head| Frame::read(head, 0).ok());
    let frame = frame.inspect(|frame| assert!(input.starts_with(&frame.write())));
    let page = MemberPage::read(input).inspect(|page| assert_eq!(page.write(), input));
    request.is_ok() || frame.is_some() || page.is_ok()
}

pub(crate) fn messages() -> Vec<Vec<u8>> {
    let bucket = Bucket::global(Provider::Ais, BucketName::new("data").expect("a valid name"));
    let (shard, range) = (Item::object(&bucket, "a.tar"), Some(ItemRange { start: 512, len: Some(9) }));
    let sample = Item { range, version: Some(Version(1)), crc32c: Some(2), ..shard };
    let member = |address| Member { name: "1.jpg", address, size: 9, crc32c: Some(2) };
    let members = [Address::Offset(512), Address::Name, Address::Unreadable].map(member).into();
    vec![
        Request::write([shard, sample, Item { member: Some("1.jpg"), ..shard }]),
        Frame { item: 0, status: Status::Ok, len: 9, version: Version(1), size: 10_240 }.write().into(),
        MemberPage { members, next: Some(3), has_doubtful_end: true }.write(),
    ]
}

/// The shortest items, items that each name a bucket, and the shortest members.
pub(crate) fn costly(size: usize) -> Vec<Vec<u8>> {
    let first = "\x01\x09\0ais/@#/b/\x01\0k";
    let page = ["\0\0\0\0\0\0\0\0", "\x02\0\0\0\0\0\0\0\0\0\0", ""];
    crate::repeated(size, &[[first, "\0\x01\0k", ""], ["", first, ""], page])
}
