//! Decides which clients of the S3 and hub APIs may be redirected (docs/decisions/0107-redirects.md). A wrong yes fails
//! a read, and a wrong no only costs a relay.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use weir_http::{Head, Method};

use crate::{Network, forwarded, has_ticket};

/// Products in `User-Agent` that follow a 307 to another host, with the same range, and reuse their connections.
const FOLLOWERS: [&str; 7] =
    ["object_store/", "polars/", "pylance/", "rclone/", "aws-sdk-go/1", "aws-sdk-cpp/", "weir-load/"];

/// The section `[redirect]` of a node's configuration.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Redirects {
    /// The networks whose clients reach every target at its advertised address.
    pub networks: Vec<Network>,
    /// IDs of access keys whose clients follow redirects, whatever their `User-Agent` is.
    pub access_keys: Vec<String>,
}

impl Redirects {
    /// Whether the client at this address would follow a redirect of its request, and arrive.
    pub fn apply_to(&self, head: &Head<'_>, client: IpAddr) -> bool {
        self.networks.iter().any(|network| network.contains(client))
            && head.method == Method::Get
            && (head.header("user-agent").is_some_and(is_follower) || self.has_key_of(head))
            && !wants_relay(head)
            && !forwarded::has_proxy(head)
            && is_normalized(head.target)
    }

    fn has_key_of(&self, head: &Head<'_>) -> bool {
        let id = || Some(head.header("authorization")?.split_once("Credential=")?.1.split_once('/')?.0);
        id().is_some_and(|id| self.access_keys.iter().any(|listed| listed == id))
    }
}

fn is_follower(agent: &str) -> bool {
    let is_known = FOLLOWERS.iter().any(|product| agent.starts_with(product)) || agent.contains("hf_hub/");
    // The SDK for C++ follows through curl, but not through AWS's Common Runtime.
    is_known && !agent.contains("CRTS3NativeClient/") && !agent.contains("md/http#crt")
}

fn wants_relay(head: &Head<'_>) -> bool {
    // The first attempt may have failed because of its redirect.
    let is_retry = |info: &str| !info.split(';').any(|part| part.trim() == "attempt=1");
    head.header("amz-sdk-request").is_some_and(is_retry)
        || [weir_types::RELAY_HEADER, weir_types::ROUTE_HEADER].iter().any(|name| head.header(name).is_some())
        || has_ticket(head)
        // A ticket must not outlast a presigned URL, or carry its signature.
        || ["X-Amz-", "AWSAccessKeyId="].iter().any(|name| head.query.contains(name))
}

/// Whether every client sends this path and query as a `Location` spells them. A ticket is valid for no other spelling.
fn is_normalized(target: &str) -> bool {
    let is_dots = |segment: &str| {
        [".", "..", "%2e", ".%2e", "%2e.", "%2e%2e"].iter().any(|dots| segment.eq_ignore_ascii_case(dots))
    };
    target.starts_with('/')
        && target.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~/%?&=+,:@".contains(&byte))
        && !target.split(['/', '?']).any(is_dots)
}

#[cfg(test)]
mod tests {
    use weir_http::{HeaderSlots, parse_head};

    use super::*;

    fn applies(line: &str, fields: &str, client: &str) -> bool {
        let (text, mut slots) = (format!("{line}\r\nHost: h\r\n{fields}\r\n\r\n"), HeaderSlots::default());
        let (head, _) = parse_head(text.as_bytes(), &mut slots).unwrap().unwrap();
        let redirects =
            Redirects { networks: vec!["10.0.0.0/8".parse().unwrap()], access_keys: vec!["K1".into()] };
        redirects.apply_to(&head, client.parse().unwrap())
    }

    #[test]
    fn only_known_followers_without_a_proxy_are_redirected() {
        for (fields, expected) in [
            ("User-Agent: unknown/None; hf_hub/1.2", true),
            ("User-Agent: aws-sdk-cpp/1\r\namz-sdk-request: ttl=2; attempt=1; max=3", true),
            ("Authorization: AWS4-HMAC-SHA256 Credential=K1/20270101/r/s3/aws4_request", true),
            ("Authorization: AWS4-HMAC-SHA256 Credential=K11/20270101/r/s3/aws4_request", false),
            ("User-Agent: aws-sdk-cpp/1\r\namz-sdk-request: attempt=10", false),
            ("User-Agent: aws-sdk-cpp/1 CRTS3NativeClient/0.1", false),
            ("User-Agent: aws-sdk-go-v2/1", false),
            ("User-Agent: curl/8", false),
            ("User-Agent: rclone/1\r\nWeir-Relay: 1", false),
            ("User-Agent: rclone/1\r\nX-Forwarded-For: 10.0.0.2", false),
            ("User-Agent: rclone/1\r\nVia: 1.1 proxy", false),
        ] {
            assert_eq!(applies("GET /b/o HTTP/1.1", fields, "10.0.0.1"), expected, "{fields}");
        }
    }

    #[test]
    fn only_plain_gets_from_the_networks_are_redirected() {
        for (line, client, expected) in [
            ("GET /b/.a//%C3%A9?x-id=GetObject HTTP/1.1", "::ffff:10.0.0.1", true),
            ("GET /b/o HTTP/1.1", "11.0.0.1", false),
            ("GET /b/o HTTP/1.1", "::1", false),
            ("GET /b/o HTTP/1.0", "10.0.0.1", false),
            ("HEAD /b/o HTTP/1.1", "10.0.0.1", false),
            ("GET http://h/b/o HTTP/1.1", "10.0.0.1", false),
            ("GET /b/a/../o HTTP/1.1", "10.0.0.1", false),
            ("GET /b/a/%2E?x HTTP/1.1", "10.0.0.1", false),
            ("GET /b/o?x=' HTTP/1.1", "10.0.0.1", false),
            ("GET /b/o?X-Amz-Signature=0 HTTP/1.1", "10.0.0.1", false),
            ("GET /b/o?weir-ticket=0 HTTP/1.1", "10.0.0.1", false),
        ] {
            assert_eq!(applies(line, "User-Agent: rclone/1", client), expected, "{line} from {client}");
        }
    }
}
