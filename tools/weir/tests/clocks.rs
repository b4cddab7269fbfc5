//! Hosts with wrong clocks.

use crate::nodes::{Clock, Host, Process, output_of, start_hosts, until, weir_command};

/// Restarts a host with a clock that is this far ahead.
fn restart_shifted(host: &mut Host, seconds: i64) -> Clock {
    host.process = None;
    let (clock, mut command) = (Clock::ahead(&host.base, seconds), weir_command());
    command.args(["serve", "--config", "etc/weir.toml", "--no-pin", "--shards", "1", "--buffers", "128"]);
    clock.give_to(command.current_dir(&host.base));
    host.process = Some(Process::logged(&mut command, &host.base.join("log")));
    clock
}

fn until_top(host: &Host, text: &str) -> String {
    let top = || String::from_utf8(host.command(&["top", "--once"]).output().unwrap().stdout).unwrap();
    until(text, || Some(top()).filter(|said| said.contains(text)))
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_host_with_a_wrong_clock_is_named_and_leaves_service_until_it_is_right() {
    let dir = tempfile::tempdir().unwrap();
    let mut hosts = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
        .map(|address| Host { address, ..Host::new(dir.path(), address) });
    hosts[0].init(&["--admin"]);
    start_hosts(&mut hosts);
    let key = hosts[0].key();
    // The others stay up, although this is their seed.
    let mut clock = restart_shifted(&mut hosts[0], 90);
    let [wrong, right, _] = &hosts;
    let until_status = |line, status| {
        until(line, || wrong.ask(&key, line, &[], b"").filter(|answer| answer.status == status)).text()
    };
    until("it names the clock", || {
        until_status("GET /v1/health?serving=true", 503).contains("clock").then_some(())
    });
    until_status("GET /v1/health?readiness=true", 503);
    assert!(until_status("GET /s3", 503).contains("clock"));
    for host in [wrong, right] {
        let said = until_top(host, "The clock of 127.0.0.1 is");
        assert!(said.contains("s ahead") && !said.contains("--lost"), "{said}");
    }
    clock.set_ahead(-20);
    until_status("GET /v1/health?serving=true", 200);
    until_top(right, "s behind");
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_step_expires_no_object() {
    let dir = tempfile::tempdir().unwrap();
    let mut host = Host::new(dir.path(), "host");
    host.init(&["--admin"]);
    let mut clock = restart_shifted(&mut host, 0);
    host.map();
    let (key, weir) = (host.key(), |words: &[&str]| output_of(&mut host.command(words)));
    weir(&["create", "ais://scratch"]);
    assert_eq!(host.ask(&key, "PUT /s3/scratch/new", &[], b"x").unwrap().status, 200);
    clock.set_ahead(10 * 86_400);
    let rules = r#"{"Rules": [{"Status": "Enabled", "Filter": {"Prefix": ""}, "Expiration": {"Days": 2}}]}"#;
    weir(&["bucket", "lifecycle", "set", "ais://scratch", rules]);
    let live = || {
        let output = host.command(&["top", "--json"]).output().unwrap();
        serde_json::from_slice::<serde_json::Value>(&output.stdout).ok()
    };
    let live = until("the job has ended", || {
        live().filter(|live| {
            live["jobs"]
                .as_array()
                .unwrap()
                .iter()
                .any(|job| job["kind"] == "expire" && job["state"] == "done")
        })
    });
    assert!(live["problems"].to_string().contains("clock_step"), "{live}");
    clock.set_ahead(0);
    assert_eq!(host.ask(&key, "GET /s3/scratch/new", &[], b"").unwrap().status, 200);
}
