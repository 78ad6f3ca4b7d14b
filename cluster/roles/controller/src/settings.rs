//! The cluster configs that steer the controllers. They take effect without a restart.

use crate::tables::parse_period;
use crate::{Error, Result};
use cluster_catalog::partial::{LEASE, LEASE_DEFAULT, LEASE_MIN, SUBSCRIPTIONS};

const SECOND: u64 = 1000;
const MINUTE: u64 = 60 * SECOND;
pub(crate) const REQUIRE_MAJORITY: &str = "controller.tableChanges.requireMajority";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    pub(crate) lease_ms: u64,
    pub(crate) subscriptions: bool,
    pub(crate) repair_delay_ms: u64,
    pub(crate) mass_failure_delay_ms: u64,
    pub(crate) lead_move_delay_ms: u64,
    pub(crate) partition_discovery_ms: u64,
    /// A negative number is how many may be down.
    pub(crate) min_available_replicas: isize,
    pub(crate) max_unavailable_percent: usize,
    pub(crate) broker_notice_ms: u64,
    pub lead_partitions_enabled: bool,
    pub(crate) require_majority: bool,
    /// `None` for a task that runs only on request.
    pub(crate) retention_period_ms: Option<u64>,
    pub(crate) purge_period_ms: Option<u64>,
    pub(crate) status_period_ms: Option<u64>,
    pub(crate) relocation_period_ms: Option<u64>,
    pub(crate) rebalance_disk_permille: u32,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            lease_ms: LEASE_DEFAULT.as_millis() as u64,
            subscriptions: false,
            repair_delay_ms: 5 * MINUTE,
            mass_failure_delay_ms: 5 * MINUTE,
            lead_move_delay_ms: 5 * MINUTE,
            partition_discovery_ms: 10 * SECOND,
            min_available_replicas: -1,
            max_unavailable_percent: 100,
            broker_notice_ms: 3 * SECOND,
            lead_partitions_enabled: true,
            require_majority: true,
            retention_period_ms: Some(60 * MINUTE),
            purge_period_ms: Some(MINUTE),
            status_period_ms: Some(5 * MINUTE),
            relocation_period_ms: Some(5 * MINUTE),
            rebalance_disk_permille: 900,
        }
    }
}

impl Settings {
    pub fn of<'a>(configs: impl Iterator<Item = (&'a str, &'a str)>) -> Settings {
        let mut settings = Settings::default();
        for (key, value) in configs {
            // Only an earlier version can have stored an invalid value, and it is reported as an unused setting.
            let _ = settings.set(key, value);
        }
        settings
    }

    /// Keys of other components pass.
    pub fn check(key: &str, value: &str) -> Result<()> {
        let invalid = |expected| Error::Invalid(format!("{key}: `{value}` is not {expected}"));
        Settings::default().set(key, value).map_err(invalid)
    }

    fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        let negative = value.trim().starts_with('-');
        let period = |min_seconds: u64| {
            let parsed = parse_period(value).filter(|ms| !negative && *ms >= min_seconds * SECOND);
            parsed.ok_or_else(|| format!("a period of at least {min_seconds}s, such as 30s, 5m or 1h"))
        };
        let frequency = || if negative { Ok(None) } else { period(1).map(Some) };
        match key {
            LEASE => self.lease_ms = period(LEASE_MIN.as_secs())?,
            SUBSCRIPTIONS => self.subscriptions = value.parse().or(Err("true or false"))?,
            "controller.repair.delay" => self.repair_delay_ms = period(0)?,
            "controller.repair.massFailureDelay" => self.mass_failure_delay_ms = period(0)?,
            "controller.lead.moveDelay" => self.lead_move_delay_ms = period(0)?,
            "controller.realtime.segment.validation.frequencyPeriod" => self.partition_discovery_ms = period(1)?,
            "controller.maintenance.minAvailableReplicas" => {
                self.min_available_replicas = value
                    .parse::<std::num::NonZeroI8>()
                    .or(Err("a number from -128 to 127 other than 0"))?
                    .get()
                    .into();
            }
            "controller.maintenance.maxUnavailablePercent" => {
                self.max_unavailable_percent =
                    value.parse().ok().filter(|percent| (1..=100).contains(percent)).ok_or("a number from 1 to 100")?;
            }
            "controller.maintenance.brokerNotice" => {
                self.broker_notice_ms =
                    period(0).ok().filter(|ms| *ms <= 5 * MINUTE).ok_or("a period of at most 5m")?;
            }
            "controller.lead.enabled" => self.lead_partitions_enabled = value.parse().or(Err("true or false"))?,
            REQUIRE_MAJORITY => self.require_majority = value.parse().or(Err("true or false"))?,
            "controller.retention.frequencyPeriod" => self.retention_period_ms = frequency()?,
            "controller.purge.frequencyPeriod" => self.purge_period_ms = frequency()?,
            "controller.statuschecker.frequencyPeriod" => self.status_period_ms = frequency()?,
            "controller.segment.relocator.frequencyPeriod" => self.relocation_period_ms = frequency()?,
            "controller.rebalance.disk.utilization.threshold" => {
                let share = value.parse::<f64>().ok().filter(|share| (0.0..=1.0).contains(share));
                self.rebalance_disk_permille = (share.ok_or("a number from 0 to 1")? * 1000.0).round() as u32;
            }
            _ => {}
        }
        Ok(())
    }
}
