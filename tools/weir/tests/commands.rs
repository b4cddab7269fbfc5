//! The commands for operators, as a person types them, against a gateway and two targets.

use std::fs;
use std::path::PathBuf;
use std::process::Stdio;

use serde_json::Value;

use crate::nodes::{Cluster, WEIR, command_of};

/// A cluster, and a directory in which commands run.
struct World {
    cluster: Cluster,
    dir: tempfile::TempDir,
}

/// The result of a command.
struct Done {
    status: Option<i32>,
    out: String,
    error: String,
    line: String,
}

impl World {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = Cluster::start_with(dir.path(), 1, 2, false, &["mp2"]);
        let files = dir.path().join("files");
        fs::create_dir_all(&files).unwrap();
        for target in 1..=2 {
            cluster.nodes[target].kill();
            cluster.nodes[target].promotes(&files);
            cluster.nodes[target].start();
        }
        cluster.agreed(None);
        Self { cluster, dir }
    }

    /// Runs a line in bash. `weir` is the program.
    fn run(&self, line: &str) -> Done {
        let mut bash = command_of("bash");
        bash.args(["-c", &format!("weir() {{ \"$WEIR\" \"$@\"; }}; {line}")]).current_dir(self.dir.path());
        bash.env("WEIR", WEIR)
            .env("WEIR_ENDPOINT", format!("http://127.0.0.1:{}", self.cluster.nodes[0].port));
        let output = bash.stdin(Stdio::null()).output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let (out, error) = (text(&output.stdout), text(&output.stderr));
        Done { status: output.status.code(), out, error, line: line.to_owned() }
    }

    /// The output of a line that must succeed.
    #[track_caller]
    fn ok(&self, line: &str) -> String {
        let done = self.run(line);
        assert_eq!(done.status, Some(0), "{line}: {}", done.error);
        done.out
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{line} --json"))).unwrap()
    }

    /// The names in a bucket.
    fn names(&self, bucket: &str) -> Vec<String> {
        let list = self.json(&format!("weir ls {bucket}"));
        list.as_array().unwrap().iter().map(|entry| entry["name"].as_str().unwrap().to_owned()).collect()
    }
}

impl Done {
    /// Checks that the command failed and that its errors have these words.
    #[track_caller]
    fn fails(&self, words: &[&str]) {
        assert!(self.status.is_some_and(|status| status > 0), "{}: {}", self.line, self.out);
        words.iter().for_each(|word| {
            assert!(self.error.contains(word), "{}: no {word:?}: {}", self.line, self.error)
        });
    }
}

/// One cluster for all cases, because a start takes longer than the cases.
#[test]
#[ignore = "slow: cargo xtask test"]
fn operators_need_no_other_program() {
    let world = World::start();
    settings_are_changed_by_name(&world);
    properties_are_changed_and_copies_follow(&world);
    buckets_and_objects_are_copied_and_renamed(&world);
    objects_are_counted(&world);
    jobs_are_begun_and_stopped(&world);
    files_of_targets_become_objects(&world);
    logs_are_read_and_saved(&world);
    words_are_completed(&world);
    // The last one: it stops the cluster.
    all_nodes_stop(world);
}

fn settings_are_changed_by_name(world: &World) {
    assert!(world.ok("weir config show space").contains("space.lowwm"));
    assert_eq!(
        world.ok("weir config set space.lowwm=70 space.highwm=90"),
        "space.lowwm: 75 -> 70\nspace.highwm: 90, as before\n"
    );
    assert_eq!(world.json("weir config show space.lowwm")["space.lowwm"], 70);
    world.run("weir config set space.lowm=70").fails(&["did you mean \"space.lowwm\"?"]);
    world.run("weir config set space.lowwm=much").fails(&["space.lowwm"]);
    // A setting that would have no effect is refused, and the error names an alternative.
    world.run("weir config set mirror.enabled=true").fails(&["mirror.enabled", "bucket"]);
    let reset = world.json("weir config reset");
    assert_eq!(
        (&reset["changed"][0]["name"], &reset["changed"][0]["after"]),
        (&"space.lowwm".into(), &75.into()),
        "{reset}"
    );
    assert!(world.ok("weir config reset").contains("nothing to change"));
}

