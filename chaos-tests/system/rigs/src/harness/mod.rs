//! What all rigs with real programs share: processes, a cluster, waiting and reporting.

pub(crate) mod clock;
pub(crate) mod cluster;
pub mod command;
pub(crate) mod environment;
pub mod error;
pub(crate) mod history;
pub mod netns;
pub(crate) mod observed_cluster;
pub(crate) mod ports;
pub(crate) mod process;
pub(crate) mod results;
pub(crate) mod rig;
pub(crate) mod table;
pub(crate) mod timeline;
pub(crate) mod wait;
pub mod work_dir;
