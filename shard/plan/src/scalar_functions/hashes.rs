//! Hashes and checksums, with Pinot's seeds, widths and byte order.

use super::define::{Function, RowFn};
use crate::cast::hex_text;
use crate::function::Registry;
use crate::row::{Row, bytes, string};
use crate::scalar::Scalar::{self, Int, Long};
use crate::types::Type;
use sha1::Digest;
use std::sync::Arc;

pub(super) fn register(registry: &mut Registry) {
    let mut add = |name, aliases, takes, result, f: RowFn| {
        registry.add_scalar(Arc::new(Function::per_row(name, takes, result, f).aliases(aliases)));
    };
    let (input, seeded) = ("BYTES|STRING", "BYTES|STRING, INT");
    add("sha", &["sha1"], input, Type::STRING, |r| Ok(string(&hex_text(&sha1::Sha1::digest(r.bytes(0))))));
    add("md2", &[], input, Type::STRING, |r| {
        let mut digest = md2::Md2::new();
        // MD2 manages only a few megabytes a second.
        for chunk in r.bytes(0).chunks(4096) {
            crate::limits::tick(chunk.len() * 16)?;
            digest.update(chunk);
        }
        Ok(string(&hex_text(&digest.finalize())))
    });
    add("adler32", &[], input, Type::INT, |r| Ok(Int(adler2::adler32_slice(r.bytes(0)) as i32)));
    add("crc32", &[], input, Type::INT, |r| Ok(Int(crc32fast::hash(r.bytes(0)) as i32)));
    add("crc32c", &[], input, Type::INT, |r| Ok(Int(crc32c::crc32c(r.bytes(0)) as i32)));
    add("murmurhash2", &["murmurhash2utf8"], input, Type::INT, |r| {
        Ok(Int(murmur2::murmur2(r.bytes(0), murmur2::KAFKA_SEED) as i32))
    });
    add("murmurhash2bit64", &[], "BYTES|STRING[, INT]", Type::LONG, |r| {
        Ok(Long(murmur2::murmur64a(r.bytes(0), u64::from(r.long_or(1, 0xe17a_1465) as u32)) as i64))
    });
    add("murmurhash3bit32", &[], seeded, Type::INT, |r| {
        Ok(Int(murmur3::murmur3_32_of_slice(r.bytes(0), r.long(1) as u32) as i32))
    });
    add("murmurhash3bit64", &[], seeded, Type::LONG, |r| Ok(Long(murmur3(r) as i64)));
    add("murmurhash3bit128", &[], seeded, Type::BYTES, |r| Ok(bytes(&murmur3(r).to_le_bytes())));
    add("murmurhash3x64bit32", &[], seeded, Type::INT, |r| Ok(Int((draft_murmur3(r)[0] >> 32) as i32)));
    // Pinot returns the 32-bit hash under this name too, and stored hashes have to keep matching.
    add("murmurhash3x64bit64", &[], seeded, Type::LONG, |r| Ok(Long(draft_murmur3(r)[0] as i64 >> 32)));
    add("murmurhash3x64bit128", &[], seeded, Type::BYTES, |r| {
        Ok(bytes(draft_murmur3(r).map(u64::to_be_bytes).as_flattened()))
    });
    add("cityhash32", &[], input, Type::LONG, |r| Ok(Long((cityhasher::hash::<u32>(r.bytes(0)) as i32).into())));
    add("cityhash64", &[], "BYTES|STRING[, LONG[, LONG]]", Type::LONG, |r| Ok(Long(city64(r) as i64)));
    add("cityhash128", &[], input, Type::BYTES, |r| {
        Ok(bytes(&cityhash_rs::cityhash_110_128(r.bytes(0)).to_be_bytes()))
    });
    add("fnv1hash32", &["fnv1hash32utf8"], input, Type::INT, |r| Ok(fnv(r, Type::INT, false)));
    add("fnv1ahash32", &["fnv1ahash32utf8"], input, Type::INT, |r| Ok(fnv(r, Type::INT, true)));
    add("fnv1hash64", &["fnv1hash64utf8"], input, Type::LONG, |r| Ok(fnv(r, Type::LONG, false)));
    add("fnv1ahash64", &["fnv1ahash64utf8"], input, Type::LONG, |r| Ok(fnv(r, Type::LONG, true)));
}

