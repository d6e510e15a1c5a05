//! The policy's section `addresses`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The addresses that nodes' holder processes add (`docs/services.md`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Addresses {
    pub unproven: UnprovenAddress,
}

impl Addresses {
    pub(crate) fn is_default(&self) -> bool {
        *self == Addresses::default()
    }
}

/// What a fence does about an address that is behind no switch port, if the power-off cannot be confirmed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum UnprovenAddress {
    /// Wait for the power-off, or for `hactl confirm-off`.
    #[default]
    Wait,
    /// Go on once all volumes are proven cut off. This risks traffic, not data.
    Accept,
}
