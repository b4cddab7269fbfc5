//! A small HTTP server, and what AWS's services and S3 answer in these tests.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

/// One request.
pub(crate) struct Asked {
    /// Method and target.
    pub(crate) line: String,
    /// The header lines.
    pub(crate) head: String,
    pub(crate) body: String,
}

impl Asked {
    /// The value of a header; empty if there is none.
    fn header(&self, name: &str) -> &str {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(": "));
        headers.find(|(n, _)| n.eq_ignore_ascii_case(name)).map_or("", |(_, value)| value.trim())
    }

    /// The access key ID that signed the request; empty if it is anonymous.
    fn key(&self) -> &str {
        let value = self.header("authorization").split_once("Credential=").map_or("", |(_, rest)| rest);
        value.split('/').next().unwrap_or_default()
    }

    fn field(&self, name: &str) -> &str {
        let mut fields = self.body.split('&').filter_map(|pair| pair.split_once('='));
        fields.find(|(n, _)| *n == name).map_or("", |(_, value)| value)
    }
}

/// Status line without its version, header lines, and body.
pub(crate) type Answer = (&'static str, String, String);

/// A server on a port of its own. It runs until the process ends.
pub(crate) struct Fake {
    pub(crate) url: String,
    asked: Arc<Mutex<Vec<String>>>,
}

impl Fake {
    pub(crate) fn start(answer: fn(&Asked) -> Answer) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let asked = Arc::new(Mutex::new(Vec::new()));
        let all = asked.clone();
        std::thread::spawn(move || {
            for client in listener.incoming() {
                let all = all.clone();
                std::thread::spawn(move || serve(&client.unwrap(), &all, answer));
            }
        });
        Self { url, asked }
    }

    /// Methods and targets of all requests so far.
    pub(crate) fn asked(&self) -> Vec<String> {
        self.asked.lock().unwrap().clone()
    }
}

fn serve(mut client: &TcpStream, all: &Mutex<Vec<String>>, answer: fn(&Asked) -> Answer) {
    let mut reader = BufReader::new(client);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if !matches!(reader.read_line(&mut head), Ok(1..)) {
                return;
            }
        }
        let (line, head) = head.split_once("\r\n").unwrap();
        let mut asked =
            Asked { line: line.replace(" HTTP/1.1", ""), head: head.to_owned(), body: String::new() };
        let length = asked.header("content-length").parse().unwrap_or(0);
        reader.by_ref().take(length).read_to_string(&mut asked.body).unwrap();
        all.lock().unwrap().push(asked.line.clone());
        let (status, headers, body) = answer(&asked);
        let length = if headers.contains("Content-Length") {
            String::new()
        } else {
            format!("Content-Length: {}\r\n", body.len())
        };
        if client.write_all(format!("HTTP/1.1 {status}\r\n{headers}{length}\r\n{body}").as_bytes()).is_err() {
            return;
        }
    }
}

fn json(key: &str) -> Answer {
    let body = format!(
        r#"{{"Code":"Success","AccessKeyId":"{key}","SecretAccessKey":"s","Token":"","Expiration":"2999-01-01T00:00:00Z"}}"#
    );
    ("200 OK", String::new(), body)
}

/// Instance metadata, endpoints of containers, STS and SSO.
pub(crate) fn aws(asked: &Asked) -> Answer {
    let refused = || ("403 Forbidden", String::new(), String::new());
    let roles = "GET /latest/meta-data/iam/security-credentials/";
    match asked.line.as_str() {
        "PUT /latest/api/token" => {
            ("200 OK", "x-aws-ec2-metadata-token-ttl-seconds: 21600\r\n".into(), "imds-token".into())
        }
        line if line.starts_with(roles) && asked.header("x-aws-ec2-metadata-token") != "imds-token" => {
            refused()
        }
        line if line == roles => ("200 OK", String::new(), "node-role".into()),
        line if line.starts_with(roles) && line.ends_with("/node-role") => json("INSTANCE"),
        "GET /task" => json("CONTAINER"),
        "GET /pod" => json(&format!("POD-{}", asked.header("authorization"))),
        "GET /federation/credentials?role_name=admin&account_id=12" => {
            let key = format!("SSO-{}", asked.header("x-amz-sso_bearer_token"));
            let body = format!(
                r#"{{"roleCredentials":{{"accessKeyId":"{key}","secretAccessKey":"s","sessionToken":"sso","expiration":32472144000000}}}}"#
            );
            ("200 OK", String::new(), body)
        }
        "POST /token" => {
            let sent: serde_json::Value = serde_json::from_str(&asked.body).unwrap();
            match ["grantType", "clientId", "clientSecret", "refreshToken"].map(|name| sent[name].as_str()) {
                [Some("refresh_token"), Some("id"), Some("secret"), Some("first")] => {
                    let body = r#"{"accessToken":"renewed","expiresIn":3600,"refreshToken":"second"}"#;
                    ("200 OK", String::new(), body.into())
                }
                _ => ("400 Bad Request", String::new(), r#"{"error":"invalid_grant"}"#.into()),
            }
        }
        "POST /" => {
            let action = asked.field("Action");
            if let Some(code) = asked.field("RoleArn").strip_prefix("error-") {
                let body = format!(
                    "<ErrorResponse><Error><Code>{code}</Code><Message>says STS</Message></Error></ErrorResponse>"
                );
                return ("400 Bad Request", String::new(), body);
            }
            let by = match action {
                "AssumeRole" => asked.key(),
                "AssumeRoleWithWebIdentity" if asked.key().is_empty() => asked.field("WebIdentityToken"),
                _ => return refused(),
            };
            let key = format!(
                "{}{}{}-by-{by}",
                asked.field("RoleArn"),
                asked.field("ExternalId"),
                asked.field("DurationSeconds")
            );
            let body = format!(
                "<{action}Response xmlns=\"x\"><{action}Result><Credentials>\n<AccessKeyId>{key}</AccessKeyId>\n<SecretAccessKey>s</SecretAccessKey>\
                 <SessionToken>role</SessionToken><Expiration>2999-01-01T00:00:00Z</Expiration>\
                 </Credentials></{action}Result></{action}Response>"
            );
            ("200 OK", String::new(), body)
        }
        _ => ("404 Not Found", String::new(), String::new()),
    }
}

/// An S3 endpoint whose ETags show the request's credential: the access key ID, and then `+` and the session token if
/// there is one.
pub(crate) fn s3(asked: &Asked) -> Answer {
    let token = asked.header("x-amz-security-token");
    let plus = if token.is_empty() { "" } else { "+" };
    ("200 OK", format!("ETag: \"{}{plus}{token}\"\r\nContent-Length: 1\r\n", asked.key()), String::new())
}
