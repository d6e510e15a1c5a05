//! Replays every file that `hactl bmc test --record` has written into `testdata/recordings`.

use crate::contract::DeviceBehavior;
use crate::ipmi_bmc::{self, FakeBmc};
use crate::redfish_bmc::{self, Firmware};
use crate::replay::Replay;
use fencing::ipmi::crypto::Suite;
use fencing::survey::{Exchange, Interface, Messages, RecordedInterface, Recording};
use serde_json::json;
use std::net::SocketAddr;
use std::path::Path;
use vocabulary::{BootDevice, FenceDevice, Millis, Power, Sealed};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/recordings");
const PAGE: &str = include_str!("../../../docs/devices/bmc-test.md");

fn recordings() -> Vec<(String, Recording)> {
    let read = |path: &Path| {
        let name = path.file_name().unwrap().to_str().unwrap().to_owned();
        (name, serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap())
    };

    let all = Vec::from_iter(std::fs::read_dir(FOLDER).unwrap().map(|entry| read(&entry.unwrap().path())));
    assert!(!all.is_empty());
    all
}

fn redfish(
    at: SocketAddr,
    user: &str,
    system: Option<String>,
    boot_device: Option<BootDevice>,
) -> FenceDevice {
    let password = Sealed(String::from_utf8(redfish_bmc::PASSWORD.to_vec()).unwrap());
    let (url, user) = (format!("http://{at}"), user.to_owned());
    FenceDevice::Redfish {
        url,
        user,
        password,
        ca: None,
        fingerprint: None,
        system,
        boot_device,
        ignore_chassis: false,
    }
}

/// Goes through the test as `hactl` does, with these switches.
async fn record(device: FenceDevice, switches: impl IntoIterator<Item = Power>) -> RecordedInterface {
    let mut interface = Interface::new(device).unwrap();
    let found = interface.examine().await;

    let mut switched = vec![];
    for to in switches {
        switched.push(interface.switch(to).await);
        assert_eq!(interface.check().await.blocker(), found.check.blocker(), "after switching to {to:?}");
    }
    interface.record(&found, &switched)
}

async fn assert_replays(name: &str, recorded: &RecordedInterface) {
    let replay = Replay::new(&recorded.exchanges);
    let ipmi = FakeBmc::start(DeviceBehavior::Obeys).await;

    let device = match recorded.cipher_suite {
        None => redfish(replay.serve_redfish().await, "user", recorded.system.clone(), recorded.boot_device),
        Some(cipher_suite) => {
            ipmi.state().suite = Suite::from_number(cipher_suite).unwrap();
            ipmi.state().replay = Some(replay);
            FenceDevice::Ipmi {
                address: ipmi.address.to_string(),
                user: ipmi_bmc::USER.to_owned(),
                password: Sealed(String::from_utf8(ipmi_bmc::PASSWORD.to_vec()).unwrap()),
                cipher_suite,
                boot_device: recorded.boot_device,
                console: false,
            }
        }
    };

    let replayed = record(device, recorded.switches.iter().map(|(to, _)| *to)).await;
    let results = |it: &RecordedInterface| {
        (it.firmware.clone(), it.power, it.permission, it.health, it.faults.clone(), it.switches.clone())
    };
    assert_eq!(results(&replayed), results(recorded), "{name}");
}

#[tokio::test]
async fn the_drivers_make_the_same_of_each_recording_as_when_it_was_recorded() {
    for (name, recording) in recordings() {
        for interface in &recording.interfaces {
            assert_replays(&name, interface).await;
        }
    }
}

#[test]
fn the_page_lists_each_recording() {
    for (name, _) in recordings() {
        assert!(PAGE.contains(&format!("| `{name}` |")), "add {name} to docs/devices/bmc-test.md");
    }
}

#[tokio::test]
async fn a_recording_keeps_all_that_the_habits_of_a_firmware_need() {
    for firmware in Firmware::ALL {
        let bmc = redfish_bmc::Bmc::new(DeviceBehavior::Obeys);
        bmc.lock().unwrap().firmware = firmware;
        let device =
            redfish(redfish_bmc::serve(bmc).await, redfish_bmc::USER, None, Some(BootDevice::PxeUefi));

        let recorded = record(device, [Power::Off, Power::On]).await;
        assert_eq!(recorded.switches, [(Power::Off, true), (Power::On, true)], "{firmware:?}");
        assert_replays(&format!("{firmware:?}"), &recorded).await;
    }
}

#[tokio::test]
async fn a_recording_has_no_identifier_wherever_the_bmc_puts_it() {
    let (system, account) = ("/redfish/v1/Systems/FCH2214V0AB", "/redfish/v1/AccountService/Accounts/annika");
    let documents = [
        (
            "/redfish/v1/",
            json!({ "Systems": { "@odata.id": "/redfish/v1/Systems" }, "UUID": "92384634-2938" }),
        ),
        ("/redfish/v1/Systems", json!({ "Members": [{ "@odata.id": system }] })),
        (
            system,
            json!({
                "PowerState": "On", "SerialNumber": "FCH2214V0AB", "Model": "C220 FCH2214V0AB", "Name": "payroll-1",
                "HostName": "payroll-1.example.org", "AssetTag": 884_422, "Oem": { "3c:ec:ef:01:02:03": true, "Ip": ["10.9.8.7"] },
                "Status": { "Health": "Warning", "Conditions": [{ "Message": "annika from 10.9.8.7" }] },
                "Actions": { "#ComputerSystem.Reset": { "target": format!("{system}/Actions/ComputerSystem.Reset") } },
            }),
        ),
        ("/redfish/v1/AccountService/Accounts", json!({ "Members": [{ "@odata.id": account }] })),
        (account, json!({ "Id": "annika", "UserName": "annika", "RoleId": "Operator" })),
    ];
    let exchanges = documents.map(|(path, response)| {
        let (method, path, headers) =
            ("GET".to_owned(), path.to_owned(), [("etag".into(), "payroll-1".into())].into());
        let messages =
            Messages::Redfish { method, path, request: json!(null), status: 200, headers, response };
        Exchange { messages, took: Millis(1) }
    });
    let address = Replay::new(&exchanges).serve_redfish().await;

    let recorded = record(redfish(address, "annika", Some("FCH2214V0AB".to_owned()), None), []).await;
    let text = serde_json::to_string(&recorded).unwrap();
    for identifier in
        ["FCH2214", "annika", "payroll", "884422", "3c:ec", "10.9.8.7", "92384634", "sesame", "127.0."]
    {
        assert!(!text.contains(identifier), "{identifier} is in {text}");
    }

    assert_eq!(recorded.permission, vocabulary::Permission::Granted);
    assert_replays("with identifiers", &recorded).await;
}
