//! The cluster configs that limit a server's background work. They take effect without a restart.

use cluster_types::period::parse_period;

const PARALLELISM_MAX: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Settings {
    pub(super) bytes_per_second: u64,
    pub(super) downloads: usize,
    pub(super) builds: usize,
    /// How far query p99 may rise above its idle value before moves back off; 0 never backs off.
    pub(super) latency_ratio: f64,
    pub(super) release_delay_ms: u64,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings { bytes_per_second: 200 << 20, downloads: 4, builds: 2, latency_ratio: 1.2, release_delay_ms: 10_000 }
    }
}

impl Settings {
    pub fn of<'a>(configs: impl Iterator<Item = (&'a str, &'a str)>) -> Settings {
        Settings::default().overridden_by(configs)
    }

    pub(super) fn overridden_by<'a>(self, configs: impl Iterator<Item = (&'a str, &'a str)>) -> Settings {
        let mut settings = self;
        for (key, value) in configs {
            // Only an earlier version can have stored an invalid value, and it is reported as an unused setting.
            let _ = settings.set(key, value);
        }
        settings
    }

    /// Keys of other components pass.
    pub fn check(key: &str, value: &str) -> Result<(), String> {
        Settings::default().set(key, value).map_err(|expected| format!("{key} is `{value}`; use {expected}"))
    }

    fn set(&mut self, key: &str, value: &str) -> Result<(), &'static str> {
        let count = || {
            let count = value.parse::<usize>().ok().filter(|count| *count > 0);
            count.map(|count| count.min(PARALLELISM_MAX)).ok_or("a whole number of at least 1")
        };
        match key {
            "gamay.server.download.bytesPerSecond" => {
                self.bytes_per_second =
                    value.parse().ok().filter(|rate| *rate >= 1024).ok_or("a whole number of at least 1024")?;
            }
            "pinot.server.max.segment.download.parallelism" => self.downloads = count()?,
            "pinot.server.max.segment.preprocess.parallelism" => self.builds = count()?,
            "gamay.server.backoff.latencyRatio" => {
                let ratio = value.parse().ok().filter(|ratio| *ratio == 0.0 || *ratio > 1.0);
                self.latency_ratio = ratio.ok_or("a number above 1, or 0")?;
            }
            "gamay.server.releaseDelay" => {
                let delay = parse_period(value).filter(|ms| (1_000..=900_000).contains(ms));
                self.release_delay_ms = delay.ok_or("a period from 1s to 15m")?;
            }
            _ => {}
        }
        Ok(())
    }
}
