//! The kernel's numeric settings below `/proc/sys/net`.

use super::NetworkError;
use crate::node::file::text;

/// `None` if the kernel has no such setting.
pub(super) fn get(name: &str) -> Option<i64> {
    text(format!("/proc/sys/net/{name}")).ok()?.parse().ok()
}

pub(super) fn set(name: &str, value: i64) -> Result<(), NetworkError> {
    if get(name) == Some(value) {
        return Ok(());
    }
    let file = format!("/proc/sys/net/{name}");
    std::fs::write(&file, value.to_string()).map_err(|error| NetworkError::Setting {
        file,
        value,
        cause: error.to_string(),
    })
}
