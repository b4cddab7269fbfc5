//! Files on a disk: an object's record, the disk's identity, and all files of a disk after a crash.

use std::sync::Arc;

use weir_store::sim::{Crash, SimDisk, block_on, is_block_of_names, is_journal_batch};
use weir_store::{
    Attach, Attrs, BootId, Change, Committer, Disk as _, DiskPath, Durability, Expected, Identity, ListQuery,
    Mountpath, MountpathOptions, Put, Record, Request, StoreError, Terms, WriteOptions,
};
use weir_types::{Bucket, BucketName, ChecksumKind, ObjectName, Provider};

/// The metadata record of an object. A record that was read must survive being written again.
pub(crate) fn record(bytes: &[u8]) -> bool {
    let mut bytes = bytes.to_vec();
    // Correct the checksum first. Otherwise the decoder would refuse every mutated record without parsing it.
    if let Some((envelope, body)) = bytes.split_at_mut_checked(8) {
        envelope[4..].copy_from_slice(&weir_archive::crc32c(body).to_le_bytes());
    }
    let Ok(record) = Record::decode(&bytes) else { return false };
    assert_eq!(Record::decode(&record.encode()).as_ref(), Ok(&record));
    true
}

pub(crate) fn records() -> Vec<Vec<u8>> {
    let mut record = Record { size: 1 << 20, version: 3, ..Record::default() };
    let plain = record.encode();
    record.custom.set("key", "value").expect("the pair is within the limits");
    vec![plain, record.encode()]
}

/// The identity file. Its last line, with the checksum, is added here.
pub(crate) fn identity(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    Identity::parse(&format!("{text}check = \"{:08x}\"\n", weir_archive::crc32c(text.as_bytes()))).is_ok()
}

pub(crate) fn identities() -> Vec<Vec<u8>> {
    crate::texts(&["format = 1\ncluster = \"c\"\nnode = \"n\"\nmountpath = \"m\"\nepoch = 3\n"])
}

/// Names and sizes of the objects. The first ones have files and are in the index of names; the last ones are only in
/// the journal.
const OBJECTS: [(&str, usize); 5] = [("a", 5), ("d/b", 20_000), ("/c/", 0), ("d/e", 300), ("f", 7)];
const WRITTEN_BACK: usize = 3;

thread_local! {
    static FILLED: SimDisk = block_on(filled()).expect("the disk has room");
}

/// Damages a disk, then starts on it, lists it and reads it. Each three bytes of the input choose a file and a byte in
/// it. A read may fail, but it never gives wrong bytes.
pub(crate) fn disk(damage: &[u8]) -> bool {
    let disk = FILLED.with(|filled| filled.crash(Crash::Flushed, 0));
    let files = Vec::from_iter(disk.files().into_iter().filter(|(_, bytes)| !bytes.is_empty()));
    for [file, low, high] in damage.as_chunks().0 {
        let (path, bytes) = &files[usize::from(*file) % files.len()];
        let path = DiskPath::root().join_all(path).expect("the file exists");
        disk.flip_bit(&path, usize::from(u16::from_le_bytes([*low, *high])) % bytes.len());
    }
    block_on(read_all(&disk)).is_ok()
}

/// A batch of the journal, or a block of the index of names.
pub(crate) fn block(bytes: &[u8]) -> bool {
    is_journal_batch(bytes) | is_block_of_names(bytes)
}

/// The header of an extent, the footer of its segment, and a tombstone.
pub(crate) fn extents() -> Vec<Vec<u8>> {
    let disk = SimDisk::new();
    let stored = async {
        let options = MountpathOptions {
            segment_bytes: 64 << 10,
            journal_bytes: 64 << 10,
            ..MountpathOptions::new(BootId([1; 16]))
        };
        let mut committer = start_with(&disk, options).await?;
        let prepared =
            committer.volume().writer_with(b"data"[..].into(), &[])?.finish(&Expected::default()).await?;
        let (bucket, name) = (Bucket::of_member_pages(), name_of("a"));
        let put = Put {
            bucket,
            name,
            prepared,
            terms: Default::default(),
            attrs: Default::default(),
            flight: None,
            upload: None,
        };
        let request =
            Request { change: Change::Put(Box::new(put)), combined: None, now_ns: 1, reply: Box::new(drop) };
        committer.execute(vec![request]).await;
        committer.close(|| true).await
    };
    block_on(stored).expect("the disk is healthy");
    let files = disk.files();
    let segment = &files["%wk/extents.0"];
    vec![
        segment[..512].to_vec(),
        segment[segment.len() - 42..].to_vec(),
        files["%wk/extents.tombstones"].clone(),
    ]
}

