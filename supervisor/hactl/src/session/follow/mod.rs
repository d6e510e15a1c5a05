//! Follows an order or a view until it ends: `--wait` and `--watch`.

pub(crate) mod feed;
pub(crate) mod live;
pub(crate) mod progress;
pub(crate) mod timeless;
pub(crate) mod wait;
pub(crate) mod watch;
