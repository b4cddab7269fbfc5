//! Request heads, which go through the S3 and the AIS router, and the two encodings of chunked bodies.

use weir_http::{ChunkDecoder, HeaderSlots, parse_head, parse_reply, parse_response};
use weir_s3::S3Config;
use weir_s3::body::Framing;
use weir_s3::chunked::{ChunkedBody, Unverified};
use weir_types::RangeSpec;

pub(crate) fn head(bytes: &[u8]) -> bool {
    let mut slots = HeaderSlots::default();
    let response = parse_response(bytes, false).ok().flatten();
    let is_reply = matches!(parse_reply(bytes, &mut slots), Ok(Some(_))) || response.is_some();
    assert!(response.is_none_or(|head| head.bytes <= bytes.len()), "a head lies within its input");
    let Ok(Some((head, length))) = parse_head(bytes, &mut slots) else { return is_reply };
    let mut other = HeaderSlots::default();
    assert!(matches!(parse_head(&bytes[..length - 1], &mut other), Ok(None)), "a head ends at its last byte");
    let _ = head.header("range").map(RangeSpec::parse);
    let (kind, value) = (head.header("ais-checksum-type"), head.header("ais-checksum-value"));
    let _ = weir_ais::PutHeaders::read(kind, value, head.headers("ais-custom-md"));
    let _ = weir_ais::BatchRoute::read(head.method, head.path, head.query);
    let config = S3Config { base_domain: Some("s3.test".into()), ..S3Config::default() };
    weir_s3::route(&head, &config).is_ok() | weir_ais::route(head.method, head.path, head.query).is_ok()
}

pub(crate) fn heads() -> Vec<Vec<u8>> {
    crate::texts(&[
        "GET /v1/objects/b/a%20b?provider=ais&archpath=x.jpg HTTP/1.1\r\nHost: h\r\nRange: bytes=1-2\r\n\r\n",
        "POST /v1/buckets/b?bck_to=ais%2F%40%23%2Fc%2F HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n",
        "GET /b?list-type=2&prefix=a&delimiter=/&max-keys=5&encoding-type=url HTTP/1.1\r\nHost: h\r\n\r\n",
        "GET /k HTTP/1.1\r\nHost: b.s3.test\r\nIf-Match: \"a\"\r\nIf-Modified-Since: Sun, 06 Nov 1994 08:49:37 GMT\r\n\r\n",
        "PUT /b/k HTTP/1.1\r\nHost: h\r\nContent-Length: 3\r\nx-amz-meta-a: =?UTF-8?B?w6Q=?=\r\nx-amz-tagging: a=b\r\n\
         x-amz-checksum-crc32: NSRBwg==\r\nExpect: 100-continue\r\n\r\n",
        "PUT /b/k?partNumber=1&uploadId=u HTTP/1.1\r\nHost: h\r\nx-amz-copy-source: /a/b\r\n\
         x-amz-copy-source-range: bytes=0-9\r\n\r\n",
        "HTTP/1.1 206 Partial Content\r\nContent-Length: 2\r\n\r\n",
        "HTTP/1.0 200 OK\r\nConnection: keep-alive, x\r\nTransfer-Encoding: identity, chunked\r\n\r\n",
    ])
}

pub(crate) fn chunks(bytes: &[u8]) -> bool {
    let whole = bytes.len().max(1);
    let plain = of_http(bytes, whole);
    assert_eq!(plain, of_http(bytes, 1));
    let mut accepted = plain.is_some();
    for (signed, trailer) in [(false, true), (true, false), (true, true)] {
        let framing = Framing::AwsChunked { decoded: 5, signed, trailer };
        let decoded = of_aws(bytes, framing, whole);
        assert_eq!(decoded, of_aws(bytes, framing, 1));
        assert!(decoded.as_ref().is_none_or(|body| body.len() == 5), "a body has its declared length");
        accepted |= decoded.is_some();
    }
    accepted
}

/// The content of a complete body in HTTP's chunks, which arrives in pieces of `piece` bytes.
fn of_http(mut bytes: &[u8], piece: usize) -> Option<Vec<u8>> {
    let (mut decoder, mut body) = (ChunkDecoder::default(), Vec::new());
    while !decoder.done() && !bytes.is_empty() {
        let step = decoder.decode(&bytes[..piece.min(bytes.len())]).ok()?;
        body.extend_from_slice(step.data);
        decoder.took(step.data.len());
        bytes = &bytes[step.framing + step.data.len()..];
    }
    decoder.done().then_some(body)
}

/// The same for S3's `aws-chunked`. It is the whole body of a request, so the decoder also judges bytes after its end.
fn of_aws(mut bytes: &[u8], framing: Framing, piece: usize) -> Option<Vec<u8>> {
    let (mut decoder, mut body) = (ChunkedBody::new(framing)?, Vec::new());
    while !bytes.is_empty() {
        let step = decoder.step(&bytes[..piece.min(bytes.len())], &mut Unverified).ok()?;
        body.extend_from_slice(&bytes[step.data]);
        bytes = &bytes[step.used..];
    }
    decoder.finish().ok().map(|_| body)
}

pub(crate) fn chunked_bodies() -> Vec<Vec<u8>> {
    let signature = format!("chunk-signature={}", "0".repeat(64));
    crate::texts(&[
        "2;a=\"b\"\r\nhe\r\n3\r\nllo\r\n0\r\nName: value\r\n\r\n",
        "5\r\nhello\r\n0\r\nx-amz-checksum-crc32:NhCmhg==\r\n\r\n",
        &format!("5;{signature}\r\nhello\r\n0;{signature}\r\n\r\n"),
    ])
}

pub(crate) fn costly_heads(size: usize) -> Vec<Vec<u8>> {
    const PUT: &str = "PUT /b/k HTTP/1.1\r\nHost: h\r\n";
    let (line, end) = (weir_types::limits::REQUEST_LINE_BYTES_MAX, " HTTP/1.1\r\nHost: h\r\n\r\n");
    let targets = [["GET /b?", "a&", end], ["GET /v1/objects/b/o?", "a=%41&", end], ["GET /b", "/..", end]];
    let fields =
        [("x-amz-tagging: ", "a=b&"), ("x-amz-meta-a: ", "=?UTF-8?B?"), ("If-Match: ", "a,"), ("", "a:\r\n")];
    let fields = fields.map(|(name, middle)| [format!("{PUT}{name}"), middle.into(), "\r\n\r\n".into()]);
    [crate::repeated(line, &targets), crate::repeated(size, &fields)].concat()
}

pub(crate) fn costly_chunks(size: usize) -> Vec<Vec<u8>> {
    crate::repeated(
        size,
        &[
            ["", "1\r\na\r\n", "0\r\n\r\n"],
            ["", "0", "\r\n"],
            ["1", ";a", "\r\n"],
            ["0\r\n", "a:b\r\n", "\r\n"],
        ],
    )
}
