//! Keeps a statically linked glibc from loading the host's NSS modules, such as `systemd` or `myhostname`.
//!
//! Those bring a second C library into the process, and crash it.

use std::ffi::{c_char, c_int};

unsafe extern "C" {
    fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
}

/// Restricts a static program to the name services within glibc. Call it before any lookup of a user or a host.
pub fn restrict_name_services() {
    if cfg!(all(target_env = "gnu", target_feature = "crt-static")) {
        for (database, services) in [(c"passwd", c"files"), (c"group", c"files"), (c"hosts", c"files dns")] {
            // SAFETY: both strings end with NUL and are static. The call fails only without memory.
            unsafe { __nss_configure_lookup(database.as_ptr(), services.as_ptr()) };
        }
    }
}
