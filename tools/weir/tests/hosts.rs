//! The settings, certificates and failure domains of hosts that `weir init` has made.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;

use rcgen::{CertificateParams, DistinguishedName, DnType, Issuer, KeyPair, date_time_ymd};
use serde_json::json;

use crate::disks::rig::LoopMount;
use crate::nodes::{During, Host, content, output_of, repeat, start_hosts, until, weir_command};
use crate::tls::world::Authority;

#[test]
fn a_joining_host_inherits_the_security_settings_with_their_files() {
    let dir = tempfile::tempdir().unwrap();
    let clients = Authority::new(dir.path());
    clients.sign("client", 2090);
    let variables =
        vec![("AIS_CRT", clients.path("client.pem")), ("AIS_CRT_KEY", clients.path("client.key"))];
    let [mut first, mut second, third] =
        ["1", "2", "3"].map(|name| Host { variables: variables.clone(), ..Host::new(dir.path(), name) });
    first.init(&[]);
    let etc = first.etc();
    fs::copy(clients.path("ca.pem"), format!("{etc}/clients.pem")).unwrap();
    fs::create_dir(format!("{etc}/keys")).unwrap();
    ["access_key", "secret_key"]
        .iter()
        .for_each(|name| fs::write(format!("{etc}/keys/{name}"), name).unwrap());
    fs::set_permissions(format!("{etc}/keys/access_key"), fs::Permissions::from_mode(0o700)).unwrap();
    fs::write(format!("{etc}/keys/more.toml"), "").unwrap();
    first.configure(&format!(
        "domain = 'rack-1'\ns3_domain = 's3.test'\naudit.log = 'changes'\nauth.open = ['metrics']\n\
         tls = {{ client_auth = 'required', client_ca = '{etc}/clients.pem' }}\n\
         origins = [{{ provider = 's3', endpoint = 'http://127.0.0.1:1', keys_dir = '{etc}/keys' }}]"
    ));
    first.start();
    first.map();

    let said = String::from_utf8(second.try_init(&["--join", &etc]).stderr).unwrap();
    assert!(
        said.contains("domain = \"rack-1\", which is not copied") && !said.contains("passed over"),
        "{said}"
    );
    assert!(said.contains("more.toml"), "{said}");
    assert_eq!(
        fs::metadata(second.base.join("etc/keys/access_key")).unwrap().permissions().mode() & 0o777,
        0o700
    );
    let config = second.config();
    assert_eq!((&*config.domain, &*config.s3_domain, config.auth.open.len()), ("", "s3.test", 2));
    assert_eq!(config.origins[0].keys_dir, format!("{}/keys", second.etc()));
    fs::remove_file(format!("{etc}/clients.pem")).unwrap();
    second.start();
    second.map();
    assert!(second.ask(&first.key(), "GET /v1/health", &[], b"").is_none(), "a client without a certificate");
    output_of(&mut second.command(&["user", "add", "ann", "--admin"]));
    let log = second.base.join("state/audit/audit.log");
    until("the audit log has the change", || {
        fs::read_to_string(&log).ok().filter(|text| text.contains("ann"))
    });

    for missing in [format!("{etc}/clients.pem"), clients.path("absent.pem")] {
        first.configure(&format!("tls.client_ca = '{missing}'"));
        let refused = third.try_init(&["--join", &etc]);
        assert!(!refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains(&missing));
        assert!(!third.base.join("etc/weir.toml").exists());
    }
}

#[test]
fn hosts_share_their_further_names_and_report_a_difference() {
    let dir = tempfile::tempdir().unwrap();
    let mut hosts = ["1", "2"].map(|name| Host::new(dir.path(), name));
    let [first, second] = &hosts;
    for bad in [
        "--dns-name=https://weir.test",
        "--dns-name=weir.test:443",
        "--dns-name=",
        "--trusted-proxy=0.0.0.0/0",
    ] {
        assert!(!first.try_init(&[bad]).status.success(), "{bad}");
    }
    first.init(&["--dns-name=*.s3.test", "--dns-name=Weir.test.", "--trusted-proxy=127.0.0.9/32", "--admin"]);
    let environment = fs::read_to_string(first.base.join("etc/client.env")).unwrap();
    assert!(environment.contains(&format!("https://weir.test:{}", first.port)));
    second.init(&["--join", &first.etc(), "--dns-name=second.test"]);
    let names = || {
        let chain = weir_node::read_certificates(&second.base.join("etc/tls.crt")).unwrap();
        weir_node::x509::subject_alt_names(&chain[0]).unwrap().join(" ")
    };
    assert_eq!(names(), "127.0.0.1 *.s3.test weir.test second.test");
    second.configure("auth.hosts = ['later.test']\naudit.log = 'changes'");
    output_of(weir_command().args(["certificate", "renew", "--config-dir", &second.etc()]));
    assert_eq!(names(), "127.0.0.1 *.s3.test weir.test second.test later.test");

    start_hosts(&mut hosts);
    let second = &hosts[1];
    output_of(second.command(&["ready"]).env_remove("WEIR_TOKEN"));
    output_of(&mut second.command(&["key", "create", "admin"]));
    let is_named = |top: &String| top.contains(" in: audit.log\"");
    until("the one difference is named", || second.weir(&["top", "--json"]).filter(is_named));
}

