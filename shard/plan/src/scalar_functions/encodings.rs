//! Text and bytes in other spellings: UTF-8, hexadecimal, Base64, percent-encoding; and their digests.

use super::define::{Function, kernel};
use super::shapes::{build_texts, texts};
use crate::cast::{hex_text, parse_hex, shown};
use crate::error::{Error, Result};
use crate::eval::value::{Binaries, Strings};
use crate::function::{Kernel, Registry};
use crate::types::Type;
use arrow_array::BinaryArray;
use base64::prelude::{BASE64_STANDARD, Engine};
use md5::Md5;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use sha2::{Digest, Sha224, Sha256, Sha512};
use std::borrow::Cow;
use std::sync::Arc;

pub(super) fn register(r: &mut Registry) {
    let mut add = |f: Function| r.add_scalar(Arc::new(f));
    add(Function::new("toutf8", "STRING", Type::BYTES, |_| to_bytes(|s| Ok(s.as_bytes().to_vec()))));
    add(Function::new("fromutf8", "BYTES", Type::STRING, |_| {
        from_bytes(|b| {
            let text = String::from_utf8(b.to_vec());
            text.map_err(|e| {
                Error::evaluation(format!("bytes are not UTF-8 after {} bytes", e.utf8_error().valid_up_to()))
            })
        })
    }));
    add(Function::new("bytestohex", "BYTES", Type::STRING, |_| from_bytes(|b| Ok(hex_text(b)))).aliases(&["tohex"]));
    add(Function::new("hextobytes", "STRING", Type::BYTES, |_| {
        to_bytes(|s| parse_hex(s).ok_or_else(|| Error::evaluation(format!("'{}' is not hexadecimal", shown(s)))))
    })
    .aliases(&["fromhex"]));
    add(Function::new("tobase64", "BYTES", Type::STRING, |_| from_bytes(|b| Ok(base64(b)))).aliases(&["base64encode"]));
    add(Function::new("frombase64", "STRING", Type::BYTES, |_| {
        to_bytes(|s| from_base64(s).ok_or_else(|| Error::evaluation(format!("'{}' is not Base64", shown(s)))))
    })
    .overload(
        |s| s.args == [Type::BYTES],
        Function::per_row("frombase64", "BYTES", Type::BYTES, |r| {
            let decoded =
                BASE64_STANDARD.decode(r.bytes(0)).map_err(|_| Error::evaluation("the bytes are not Base64"))?;
            Ok(crate::row::bytes(&decoded))
        }),
    )
    .aliases(&["base64decode"]));
    add(Function::new("md5", "BYTES", Type::STRING, |_| from_bytes(|b| Ok(hex_text(&Md5::digest(b))))));
    add(Function::new("sha224", "BYTES", Type::STRING, |_| from_bytes(|b| Ok(hex_text(&Sha224::digest(b))))));
    add(Function::new("sha256", "BYTES", Type::STRING, |_| from_bytes(|b| Ok(hex_text(&Sha256::digest(b))))));
    add(Function::new("sha512", "BYTES", Type::STRING, |_| from_bytes(|b| Ok(hex_text(&Sha512::digest(b))))));
    add(Function::new("encodeurl", "STRING", Type::STRING, |_| texts(|s| encode_url(s).into()))
        .aliases(&["urlencode", "urlencodeformcomponent"]));
    add(Function::new("decodeurl", "STRING", Type::STRING, |_| {
        kernel(|args, rows| {
            let v = Strings::of(&args[0])?;
            build_texts(rows, |i| v.get(i).map(|s| decode_url(s).map(Cow::Owned)).transpose())
        })
    })
    .aliases(&["urldecode", "urldecodeformcomponent"]));
}

fn to_bytes(f: fn(&str) -> Result<Vec<u8>>) -> Result<Arc<dyn Kernel>> {
    kernel(move |args, rows| {
        let v = Strings::of(&args[0])?;
        Ok(Arc::new((0..rows).map(|i| v.get(i).map(f).transpose()).collect::<Result<BinaryArray>>()?))
    })
}

fn from_bytes(f: fn(&[u8]) -> Result<String>) -> Result<Arc<dyn Kernel>> {
    kernel(move |args, rows| {
        let v = Binaries::of(&args[0])?;
        build_texts(rows, |i| v.get(i).map(|b| f(b).map(Cow::Owned)).transpose())
    })
}

/// Standard alphabet with padding.
fn base64(bytes: &[u8]) -> String {
    BASE64_STANDARD.encode(bytes)
}

fn from_base64(text: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(text).ok()
}

/// application/x-www-form-urlencoded, as Java's URLEncoder.
fn encode_url(s: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'*').remove(b'_');
    utf8_percent_encode(s, ESCAPED).map(|part| if part == "%20" { "+" } else { part }).collect()
}

fn decode_url(s: &str) -> Result<String> {
    let bad = || Error::evaluation(format!("'{}' is not percent-encoded UTF-8", shown(s)));
    // The crate passes a malformed escape through, but Java refuses it.
    let is_escape = |rest: &str| rest.as_bytes().get(..2).is_some_and(|pair| pair.iter().all(u8::is_ascii_hexdigit));
    if !s.split('%').skip(1).all(is_escape) {
        return Err(bad());
    }
    percent_decode_str(&s.replace('+', " ")).decode_utf8().map(Cow::into_owned).map_err(|_| bad())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base64_of_every_length() {
        for (plain, text) in
            [("", ""), ("f", "Zg=="), ("fo", "Zm8="), ("foo", "Zm9v"), ("foob", "Zm9vYg=="), ("~~~?", "fn5+Pw==")]
        {
            assert_eq!(base64(plain.as_bytes()), text);
            assert_eq!(from_base64(text).as_deref(), Some(plain.as_bytes()));
        }
        for bad in ["Zg=", "Zh==", "Z===", "====", "Zm9v====", "Zm!v"] {
            assert_eq!(from_base64(bad), None, "{bad}");
        }
    }

    #[test]
    fn urls() {
        assert_eq!(encode_url("a b&ü/*"), "a+b%26%C3%BC%2F*");
        assert_eq!(decode_url("a+b%26%C3%BC%2F*").unwrap(), "a b&ü/*");
        for bad in ["%", "%4", "%GG", "%FF", "%é"] {
            assert!(decode_url(bad).is_err(), "{bad}");
        }
    }
}
