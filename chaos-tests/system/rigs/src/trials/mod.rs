//! What the trials of the lab, the cloud and the field share.

pub(crate) mod observed_cluster;
pub(crate) mod results;
