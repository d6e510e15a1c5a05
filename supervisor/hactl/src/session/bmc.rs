//! `hactl bmc test`: tests a BMC from this machine. It never contacts a cluster.

pub(crate) mod access;
mod report;

use crate::args::{Cli, Yes};
use crate::encode;
use crate::output::{Printer, eprint_line};
use crate::session::confirm::{ConfirmationText, confirm};
use crate::session::{CliError, CliResult, Exit};
use access::{BmcAccess, BmcAddress, ask_to_trust};
use clap::{Args, Subcommand};
use fencing::survey::{Interface, Recording, negotiate_suite};
use ha_api::base::files::{self, Access};
use policies::{DeviceCheck, FenceDevice, FenceFault, FenceFinding, Power, Refusal};
use report::{InterfaceReport, PowerCycle, Report};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

/// How long a BMC gets to show its certificate. Higher: a BMC that drops HTTPS holds the test up for longer.
const HANDSHAKE_MAX: Duration = Duration::from_secs(15);

#[derive(Debug, Subcommand)]
pub(crate) enum BmcVerb {
    /// Test a BMC, and print the command that adds its server.
    ///
    /// It needs no cluster, and changes nothing without --power-cycle. Exits with 1 if the server could not be fenced.
    #[command(
        after_help = "Example:\n  hactl bmc test 10.0.9.11 --user ha\n  hactl bmc test 10.0.9.11 --user ha --power-cycle --record r640.json"
    )]
    Test(BmcTest),
}

#[derive(Debug, Args)]
pub(crate) struct BmcTest {
    /// HOST for Redfish and IPMI; https://HOST[:PORT] for Redfish alone; HOST:PORT for IPMI alone.
    host: String,
    #[command(flatten)]
    access: BmcAccess,
    /// Cut the server's power, power it on again, and measure both. You must type its serial number.
    #[arg(long)]
    power_cycle: bool,
    #[command(flatten)]
    yes: Yes,
    /// Write the requests and answers to a new file, without anything that identifies you or the server.
    #[arg(long, value_name = "FILE")]
    record: Option<PathBuf>,
}

/// An interface that was looked for. `driver` is absent if no login was tried.
struct Tested {
    driver: Option<Interface>,
    report: InterfaceReport,
}

pub(crate) async fn execute(cli: &Cli, BmcVerb::Test(test): &BmcVerb) -> CliResult {
    if let Some(file) = &test.record {
        check_can_record(file)?;
    }

    let address = BmcAddress::parse(&test.host);
    let password = test.access.read_password(&test.host)?;
    let mut tested = test.find_interfaces(&address, &password).await?;

    let usable = tested.iter_mut().filter(|it| it.report.can_fence());
    let mut command = None;
    if let Some(Tested { driver: Some(driver), report }) = usable.min_by_key(|it| it.report.findings()) {
        command = Some(test.access.add_command(driver.device()));

        if test.power_cycle {
            test.confirm_power_cycle(driver)?;
            report.power_cycle = Some(power_cycle(driver, report.found.check.power).await?);
        }
    }

    for driver in tested.iter().filter_map(|it| it.driver.as_ref()) {
        driver.close().await;
    }
    let recorded = test.record.as_deref().map(|file| record(file, &tested));

    let report = Report::new(tested.into_iter().map(|it| it.report).collect(), command);
    let printer = Printer::new(cli);
    printer.print(&report, |report| report.screen(&printer.screen()))?;

    recorded.transpose()?;
    Ok(if report.command.is_some() { Exit::Success } else { Exit::Negative })
}

impl BmcTest {
    async fn find_interfaces(&self, address: &BmcAddress, password: &str) -> Result<Vec<Tested>, CliError> {
        let mut tested = vec![];
        if let Some(url) = &address.redfish {
            eprint_line(&format!("testing Redfish at {url}"))?;
            tested.push(self.test_redfish(url, password).await?);
        }

        let is_refused = |it: &Tested| it.report.found.check.blocker() == Some(FenceFault::Password);
        match &address.ipmi {
            Some(address) if tested.iter().any(is_refused) => eprint_line(&format!(
                "IPMI is not tested, because more refused logins can lock the account; to test it alone, give {address}"
            ))?,
            Some(address) => {
                eprint_line(&format!("testing IPMI at {address}"))?;
                tested.push(self.test_ipmi(address, password).await?);
            }
            None => {}
        }
        Ok(tested)
    }

    async fn test_redfish(&self, url: &str, password: &str) -> Result<Tested, CliError> {
        let mut fingerprint = self.access.fingerprint.clone();

        if fingerprint.is_none() && url.starts_with("https://") {
            let place = self.access.redfish(url, password, None).place();
            let shown = match fencing::redfish::fingerprint(url, Instant::now() + HANDSHAKE_MAX).await {
                Ok(shown) => shown,
                Err(error) => return Ok(Tested::without_login(fencing::check::failed(place, error))),
            };

            if !ask_to_trust(url, &shown)? {
                let detail =
                    "no password was sent; if this is the BMC's fingerprint, give it in --fingerprint";
                let findings = vec![FenceFinding::blocking(FenceFault::Certificate, detail)];
                let check =
                    DeviceCheck { device: place, fingerprint: Some(shown), findings, ..Default::default() };
                return Ok(Tested::without_login(check));
            }
            fingerprint = Some(shown);
        }

        let mut tested = Tested::examine(self.access.redfish(url, password, fingerprint.clone())).await?;
        tested.report.found.check.fingerprint = fingerprint;
        Ok(tested)
    }