#[test]
fn a_renewal_keeps_names_and_leaves_certificates_of_other_authorities() {
    let dir = tempfile::tempdir().unwrap();
    let host = Host::new(dir.path(), "1");
    host.init(&[]);
    let path = |name: &str| host.base.join("etc").join(name);
    let read = |name: &str| fs::read_to_string(path(name)).unwrap();
    let key = |name: &str| KeyPair::from_pem(&read(name)).unwrap();
    let expired = |issuer: &str, issuer_key| {
        let mut params = CertificateParams::new(["weir.test", "::1"].map(String::from)).unwrap();
        params.not_after = date_time_ymd(2001, 1, 1);
        let mut authority = CertificateParams::default();
        authority.distinguished_name = DistinguishedName::new();
        authority.distinguished_name.push(DnType::CommonName, issuer);
        params.signed_by(&key("tls.key"), &Issuer::new(authority, issuer_key)).unwrap().pem()
    };
    let renew = || {
        weir_command()
            .args(["certificate", "renew", "--authority", "--config-dir", &host.etc()])
            .output()
            .unwrap()
    };
    let of_company = expired("company", KeyPair::generate().unwrap());
    for (name, foreign) in [
        ("tls.crt", of_company.clone()),
        ("tls.crt", expired("Weir authority", KeyPair::generate().unwrap())),
        ("tls.crt", expired("company", key("ca.key"))),
        ("ca.crt", read("ca.crt") + &of_company),
    ] {
        let own = read(name);
        fs::write(path(name), foreign).unwrap();
        let (before, refused) = (["tls.crt", "ca.crt"].map(read), renew());
        assert!(!refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains(name));
        assert_eq!(["tls.crt", "ca.crt"].map(read), before);
        fs::write(path(name), own).unwrap();
    }
    fs::write(path("tls.crt"), expired("Weir authority", key("ca.key"))).unwrap();
    // The second renewal reads the result of the first.
    for renewed in [renew(), renew()] {
        assert!(
            String::from_utf8_lossy(&renewed.stdout).contains("weir.test, ::1, 127.0.0.1 and"),
            "{renewed:?}"
        );
    }
}

