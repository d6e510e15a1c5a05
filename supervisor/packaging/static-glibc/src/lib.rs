//! Keeps a statically linked program from loading the system's name service modules.
//!
//! glibc looks hosts, users and groups up with the modules that `nsswitch.conf` names, also in a static program. A module such as
//! `myhostname` or `sss` brings in the system's own C library, and the program crashes if that is another version. Since glibc 2.34 the
//! sources `files` and `dns` are built in, so a program that uses only these loads nothing.

use std::ffi::{CStr, c_char, c_int};

/// Lines of `nsswitch.conf`, for each database that `getaddrinfo` and the lookups of users and groups read.
const SOURCES: [(&CStr, &CStr); 5] = [
    (c"hosts", c"files dns"),
    (c"services", c"files"),
    (c"passwd", c"files"),
    (c"group", c"files"),
    (c"initgroups", c"files"),
];

#[expect(unsafe_code, reason = "neither libc nor nix declares this function")]
unsafe extern "C" {
    /// From glibc's `<nss.h>`. It replaces a line of `nsswitch.conf` for this process, as `getent --service` does.
    fn __nss_configure_lookup(database: *const c_char, sources: *const c_char) -> c_int;
}

/// Limits all lookups of a static program to the files in `/etc` and to DNS, also those that its libraries make. Does nothing in a
/// dynamically linked program. Call it first in `main`.
///
/// # Panics
/// If there is no memory for a few bytes.
pub fn use_built_in_name_services() {
    if !cfg!(all(target_env = "gnu", target_feature = "crt-static")) {
        return;
    }

    for (database, sources) in SOURCES {
        #[expect(unsafe_code, reason = "this is a C function")]
        // SAFETY: both strings end with a zero, and live as long as the program.
        let result = unsafe { __nss_configure_lookup(database.as_ptr(), sources.as_ptr()) };
        assert_eq!(result, 0, "glibc refuses the sources of {database:?}");
    }
}
