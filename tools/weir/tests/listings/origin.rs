//! An S3 server with complete listings: prefixes, delimiters and pages. It counts its requests, and can be switched off.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard};

#[derive(Default)]
pub(crate) struct State {
    /// Content and ETag by name.
    objects: BTreeMap<String, (Vec<u8>, String)>,
    /// The one part of the upload in progress.
    part: Vec<u8>,
    writes: usize,
    pub(crate) lists: usize,
    pub(crate) heads: usize,
    pub(crate) gets: usize,
    /// If set, every request is refused with this status.
    pub(crate) refusal: Option<u16>,
    /// Text that listings put before each ETag, and reads do not.
    pub(crate) listed_etag_prefix: &'static str,
}

impl State {
    /// Stores an object under a new ETag, which it returns. All objects have the same time.
    pub(crate) fn put(&mut self, name: &str, content: &[u8]) -> String {
        self.writes += 1;
        let etag = format!("e{}", self.writes);
        self.objects.insert(name.to_owned(), (content.to_vec(), etag.clone()));
        etag
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.objects.remove(name);
    }

    /// Every name with its size.
    pub(crate) fn all(&self) -> Vec<(String, u64)> {
        self.objects.iter().map(|(name, (content, _))| (name.clone(), content.len() as u64)).collect()
    }

    fn list(&mut self, query: &BTreeMap<String, String>) -> String {
        self.lists += 1;
        let of = |name: &str| query.get(name).map_or("", String::as_str);
        let (prefix, delimiter, token) = (of("prefix"), of("delimiter"), of("continuation-token"));
        let (mut rows, mut last, mut left) = (String::new(), token, of("max-keys").parse().unwrap_or(1000));
        let after = (Bound::Excluded(token.max(of("start-after"))), Bound::Unbounded);
        for (name, (content, etag)) in self.objects.range::<str, _>(after) {
            let Some(rest) = name.strip_prefix(prefix) else { continue };
            let cut = rest.find(delimiter).filter(|_| !delimiter.is_empty());
            let key = cut.map_or(name.as_str(), |at| &name[..prefix.len() + at + delimiter.len()]);
            if key == last || key == of("start-after") {
                continue;
            }
            if left == 0 {
                rows += &format!(
                    "<IsTruncated>true</IsTruncated><NextContinuationToken>{last}</NextContinuationToken>"
                );
                break;
            }
            (last, left) = (key, left - 1);
            rows += &match cut {
                Some(_) => format!("<CommonPrefixes><Prefix>{key}</Prefix></CommonPrefixes>"),
                None => format!(
                    "<Contents><Key>{key}</Key><LastModified>2025-03-04T05:06:07.250Z</LastModified>\
                     <ETag>\"{}{etag}\"</ETag><Size>{}</Size></Contents>",
                    self.listed_etag_prefix,
                    content.len()
                ),
            };
        }
        format!("<ListBucketResult>{rows}</ListBucketResult>")
    }

