//! Objects of one cloud, transformed into another one.

use std::io::Read as _;
use std::process::Stdio;

use super::google::Google;
use super::*;

const OBJECTS: usize = 60;

#[test]
fn a_remote_dataset_is_transformed_while_a_target_dies() {
    if is_forbidden() {
        return;
    }
    let (origin_dir, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    // A second cluster acts as the S3 origin that holds the dataset.
    let origin = Cluster::start(origin_dir.path(), 1, 1, false);
    origin.create(0, "src");
    (0..OBJECTS).for_each(|i| put(&origin, &format!("d/{i}"), format!("text {i}").as_bytes()));
    let google = Google::start();
    let origins = [("s3", format!("http://127.0.0.1:{}", origin.nodes[1].port)), ("gs", google.server.url())];
    let origins = origins.map(|(provider, url)| {
        let region = if provider == "s3" { "region = \"us-east-1\"\n" } else { "project = \"p1\"\n" };
        format!(
            "[[origins]]\nprovider = {provider:?}\nendpoint = {url:?}\ncredentials = \"anonymous\"\n{region}"
        )
    });
    fs::write(dir.path().join("weir.toml"), format!("{SETTINGS}{}", origins.concat())).unwrap();
    let mut cluster = Cluster::start(dir.path(), 1, 2, false);
    assert_eq!(define(&cluster, "my-transform", "sleep 0.1; tr a-z A-Z").status, 200);
    let mut command = Command::new(nodes::WEIR);
    command.args(["etl", "bucket", "my-transform", "s3://src", "gs://data", "--progress"]);
    command.env("WEIR_ENDPOINT", format!("http://127.0.0.1:{}", cluster.nodes[0].port));
    let mut job = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let stored = || (0..OBJECTS).filter(|i| google.object("data", &format!("d/{i}")).is_some()).count();
    until("it has begun", || (stored() > 0).then_some(()));
    cluster.nodes[2].kill();
    cluster.nodes[2].start();
    let (mut out, mut progress) = (String::new(), String::new());
    job.stdout.take().unwrap().read_to_string(&mut out).unwrap();
    job.stderr.take().unwrap().read_to_string(&mut progress).unwrap();
    assert!(job.wait().unwrap().success(), "{progress}");
    assert!(out.starts_with("transformed ") && progress.contains(" objects "), "{out}{progress}");
    for i in 0..OBJECTS {
        let (_, body) = google.object("data", &format!("d/{i}")).unwrap();
        assert_eq!(String::from_utf8(body).unwrap(), format!("TEXT {i}"));
    }
}
