//! The Redfish driver against a BMC that we did not write: `sushy-emulator` (sushy-tools).

use crate::contract::{CountingPermit, GUID};
use crate::redfish_bmc::{PASSWORD, USER};
use crate::{PATIENCE, within};
use fencing::redfish::{Redfish, Settings};
use fencing::{DriverError, PowerDriver};
use tempfile::TempDir;
use test_support::sushy::{SUSHY_UUID, Sushy};
use tokio::time::Instant;
use vocabulary::{BootDevice, Confirmation, Identity, Outcome, Refusal};

fn redfish(sushy: &Sushy, fingerprint: &str, system: Option<&str>) -> Redfish {
    let settings = Settings::new(&sushy.url(), USER, PASSWORD, None, Some(fingerprint)).unwrap();
    let settings = settings.with_system(system.map(str::to_owned));
    Redfish::new(settings.with_boot_device(Some(BootDevice::Pxe))).unwrap()
}

#[tokio::test]
async fn sushy_emulator_is_fenced_and_switched_on() {
    let directory = TempDir::new().unwrap();
    let sushy = Sushy::start(directory.path());
    let driver = redfish(&sushy, &sushy.fingerprint(), Some(SUSHY_UUID));
    let end = within(PATIENCE);
    while let Err(error) = driver.look(end).await {
        assert!(matches!(error, DriverError::Unreachable { .. }), "{error}");
        assert!(Instant::now() < end, "{error}; it said: {}", sushy.log());
    }
    let expected = Identity { guid: Some(SUSHY_UUID.replace('-', "")), ..Identity::default() };
    let lease = CountingPermit::endless();
    let fenced = fencing::fence(&driver, &expected, &lease, within(PATIENCE)).await;
    assert!(matches!(fenced, Outcome::Done(Confirmation::OffTwice { already: false, .. })), "{fenced:?}");
    let again = fencing::fence(&driver, &expected, &lease, within(PATIENCE)).await;
    assert!(matches!(again, Outcome::Done(Confirmation::OffTwice { already: true, .. })), "{again:?}");
    let on = fencing::power_on(&driver, &expected, &lease, within(PATIENCE)).await;
    assert!(matches!(on, Outcome::Done(Confirmation::On)), "{on:?}");
    let wrong_identity = fencing::fence(
        &driver,
        &Identity { guid: Some(GUID.to_owned()), ..Identity::default() },
        &lease,
        end,
    )
    .await;
    assert!(matches!(wrong_identity, Outcome::Refused(Refusal::WrongIdentity { .. })), "{wrong_identity:?}");

    assert_eq!(crate::check::check(&driver).await.findings, []);
    let renewed = crate::check::check(&redfish(&sushy, &"ab".repeat(32), Some(SUSHY_UUID))).await;
    assert_eq!(renewed.blocker(), Some(vocabulary::FenceFault::Certificate));

    let which = redfish(&sushy, &sushy.fingerprint(), None).look(within(PATIENCE)).await.unwrap_err();
    assert!(which.to_string().contains("found; set `system` to one of: "), "{which}");
    let pinned =
        redfish(&sushy, &"ab".repeat(32), Some(SUSHY_UUID)).look(within(PATIENCE)).await.unwrap_err();
    assert!(pinned.to_string().contains("its certificate has a different fingerprint"), "{pinned}");
}