/// Pinot sign-extends a negative seed to 64 bits, which the crate's 32-bit seed cannot express.
fn murmur3(row: &Row) -> u128 {
    const FACTORS: [u64; 2] = [0x87c3_7b91_1142_53d5, 0x4cf5_ad43_2745_937f];
    let (input, mut state) = (row.bytes(0), [row.long(1) as u64; 2]);
    for block in input.chunks(16) {
        for (i, word) in block.chunks(8).enumerate() {
            let word = word.iter().rfold(0u64, |word, byte| (word << 8) | u64::from(*byte));
            state[i] ^= word.wrapping_mul(FACTORS[i]).rotate_left([31, 33][i]).wrapping_mul(FACTORS[1 - i]);
            if block.len() == 16 {
                let sum = state[i].rotate_left([27, 31][i]).wrapping_add(state[1 - i]);
                state[i] = sum.wrapping_mul(5).wrapping_add([0x52dc_e729, 0x3849_5ab5][i]);
            }
        }
    }
    let [low, high] = finish_murmur3(state.map(|half| half ^ input.len() as u64));
    (u128::from(high) << 64) | u128::from(low)
}

fn city64(row: &Row) -> u64 {
    match row.width() {
        1 => cityhasher::hash(row.bytes(0)),
        2 => cityhasher::hash_with_seed(row.bytes(0), row.long(1) as u64),
        // The crate has no form with two seeds.
        _ => {
            const FACTOR: u64 = 0x9ddf_ea08_eb38_2d69;
            let round = |hash: u64| {
                let product = (hash ^ row.long(2) as u64).wrapping_mul(FACTOR);
                product ^ (product >> 47)
            };
            round(round(cityhasher::hash::<u64>(row.bytes(0)).wrapping_sub(row.long(1) as u64))).wrapping_mul(FACTOR)
        }
    }
}

fn fnv(row: &Row, result: Type, xor_first: bool) -> Scalar {
    let hash = |basis: u64, prime: u64| {
        row.bytes(0).iter().map(|byte| u64::from(*byte)).fold(basis, |hash, byte| {
            if xor_first { (hash ^ byte).wrapping_mul(prime) } else { hash.wrapping_mul(prime) ^ byte }
        })
    };
    match result {
        Type::INT => Int(hash(0x811c_9dc5, 0x0100_0193) as i32),
        _ => Long(hash(0xcbf2_9ce4_8422_2325, 0x0100_0000_01b3) as i64),
    }
}

/// MurmurHash3's finalizer.
pub(super) fn avalanche(value: u64) -> u64 {
    let fold = |value: u64| value ^ (value >> 33);
    fold(fold(fold(value).wrapping_mul(0xff51_afd7_ed55_8ccd)).wrapping_mul(0xc4ce_b9fe_1a85_ec53))
}

/// Pinot's X64 functions use a draft of MurmurHash3 with other constants, and read the last bytes as signed.
fn draft_murmur3(row: &Row) -> [u64; 2] {
    let (input, seed) = (row.bytes(0), row.long(1) as u64);
    let (mut low, mut high) = (0x9368_e53c_2f6a_f274 ^ seed, 0x586d_cd20_8f7c_d3fd ^ seed);
    let (mut first, mut second) = (0x87c3_7b91_1142_53d5_u64, 0x4cf5_ad43_2745_937f_u64);
    for block in input.chunks(16) {
        let mut words = [0u64; 2];
        for (i, byte) in block.iter().enumerate() {
            let byte = if block.len() == 16 { u64::from(*byte) } else { *byte as i8 as u64 };
            words[i / 8] ^= byte << (i % 8 * 8);
        }
        low = (low ^ words[0].wrapping_mul(first).rotate_left(23).wrapping_mul(second)).wrapping_add(high);
        high = (high.rotate_left(41) ^ words[1].wrapping_mul(second).rotate_left(23).wrapping_mul(first))
            .wrapping_add(low);
        low = low.wrapping_mul(3).wrapping_add(0x52dc_e729);
        high = high.wrapping_mul(3).wrapping_add(0x3849_5ab5);
        first = first.wrapping_mul(5).wrapping_add(0x7b7d_159c);
        second = second.wrapping_mul(5).wrapping_add(0x6bce_6396);
    }
    finish_murmur3([low, high ^ input.len() as u64])
}

fn finish_murmur3(state: [u64; 2]) -> [u64; 2] {
    let cross = |[a, b]: [u64; 2]| [a.wrapping_add(b), a.wrapping_add(b).wrapping_add(b)];
    cross(cross(state).map(avalanche))
}
