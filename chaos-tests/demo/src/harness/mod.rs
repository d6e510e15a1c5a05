//! What all rigs with real programs share: processes, a cluster, waiting and reporting.

pub mod clock;
pub mod cluster;
pub mod command;
pub mod environment;
pub mod error;
pub mod guest;
pub mod history;
pub mod moment;
pub mod netns;
pub mod ports;
pub mod process;
pub mod rig;
pub mod table;
pub mod timeline;
pub mod wait;
pub mod work_dir;
