//! The client commands with files, directories, links, pipes and devices as source or destination. They must
//! not lose data, and must report everything that they skip.

use std::ffi::OsStr;
use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, PermissionsExt, symlink};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Output;

use serde_json::Value;

use crate::nodes::{
    Cluster, Process, Single, WEIR, command_of, content, free_ports, output_of, until, weir_at, weir_command,
};

/// Larger than the part that the client reads into memory before it sends anything.
const LARGE: usize = 3 << 20;

/// A node, and a directory in which commands run.
struct Rig {
    _node: Process,
    url: String,
    dir: tempfile::TempDir,
}

/// The result of a command.
struct Done {
    output: Output,
    what: String,
}

impl Rig {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (port, work) = (free_ports(1), dir.path().join("work"));
        fs::create_dir_all(&work).unwrap();
        let mut serve = Single { is_lean: false, ..Single::new(dir.path(), port) }.command();
        let node = Process::spawn(serve.arg("--no-pin")).ready(port);
        output_of(weir_at(port).args(["create", "ais://b"]));
        Self { _node: node, url: format!("http://127.0.0.1:{port}"), dir }
    }

    fn work(&self) -> PathBuf {
        self.dir.path().join("work")
    }

    /// Runs a line in bash, as users type it. `$WEIR` is the program.
    fn shell(&self, line: &str) -> Done {
        let mut bash = command_of("bash");
        bash.args(["-c", line]).current_dir(self.work());
        bash.env("WEIR", WEIR).env("WEIR_ENDPOINT", &self.url);
        Done { output: bash.output().unwrap(), what: line.to_owned() }
    }

    fn file(&self, name: &str, bytes: impl AsRef<[u8]>) {
        let path = self.work().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }

    fn names(&self, uri: &str) -> Vec<String> {
        let text = self.shell(&format!("$WEIR ls --json {uri}")).ok();
        let list: Vec<Value> = serde_json::from_str(&text).unwrap();
        list.iter().map(|entry| entry["name"].as_str().unwrap().to_owned()).collect()
    }
}

impl Done {
    fn text(&self) -> (String, String) {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        (text(&self.output.stdout), text(&self.output.stderr))
    }

    /// The standard output of a command that must have succeeded.
    #[track_caller]
    fn ok(&self) -> String {
        let (out, error) = self.text();
        assert!(self.output.status.success(), "{}: {error}", self.what);
        out
    }

    /// Checks the exit status, and that standard error contains each of these texts.
    #[track_caller]
    fn says(&self, status: i32, words: &[&str]) {
        let error = self.text().1;
        assert_eq!(self.output.status.code(), Some(status), "{}: {error}", self.what);
        words.iter().for_each(|word| assert!(error.contains(word), "{}: no {word:?} in: {error}", self.what));
    }
}

/// One node for all cases, because a start takes longer than the cases.
#[test]
#[ignore = "slow: cargo xtask test"]
fn commands_lose_nothing() {
    let rig = Rig::start();
    destinations_stay_what_they_are(&rig);
    pipes_and_devices_are_read_to_their_end(&rig);
    directories_come_whole_or_with_a_word(&rig);
    several_sources_keep_their_names(&rig);
    a_name_without_a_slash_is_a_directory(&rig);
    a_person_is_asked(&rig);
    wrong_calls_are_answered_in_words(&rig);
}

fn destinations_stay_what_they_are(rig: &Rig) {
    rig.file("f", "hello\n");
    rig.shell("$WEIR put f ais://b/o").ok();
    rig.shell("echo old > t; chmod 600 t; ln -s t link; $WEIR get ais://b/o link").ok();
    assert_eq!(fs::read_link(rig.work().join("link")).unwrap(), Path::new("t"));
    assert_eq!(fs::read(rig.work().join("t")).unwrap(), b"hello\n");
    assert_eq!(fs::metadata(rig.work().join("t")).unwrap().permissions().mode() & 0o777, 0o600);

    let read = rig.shell("mkfifo pipe; cat pipe & $WEIR get ais://b/o pipe > /dev/null; wait");
    assert_eq!(read.ok(), "hello\n");
    assert!(fs::metadata(rig.work().join("pipe")).unwrap().file_type().is_fifo());
    for stdout in ["-", "/dev/stdout", "/dev/fd/1"] {
        assert_eq!(rig.shell(&format!("$WEIR get ais://b/o {stdout}")).ok(), "hello\n", "{stdout}");
        let line = format!("(echo before; $WEIR get ais://b/o {stdout}; echo after) > all; cat all");
        assert_eq!(rig.shell(&line).ok(), "before\nhello\nafter\n", "{stdout}");
    }
    // The test creates its own device, so that a mistake does not damage the machine's. Only root can do
    // this.
    if rig.shell("mknod null c 1 3").output.status.success() {
        rig.shell("$WEIR get ais://b/o null").ok();
        assert!(fs::metadata(rig.work().join("null")).unwrap().file_type().is_char_device());
    }
    rig.shell("$WEIR get ais://b/o /dev/full").says(1, &["/dev/full: No space left on device"]);

    rig.shell("$WEIR get ais://b/o new/dir/").ok();
    assert_eq!(fs::read(rig.work().join("new/dir/o")).unwrap(), b"hello\n");
    rig.shell("$WEIR get ais://b/o nowhere/o").says(1, &["nowhere/o: No such file"]);
    rig.shell("$WEIR get ais://b/o ''").says(2, &["a value is required"]);
    rig.shell("$WEIR get ais://b/o f/").says(1, &["f/"]);
}

