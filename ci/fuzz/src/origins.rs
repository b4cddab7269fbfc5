//! Answers of origins. The real clients of all kinds of origins get them from a server on loopback.
//!
//! An input is header lines, an empty line, and a body. The server sends only the fields that describe an object. So it
//! never redirects a client, and never frames a body wrongly, which would make the client wait and retry.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use futures_executor::block_on;
use weir_origin::{Call, ListQuery, OriginConfig, OriginError, Origins, OriginsConfig, RemoteBucket};
use weir_types::{Bucket, BucketName, ObjectName, OriginKind, Provider};

/// Prefixes of the fields that the server sends.
const FIELDS: [&str; 7] = ["etag:", "last-modified:", "content-md5:", "x-amz-", "x-goog-", "x-ms-", "ais-"];

/// The answer to the next request. Further requests get 404, so a call that follows pages or directories ends.
static NEXT: Mutex<Option<Answer>> = Mutex::new(None);

/// The head, and the body.
type Answer = (String, Arc<[u8]>);

struct Rig {
    url: String,
    origins: Origins,
}

static RIG: LazyLock<Mutex<Rig>> = LazyLock::new(|| {
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has a free port");
    let url = format!("http://{}", listener.local_addr().expect("the socket is bound"));
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            // A client may close its connection at any time.
            std::thread::spawn(move || drop(serve(&client)));
        }
    });
    let origins = kinds().map(|(kind, _)| OriginConfig::anonymous(kind, &url)).into();
    let origins = Origins::start(OriginsConfig { origins, ..OriginsConfig::default() });
    Mutex::new(Rig { url, origins: origins.expect("the configuration is valid") })
});

fn kinds() -> [(OriginKind, Bucket); 5] {
    let name = || BucketName::new("datasets").expect("the name is valid");
    let cloud = |provider: Provider| (provider.into(), Bucket::global(provider, name()));
    let aliased = |kind: OriginKind| (kind, Bucket::aliased(kind.as_str(), name()));
    [
        cloud(Provider::Aws),
        cloud(Provider::Gcp),
        cloud(Provider::Azure),
        aliased(OriginKind::Hub),
        aliased(OriginKind::Hdfs),
    ]
}

fn serve(mut client: &TcpStream) -> io::Result<()> {
    client.set_nodelay(true)?;
    let mut lines = BufReader::new(client).lines();
    while let Some(first) = lines.next().transpose()? {
        while lines.next().transpose()?.is_some_and(|line| !line.is_empty()) {}
        let next = NEXT.lock().unwrap_or_else(PoisonError::into_inner).take();
        let (head, body) = next.unwrap_or_else(|| ("HTTP/1.1 404 -\r\n".into(), Arc::default()));
        client.write_all(format!("{head}Content-Length: {}\r\n\r\n", body.len()).as_bytes())?;
        client.write_all(if first.starts_with("HEAD") { &[] } else { &body })?;
    }
    Ok(())
}

/// Whether a call succeeds with this answer.
fn accepts<T>(answer: &Answer, call: impl FnOnce() -> Call<T>) -> bool {
    *NEXT.lock().unwrap_or_else(PoisonError::into_inner) = Some(answer.clone());
    let result = block_on(call());
    assert!(!matches!(result, Err(OriginError::Stopped)), "the call has panicked");
    result.is_ok()
}

pub(crate) fn answer(bytes: &[u8]) -> bool {
    let Some(at) = bytes.windows(2).position(|pair| pair == b"\n\n") else { return false };
    let is_sent = |line: &&str| {
        let is_token = |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        let is_valid =
            line.split_once(':').is_some_and(|(name, _)| is_token(name)) && !line.contains(char::is_control);
        is_valid && line.len() < 1000 && FIELDS.iter().any(|prefix| line.starts_with(prefix))
    };
    let fields = String::from_utf8_lossy(&bytes[..at]);
    let fields: String = fields.lines().filter(is_sent).take(100).flat_map(|line| [line, "\r\n"]).collect();
    let body: Arc<[u8]> = bytes[at + 2..].into();
    let [good, refusal] = [200, 400].map(|status| (format!("HTTP/1.1 {status} -\r\n{fields}"), body.clone()));
    let rig = RIG.lock().unwrap_or_else(PoisonError::into_inner);
    let (origins, name) = (rig.origins.handle(), ObjectName::new("org/set/a").expect("the name is valid"));
    let query = ListQuery { prefix: "org/set/".into(), limit: 1000, ..ListQuery::default() };
    let mut accepted = accepts(&good, || origins.cluster_buckets(&rig.url));
    for (kind, bucket) in kinds() {
        let bucket = RemoteBucket::of(&bucket);
        accepted |= accepts(&good, || origins.list_page(&bucket, query.clone()));
        accepted |= accepts(&good, || origins.head(&bucket, &name));
        accepts(&good, || origins.list_buckets(kind));
        accepts(&good, || origins.tags(&bucket, &name));
        accepts(&refusal, || origins.list_page(&bucket, query.clone()));
    }
    accepted
}

pub(crate) fn answers() -> Vec<Vec<u8>> {
    crate::texts(&[
        "etag: \"a\"\nlast-modified: Sun, 06 Nov 1994 08:49:37 GMT\nx-amz-meta-a: =?UTF-8?B?w6Q=?=\n\
         x-amz-checksum-crc32: NSRBwg==\nx-goog-hash: crc32c=n03x6A==\nx-ms-meta-a: b\n\n<Error><Code>Bad</Code></Error>",
        "\n\n<ListBucketResult><IsTruncated>false</IsTruncated><Contents><Key>org/set/a&amp;</Key><Size>5</Size>\
         <ETag>\"a\"</ETag><LastModified>2024-01-01T00:00:00.000Z</LastModified></Contents></ListBucketResult>",
        "\n\n<EnumerationResults><Blobs><Blob><Name>org/set/a</Name><Properties><Content-Length>5</Content-Length>\
         <Etag>0x1</Etag></Properties></Blob></Blobs><NextMarker/></EnumerationResults>",
        "\n\n{\"items\":[{\"name\":\"org/set/a\",\"size\":\"5\",\"generation\":\"7\",\"crc32c\":\"n03x6A==\",\
         \"updated\":\"2024-01-01T00:00:00.000Z\"}]}",
        "\n\n[{\"type\":\"file\",\"path\":\"a\",\"size\":5,\"oid\":\"ab\",\"lfs\":{\"oid\":\"cd\"}}]",
        "\n\n{\"FileStatuses\":{\"FileStatus\":[{\"pathSuffix\":\"a\",\"type\":\"FILE\",\"length\":5,\"modificationTime\":1}]}}",
    ])
}

pub(crate) fn costly(size: usize) -> Vec<Vec<u8>> {
    crate::repeated(
        size,
        &[
            ["\n\n<ListBucketResult>", "<Contents/>", "</ListBucketResult>"],
            ["\n\n<EnumerationResults><Blob>", "<a>b</a>", "</Blob></EnumerationResults>"],
            ["\n\n<ListBucketResult>", "<a/>", "</ListBucketResult>"],
            ["\n\n<EnumerationResults>", "<Blob></Blob>", "</EnumerationResults>"],
            ["\n\n", "<a>", ""],
            ["\n\n[", "{\"\":0},", "{}]"],
            ["\n\n{\"items\":[", "{\"\":0},", "{}]}"],
        ],
    )
}
