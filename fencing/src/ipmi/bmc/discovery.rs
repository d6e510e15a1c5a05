//! Background discovery of a BMC's sensors, and reading them for a diagnosis.
//!
//! Why it exists: a BMC lists hundreds of sensors, one exchange each, but a diagnosis has only seconds. What it never does: discover
//! sensors while a fence waits.

use super::super::commands::{GetSdr, ReadSensor, ReserveSdr, SdrChunk};
use super::super::diagnosis::DiagnosisLines;
use super::super::sensors::{self, Sensor};
use super::{Bmc, BmcInner};
use crate::power::{DriverError, require_response};
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// The next-record id that marks the end of the data records (IPMI 2.0 §33.12).
const SDR_END: u16 = 0xffff;
/// Length of a data record's header, in bytes.
const SDR_HEADER: u8 = 5;
/// Bytes per request when a BMC does not return a data record whole. Every BMC supports this size.
const SDR_CHUNK: u8 = 16;
/// Interval between scans for BMCs with unknown sensors. Lower: discovery competes with the other work of a member that has just opened its
/// sessions. Higher: a node that fails soon after its session opens has no sensors in its diagnosis.
const LEARN_EVERY: Duration = Duration::from_secs(10);
/// Time limit for reading one BMC's data records.
const LEARN_MAX: Duration = Duration::from_secs(120);
/// Timeout for each request, since a fence may be queued behind it.
const LEARN_WAIT: Duration = Duration::from_secs(1);
/// Minimum pause after each record, to let other requests through. For a slow BMC the pause is as long as the record took.
const LEARN_PAUSE: Duration = Duration::from_millis(20);
/// Maximum number of concurrent discoveries.
const LEARNING_IN_FLIGHT_MAX: usize = 8;
/// Lifetime of a complete sensor list. Added hardware shows up within this time.
const LEARNED_FOR: Duration = Duration::from_secs(24 * 3600);
/// Lifetime of a sensor list that is incomplete or could not be read.
const LEARN_AGAIN_AFTER: Duration = Duration::from_secs(600);

/// The cached list of a BMC's sensors.
pub(super) struct SensorCache {
    sensors: Arc<[Sensor]>,
    /// False if the BMC may have more sensors.
    is_whole: bool,
    /// When the list expires.
    until: Instant,
}

impl Bmc {
    /// Discovers the BMC's sensors and returns how many of them later diagnoses will read. Takes seconds; each request is queued
    /// separately, so a fence waits for at most one response. The port calls this periodically.
    ///
    /// # Errors
    /// [`DriverError`] if discovery ended early. The partial list is cached for a while.
    pub async fn learn_sensors(&self, deadline: Instant) -> Result<usize, DriverError> {
        let mut found = Vec::new();
        let answered = require_response(self.walk_records(&mut found, deadline).await);
        let has_answered = answered.is_ok();
        let walked = answered.and_then(|walked| walked);

        let lifetime = if walked.is_ok() { LEARNED_FOR } else { LEARN_AGAIN_AFTER };
        let sensors: Arc<[Sensor]> = sensors::choose(found).into();
        let count = sensors.len();
        let mut known = self.0.sensors.lock();

        // A refusal may be a passing one. It is the end of the list only if there is no list, or if it comes at the same place again.
        let is_repeated = known.as_ref().map_or(count == 0, |it| it.sensors == sensors);
        let is_whole = walked.is_ok() || (has_answered && is_repeated);

        // A discovery that failed at once does not replace the cached list.
        if walked.is_ok() || count > 0 || known.is_none() {
            if is_whole && known.as_ref().is_none_or(|it| !it.is_whole || it.sensors != sensors) {
                *self.0.fine_sensors.lock() = None;
                self.0.health.mark_outdated();
            }
            *known = Some(SensorCache { sensors, is_whole, until: Instant::now() + lifetime });
        }
        walked.map(|()| count)
    }

    /// # Errors
    /// The list is not loaded to its end yet.
    pub(super) fn all_sensors(&self) -> Result<Arc<[Sensor]>, DriverError> {
        let known = self.0.sensors.lock();
        let whole = known.as_ref().filter(|it| it.is_whole).map(|it| Arc::clone(&it.sensors));
        whole.ok_or_else(|| DriverError::Unclear("the sensor list is not loaded yet".to_owned()))
    }

