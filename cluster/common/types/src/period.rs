//! Pinot's notation for periods of time.

/// `7d`, `1d12h`, `-1d` (Pinot's way to say: at once), in milliseconds.
pub fn parse_period(text: &str) -> Option<u64> {
    let text = text.trim();
    if let Some(length) = text.strip_prefix('-') {
        return parse_period(length).map(|_| 0);
    }
    let (mut total, mut digits) = (0u64, String::new());
    for c in text.chars() {
        if c.is_ascii_digit() {
            digits.push(c);
            continue;
        }
        let unit = match c.to_ascii_lowercase() {
            'd' => 24 * 3600 * 1000,
            'h' => 3600 * 1000,
            'm' => 60 * 1000,
            's' => 1000,
            _ => return None,
        };
        total = total.checked_add(digits.parse::<u64>().ok()?.checked_mul(unit)?)?;
        digits.clear();
    }
    (digits.is_empty() && !text.is_empty()).then_some(total)
}