/// Creates the bucket `data` with two replicas.
fn protect(host: &Host) {
    output_of(&mut host.command(&["create", "ais://data", "--replicas", "2"]));
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn an_administrator_needs_no_variables_and_names_hosts() {
    let dir = tempfile::tempdir().unwrap();
    let mut hosts = [("a", "127.0.0.1"), ("b", "127.0.0.2")]
        .map(|(name, address)| Host { address, ..Host::new(dir.path(), name) });
    hosts[0].init(&[]);
    start_hosts(&mut hosts);
    let config = format!("{}/weir.toml", hosts[0].etc());
    let local = |words: &str| {
        let mut command = weir_command();
        command.env_clear().env("WEIR_CONFIG", &config).args(words.split(' '));
        command
    };
    let weir = |words: &str| output_of(&mut local(words));
    assert!(weir("status").contains("127.0.0.2"));
    assert!(weir("logs 127.0.0.2").contains(&format!("127.0.0.2:{}", hosts[1].port)));
    assert!(!weir("mountpath list --node 127.0.0.2").contains("127.0.0.1"));
    // A chosen endpoint does not get this host's credential.
    let endpoint = format!("https://127.0.0.1:{}", hosts[0].port);
    let mut chosen = local("user ls");
    chosen.env("WEIR_ENDPOINT", endpoint).env("AWS_CA_BUNDLE", format!("{}/ca.crt", hosts[0].etc()));
    assert!(!chosen.output().unwrap().status.success());

    protect(&hosts[0]);
    let refused = local("bucket props set ais://data --erasure-coding 4+2").output().unwrap().stderr;
    assert!(String::from_utf8_lossy(&refused).contains("at least 7, have 2"));
    assert!(weir("bucket props set ais://data --replicas 1").contains("ec.enabled: true -> false"));

    // The target leaves first, and the gateway of its process keeps the quorum until it leaves too.
    for nodes_left in [1, 0] {
        weir("cluster remove 127.0.0.2");
        until("the node has left", || {
            (weir("show cluster").matches("https://127.0.0.2").count() == nodes_left).then_some(())
        });
    }
    assert!(hosts[1].process.take().unwrap().ended().success());
    weir("create ais://after");
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn totals_are_private_and_deleted_names_lose_their_labels() {
    let dir = tempfile::tempdir().unwrap();
    let mut host = Host::new(dir.path(), "a");
    host.init(&["--user", "ann", "--read", "*"]);
    host.start();
    host.map();
    let weir = |words: &str| output_of(&mut host.command(&Vec::from_iter(words.split(' '))));
    weir("user add prometheus --monitor");
    assert!(weir("user ls").contains("monitor=*"));
    let made: serde_json::Value = serde_json::from_str(&weir("key create prometheus --json")).unwrap();
    let [id, secret] = ["id", "secret"].map(|field| made[field].as_str().unwrap().to_owned());
    let (monitor, ann) = (crate::signed::Key { id, secret }, host.key());
    let get = |key, path: &str| host.ask(key, &format!("GET {path}"), &[], b"").unwrap();
    weir("create ais://data");
    assert_eq!([&ann, &monitor].map(|key| get(key, "/data").status), [200, 403]);
    for path in ["/v1/activity", "/v1/activity/days"] {
        let text = get(&ann, path).text();
        assert!(
            text.contains("\"ann\"") && !text.contains("operator") && !text.contains("\"name\":\"127."),
            "{text}"
        );
    }
    assert!(weir("usage --by user").contains("ann"));

    let labels = || {
        ["{user=\"ann\"}", "{bucket=\"ais://data\"}"]
            .map(|label| get(&monitor, "/metrics").text().contains(label))
    };
    assert_eq!(labels(), [true, true]);
    weir("user rm ann");
    until("the user's label is free", || (labels() == [false, true]).then_some(()));
    weir("rmb --force ais://data");
    until("the bucket's label is free", || (labels() == [false, false]).then_some(()));
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn replicas_leave_a_host_that_had_both_and_survive_its_loss() {
    let dir = tempfile::tempdir().unwrap();
    let mut hosts = [("a", "127.0.0.1"), ("b", "127.0.0.2"), ("c", "127.0.0.2")]
        .map(|(name, address)| Host { address, ..Host::new(dir.path(), name) });
    hosts[0].init(&["--admin"]);
    for twin in &hosts[1..] {
        twin.init(&["--join", &hosts[0].etc()]);
        // Up to release 0.4.0, each target was a domain of its own.
        twin.configure(&format!("role = 'target'\ndomain = '{}'", twin.port));
    }
    start_hosts(&mut hosts);
    let [other, twins @ ..] = &mut hosts;
    let send =
        |line: &str, body: &[u8]| repeat(During::Change, line, || other.ask(&other.key(), line, &[], body));
    protect(other);
    (0..30).for_each(|n| assert_eq!(send(&format!("PUT /data/{n}"), &content(n, 100)).status, 200));
    let warns = || other.weir(&["top", "--once"]).unwrap().contains("may be lost with 127.0.0.2");
    until("the warning", || warns().then_some(()));

    for twin in &mut *twins {
        twin.process.take().unwrap().stop("TERM");
        twin.configure("domain = ''");
        twin.start_until("listening on");
    }
    until("the warning ends", || (!warns()).then_some(()));
    twins.iter_mut().for_each(|twin| twin.lose(&["disk"]));
    (0..30).for_each(|n| assert!(send(&format!("GET /data/{n}"), b"").body == content(n, 100), "{n}"));
}

#[test]
#[ignore = "needs root: cargo xtask ci"]
fn a_node_exits_when_its_state_disk_is_full_and_catches_up_after_its_restart() {
    let dir = tempfile::tempdir().unwrap();
    let Some(_disk) = LoopMount::make(&dir.path().join("3"), "state", 32) else {
        return crate::skip::skip("this process may not mount");
    };
    let mut hosts = ["1", "2", "3"].map(|name| Host::new(dir.path(), name));
    hosts[0].init(&["--admin"]);
    start_hosts(&mut hosts);
    let [first, _, full] = &mut hosts;
    protect(first);
    let (key, filler) = (first.key(), full.base.join("state/filler"));
    let mut file = fs::File::create(&filler).unwrap();
    let mut numbers = 0..;
    let status = until("the node exits", || {
        while file.write_all(&[1; 4096]).is_ok() {}
        // Large changes use up the free pages of the state's file.
        let statement = json!({"Sid": format!("{:019000}", numbers.next()?), "Effect": "Deny", "Principal": "*",
            "Action": "s3:GetObject", "Resource": "arn:aws:s3:::data/closed"});
        let answer = first.ask(
            &key,
            "PUT /data?policy",
            &[],
            json!({"Statement": [statement]}).to_string().as_bytes(),
        )?;
        assert!([204, 503].contains(&answer.status), "{answer:?}");
        full.process.as_mut()?.child.try_wait().unwrap()
    });
    assert!(!status.success() && full.log().contains("Check the free space"), "{status}: {}", full.log());

    until("the key is revoked", || first.weir(&["key", "rm", &key.id]));
    file.set_len(0).unwrap();
    full.start();
    full.map();
    assert_eq!(full.ask(&key, "GET /", &[], b"").unwrap().status, 403);
}