fn pipes_and_devices_are_read_to_their_end(rig: &Rig) {
    let large = content(1, LARGE);
    rig.file("large", &large);
    let stored = |rig: &Rig, name: &str| {
        rig.shell(&format!("$WEIR get ais://b/{name} back")).ok();
        fs::read(rig.work().join("back")).unwrap()
    };
    for (line, name) in [
        ("$WEIR put <(cat large) ais://b/substituted", "substituted"),
        ("mkfifo in; cat large > in & $WEIR put in ais://b/", "in"),
        ("cat large | $WEIR put - ais://b/piped", "piped"),
        ("cat large | $WEIR put /dev/stdin ais://b/stdin", "stdin"),
        ("$WEIR put large ais://b/dir/", "dir/large"),
    ] {
        rig.shell(line).ok();
        assert!(stored(rig, name) == large, "{line}");
    }
    // The kernel reports the length of this file as zero.
    rig.shell("$WEIR put /proc/version ais://b/").ok();
    assert_eq!(stored(rig, "version"), fs::read("/proc/version").unwrap());
    rig.shell("$WEIR put /dev/null ais://b/").ok();
    assert!(stored(rig, "null").is_empty());

    for (line, words) in [
        ("echo x | $WEIR put - ais://b/", "standard input has no name: give one, as in ais://b/NAME"),
        ("$WEIR put <(echo x) ais://b/d/", "has no name: give one, as in ais://b/d/NAME"),
        ("$WEIR put nosuch ais://b/x", "nosuch: No such file"),
        ("$WEIR put new ais://b/x", "new is a directory: add -r"),
    ] {
        rig.shell(line).says(1, &[words]);
    }
}

fn directories_come_whole_or_with_a_word(rig: &Rig) {
    for name in ["odd/a", "odd/z", "elsewhere/1", "elsewhere/d/2"] {
        rig.file(name, name);
    }
    let at = |name: &str| rig.work().join(name);
    fs::write(at("odd").join(OsStr::from_bytes(b"caf\xe9.txt")), "").unwrap();
    symlink("nowhere", at("odd/dangling")).unwrap();
    symlink("../elsewhere", at("odd/train")).unwrap();
    rig.shell("mkfifo odd/fifo").ok();
    symlink(".", at("odd/circle")).unwrap();
    rig.shell("$WEIR put -r odd ais://b/odd/").says(
        1,
        &[
            "2 of 6 failed",
            "not UTF-8",
            "odd/dangling: a link to nowhere",
            "odd/fifo is a FIFO",
            "odd/circle",
        ],
    );
    assert_eq!(rig.names("ais://b/odd/"), ["odd/a", "odd/train/1", "odd/train/d/2", "odd/z"]);
    rig.shell("$WEIR put -r elsewhere ais://b/back/ && $WEIR get -r --strip-prefix ais://b/back/ back2").ok();
    rig.shell("diff -r elsewhere back2").ok();
    // S3 clients mark directories in this way.
    rig.shell("echo -n | $WEIR put - ais://b/back/empty/; $WEIR get -r ais://b/back/ back3").ok();
    assert!(at("back3/back/empty").is_dir() && at("back3/back/d/2").is_file());
    rig.shell("$WEIR get ais://b/back x").says(1, &["objects below back/ do: add -r"]);
    rig.shell("$WEIR rm ais://b/back").says(1, &["add -r"]);
}

