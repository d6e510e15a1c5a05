//! Manages NVMe/TCP controllers through `nvme`.

use super::StorageError;
use super::block::{BlockDevice, file_name};
use super::session::{LOGIN_MAX, RemoteVolume, StorageSession, Transport};
use crate::node::file::{entries, text};
use crate::node::program;
use std::path::PathBuf;

/// The controllers of the subsystem `wanted`, or of any subsystem.
pub(super) fn sessions(wanted: Option<&str>) -> Vec<StorageSession> {
    let session = |sysfs: PathBuf| {
        let name = text(sysfs.join("subsysnqn")).ok().filter(|name| wanted.is_none_or(|it| it == name))?;
        let address = text(sysfs.join("address")).unwrap_or_default();
        let part = |key| address.split(',').find_map(|it| it.strip_prefix(key)).unwrap_or_default();
        let disk = |namespace: PathBuf| {
            let number = text(namespace.join("nsid")).ok()?.parse().ok()?;
            Some((number, BlockDevice::named(&device_name(file_name(&namespace)))))
        };

        Some(StorageSession {
            transport: Transport::NvmeTcp,
            name,
            host: part("traddr=").to_owned(),
            port: part("trsvcid=").to_owned(),
            is_up: text(sysfs.join("state")).is_ok_and(|it| it == "live"),
            disks: entries(&sysfs).into_iter().filter_map(disk).collect(),
            sysfs,
        })
    };
    entries("/sys/class/nvme").into_iter().filter_map(session).collect()
}

/// Converts a path's name to its device's name. With the kernel's own multipath, a controller has a hidden path such as `nvme1c3n2` to the
/// device `nvme1n2`.
pub(super) fn device_name(path: &str) -> String {
    let parts = path.split_once('c').and_then(|(subsystem, rest)| Some((subsystem, rest.split_once('n')?.1)));
    parts.map_or_else(|| path.to_owned(), |(subsystem, namespace)| format!("{subsystem}n{namespace}"))
}

fn load_module() -> Result<(), String> {
    program::load_module("nvme_tcp", "/sys/module/nvme_tcp")
}

pub(super) fn log_in(RemoteVolume { portal, name, .. }: &RemoteVolume) -> Result<(), StorageError> {
    if let Some(lack) = lacks().into_iter().next() {
        return Err(StorageError::Client(lack));
    }

    // Find a reachable IP address first: the kernel accepts no host name, and would wait two minutes for an address that does not answer.
    let (ip, port) = (portal.reach()?.ip().to_string(), portal.port.to_string());
    let args = ["connect", "--transport", "tcp", "--traddr", &ip, "--trsvcid", &port, "--nqn", name];
    program::run("nvme", args, LOGIN_MAX).map(drop).map_err(|reason| {
        StorageError::Login(format!(
            "cannot connect to {name}; check the `url`, and allow /etc/nvme/hostnqn on the storage ({reason})"
        ))
    })
}

pub(super) fn log_out(session: &StorageSession) -> Result<(), String> {
    program::run("nvme", ["disconnect", "--device", file_name(&session.sysfs)], LOGIN_MAX).map(drop)
}

pub(super) fn lacks() -> Vec<String> {
    program::missing("nvme").into_iter().chain(load_module().err()).collect()
}
