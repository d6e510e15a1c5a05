//! What a disk guard asks the leader, in the channel [`DISKS`](crate::sealed::DISKS).

use serde::{Deserialize, Serialize};
use vocabulary::DiskReport;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GuardRequest {
    /// Requests the leader's orders for the disk, optionally with a report. The response is a [`DiskResponse`](vocabulary::DiskResponse).
    Orders(Option<DiskReport>),
    /// The response is a [`VolumeLogin`](vocabulary::VolumeLogin) or an error message.
    Login,
}