fn several_sources_keep_their_names(rig: &Rig) {
    for name in ["s/1.tar", "s/2.tar", "s/d/3", "other/1.tar"] {
        rig.file(name, name);
    }
    rig.shell("$WEIR put s/*.tar ais://b/several/").ok();
    rig.shell("$WEIR put -r s/d s/1.tar --jobs 2 ais://b/mixed/").ok();
    assert_eq!(rig.names("ais://b/several/"), ["several/1.tar", "several/2.tar"]);
    assert_eq!(rig.names("ais://b/mixed/"), ["mixed/1.tar", "mixed/d/3"]);
    rig.shell("$WEIR get ais://b/several/{1..2}.tar out/").ok();
    assert_eq!(fs::read(rig.work().join("out/2.tar")).unwrap(), b"s/2.tar");
    rig.shell("$WEIR put s/1.tar s/2.tar ais://b/name").says(2, &["end it with /"]);
    rig.shell("$WEIR put s/1.tar other/1.tar ais://b/twice/")
        .says(1, &["would both be", "nothing was stored"]);
    assert!(rig.names("ais://b/twice/").is_empty());
    rig.shell("$WEIR get ais://b/several/1.tar ais://b/mixed/1.tar out2/").says(1, &["would both be"]);
    rig.shell("$WEIR put s/1.tar s/d nosuch ais://b/some/").says(1, &["2 of 3 failed", "nosuch", "add -r"]);
    assert_eq!(rig.names("ais://b/some/"), ["some/1.tar"]);
    rig.shell("$WEIR put s/1.tar bucket").says(2, &["expected PROVIDER://BUCKET"]);
}

fn a_name_without_a_slash_is_a_directory(rig: &Rig) {
    rig.shell("$WEIR put -r s ais://b/p").ok();
    assert_eq!(rig.names("ais://b/p"), ["p/1.tar", "p/2.tar", "p/d/3", "piped"]);
    let quiet = rig.shell("$WEIR put -r --as-prefix s ais://b/q");
    assert_eq!((quiet.ok().is_empty(), quiet.text().1.as_str()), (false, ""));
    assert_eq!(rig.names("ais://b/q"), ["q1.tar", "q2.tar", "qd/3"]);
    rig.shell("$WEIR cp -r ais://b/p ais://copies/old2 && $WEIR cp -r ais://b/piped ais://copies/old2").ok();
    rig.shell("$WEIR cp -r 'ais://b/q1*' ais://copies/old").ok();
    assert_eq!(
        rig.names("ais://copies"),
        ["old/q1.tar", "old2/p/1.tar", "old2/p/2.tar", "old2/p/d/3", "old2/piped"]
    );
    rig.shell("$WEIR rm -r 'ais://b/q*'").ok();

    rig.shell("for key in tr tr/1 tr2/1 trail; do $WEIR put s/1.tar ais://b/$key; done").ok();
    let dry = rig.shell("$WEIR rm -r --dry-run ais://b/tr/");
    assert_eq!(dry.ok(), "would delete ais://b/tr/1\n");
    assert_eq!(rig.shell("$WEIR rm -r ais://b/tr").ok(), "deleted 2\n");
    assert_eq!(rig.shell("$WEIR rm -r ais://b/tr").ok(), "deleted 0\n");
    assert_eq!(rig.names("ais://b/tr"), ["tr2/1", "trail"]);
    assert_eq!(rig.shell("$WEIR rm -r 'ais://b/tr*'").ok(), "deleted 2\n");
    assert_eq!(rig.shell("$WEIR rm -f ais://b/nosuch").ok(), "deleted 0\n");
    rig.shell("$WEIR rm -r ais://b/nosuch").says(0, &["no object matches ais://b/nosuch"]);
    rig.shell("$WEIR cp -r ais://b/nosuch ais://b/copy").says(1, &["no object matches ais://b/nosuch"]);
}

/// `script` gives a command a terminal.
fn a_person_is_asked(rig: &Rig) {
    let answered = |answer: &str, command: &str| {
        rig.shell(&format!("echo {answer} | script -qec \"$WEIR {command}\" /dev/null"))
    };
    rig.shell(
        "$WEIR create ais://empty ais://full && $WEIR put s/1.tar ais://full/ && $WEIR put -r s ais://b/q",
    )
    .ok();
    rig.shell("$WEIR rmb ais://empty ais://full").says(1, &["ais://full is not empty", "--force"]);
    assert_eq!(answered("n", "rmb ais://full").output.status.code(), Some(1));
    assert_eq!(rig.names("ais://full"), ["1.tar"]);
    answered("y", "rmb ais://full").ok();
    rig.shell("$WEIR rmb ais://empty && ! $WEIR ls ais://full").ok();
    assert_eq!(rig.names("ais://b/q"), ["q/1.tar", "q/2.tar", "q/d/3"]);
    // Give the command no input, because the terminal would echo it at an unpredictable place in the table.
    let table = rig.shell("script -qec \"$WEIR ls --props copies,name ais://b/q/d\" /dev/null </dev/null");
    assert_eq!(table.ok().replace('\r', ""), "copies  name\n1       q/d/3\n");
}

