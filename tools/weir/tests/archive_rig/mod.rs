//! Requests that follow redirects, and the programs that make and read archives.

#![allow(dead_code, reason = "each test uses what it needs")]

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::nodes::{self, Answer, Cluster};

/// Runs a program that must succeed. Returns its standard output.
pub(crate) fn run(program: &str, args: &[&str], within: &Path) -> String {
    let output = Command::new(program).args(args).current_dir(within).output();
    let output = output.unwrap_or_else(|e| panic!("{program}: {e}: install it for this test"));
    assert!(output.status.success(), "{program} {args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Sends a request to the gateway and follows its redirect, as AIS clients do: without the credential.
pub(crate) fn follow(cluster: &Cluster, line: &str, fields: &[&str], body: &[u8]) -> Answer {
    redirected(cluster.of(0, line, fields, body), line, fields, body)
}

/// Sends a request again if its answer is a redirect.
pub(crate) fn redirected(answer: Answer, line: &str, fields: &[&str], body: &[u8]) -> Answer {
    let Some(to) = answer.field("location") else { return answer };
    let (port, path) = address(to);
    let method = line.split(' ').next().unwrap();
    let again = nodes::ask(port, &format!("{method} {path}"), fields, body);
    again.unwrap_or_else(|| panic!("{line}: no answer from {to}"))
}

/// Port and target of a redirect.
pub(crate) fn address(location: &str) -> (u16, String) {
    let (host, path) = location.strip_prefix("http://").unwrap().split_once('/').unwrap();
    (host.rsplit_once(':').unwrap().1.parse().unwrap(), format!("/{path}"))
}

/// The body of a chunked answer; `None` if it is incomplete.
pub(crate) fn whole(answer: &Answer) -> Option<Vec<u8>> {
    assert_eq!(answer.field("transfer-encoding"), Some("chunked"), "{}", answer.head);
    let (mut rest, mut body) = (&answer.body[..], Vec::new());
    loop {
        let line = rest.windows(2).position(|w| w == b"\r\n")?;
        let size = usize::from_str_radix(std::str::from_utf8(&rest[..line]).ok()?, 16).ok()?;
        let data = rest.get(line + 2..line + 2 + size)?;
        rest = rest.get(line + 2 + size..)?.strip_prefix(b"\r\n")?;
        if size == 0 {
            return Some(body);
        }
        body.extend_from_slice(data);
    }
}

/// Stores an object through the gateway.
pub(crate) fn put(cluster: &Cluster, name: &str, body: &[u8]) {
    let answer = follow(cluster, &format!("PUT /v1/objects/{name}"), &[], body);
    assert_eq!(answer.status, 200, "{name}: {}", answer.text());
}

/// The names and contents of an archive's members, in its order.
pub(crate) type Members = Vec<(String, Vec<u8>)>;

/// The members of an archive, as other programs read them. `kind` is the extension of its format.
pub(crate) fn members(archive: &[u8], kind: &str, dir: &Path) -> Members {
    members_of_each([archive], kind, dir).remove(0)
}

/// The members of several archives. Python starts once for all, because its start takes longer than the reading.
pub(crate) fn members_of_each(
    archives: impl IntoIterator<Item = impl AsRef<[u8]>>,
    kind: &str,
    dir: &Path,
) -> Vec<Members> {
    const READ: &str = r"
import sys, tarfile, zipfile
def put(name, content):
    for part in (name.encode(), content):
        out.write(len(part).to_bytes(8, 'little') + part)
for path in sys.argv[1:]:
    with open(path + '.members', 'wb') as out:
        if path.endswith('.zip'):
            with zipfile.ZipFile(path) as z:
                for i in z.infolist(): put(i.filename, z.read(i))
        else:
            with tarfile.open(path) as t:
                for m in t:
                    assert m.isreg(), m.name
                    put(m.name, t.extractfile(m).read())
";
    let out = tempfile::tempdir_in(dir).unwrap();
    let mut names = Vec::new();
    for (at, archive) in archives.into_iter().enumerate() {
        let name = format!("{at}{kind}");
        fs::write(out.path().join(&name), archive).unwrap();
        let unpacked = name.trim_end_matches(".lz4");
        if unpacked != name {
            run("lz4", &["-dq", &name, unpacked], out.path());
        }
        names.push(unpacked.to_owned());
    }
    let arguments: Vec<&str> = ["-c", READ].into_iter().chain(names.iter().map(String::as_str)).collect();
    run("python3", &arguments, out.path());
    names
        .iter()
        .map(|name| parse_members(&fs::read(out.path().join(format!("{name}.members"))).unwrap()))
        .collect()
}

fn parse_members(mut rest: &[u8]) -> Members {
    let mut part = || {
        let (len, after) = rest.split_first_chunk::<8>()?;
        let (part, after) = after.split_at(u64::from_le_bytes(*len) as usize);
        rest = after;
        Some(part.to_vec())
    };
    std::iter::from_fn(|| Some((String::from_utf8(part()?).unwrap(), part()?))).collect()
}
