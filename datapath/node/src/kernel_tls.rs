//! Decides at a start whether the kernel encrypts the connections of clients (kTLS), and logs the reason.

use std::io;

use weir_shard::KernelTls;

use crate::config::KernelUse;

/// The kernel's TLS, if the node uses it.
pub(crate) fn choose(wish: KernelUse) -> Option<KernelTls> {
    if wish == KernelUse::Never {
        return None;
    }
    let why = match KernelTls::probe() {
        Ok(kernel) if kernel.replaces_keys || wish == KernelUse::Always => {
            tracing::info!("TLS: the kernel encrypts the connections of clients");
            return Some(kernel);
        }
        Ok(_) => "cannot replace keys before Linux 6.14; tls.kernel = \"always\" uses it all the same".into(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            "has no TLS; `modprobe tls` loads it if it is a module".into()
        }
        Err(error) => format!("refuses keys: {error}"),
    };
    match wish {
        KernelUse::Always => tracing::warn!("TLS: the node encrypts, because the kernel {why}"),
        _ => tracing::info!("TLS: the node encrypts, because the kernel {why}"),
    }
    None
}
