//! Runs nginx on the files that Weir wrote, tuned as well as possible. One of its servers uses sendfile, the
//! other direct I/O on threads.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::cgroup::Cgroup;
use super::hosts::TlsFiles;
use super::http::{self, Client};
use super::process::{Server, Start};
use crate::error::{PerfError, Result};

const START_LIMIT: Duration = Duration::from_secs(20);

/// A running nginx with one worker.
#[derive(Debug)]
pub(crate) struct Nginx {
    pub(crate) server: Server,
    /// URL of the server that uses sendfile. Callers append `/<set>`, the name of a served directory.
    pub(crate) sendfile: String,
    /// URL of the server that uses direct I/O on threads.
    pub(crate) directio: String,
}

/// Starts nginx for these named directories. It serves a file as `/<name>/<file>`, by HTTPS if there is `tls`.
pub(crate) fn start(
    run: &Path,
    sets: &[(String, PathBuf)],
    tls: Option<&TlsFiles>,
    cpus: &str,
    cgroup: Option<&Cgroup>,
) -> Result<Nginx> {
    let (sendfile, directio) = (http::free_port()?, http::free_port()?);
    let file = run.join("nginx.conf");
    let text = configuration(run, sets, tls, sendfile, directio);
    std::fs::write(&file, text).map_err(PerfError::io(file.display().to_string()))?;
    let program = super::place::find("nginx").unwrap_or_else(|| "nginx".into());
    let mut program = Command::new(program);
    program.arg("-p").arg(run).arg("-c").arg(&file);
    let mut server = Start { name: "nginx", cpus, cgroup, dir: run }.run(&program)?;
    let client = Client::of(tls.map(|tls| &*tls.authority))?;
    let url = |port: u16| format!("{}://127.0.0.1:{port}", tls.map_or("http", |_| "https"));
    // Any status means that nginx is ready. There is no file at the root.
    server.wait_ready(START_LIMIT, || client.status(&url(directio)).is_some())?;
    Ok(Nginx { server, sendfile: url(sendfile), directio: url(directio) })
}

fn configuration(
    run: &Path,
    sets: &[(String, PathBuf)],
    tls: Option<&TlsFiles>,
    sendfile: u16,
    directio: u16,
) -> String {
    let mut locations = String::new();
    for (name, dir) in sets {
        let _ = writeln!(locations, "    location /{name}/ {{ alias \"{}/\"; }}", dir.display());
    }
    let run = run.display();
    let (ssl, cached) = match tls {
        // TLS in the process cannot use sendfile.
        Some(_) => (" ssl", "; output_buffers 1 256k;"),
        // With tcp_nopush, objects from 1 MiB on would be three times slower.
        None => ("", " sndbuf=256k; sendfile on; tcp_nopush off;"),
    };
    let certificate = tls.map_or_else(String::new, |TlsFiles { certificate, key, .. }| {
        format!(
            "ssl_certificate {certificate:?}; ssl_certificate_key {key:?}; ssl_protocols TLSv1.3;
  ssl_prefer_server_ciphers on; ssl_conf_command Ciphersuites TLS_AES_128_GCM_SHA256;"
        )
    });
    format!(
        "# Object files have mode 0640, so the worker runs as root.
user root;
worker_processes 1;
daemon off;
pid {run}/nginx.pid;
error_log {run}/nginx.err;
worker_rlimit_nofile 19000;
events {{ worker_connections 4096; }}
http {{
  access_log off;
  client_body_temp_path {run}/nginx-body; proxy_temp_path {run}/nginx-proxy; fastcgi_temp_path {run}/nginx-fastcgi;
  uwsgi_temp_path {run}/nginx-uwsgi; scgi_temp_path {run}/nginx-scgi;
  keepalive_requests 1000000000; keepalive_timeout 3600; tcp_nodelay on; open_file_cache off;
  default_type application/octet-stream;
  {certificate}
  server {{
    listen 127.0.0.1:{sendfile}{ssl}{cached}
{locations}  }}
  server {{
    listen 127.0.0.1:{directio}{ssl}; sendfile off; aio threads; directio 512; output_buffers 2 512k;
{locations}  }}
}}
"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_servers_serve_every_set() {
        let sets = [("hot".to_owned(), PathBuf::from("/d0/@ais/hot/%ob"))];
        let text = configuration(Path::new("/r"), &sets, None, 1, 2);
        assert_eq!(text.matches("location /hot/ { alias \"/d0/@ais/hot/%ob/\"; }").count(), 2);
        assert_eq!(text.matches('{').count(), text.matches('}').count());
        assert!(
            text.contains("listen 127.0.0.1:1 sndbuf=256k")
                && text.contains("listen 127.0.0.1:2; sendfile off")
        );
    }
}
