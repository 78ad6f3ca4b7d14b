//! Ertl's UltraLogLog, with the registers and hash function of hash4j. A register holds the highest rank seen in its
//! upper six bits, and whether the two ranks below it were seen in its lower two.

/// A register as a bit set of ranks.
fn ranks(register: u8) -> u64 {
    (register >> 2).checked_sub(2).map_or(0, |shift| u64::from(4 | (register & 3)) << shift)
}

pub(super) fn offer(registers: &mut [u8], hash: u64) {
    let p = registers.len().ilog2();
    let register = &mut registers[(hash >> (64 - p)) as usize];
    let seen = ranks(*register) | (1 << ((hash << p).leading_zeros().min(64 - p) + p - 1));
    let highest = seen.ilog2();
    *register = (highest << 2) as u8 | ((seen >> (highest - 2)) as u8 & 3);
}

/// Adds a sketch of at least the same precision, by offering a hash for each rank that it has seen.
pub(super) fn merge(registers: &mut [u8], other: &[u8]) {
    let p = other.len().ilog2();
    for (index, register) in other.iter().enumerate() {
        let mut seen = ranks(*register) >> (p - 1);
        while seen != 0 {
            offer(registers, ((index as u64) << (64 - p)) | ((1 << (63 - p)) >> seen.trailing_zeros()));
            seen &= seen - 1;
        }
    }
}

/// The FGRA estimator, without the correction for counts near 2^64.
pub(super) fn estimate(registers: &[u8]) -> f64 {
    const ETA: [f64; 4] = [4.663135422063788, 2.1378502137958524, 2.781144650979996, 0.9824082545153715];
    const TAU: f64 = 0.8194911375910897;
    const VARIANCE: f64 = 0.6118931496978437;
    let (m, offset) = (registers.len() as f64, 4 * (registers.len().ilog2() as u8 - 2));
    let mut counts = [0.0; 256];
    registers.iter().for_each(|register| counts[usize::from(register.saturating_sub(offset))] += 1.0);
    let [c0, c4, c8, c10] = [0, 4, 8, 10].map(|value| counts[value]);
    if c0 == m {
        return 0.0;
    }
    let weight = |rank: usize| (-TAU * rank as f64).exp2();
    let mut sum: f64 = (12..256).map(|value| counts[value] * ETA[value % 4] * weight(value / 4)).sum();
    // The lowest registers lack ranks below 1, so they contribute an expected value. z estimates exp(-n / m).
    let (a, b, c) = (m + 3.0 * (c0 + c4 + c8 + c10), m - c0 - c4, 4.0 * c0 + 2.0 * c4 + 3.0 * c8 + c10);
    let z = (((b * b + 4.0 * a * c).sqrt() - b) / (2.0 * a)).powi(4);
    let blend = |z: f64, unseen: f64, seen: f64| z * unseen + (1.0 - z) * seen;
    let expected = |z: f64| blend(z, blend(z * z, ETA[0], ETA[1]), blend(z * z, ETA[2], ETA[3]));
    sum += c4 * weight(1) * expected(z) + weight(2) * (c8 * blend(z, ETA[0], ETA[1]) + c10 * blend(z, ETA[2], ETA[3]));
    let powers = std::iter::successors(Some(z), |power| Some(power * power)).take_while(|power| *power > 0.0);
    for (rank, power) in powers.take(64).enumerate() {
        sum += c0 * (power - power * power) / z * expected(power * power) / weight(rank);
    }
    m * (m / sum).powf(1.0 / TAU) / (1.0 + VARIANCE * (1.0 + TAU) / (2.0 * m))
}

/// wyhash "final 4" with seed 0 and its original secret.
pub(super) fn wyhash(input: &[u8]) -> u64 {
    const SECRET: [u64; 4] =
        [0xa076_1d64_78bd_642f, 0xe703_7ed1_a0b4_28db, 0x8ebc_6af0_9c88_c6e3, 0x5899_65cc_7537_4cc3];
    let product = |a: u64, b: u64| u128::from(a) * u128::from(b);
    let mix = |a, b| product(a, b) as u64 ^ (product(a, b) >> 64) as u64;
    let word =
        |at: usize, width: usize| input[at..at + width].iter().rfold(0, |word, byte| (word << 8) | u64::from(*byte));
    let (length, mut lanes) = (input.len(), [mix(SECRET[0], SECRET[1]); 3]);
    let absorb = |state: u64, block: usize, lane: usize| {
        mix(word(block * 16, 8) ^ SECRET[lane + 1], word(block * 16 + 8, 8) ^ state)
    };
    let blocks = length.saturating_sub(1) / 16;
    let striped = blocks / 3 * 3;
    (0..striped).for_each(|block| lanes[block % 3] = absorb(lanes[block % 3], block, block % 3));
    let state = (striped..blocks).fold(lanes[0] ^ lanes[1] ^ lanes[2], |state, block| absorb(state, block, 0));
    let inset = length / 8 * 4;
    let (a, b) = match length {
        0 => (0, 0),
        1..=3 => ((word(0, 1) << 16) | (word(length / 2, 1) << 8) | word(length - 1, 1), 0),
        4..=16 => ((word(0, 4) << 32) | word(inset, 4), (word(length - 4, 4) << 32) | word(length - 4 - inset, 4)),
        _ => (word(length - 16, 8), word(length - 8, 8)),
    };
    let last = product(a ^ SECRET[1], b ^ state);
    mix(last as u64 ^ SECRET[0] ^ length as u64, (last >> 64) as u64 ^ SECRET[1])
}
