//! Access keys that sign requests (Signature V4).

use std::time::SystemTime;

use hmac::{Hmac, Mac};
use sha2::{Digest, Sha256};

pub(crate) struct Key {
    pub(crate) id: String,
    pub(crate) secret: String,
}

fn hmac(key: &[u8], text: &str) -> Vec<u8> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).unwrap();
    mac.update(text.as_bytes());
    mac.finalize().into_bytes().to_vec()
}

impl Key {
    /// The header lines of a request with an unsigned body. They include `fields`, whose names must be in lower case.
    pub(crate) fn headers(&self, method: &str, target: &str, fields: &[&str]) -> Vec<String> {
        self.headers_at(SystemTime::now(), method, target, fields)
    }

    /// The same for a node whose clock shows this time.
    pub(crate) fn headers_at(
        &self,
        now: SystemTime,
        method: &str,
        target: &str,
        fields: &[&str],
    ) -> Vec<String> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut query: Vec<String> = query.split('&').filter(|one| !one.is_empty()).map(with_value).collect();
        query.sort();
        let now = httpdate::fmt_http_date(now);
        // As in `Sun, 06 Nov 1994 08:49:37 GMT`.
        let (months, part) = ("JanFebMarAprMayJunJulAugSepOctNovDec", |at: usize, len| &now[at..at + len]);
        let month = months.find(part(8, 3)).unwrap() / 3 + 1;
        let day = format!("{}{month:02}{}", part(12, 4), part(5, 2));
        let stamp = format!("{day}T{}Z", part(17, 8).replace(':', ""));
        let own = ["x-amz-content-sha256: UNSIGNED-PAYLOAD".to_owned(), format!("x-amz-date: {stamp}")];
        let mut sent: Vec<String> = fields.iter().map(ToString::to_string).chain(own).collect();
        let mut pairs: Vec<(&str, &str)> = sent.iter().filter_map(|line| line.split_once(": ")).collect();
        pairs.push(("host", "localhost"));
        pairs.sort_unstable();
        let names = pairs.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");
        let lines: String = pairs.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
        let request = format!("{method}\n{path}\n{}\n{lines}\n{names}\nUNSIGNED-PAYLOAD", query.join("&"));
        let scope = format!("{day}/us-east-1/s3/aws4_request");
        let first = format!("AWS4{}", self.secret).into_bytes();
        let key = scope.split('/').fold(first, |key, step| hmac(&key, step));
        let digest = hex::encode(Sha256::digest(request.as_bytes()));
        let signature = hex::encode(hmac(&key, &format!("AWS4-HMAC-SHA256\n{stamp}\n{scope}\n{digest}")));
        sent.push(format!(
            "Authorization: AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={names}, Signature={signature}",
            self.id
        ));
        sent
    }
}

/// A parameter of a query as it is signed: `uploads` counts as `uploads=`.
fn with_value(parameter: &str) -> String {
    if parameter.contains('=') { parameter.to_owned() } else { format!("{parameter}=") }
}
