//! A node's watchdog, with the real decisions of the process that feeds it (the crate `node-lease`).

use node_lease::{ASK_EVERY, Drills, Feeder, FeederState, FeederTask};
use vocabulary::{BootId, MemberId, Millis, WatchdogDevice};

#[derive(Clone, Debug)]
pub struct EmulatedWatchdog {
    pub device: WatchdogDevice,
    /// False if it is armed and resets nothing, as when the firmware has disabled it.
    pub works: bool,
    feeder: Feeder,
    drills: Drills,
    asked_at: Millis,
    /// `None` while it is not armed.
    fed_at: Option<Millis>,
    pub(crate) task: Option<FeederTask>,
    pub(crate) state: Option<FeederState>,
}

/// What a round of the feeder has done.
#[derive(Clone, Copy, Debug)]
pub struct FeederRound {
    /// It asks all members for a lease, with this time.
    pub request: Option<Millis>,
    /// A lease has begun or was given up.
    pub wakes_holder: bool,
}

impl EmulatedWatchdog {
    pub fn new(boot: BootId) -> EmulatedWatchdog {
        let (path, driver) = ("/dev/watchdog0".to_owned(), "iTCO_wdt".to_owned());
        EmulatedWatchdog {
            device: WatchdogDevice { path, driver, timeout: Millis::secs(5) },
            works: true,
            feeder: Feeder::new(None),
            drills: Drills::new(boot, None),
            asked_at: Millis(0),
            fed_at: None,
            task: None,
            state: None,
        }
    }

    pub(crate) fn rebooted(&self, boot: BootId) -> EmulatedWatchdog {
        let (device, drills) = (self.device.clone(), Drills::new(boot, self.drills.record().cloned()));
        EmulatedWatchdog { device, works: self.works, drills, ..EmulatedWatchdog::new(boot) }
    }

    pub fn note_grant(&mut self, member: MemberId, sent: Millis, now: Millis) {
        self.feeder.note_grant(member, sent, now);
    }

    /// To be called several times a second while the kernel runs.
    pub fn run_feeder(&mut self, now: Millis) -> FeederRound {
        let task = self.task.as_ref();
        let terms = task.and_then(|it| it.order.terms.as_ref());

        let has_terms = terms.is_some() || self.feeder.lease().is_some();
        let request = (has_terms && now.0 >= self.asked_at.0 + ASK_EVERY.0).then_some(now);
        if request.is_some() {
            self.asked_at = now;
            self.feeder.note_request(now);
        }

        let had_lease = self.feeder.lease().is_some();
        self.feeder.follow(task, Some(&self.device), now);
        if self.feeder.may_feed(now) && !self.drills.is_running() {
            self.fed_at = Some(now);
        }

        if let Some(task) = task.filter(|it| self.drills.is_due(it)) {
            self.drills.begin(task, &self.device, now);
        }
        self.drills.note_time(now);

        self.state = Some(FeederState {
            written_at: now,
            device: Ok(self.device.clone()),
            lease: self.feeder.lease().cloned(),
            lacks_grants: terms.is_some_and(|it| self.feeder.lacks_grants(it, now)),
            drill: self.drills.report().cloned(),
        });
        FeederRound { request, wakes_holder: had_lease != self.feeder.lease().is_some() }
    }

    /// True if it resets the machine now. It is then no longer armed.
    pub fn fires(&mut self, now: Millis) -> bool {
        let has_expired = |fed_at: &mut Millis| self.works && now.0 >= fed_at.0 + self.device.timeout.0;
        self.fed_at.take_if(has_expired).is_some()
    }

    pub fn lose_power(&mut self) {
        self.fed_at = None;
    }
}