fn properties_are_changed_and_copies_follow(world: &World) {
    world.ok("weir create --replicas 1 ais://props && for i in {1..20}; do echo $i > f$i; done && weir put f{1..20} ais://props/");
    let set = world.json("weir bucket props set ais://props mirror.enabled=true extra.custom=1.10");
    assert_eq!(set["changed"].as_array().unwrap().len(), 2, "{set}");
    let job = set["job"].as_str().unwrap();
    assert!(world.ok(&format!("weir wait {job}")).contains("20 objects"));
    assert!(world.ok("weir head ais://props/f1").contains("mp2"));
    assert!(world.ok("weir bucket props show ais://props extra").contains("1.10"));
    world
        .run("weir bucket props set ais://props mirror.enable=true")
        .fails(&["did you mean \"mirror.enabled\"?"]);
    world.run("weir bucket props set ais://props mirror.copies=9").fails(&["mountpaths"]);
    assert!(world.ok("weir scrub ais://props").contains("every copy is good"));
    let reset = world.ok("weir bucket props reset ais://props");
    assert!(reset.contains("mirror.enabled: true -> false") && reset.contains("`weir wait"), "{reset}");
}

fn buckets_and_objects_are_copied_and_renamed(world: &World) {
    world.ok("weir create ais://from && mkdir -p d/train && echo a > d/train/1 && echo b > d/train/2 && echo c > d/x && weir put -r d ais://from/");
    assert!(world.ok("weir cp ais://from ais://all").contains("copied 3 objects"));
    assert_eq!(world.names("ais://all"), ["train/1", "train/2", "x"]);
    world.ok("weir cp -r ais://from/train/ ais://some/new/");
    assert_eq!(world.names("ais://some"), ["new/train/1", "new/train/2"]);
    world.ok("weir cp 'ais://from/train/{1..2}' ais://few");
    assert_eq!(world.names("ais://few"), ["train/1", "train/2"]);
    assert!(
        world.ok("weir cp ais://from/train/1 ais://from/x ais://few/flat/").contains("copied 2 objects, 4 B")
    );
    assert_eq!(world.ok("weir get ais://few/flat/1 -"), "a\n");
    world.ok("weir cp ais://from/x ais://from/y && weir mv ais://from/y ais://from/z");
    assert_eq!(world.names("ais://from"), ["train/1", "train/2", "x", "z"]);
    world.run("weir cp ais://from/none ais://few/").fails(&["does not exist"]);
    world.run("weir cp ais://from/train ais://few/").fails(&["add -r"]);
    world.run("weir cp ais://from/x ais://all/x ais://few/").fails(&["would both be ais://few/x"]);
    world.run("weir cp d/x ais://few/").fails(&["weir put"]);
    world.run("weir mv ais://from ais://few/x").fails(&["add -r"]);
    assert!(world.ok("weir mv ais://few ais://renamed").contains("renamed ais://few to ais://renamed"));
    assert_eq!(world.names("ais://renamed").len(), 4);
    let begun = world.json("weir cp ais://from ais://later --no-wait");
    world.ok(&format!("weir job wait {}", begun["job"].as_str().unwrap()));
    assert_eq!(world.names("ais://later").len(), 4);
}

fn objects_are_counted(world: &World) {
    let one = world.json("weir summary ais://from/train/ ais://from");
    let counts: Vec<_> =
        one.as_array().unwrap().iter().map(|row| (row["objects"].as_u64(), row["bytes"].as_u64())).collect();
    assert_eq!(counts, [(Some(2), Some(4)), (Some(4), Some(8))]);
    let all = world.ok("weir summary");
    assert!(all.contains("ais://from") && all.contains("ais://renamed"), "{all}");
    world.run("weir summary ais://none").fails(&["does not exist", "weir create"]);
}

