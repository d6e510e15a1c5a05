//! What differs between switches' operating systems: the hello, the call that saves, and what is refused.
//!
//! The hellos are shortened from published ones: NX-OS 10.3 in YangModels/yang, and sessions with EOS and IOS XE.

use super::BASE;

#[derive(Clone, Copy)]
pub(crate) struct System {
    /// The standard capabilities, separated by spaces.
    pub(crate) capabilities: &'static str,
    pub(crate) model: &'static str,
    /// The namespace and name of the only operation that saves.
    pub(crate) save_call: (&'static str, &'static str),
    /// `None`: no reply.
    pub(crate) save_reply: Option<&'static str>,
    /// An element, and the error that any request with it gets.
    pub(crate) refuses: Option<(&'static str, &'static str)>,
    pub(crate) ignores_test_only: bool,
}

impl System {
    pub(crate) fn standard() -> System {
        System {
            capabilities: "writable-running:1.0 rollback-on-error:1.0 validate:1.1 startup:1.0",
            model: "http://openconfig.net/yang/interfaces?module=openconfig-interfaces",
            save_call: (BASE, "copy-config"),
            save_reply: Some("<ok/>"),
            refuses: None,
            ignores_test_only: false,
        }
    }

    pub(crate) fn eos() -> System {
        System {
            capabilities: "writable-running:1.0 candidate:1.0 url:1.0?scheme=file,flash,ftp,http",
            model: "http://arista.com/yang/cert/gnoi-cert?module=arista-gnoi-cert&amp;revision=2018-01-15",
            ..System::standard()
        }
    }

    pub(crate) fn nx_os() -> System {
        System {
            capabilities: "writable-running:1.0 rollback-on-error:1.0 candidate:1.0 validate:1.1",
            model: "http://cisco.com/ns/yang/cisco-nx-os-device?revision=2022-08-18&amp;module=Cisco-NX-OS-device",
            save_call: ("http://cisco.com/ns/yang/cisco-nx-os-device", "copy_running_config_src"),
            ..System::standard()
        }
    }

    pub(crate) fn ios_xe() -> System {
        System {
            capabilities: "writable-running:1.0 rollback-on-error:1.0 validate:1.0 validate:1.1",
            model: "http://cisco.com/yang/cisco-ia?module=cisco-ia&amp;revision=2020-03-01",
            save_call: ("http://cisco.com/yang/cisco-ia", "save-config"),
            save_reply: Some(
                "<result xmlns='http://cisco.com/yang/cisco-ia'>Save running-config successful</result>",
            ),
            ..System::standard()
        }
    }

    pub(super) fn hello(&self) -> String {
        let standard =
            self.capabilities.split(' ').map(|it| format!("urn:ietf:params:netconf:capability:{it}"));
        let all = standard.chain(["urn:ietf:params:netconf:base:1.0", self.model].map(str::to_owned));
        all.map(|it| format!("<capability>{it}</capability>")).collect()
    }
}
