//! The first output of a playground: where the node is, and commands to copy.

use std::io::{self, Write};
use std::path::Path;

use super::sample;
use crate::error::ToolError;

/// Endpoints and client commands.
pub(super) fn print(endpoints: &[String], dir: &Path, origins: &[String]) -> Result<(), ToolError> {
    let called = std::env::args_os().next().unwrap_or_default();
    write(&text(&called.to_string_lossy(), endpoints, dir, origins))
}

/// The last line, after the tour.
pub(super) fn print_end() -> Result<(), ToolError> {
    crate::profile::DEBUG_NOTICE.into_iter().try_for_each(|notice| write(&format!("\n{notice}\n")))?;
    if let Some(notice) = weir_node::fallback_notice() {
        write(&format!("\nWeir is {notice}.\n"))?;
    }
    write("\nCtrl-C stops it; the data stays.\n")
}

fn write(text: &str) -> Result<(), ToolError> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes()).and_then(|()| out.flush()).map_err(ToolError::Output)
}

/// `called` is the path by which this program was started: where `weir` is not on the PATH, only that path works.
fn text(called: &str, endpoints: &[String], dir: &Path, origins: &[String]) -> String {
    let url = endpoints.first().map_or("http://127.0.0.1:8080", String::as_str);
    let behind = match origins {
        [] => format!("an S3 server of its own; sample dataset in s3://{}", sample::BUCKET),
        urls => urls.join(", "),
    };
    let cache = match origins {
        [] => format!(
            "the sample is marked immutable (s3://{}/{}), so its warm reads skip revalidation",
            sample::BUCKET,
            sample::PREFIX
        ),
        _ => "reads revalidate at the origin, unless a cache rule says otherwise".into(),
    };
    let weir = crate::output::shell_word(if called.is_empty() { "weir" } else { called });
    let place = if called.contains('/') && !called.starts_with('/') { ", from this directory" } else { "" };
    // The commands need `WEIR_ENDPOINT` only if the node is not at the default address.
    let named =
        if url == weir_client::ENDPOINT_DEFAULT { "" } else { &format!("export WEIR_ENDPOINT={url}\n  ") };
    let (bucket, object) =
        if origins.is_empty() { (sample::BUCKET, sample::name(0)) } else { ("YOUR-BUCKET", "OBJECT".into()) };
    let dir = dir.display();
    format!(
        "\nWeir is ready.\n
  console   {url}/   (in a browser)
  AIS API   {url}
  S3 API    {url}/s3   (and {url}/)
  origin    {behind}
  cache     {cache}
  data      {dir}

weir    (in another terminal{place})
  {named}{weir} ls s3://{bucket}
  {weir} get s3://{bucket}/{object} /tmp/
  {weir} create --exists-ok ais://mine
  echo hello | {weir} put - ais://mine/hello.txt
  {weir} ls ais://mine

aws    (any key: this node asks for none)
  export AWS_ACCESS_KEY_ID=x AWS_SECRET_ACCESS_KEY=x AWS_REGION=us-east-1 AWS_ENDPOINT_URL={url}/s3
  aws s3 ls
  aws s3 cp s3://{bucket}/{object} /tmp/

boto3
  import boto3
  s3 = boto3.client('s3', endpoint_url='{url}/s3', region_name='us-east-1',
                    aws_access_key_id='x', aws_secret_access_key='x')
  s3.list_objects_v2(Bucket='{bucket}')

aistore
  from aistore.sdk import Client
  Client('{url}').bucket('{bucket}', provider='aws').list_all_objects()

rclone
  rclone ls :s3:{bucket} --s3-provider Other --s3-endpoint {url}/s3 --s3-access-key-id x --s3-secret-access-key x
"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_name_the_endpoint() {
        let url = "http://127.0.0.1:9999".to_owned();
        let check = |origins: &[String], has: &[&str], lacks: &str| {
            let text = text("weir", std::slice::from_ref(&url), Path::new("/d"), origins);
            has.iter().for_each(|h| assert!(text.contains(h), "{h}: {text}"));
            assert!(!text.contains(lacks), "{lacks}: {text}");
        };
        let own = [
            "AWS_ENDPOINT_URL=http://127.0.0.1:9999/s3",
            "s3://sample",
            "marked immutable",
            "export WEIR_ENDPOINT=http://127.0.0.1:9999",
        ];
        check(&[], &own, "YOUR-BUCKET");
        check(&["http://h:1".into()], &["http://h:1", "YOUR-BUCKET"], "sample");
    }
    #[test]
    fn commands_begin_as_the_program_was_called() {
        let check = |called: &str, has: &str, place: bool| {
            let text = text(called, &[], Path::new("/d"), &[]);
            assert!(text.contains(&format!("\n  {has} ls s3://sample\n")), "{text}");
            assert_eq!(text.contains("from this directory"), place, "{called}");
        };
        check("weir", "weir", false);
        check("target/release/weir", "target/release/weir", true);
        check("/opt/weir", "/opt/weir", false);
        check("./it's weir", r"'./it'\''s weir'", true);
    }
}