fn jobs_are_begun_and_stopped(world: &World) {
    assert!(world.ok("weir job start cleanup --wait").contains("worked on"));
    let begun = world.json("weir job start resilver");
    world.ok(&format!("weir job wait {}", begun["job"].as_str().unwrap()));
    assert_eq!(world.ok("weir job start rebalance"), "there is nothing to do\n");
    assert!(world.ok("weir job ls cleanup --all").contains("done"));
    assert_eq!(world.ok("weir job stop cleanup"), "no such job runs\n");
    world.run("weir job stop nothing").fails(&["weir job ls"]);
    world.run("weir job start nothing").fails(&["nothing"]);
    world.run("weir job start mirror").fails(&["bucket"]);
}

fn files_of_targets_become_objects(world: &World) {
    let files = world.dir.path().join("files");
    fs::create_dir_all(files.join("set/deep")).unwrap();
    for name in ["set/a", "set/b", "set/deep/c"] {
        fs::write(files.join(name), name).unwrap();
    }
    world.ok("weir create ais://promoted");
    let node = world.json("weir show cluster")["tmap"].as_object().unwrap().keys().next().unwrap().clone();
    let path = files.join("set").display().to_string();
    assert!(
        world
            .ok(&format!("weir promote {path} ais://promoted/in/ --node {node}"))
            .contains("promoted 2 objects")
    );
    world.ok(&format!("weir promote -r {path} ais://promoted/in/ --node {node} --delete-source --overwrite"));
    assert_eq!(world.names("ais://promoted"), ["in/a", "in/b", "in/deep/c"]);
    assert!(!files.join("set/a").exists());
    world.run("weir promote /etc ais://promoted").fails(&["promote"]);
}

fn logs_are_read_and_saved(world: &World) {
    let node = world.json("weir show cluster")["tmap"].as_object().unwrap().keys().next().unwrap().clone();
    assert!(!world.ok(&format!("weir logs {node}")).is_empty());
    assert_eq!(world.ok("weir logs -n 1").lines().count(), 1);
    assert_eq!(world.ok("weir logs --save logs").lines().count(), 3);
    let saved: PathBuf = world.dir.path().join(format!("logs/{node}.tar.gz"));
    assert!(fs::metadata(saved).unwrap().len() > 0);
}

/// Runs the completion of bash over a line, and returns its candidates.
fn completed(world: &World, line: &str) -> Vec<String> {
    // Split the line at `:` and `=`, as bash does before it calls the completion function.
    let pieces: Vec<String> =
        line.replace(':', " : ").replace('=', " = ").split(' ').map(|word| format!("'{word}'")).collect();
    let script = format!(
        "source <(\"$WEIR\" completion bash); COMP_WORDS=({}); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1)); compopt() {{ :; }}; _weir; \
         printf '%s\\n' \"${{COMPREPLY[@]}}\"",
        pieces.join(" ")
    );
    world.ok(&script).lines().filter(|line| !line.is_empty()).map(str::to_owned).collect()
}

fn words_are_completed(world: &World) {
    assert_eq!(completed(world, "weir config set space.lo"), ["space.lowwm="]);
    assert_eq!(completed(world, "weir config set space.lowwm=70 lru.en"), ["lru.enabled="]);
    assert_eq!(completed(world, "weir bucket props set ais://from mirror.co"), ["mirror.copies="]);
    assert_eq!(completed(world, "weir ls ais://ren"), ["//renamed"]);
    assert_eq!(completed(world, "weir ls ais://from/tr"), ["//from/train/"]);
    assert_eq!(completed(world, "weir job start re"), ["rebalance", "resilver"]);
    assert_eq!(completed(world, "weir summ"), ["summary"]);
    assert!(completed(world, "weir ").iter().all(|word| !word.starts_with("__")));
}

fn all_nodes_stop(mut world: World) {
    assert!(world.ok("weir cluster shutdown").contains("all nodes stop"));
    for node in &mut world.cluster.nodes {
        let ended = node.ended();
        assert!(ended.success(), "{ended}");
    }
    world.run("weir config show").fails(&["no node responds", "weir playground"]);
}
