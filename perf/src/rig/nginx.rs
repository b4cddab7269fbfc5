//! Runs nginx on the files that Weir wrote, tuned as well as possible.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::hosts::TlsFiles;
use super::http::{self, Client};
use super::process::{Server, Start};
use crate::error::{PerfError, Result};

const START_LIMIT: Duration = Duration::from_secs(20);

/// A running nginx with one worker.
#[derive(Debug)]
pub(crate) struct Nginx {
    pub(crate) server: Server,
    pub(crate) url: String,
}

/// Starts nginx for a named directory. It serves a file as `/<name>/<file>`, by HTTPS if there is `tls`.
pub(crate) fn start(run: &Path, set: (&str, &Path), tls: Option<&TlsFiles>, cpus: &str) -> Result<Nginx> {
    let port = http::free_port()?;
    let file = run.join("nginx.conf");
    let text = configuration(run, set, tls, port);
    std::fs::write(&file, text).map_err(PerfError::io(file.display().to_string()))?;
    let program = super::place::find("nginx").unwrap_or_else(|| "nginx".into());
    let mut program = Command::new(program);
    program.arg("-p").arg(run).arg("-c").arg(&file);
    let mut server = Start { name: "nginx", cpus, cgroup: None, dir: run }.run(&program)?;
    let client = Client::of(tls.map(|tls| &*tls.authority))?;
    let url = format!("{}://127.0.0.1:{port}", tls.map_or("http", |_| "https"));
    // Any status means that nginx is ready. There is no file at the root.
    server.wait_ready(START_LIMIT, || client.status(&url).is_some())?;
    Ok(Nginx { server, url })
}

fn configuration(run: &Path, (name, dir): (&str, &Path), tls: Option<&TlsFiles>, port: u16) -> String {
    let (run, dir) = (run.display(), dir.display());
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
    listen 127.0.0.1:{port}{ssl}{cached}
    location /{name}/ {{ alias \"{dir}/\"; }}
  }}
}}
"
    )
}
