//! The program as a new user tries it: a playground, and every client command with it.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::nodes::{Process, WEIR, command_of, free_ports, output_of, weir_at, weir_command};

/// A running playground. It is killed when dropped.
struct Playground {
    process: Process,
    port: u16,
    /// Its output until it was ready.
    banner: String,
}

fn command(dir: &Path, port: u16) -> Command {
    let mut command = weir_command();
    command.args(["playground", "--dir"]).arg(dir).args(["--port", &port.to_string(), "--shards", "1"]);
    command
}

impl Playground {
    fn start(dir: &Path) -> Self {
        let port = free_ports(1);
        let (process, banner) = Process::playground(&mut command(dir, port));
        Self { process, port, banner }
    }

    /// Runs a command that must succeed. Returns its standard output.
    fn ok(&self, args: &[&str]) -> String {
        output_of(weir_at(self.port).args(args))
    }

    fn json(&self, args: &[&str]) -> Value {
        let text = self.ok(&[args, &["--json"]].concat());
        serde_json::from_str(&text).unwrap_or_else(|e| panic!("weir {args:?}: {e}: {text}"))
    }

    /// Runs a command that must fail with an error that contains these words.
    fn fails(&self, args: &[&str], words: &str) {
        let output = weir_at(self.port).args(args).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(words), "weir {args:?}: {error}");
    }

    fn names(&self, uri: &str, more: &[&str]) -> Vec<String> {
        let list = self.json(&[&["ls", uri], more].concat());
        list.as_array().unwrap().iter().map(|e| e["name"].as_str().unwrap().to_owned()).collect()
    }

    /// Presses Ctrl-C and checks the exit status.
    fn stop(self) {
        self.process.stop("INT");
    }
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn a_strangers_first_hour() {
    let dir = tempfile::tempdir().unwrap();
    let (home, work) = (dir.path().join("home"), dir.path().join("work"));
    fs::create_dir(&work).unwrap();
    let weir = Playground::start(&home);
    let url = format!("http://127.0.0.1:{}", weir.port);
    for words in ["cold, from the origin", "warm, from this node", "A range of 64", "just now", &url] {
        assert!(weir.banner.contains(words), "{words}: {}", weir.banner);
    }
    the_sample(&weir, &work);
    buckets_and_objects(&weir, &work);
    directories_and_templates(&weir, &work);
    names_and_pipes(&weir);
    let second = command(&home, free_ports(1)).output().unwrap();
    let error = String::from_utf8_lossy(&second.stderr);
    assert!(!second.status.success() && error.contains("in use"), "{error}");
    weir.stop();

    let weir = Playground::start(&home);
    assert!(weir.banner.contains("when it was first read here"), "{}", weir.banner);
    assert_eq!(weir.ok(&["get", "ais://kept/o", "-"]), "kept");
    weir.stop();
}