fn wrong_calls_are_answered_in_words(rig: &Rig) {
    for (line, status, words) in [
        ("$WEIR get --range 5 ais://b/o -", 2, "0-99"),
        ("$WEIR wait nosuch", 1, "no job nosuch"),
        ("$WEIR cp a b", 2, "weir put FILE"),
        ("$WEIR ls --json --nonsense", 2, "{\"error\":\"unexpected argument '--nonsense' found\""),
        ("$WEIR ls ais://b --props nonsense", 2, "checksum"),
        ("$WEIR get ais://b/nosuch -", 1, "error: ais://b/nosuch does not exist"),
        ("$WEIR get ais://nobody/o -", 1, "weir create"),
        ("$WEIR get -r ais://b/nosuch out", 1, "no object key begins with"),
    ] {
        rig.shell(line).says(status, &[words]);
    }
    let address = rig.url.trim_start_matches("http://");
    for endpoint in [format!("http://{address}/s3"), address.to_owned(), format!("{}/", rig.url)] {
        assert_eq!(rig.shell(&format!("$WEIR --endpoint {endpoint} get ais://b/o -")).ok(), "hello\n");
    }
    let line = rig.shell("$WEIR ls ais://b/q/d --props name,copies").ok();
    assert_eq!(line.split_whitespace().collect::<Vec<_>>(), ["5", "B", "q/d/3", "1"]);
}

/// A server that answers one request as the test wants.
fn server(answer: impl FnOnce(TcpStream) + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let (mut socket, _) = listener.accept().unwrap();
        let (mut head, mut byte) = (Vec::new(), [0]);
        while !head.ends_with(b"\r\n\r\n") && socket.read(&mut byte).unwrap() == 1 {
            head.push(byte[0]);
        }
        answer(socket);
    });
    url
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn a_file_that_becomes_shorter_ends_the_upload() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    fs::write(&path, vec![1; LARGE]).unwrap();
    let file = fs::File::options().write(true).open(&path).unwrap();
    let url = server(move |mut socket| {
        file.set_len(1000).unwrap();
        socket.write_all(b"HTTP/1.1 100 Continue\r\n\r\n").unwrap();
        drop(socket.read_to_end(&mut Vec::new()));
    });
    let put = weir_command().args(["--endpoint", &url, "put"]).arg(&path).arg("ais://b/o").output().unwrap();
    Done { output: put, what: "put".into() }.says(1, &["log: it became shorter", "nothing was stored"]);
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn an_interrupted_download_leaves_no_file() {
    let dir = tempfile::tempdir().unwrap();
    let url = server(|mut socket| {
        socket.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 1000\r\n\r\nhello").unwrap();
        // Waits until the client has disconnected.
        drop(socket.read_to_end(&mut Vec::new()));
    });
    // If a script has started the tests in the background, its children ignore SIGINT.
    let mut get = command_of("env");
    get.args(["--default-signal=INT", WEIR]);
    get.args(["--endpoint", &url, "get", "ais://b/o", "o"]).current_dir(dir.path());
    let mut get = Process::spawn(&mut get);
    let files = || fs::read_dir(dir.path()).unwrap().count();
    until("the download has begun", || (files() == 1).then_some(()));
    get.signal("INT");
    assert_eq!(get.ended().signal(), Some(2), "the shell sees the signal");
    assert_eq!(files(), 0);
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn a_dead_node_is_shown_as_away() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(dir.path(), 1, 2, false);
    let dead = cluster.nodes[2].port;
    let show = |port: u16| {
        let endpoint = format!("http://127.0.0.1:{port}");
        let output = weir_command().args(["--endpoint", &endpoint, "show", "cluster"]).output().unwrap();
        Done { output, what: "show cluster".into() }.ok()
    };
    let gateway = cluster.nodes[0].port;
    assert!(!show(gateway).contains("offline"));
    cluster.nodes[2].kill();
    let table = show(gateway);
    let away: Vec<_> = table.lines().filter(|line| line.contains("offline")).collect();
    assert!(away.len() == 1 && away[0].contains(&format!(":{dead} ")), "{table}");
}
