//! The means to inject faults: clocks, signals, disks and networks.

pub(crate) mod clock;
pub(crate) mod control;
pub(crate) mod disk_model;
pub(crate) mod distance;
pub(crate) mod faultfs;
pub(crate) mod net;