/// The bytes of object `n` of the sample: xorshift64*, seeded by the number.
fn sample(n: u64) -> Vec<u8> {
    let mut state = (n + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let word = || {
        state ^= state >> 12;
        state ^= state << 25;
        state ^= state >> 27;
        state.wrapping_mul(0x2545_f491_4f6c_dd1d)
    };
    std::iter::repeat_with(word).take(2 << 17).flat_map(u64::to_le_bytes).collect()
}

fn the_sample(weir: &Playground, work: &Path) {
    assert_eq!(weir.names("s3://sample", &[]).len(), 32);
    assert_eq!(weir.names("s3://sample/shard-00", &[]).len(), 10);
    assert_eq!(
        weir.names("s3://sample", &["--limit", "3"]),
        ["shard-000.bin", "shard-001.bin", "shard-002.bin"]
    );
    let origin = sample(3);
    let copy = work.join("copy");
    weir.ok(&["get", "s3://sample/shard-003.bin", text(&copy)]);
    assert!(fs::read(&copy).unwrap() == origin);
    weir.ok(&["get", "s3://sample/shard-003.bin", text(&copy), "--range", "1000-1999"]);
    assert!(fs::read(&copy).unwrap() == origin[1000..2000]);

    assert_eq!(weir.json(&["evict", "s3://sample/shard-003.bin"])["evicted"], 1);
    let cached = weir.names("s3://sample", &["--cached"]);
    assert_eq!((cached.len(), cached.contains(&"shard-003.bin".to_owned())), (31, false));
    let facts = weir.json(&["head", "s3://sample/shard-003.bin"]);
    assert_eq!((&facts["size"], &facts["present"]), (&Value::from(2 << 20), &Value::from(false)));
    weir.ok(&["get", "s3://sample/shard-003.bin", text(&copy)]);
    assert!(fs::read(&copy).unwrap() == origin);
    assert_eq!(weir.names("s3://sample", &["--cached"]).len(), 32);
    weir.fails(&["get", "s3://sample/none", text(&copy)], "does not exist");
    // Evicts by prefix, and then the whole bucket. The output counts only objects that were cached.
    assert_eq!(weir.json(&["evict", "-r", "s3://sample/shard-00"])["evicted"], 0);
    assert_eq!(weir.json(&["evict", "-r", "s3://sample/shard-00*"])["evicted"], 10);
    assert_eq!(weir.names("s3://sample", &["--cached"]).len(), 22);
    // The objects of the second listing are gone by their turn, as if a full cache had evicted them.
    assert_eq!(weir.json(&["evict", "-r", "-j", "1", "s3://sample", "s3://sample/shard-01*"])["evicted"], 22);
    weir.fails(&["evict", "s3://sample/shard-010.bin"], "is not cached");
    assert_eq!(weir.json(&["evict", "-r", "s3://sample"])["evicted"], 0);
    assert_eq!(weir.names("s3://sample", &["--cached"]).len(), 0);
    weir.fails(&["evict", "s3://sample"], "-r");
    assert_eq!(weir.names("s3://sample", &[]).len(), 32);
}

fn buckets_and_objects(weir: &Playground, work: &Path) {
    weir.ok(&["create", "ais://mine", "ais://kept", "--prop", "checksum.type=crc32c"]);
    weir.fails(&["create", "ais://mine"], "already exists");
    weir.ok(&["create", "ais://mine", "--exists-ok"]);
    assert!(weir.ok(&["ls"]).contains("ais://mine\n"));
    assert_eq!(weir.json(&["show", "bucket", "ais://mine", "checksum.type"])["checksum.type"], "crc32c");
    assert!(!weir.ok(&["show", "bucket", "ais://mine"]).contains("Renamed"));
    let map = weir.json(&["show", "cluster"]);
    assert!(map["proxy_si"]["daemon_id"].is_string(), "{map}");
    assert!(weir.ok(&["show", "cluster"]).contains("leader"));

    let file = work.join("kept.txt");
    fs::write(&file, "kept").unwrap();
    weir.ok(&["put", text(&file), "ais://kept/o"]);
    weir.ok(&["put", text(&file), "ais://mine/dir/"]);
    let facts = weir.json(&["head", "ais://mine/dir/kept.txt"]);
    assert_eq!((&facts["size"], &facts["checksum_type"]), (&Value::from(4), &Value::from("crc32c")));
    weir.ok(&["rm", "ais://mine/dir/kept.txt"]);
    weir.fails(&["rm", "ais://mine/dir/kept.txt"], "exist");
    weir.ok(&["rm", "-f", "ais://mine/dir/kept.txt"]);
    weir.fails(&["put", text(&file), "ais://nobody/o"], "does not exist");
    weir.fails(&["get", "ais://mine", text(work)], "-r");
    weir.fails(&["evict", "ais://mine/o"], "weir rm");
}

fn directories_and_templates(weir: &Playground, work: &Path) {
    let (from, to): (PathBuf, PathBuf) = (work.join("from"), work.join("to"));
    for (n, name) in ["a/1", "a/2", "b/c/3", "4"].iter().enumerate() {
        let path = from.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, vec![n as u8; n * 300_000]).unwrap();
    }
    assert_eq!(weir.json(&["put", "-r", text(&from), "ais://mine/p/"])["objects"], 4);
    assert_eq!(weir.names("ais://mine/p/", &[]), ["p/4", "p/a/1", "p/a/2", "p/b/c/3"]);
    assert_eq!(weir.json(&["get", "-r", "ais://mine/p/", text(&to)])["bytes"], 1_800_000);
    for name in ["a/1", "a/2", "b/c/3", "4"] {
        assert!(fs::read(from.join(name)).unwrap() == fs::read(to.join("p").join(name)).unwrap(), "{name}");
    }
    let some = work.join("some");
    weir.ok(&["get", "ais://mine/p/a/{1..2}", text(&some)]);
    assert!(some.join("p/a/2").is_file());
    assert_eq!(weir.json(&["rm", "ais://mine/p/a/{1..2}"])["deleted"], 2);
    assert_eq!(weir.json(&["rm", "-r", "ais://mine/p/"])["deleted"], 2);
    assert!(weir.names("ais://mine", &[]).is_empty());
}

fn names_and_pipes(weir: &Playground) {
    for name in ["a b+c%2F&d=é", "~x?y#z"] {
        let uri = format!("ais://mine/{name}");
        let mut put = Process::spawn(
            weir_at(weir.port).args(["put", "-", &uri]).stdin(Stdio::piped()).stdout(Stdio::null()),
        );
        put.child.stdin.take().unwrap().write_all(name.as_bytes()).unwrap();
        assert!(put.ended().success(), "{name}");
        assert_eq!(weir.ok(&["get", &uri, "-"]), name);
        assert!(weir.names("ais://mine", &[]).contains(&name.to_owned()), "{name}");
    }
    weir.ok(&["rmb", "-f", "ais://mine"]);
    weir.fails(&["ls", "ais://mine"], "does not exist");
    weir.ok(&["rmb", "-f", "ais://mine"]);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_reader_that_has_seen_enough_is_no_error() {
    let dir = tempfile::tempdir().unwrap();
    let weir = Playground::start(dir.path());
    let mut ls = weir_at(weir.port);
    let mut ls = Process::spawn(ls.args(["ls", "s3://sample"]).stdout(Stdio::piped()).stderr(Stdio::piped()));
    drop(ls.child.stdout.take());
    let error = ls.errors();
    assert!(ls.ended().success() && error.is_empty(), "{error}");
    weir.stop();
}

#[test]
fn too_few_open_files_are_refused_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let line = format!("ulimit -n 256; exec \"$0\" playground --port {}", free_ports(1));
    let output = command_of("bash").args(["-c", &line, WEIR]).current_dir(dir.path()).output().unwrap();
    assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains("ulimit -Hn"));
}
