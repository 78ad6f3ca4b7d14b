//! The wall clock. It can jump, so measure durations with `Instant`. Pure code takes the time as an argument.

use std::time::SystemTime;

/// Milliseconds since 1970.
pub fn now_ms() -> i64 {
    epoch_ms(SystemTime::now())
}

/// Converts a time to milliseconds since 1970. Earlier times give 0.
pub fn epoch_ms(time: SystemTime) -> i64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn counts_whole_milliseconds_and_is_never_negative() {
        assert_eq!(epoch_ms(SystemTime::UNIX_EPOCH + Duration::from_micros(1_999)), 1);
        assert_eq!(epoch_ms(SystemTime::UNIX_EPOCH - Duration::from_secs(1)), 0);
    }
}