    async fn test_ipmi(&self, address: &str, password: &str) -> Result<Tested, CliError> {
        let check = async |suite| {
            let driver = Interface::new(self.access.ipmi(address, password, suite))?;
            let check = driver.check().await;
            driver.close().await;
            Ok::<_, Refusal>(check)
        };

        let suite = match self.access.cipher_suite {
            Some(suite) => suite,
            None => match negotiate_suite(check).await {
                Ok((suite, check)) if check.power.is_some() => suite,
                Ok((_, check)) => return Ok(Tested::without_login(check)),
                // A password that is too long for IPMI may well work with Redfish.
                Err(refusal) => {
                    let check = fencing::check::refused(format!("ipmi:{address}"), &refusal);
                    return Ok(Tested::without_login(check));
                }
            },
        };

        let mut tested = Tested::examine(self.access.ipmi(address, password, suite)).await?;
        tested.report.cipher_suite = Some(suite);
        Ok(tested)
    }

    fn confirm_power_cycle(&self, driver: &Interface) -> Result<(), CliError> {
        let expected = match driver.serial() {
            Some(serial) => {
                ConfirmationText::Serial { node: "the server".to_owned(), serial: serial.to_owned() }
            }
            None => ConfirmationText::Address(self.host.clone()),
        };
        confirm(
            &self.host,
            &expected,
            self.yes.clone(),
            "Its server will lose power at once, without a shutdown",
        )
    }
}

impl Tested {
    fn without_login(check: DeviceCheck) -> Tested {
        let mut report = InterfaceReport::default();
        report.found.check = check;
        Tested { driver: None, report }
    }

    async fn examine(device: FenceDevice) -> Result<Tested, CliError> {
        let mut driver = Interface::new(device).map_err(|refusal| CliError::Usage(refusal.to_string()))?;
        let report = InterfaceReport { found: driver.examine().await, ..InterfaceReport::default() };
        Ok(Tested { driver: Some(driver), report })
    }
}

/// Leaves the server as it was found. It is switched back even if the first switch was not confirmed, because that may have worked.
async fn power_cycle(driver: &Interface, found: Option<Power>) -> Result<PowerCycle, CliError> {
    let order = if found == Some(Power::Off) { [Power::On, Power::Off] } else { [Power::Off, Power::On] };
    let mut cycle = PowerCycle::default();

    eprint_line("switching the server twice; this cannot be interrupted")?;

    // Neither Ctrl-C, a lost connection nor `timeout` may leave the server off.
    let kinds = [SignalKind::interrupt(), SignalKind::quit(), SignalKind::hangup(), SignalKind::terminate()];
    let held = kinds.into_iter().map(signal);
    let _held: Vec<_> =
        held.collect::<Result<_, _>>().map_err(|error| CliError::local("hold signals", &error))?;

    for to in order {
        let switch = driver.switch(to).await;
        if to == Power::Off && switch.failure.is_none() {
            cycle.check_while_off = Some(driver.check().await);
        }
        cycle.switches.push(switch);
    }

    let has_failed_to_return =
        cycle.switches.last().is_some_and(|it| it.to == Power::On && it.failure.is_some());
    if has_failed_to_return && let Some(Ok(plain)) = driver.without_boot_device() {
        cycle.without_boot_device = Some(plain.switch(Power::On).await);
        plain.close().await;
    }

    cycle.power_at_end = driver.check().await.power;
    Ok(cycle)
}

/// Nobody should have to repeat a power cycle because its recording could not be written.
fn check_can_record(file: &Path) -> Result<(), CliError> {
    if file.exists() {
        return Err(CliError::Usage(format!("{} exists; give --record a new file", file.display())));
    }

    files::create(file, b"", Access::Private)
        .map_err(|error| CliError::local("write the recording", &error))?;
    std::fs::remove_file(file).map_err(|error| CliError::local("write the recording", &error))
}

fn record(file: &Path, tested: &[Tested]) -> Result<(), CliError> {
    let recorded = |Tested { driver, report }: &Tested| {
        let switches = report.power_cycle.as_ref().map_or(&[][..], |it| &it.switches);
        Some(driver.as_ref()?.record(&report.found, switches))
    };
    let recording = Recording::of(tested.iter().filter_map(recorded).collect());

    let json = encode::json_line(&recording).map_err(|error| CliError::local("write JSON", &error))?;
    files::create(file, (json + "\n").as_bytes(), Access::Private)
        .map_err(|error| CliError::local("write the recording", &error))
}

/// What each verb prints with `-o json`.
#[cfg(test)]
pub(crate) const OUTPUTS: crate::args::schema::Outputs = &[(
    "bmc test",
    crate::args::schema::Own(
        "`Report`: `interfaces` (each as a level of `node check`, with `model`, `firmware`, `times`, `cipher_suite` and `power_cycle`), `command` (absent if the server could not be fenced)",
    ),
)];
