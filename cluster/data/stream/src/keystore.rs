//! Converts the key stores of Java clients (JKS, PKCS #12, PEM) to the PEM that librdkafka and rustls take.

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Buf;
use cluster_types::stream_config::Properties;
use openssl::pkcs12::Pkcs12;
use openssl::pkey::{PKey, Private};
use openssl::sha::sha1;
use openssl::x509::X509;

use crate::StreamError;
use crate::files::read_small;

type Result<T, E = Box<dyn std::error::Error>> = std::result::Result<T, E>;

pub(crate) struct TlsFiles {
    pub authorities: Option<String>,
    /// The certificate chain and the private key.
    pub identity: Option<(String, String)>,
}

impl TlsFiles {
    pub fn load(properties: &Properties) -> Result<TlsFiles, StreamError> {
        Ok(TlsFiles {
            authorities: authorities(properties).map_err(|e| StreamError::Config(format!("ssl.truststore: {e}")))?,
            identity: identity(properties).map_err(|e| StreamError::Config(format!("ssl.keystore: {e}")))?,
        })
    }
}

#[derive(Default)]
struct Store {
    /// The key's chain comes first.
    certificates: Vec<X509>,
    key: Option<PKey<Private>>,
}

fn authorities(properties: &Properties) -> Result<Option<String>> {
    let certificates = if let Some(pem) = properties.get("ssl.truststore.certificates") {
        X509::stack_from_pem(pem.as_bytes())?
    } else if let Some(encoded) = properties.get("ssl.server.certificate") {
        decode_certificates(encoded)?
    } else if let Some(path) = properties.get("ssl.truststore.location").filter(|path| !path.is_empty()) {
        open(&read_small(path)?, properties.get("ssl.truststore.password").unwrap_or_default(), None)?.certificates
    } else {
        return Ok(None);
    };
    to_pem(&certificates).map(Some)
}

fn identity(properties: &Properties) -> Result<Option<(String, String)>> {
    let text = |key| properties.get(key).unwrap_or_default();
    let password = text("ssl.keystore.password");
    let key_password = Some(properties.get("ssl.key.password").unwrap_or(password));
    let store = if let Some(key) = properties.get("ssl.keystore.key") {
        open(format!("{key}\n{}", text("ssl.keystore.certificate.chain")).as_bytes(), password, key_password)?
    } else if let Some(key) = properties.get("ssl.client.key") {
        let key =
            PKey::private_key_from_der(&BASE64_STANDARD.decode(key).map_err(|_| "ssl.client.key is not Base64")?)?;
        Store { certificates: decode_certificates(text("ssl.client.certificate"))?, key: Some(key) }
    } else if !text("ssl.keystore.location").is_empty() {
        open(&read_small(text("ssl.keystore.location"))?, password, key_password)?
    } else {
        return Ok(None);
    };
    let key = store.key.ok_or("it has no private key")?;
    let chain = to_pem(&store.certificates)?;
    if !store.certificates[0].public_key()?.public_eq(&key) {
        return Err("the private key does not belong to the first certificate".into());
    }
    Ok(Some((chain, String::from_utf8(key.private_key_to_pem_pkcs8()?)?)))
}

fn decode_certificates(encoded: &str) -> Result<Vec<X509>> {
    let bytes = BASE64_STANDARD.decode(encoded)?;
    Ok(X509::from_der(&bytes).map(|one| vec![one]).or_else(|_| X509::stack_from_pem(&bytes))?)
}

fn to_pem(certificates: &[X509]) -> Result<String> {
    if certificates.is_empty() {
        return Err("it has no certificate".into());
    }
    certificates.iter().map(|certificate| Ok(String::from_utf8(certificate.to_pem()?)?)).collect()
}

