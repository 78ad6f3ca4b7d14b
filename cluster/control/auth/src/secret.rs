//! Random secrets, and the digests that are stored in their place.

use ring::rand::{SecureRandom, SystemRandom};

/// 160 random bits in hexadecimal.
pub fn random() -> String {
    let mut bytes = [0; 20];
    SystemRandom::new().fill(&mut bytes).expect("the kernel provides random bytes");
    hex(&bytes)
}

/// A fast hash, which is enough for a secret from [`random`].
pub fn digest(secret: &str) -> String {
    hex(ring::digest::digest(&ring::digest::SHA256, secret.as_bytes()).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(2 * bytes.len());
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    text.extend(digits.map(|n| char::from(b"0123456789abcdef"[usize::from(n)])));
    text
}