pub(crate) fn blocks() -> Vec<Vec<u8>> {
    let files = FILLED.with(SimDisk::files);
    let batch = files.values().flat_map(|file| file.chunks(512)).find(|sector| is_journal_batch(sector));
    vec![
        batch.expect("a batch fits into a sector").to_vec(),
        b"\0\0\x02\0\x01\0ab!\x01\0\x01\0\xff\xffc".to_vec(),
    ]
}

/// Each seed damages one byte twice, which leaves the disk intact.
pub(crate) fn damages() -> Vec<Vec<u8>> {
    (0..16).map(|file| [file, 9 * file, 0].repeat(2)).collect()
}

pub(crate) fn costly_damages(size: usize) -> Vec<Vec<u8>> {
    let of_file = |file| (0..size as u16 / 3).flat_map(|at| [file, at as u8, (at >> 8) as u8]).collect();
    (0..16).map(of_file).collect()
}

fn bucket() -> Bucket {
    Bucket::global(Provider::Ais, BucketName::new("b").expect("the name is valid"))
}

fn name_of(text: &str) -> ObjectName {
    ObjectName::new(text).expect("the name is valid")
}

async fn start(disk: &SimDisk, boot: u8) -> Result<Committer<SimDisk>, StoreError> {
    let options = MountpathOptions {
        ready_files: 2,
        journal_bytes: 40 << 10,
        keeps_names: true,
        index_bytes_max: 0,
        ..MountpathOptions::new(BootId([boot; 16]))
    };
    start_with(disk, options).await
}

async fn start_with(disk: &SimDisk, options: MountpathOptions) -> Result<Committer<SimDisk>, StoreError> {
    let attach = Attach {
        cluster: "c".into(),
        node: "n".into(),
        mountpath: Some("m".into()),
        epoch_min: 0,
        create: true,
    };
    let mountpath: Arc<_> = Mountpath::attach(disk, &attach, options).await?;
    let mut committer = Committer::new(disk.clone(), mountpath);
    committer.recover().await?;
    Ok(committer)
}

async fn filled() -> Result<SimDisk, StoreError> {
    let disk = SimDisk::new();
    let mut committer = start(&disk, 1).await?;
    for (number, (name, size)) in OBJECTS.into_iter().enumerate() {
        let (size_hint, durability, kinds) =
            (Some(size as u64), Durability::Durable, &[ChecksumKind::XxHash2]);
        let options = WriteOptions { size_hint, durability, cached: false, small_in_memory: true, kinds };
        let mut writer = committer.volume().writer(&options).await?;
        if size > 0 {
            let mut buf = disk.buffer(size).await?;
            buf.extend_from_slice(&vec![b'x'; size]);
            writer.write(buf).await.1?;
        }
        let prepared = writer.finish(&Expected { size: size_hint, checksums: Vec::new() }).await?;
        let (terms, attrs) = (Terms::default(), Attrs::default());
        let put =
            Put { bucket: bucket(), name: name_of(name), prepared, terms, attrs, flight: None, upload: None };
        let change = Change::Put(Box::new(put));
        committer.execute(vec![Request { change, combined: None, now_ns: 1, reply: Box::new(drop) }]).await;
        if number < WRITTEN_BACK {
            while committer.write_back_some(64).await {}
            committer.do_housekeeping(|| true).await;
            while committer.is_saving_names() {
                committer.save_names().await;
                committer.do_housekeeping(|| true).await;
            }
        }
    }
    Ok(disk)
}

async fn read_all(disk: &SimDisk) -> Result<(), StoreError> {
    let volume = start(disk, 2).await?.volume().clone();
    volume.list(&bucket(), &ListQuery { limit: 100, ..ListQuery::default() }).await?;
    for (name, size) in OBJECTS {
        let (object, mut content) = (volume.open(&bucket(), &name_of(name)).await?, Vec::new());
        for chunk in object.chunks(object.all()) {
            content.extend_from_slice(object.read(chunk).await?.bytes());
        }
        assert!(content == vec![b'x'; size], "{name} has wrong bytes");
    }
    Ok(())
}