/// Detects the format, as Java does. The private key is read only if `key_password` is given.
fn open(bytes: &[u8], password: &str, key_password: Option<&str>) -> Result<Store> {
    if password.contains('\0') || key_password.is_some_and(|password| password.contains('\0')) {
        return Err("a password contains a NUL character".into());
    }
    if let Some(entries) = bytes.strip_prefix(b"\xfe\xed\xfe\xed\0\0\0\x02") {
        return open_jks(entries, key_password);
    }
    if let Ok(archive) = Pkcs12::from_der(bytes) {
        let parsed =
            archive.parse2(password).map_err(|_| "the password is wrong, or the store uses a legacy cipher")?;
        let certificates = parsed.cert.into_iter().chain(parsed.ca.into_iter().flatten()).collect();
        return Ok(Store { certificates, key: parsed.pkey });
    }
    let key = key_password.map(|password| PKey::private_key_from_pem_passphrase(bytes, password.as_bytes()));
    let key = key.transpose().map_err(|_| "it has no private key, or ssl.key.password is wrong")?;
    Ok(Store { certificates: X509::stack_from_pem(bytes)?, key })
}

fn open_jks(mut input: &[u8], key_password: Option<&str>) -> Result<Store> {
    const PRIVATE_KEY: u32 = 1;
    let mut store = Store::default();
    for _ in 0..input.try_get_u32()? {
        let tag = input.try_get_u32()?;
        let (_alias, _created) = (sized(&mut input, 2)?, input.try_get_u64()?);
        let (key, count) =
            if tag == PRIVATE_KEY { (Some(sized(&mut input, 4)?), input.try_get_u32()?) } else { (None, 1) };
        let mut chain = Vec::new();
        for _ in 0..count {
            let _format = sized(&mut input, 2)?;
            chain.push(X509::from_der(sized(&mut input, 4)?)?);
        }
        if let Some((key, password)) = key.zip(key_password) {
            return Ok(Store { certificates: chain, key: Some(decrypt_jks_key(key, password)?) });
        }
        store.certificates.extend(chain);
    }
    Ok(store)
}

/// The key is wrapped in an EncryptedPrivateKeyInfo as a salt, the key XORed with a SHA-1 chain, and a checksum.
fn decrypt_jks_key(mut wrapped: &[u8], password: &str) -> Result<PKey<Private>> {
    let mut info = der_content(&mut wrapped)?;
    let _algorithm = der_content(&mut info)?;
    let (salt, rest) = der_content(&mut info)?.split_first_chunk::<20>().ok_or(TRUNCATED)?;
    let (encrypted, checksum) = rest.split_last_chunk::<20>().ok_or(TRUNCATED)?;
    let password: Vec<u8> = password.encode_utf16().flat_map(u16::to_be_bytes).collect();
    let digest = |bytes: &[u8]| sha1(&[password.as_slice(), bytes].concat());
    let pad = std::iter::successors(Some(digest(salt)), |block| Some(digest(block))).flatten();
    let key: Vec<u8> = encrypted.iter().zip(pad).map(|(byte, pad)| byte ^ pad).collect();
    if digest(&key) != *checksum {
        return Err("ssl.key.password is wrong".into());
    }
    Ok(PKey::private_key_from_der(&key)?)
}

const TRUNCATED: &str = "the JKS file is damaged";

/// Bytes preceded by their length, which is `width` bytes wide.
fn sized<'a>(input: &mut &'a [u8], width: usize) -> Result<&'a [u8]> {
    let length = input.try_get_uint(width)? as usize;
    Ok(input.split_off(..length).ok_or(TRUNCATED)?)
}

fn der_content<'a>(input: &mut &'a [u8]) -> Result<&'a [u8]> {
    let [_tag, length] = input.try_get_u16()?.to_be_bytes();
    match length {
        0..=0x7f => Ok(input.split_off(..usize::from(length)).ok_or(TRUNCATED)?),
        0x81..=0x84 => sized(input, usize::from(length - 0x80)),
        _ => Err(TRUNCATED.into()),
    }
}