    async fn walk_records(&self, found: &mut Vec<Sensor>, deadline: Instant) -> Result<(), DriverError> {
        let (mut id, mut in_chunks) = (0, false);
        for _ in 0..sensors::RECORDS_MAX {
            if !self.0.port.keeps_sessions() {
                let what = "stopped reading the sensor list to free the session for the leader".to_owned();
                return Err(DriverError::Unreachable { what, source: None });
            }
            let started = Instant::now();
            let SdrChunk { next, data } = self.record(id, &mut in_chunks, deadline).await?;
            found.extend(sensors::parse_record(&data));
            if next == SDR_END {
                break;
            }
            id = next;
            sleep(LEARN_PAUSE.max(started.elapsed())).await;
        }
        Ok(())
    }

    /// Reads one data record, in chunks if the BMC does not return it whole.
    async fn record(
        &self,
        id: u16,
        in_chunks: &mut bool,
        deadline: Instant,
    ) -> Result<SdrChunk, DriverError> {
        let soon = || deadline.min(Instant::now() + LEARN_WAIT);
        if !*in_chunks {
            let whole = GetSdr { reservation: 0, id, offset: 0, count: 0xff };
            match require_response(self.query(whole, soon()).await)? {
                Ok(record) => return Ok(record),
                Err(reason) => {
                    tracing::debug!(why = %reason, "cannot read a sensor record whole; reading it in parts");
                }
            }
            *in_chunks = true;
        }
        let reservation = self.query(ReserveSdr, soon()).await?;
        let chunk = |offset, count| GetSdr { reservation, id, offset, count };
        let mut record = self.query(chunk(0, SDR_HEADER), soon()).await?;
        let length = usize::from(SDR_HEADER) + record.data.get(4).copied().map_or(0, usize::from);
        while let Some(missing @ 1..) = length.checked_sub(record.data.len()) {
            let Ok(offset) = u8::try_from(record.data.len()) else { break };
            let count = u8::try_from(missing).map_or(SDR_CHUNK, |missing| missing.min(SDR_CHUNK));
            let SdrChunk { data, .. } = self.query(chunk(offset, count), soon()).await?;
            if data.is_empty() {
                break;
            }
            record.data.extend(data.into_iter().take(usize::from(count)));
        }
        Ok(record)
    }

    /// Reads the known sensors. Never discovers sensors, because a fence is waiting.
    pub(super) async fn read_sensors(
        &self,
        lines: &mut DiagnosisLines,
        deadline: Instant,
    ) -> Result<(), DriverError> {
        let known = self.0.sensors.lock().as_ref().map(|learned| Arc::clone(&learned.sensors));
        let Some(known) = known else {
            lines.add("sensors: not read, because the sensor list is not loaded yet");
            return Ok(());
        };
        let mut readings = Vec::new();
        let mut ended = Ok(());
        for sensor in known.iter() {
            match require_response(self.query(ReadSensor { number: sensor.number }, deadline).await) {
                Ok(Ok(reading)) => readings.push((sensor.clone(), reading)),
                Ok(Err(reason)) => {
                    tracing::debug!(why = %reason, number = sensor.number, "cannot read a sensor");
                }
                Err(error) => {
                    ended = Err(error);
                    break;
                }
            }
        }
        sensors::lines(&readings, known.len()).into_iter().for_each(|line| lines.add(line));
        ended
    }
}

impl BmcInner {
    /// True if the BMC has an unused session and its sensor list is missing or expired.
    fn needs_discovery(&self) -> bool {
        let is_due = self.sensors.lock().as_ref().is_none_or(|learned| learned.until <= Instant::now());
        is_due && self.port.keeps_sessions() && self.idle(Duration::ZERO).is_some()
    }
}

/// Periodically discovers the sensors of BMCs that have a session and no valid list. Ends when the port is dropped.
pub(in super::super) async fn learn(bmcs: Arc<Mutex<Vec<Weak<BmcInner>>>>) {
    let mut ticks = tokio::time::interval(LEARN_EVERY);
    // The first tick comes at once.
    ticks.tick().await;
    let mut learning = JoinSet::new();
    loop {
        ticks.tick().await;
        let known = bmcs.lock().clone();
        // Upgrade lazily, so that a BMC dropped in the meantime is not kept alive.
        for bmc in known.iter().filter_map(Weak::upgrade).filter(|bmc| bmc.needs_discovery()) {
            while learning.len() >= LEARNING_IN_FLIGHT_MAX {
                learning.join_next().await;
            }
            learning.spawn(async move {
                if let Err(error) = Bmc(bmc).learn_sensors(Instant::now() + LEARN_MAX).await {
                    tracing::debug!(%error, "cannot read the BMC's sensor list");
                }
            });
        }
        while learning.join_next().await.is_some() {}
    }
}
