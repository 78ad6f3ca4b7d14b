use super::Provider;
use super::claims::{fill, sql_literal};
use super::endpoints::signing_keys;
use super::keys::{Keys, Rejection};
use crate::records::now_ms;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};
use std::sync::Arc;

const ISSUER: &str = "https://login.example.com";

fn provider(rules: &Value) -> Provider {
    serde_json::from_value(json!({"issuer": ISSUER, "clientId": "gamay", "rules": rules})).unwrap()
}

fn pair(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
}

fn keys() -> Keys {
    let set = json!({"keys": [
        {"kty": "unknown"},
        {"kty": "oct", "k": BASE64.encode("secret")},
        {"kty": "OKP", "crv": "Ed25519", "kid": "one", "x": BASE64.encode(pair(1).public_key())},
        {"kty": "OKP", "crv": "Ed25519", "use": "enc", "x": BASE64.encode(pair(2).public_key())},
    ]});
    let metadata = serde_json::from_value(json!({"issuer": ISSUER, "jwks_uri": ISSUER})).unwrap();
    let rules = json!([{"claims": {}, "user": {"role": "USER"}}]);
    Keys::new(provider(&rules), 1, Arc::new((metadata, signing_keys(&set))))
}

/// A valid token with `changes`, where null removes a claim.
fn token(algorithm: &str, changes: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let mut claims = json!({"iss": ISSUER, "sub": "ada", "aud": "gamay", "exp": now_ms() / 1000 + 600});
    claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    claims.as_object_mut().unwrap().retain(|_, value| !value.is_null());
    let message = [json!({"alg": algorithm}), claims].map(|part| BASE64.encode(part.to_string())).join(".");
    format!("{message}.{}", BASE64.encode(sign(message.as_bytes())))
}

fn signed(seed: u8, changes: &Value) -> String {
    token("EdDSA", changes, |message| pair(seed).sign(message).as_ref().to_vec())
}

#[test]
fn a_token_needs_a_signing_key_of_the_provider() {
    let (keys, valid) = (keys(), json!({}));
    assert_eq!(keys.bearer(&signed(1, &valid)).unwrap().username, "oidc:ada");
    let hmac = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, b"secret");
    let symmetric = token("HS256", &valid, |message| ring::hmac::sign(&hmac, message).as_ref().to_vec());
    for token in [signed(2, &valid), signed(3, &valid), symmetric] {
        assert_eq!(keys.bearer(&token).unwrap_err(), Rejection::UnknownKey);
    }
    assert!(keys.bearer(&token("none", &valid, |_| Vec::new())).is_err());
}

#[test]
fn each_registered_claim_is_checked() {
    let (keys, now) = (keys(), now_ms() / 1000);
    let missing = ["iss", "sub", "aud", "exp"].map(|name| json!({name: null}));
    let wrong = [
        json!({"iss": "https://other.example.com"}),
        json!({"aud": ["other"]}),
        json!({"exp": now - 100}),
        json!({"exp": "never"}),
        json!({"nbf": now + 100}),
        json!({"sub": "a\nb"}),
    ];
    for changes in missing.iter().chain(&wrong) {
        assert!(matches!(keys.bearer(&signed(1, changes)), Err(Rejection::Invalid(_))), "{changes}");
    }
    assert!(keys.bearer(&signed(1, &json!({"aud": ["other", "gamay"], "nbf": now}))).is_ok());
}

#[test]
fn the_tokens_of_one_subject_are_one_user() {
    let (keys, later) = (keys(), now_ms() / 1000 + 900);
    let user = |changes| keys.bearer(&signed(1, &changes)).map(|user| (user.version(), user.key().clone())).unwrap();
    assert_eq!(user(json!({})), user(json!({"exp": later})));
    let (ada, bob) = (user(json!({})), user(json!({"sub": "bob"})));
    assert!(ada.0 != bob.0 && ada.1 != bob.1);
}

#[test]
fn the_first_matching_rule_applies() {
    let provider = provider(&json!([
        {"claims": {"realm.roles": "ops", "verified": true}, "user": {"role": "ADMIN"}},
        {"claims": {"realm.roles": "ops"}, "user": {"role": "USER", "rlsFilters": {"t": ["c = ${tenant}"]}}},
    ]));
    let user = |claims: Value| provider.user(claims.as_object().unwrap());
    assert!(user(json!({"sub": "a", "realm": {"roles": ["dev", "ops"]}, "verified": true})).unwrap().is_admin());
    let tenant = user(json!({"sub": "a", "realm.roles": "ops", "tenant": 7})).unwrap();
    assert_eq!(tenant.row_filters("t"), ["c =  7 "]);
    assert!(user(json!({"sub": "a", "realm.roles": "ops"})).unwrap_err().contains("needs the claim `tenant`"));
    assert!(user(json!({"sub": "a", "realm.roles": "devops"})).unwrap_err().contains("no rule"));
}

#[test]
fn a_claim_stays_a_literal() {
    let claims = json!({"a": "x' OR '1'='1", "list": ["${a}", -1], "empty": [], "nested": [[1]], "none": null});
    let fill = |template| fill(template, |name| sql_literal(claims.as_object().unwrap(), name));
    assert_eq!(fill("\"it's\" = ${a}").unwrap(), "\"it's\" =  'x'' OR ''1''=''1' ");
    assert_eq!(fill("c <> '--' AND c IN (${list})").unwrap(), "c <> '--' AND c IN ( '${a}', -1 )");
    let misplaced = ["c = '${a}'", "\"${a}\" = 1", "c -- ${a}", "/* ${a} */", "c = $$${a}$$", "E'\\'${a}'", "${a"];
    for template in misplaced.into_iter().chain(["${empty}", "${nested}", "${none}", "${missing}"]) {
        assert!(fill(template).is_err(), "{template}");
    }
}