    /// Status, header lines and body.
    fn answer(&mut self, line: &str, range: Option<&str>, body: Vec<u8>) -> (u16, String, Vec<u8>) {
        let decode = |text: &str| percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned();
        let [method, target] = [0, 1].map(|at| line.split(' ').nth(at).unwrap());
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let name = decode(path[1..].split_once('/').map_or("", |(_, name)| name));
        let pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let query: BTreeMap<String, String> =
            pairs.map(|(key, value)| (decode(key), decode(value))).collect();
        const COPY_SOURCE: &str = "x-amz-copy-source: /b/";
        let document = |text: String| (200, String::new(), text.into_bytes());
        let tagged = |etag: String| (200, format!("ETag: \"{etag}\"\r\n"), Vec::new());
        if let Some(status) = self.refusal {
            return (status, String::new(), b"<Error><Code>Refused</Code></Error>".to_vec());
        }
        match method {
            "HEAD" if name.is_empty() => document(String::new()),
            "GET" if name.is_empty() => document(self.list(&query)),
            "POST" if name.is_empty() => {
                let keys = String::from_utf8(body).unwrap();
                keys.split("<Key>").skip(1).for_each(|rest| self.remove(rest.split('<').next().unwrap()));
                document("<DeleteResult/>".into())
            }
            "POST" if query.contains_key("uploads") => document(
                "<InitiateMultipartUploadResult><UploadId>u</UploadId></InitiateMultipartUploadResult>"
                    .into(),
            ),
            "POST" => {
                let etag = self.put(&name, &self.part.clone());
                document(format!(
                    "<CompleteMultipartUploadResult><ETag>{etag}</ETag></CompleteMultipartUploadResult>"
                ))
            }
            "PUT" if query.contains_key("uploadId") => {
                self.part = body;
                tagged("part".into())
            }
            "PUT" if line.contains(COPY_SOURCE) => {
                let source = line.split_once(COPY_SOURCE).unwrap().1;
                let content = self.objects[source.lines().next().unwrap()].0.clone();
                document(format!(
                    "<CopyObjectResult><ETag>{}</ETag></CopyObjectResult>",
                    self.put(&name, &content)
                ))
            }
            "PUT" => tagged(self.put(&name, &body)),
            "DELETE" => {
                self.remove(&name);
                (204, String::new(), Vec::new())
            }
            _ if query.contains_key("tagging") => document("<Tagging><TagSet/></Tagging>".into()),
            _ => {
                *(if method == "HEAD" { &mut self.heads } else { &mut self.gets }) += 1;
                self.read(&name, range)
            }
        }
    }

    fn read(&self, name: &str, range: Option<&str>) -> (u16, String, Vec<u8>) {
        let Some((content, etag)) = self.objects.get(name) else {
            return (404, String::new(), b"<Error><Code>NoSuchKey</Code></Error>".to_vec());
        };
        let fields = format!("ETag: \"{etag}\"\r\nLast-Modified: Tue, 04 Mar 2025 05:06:07 GMT\r\n");
        let Some((first, last)) = range.and_then(|range| range.strip_prefix("bytes=")?.split_once('-'))
        else {
            return (200, fields, content.clone());
        };
        let size = content.len();
        let (first, last): (usize, usize) =
            (first.parse().unwrap(), last.parse().unwrap_or(size).min(size - 1));
        (
            206,
            format!("{fields}Content-Range: bytes {first}-{last}/{size}\r\n"),
            content[first..=last].to_vec(),
        )
    }
}

pub(crate) struct Origin {
    pub(crate) port: u16,
    state: Arc<Mutex<State>>,
}

impl Origin {
    /// Starts the server, which runs until the process ends.
    pub(crate) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let origin = Self { port: listener.local_addr().unwrap().port(), state: Arc::default() };
        let state = origin.state.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let state = state.clone();
                // If a client disconnects, only its own thread ends.
                std::thread::spawn(move || drop(serve(&stream, &state)));
            }
        });
        origin
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}

fn serve(mut stream: &TcpStream, state: &Mutex<State>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut reader = BufReader::new(stream);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if reader.read_line(&mut head)? == 0 {
                return Ok(());
            }
        }
        let field = |name: &str| head.lines().find_map(|line| line.strip_prefix(name));
        let mut body = vec![0; field("content-length: ").map_or(0, |length| length.parse().unwrap())];
        reader.read_exact(&mut body)?;
        let (status, fields, body) = state.lock().unwrap().answer(&head, field("range: "), body);
        let answer = format!(
            "HTTP/1.1 {status} -\r\nServer: AmazonS3\r\nx-amz-bucket-region: us-east-1\r\n{fields}Content-Length: {}\r\n\r\n",
            body.len()
        );
        stream
            .write_all(&[answer.as_bytes(), if head.starts_with("HEAD") { &[] } else { &body }].concat())?;
    }
}
