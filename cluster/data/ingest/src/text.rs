//! Texts of values that several formats keep as bytes.

use bigdecimal::BigDecimal;
use bigdecimal::num_bigint::BigInt;

pub(crate) fn uuid(bytes: [u8; 16]) -> String {
    let hex: String = bytes.iter().map(|b| format!("{b:02x}")).collect();
    format!("{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
}

/// Months, days and milliseconds as ISO 8601 writes them: P1M2DT3.5S.
pub(crate) fn duration(bytes: [u8; 12]) -> String {
    let part = |i: usize| u32::from_le_bytes([bytes[i], bytes[i + 1], bytes[i + 2], bytes[i + 3]]);
    let (months, days, millis) = (part(0), part(4), part(8));
    let seconds = BigDecimal::new(BigInt::from(millis), 3).normalized().to_plain_string();
    format!("P{months}M{days}DT{seconds}S")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_as_text() {
        assert_eq!(duration([1, 0, 0, 0, 2, 0, 0, 0, 0xAC, 0x0D, 0, 0]), "P1M2DT3.5S");
        assert_eq!(uuid(std::array::from_fn(|i| i as u8 * 17)), "00112233-4455-6677-8899-aabbccddeeff");
    }
}
