//! SASL OAUTHBEARER with OAuth's client credentials grant (RFC 6749, section 4.4), configured like Kafka's Java client.

use std::ffi::CString;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use cluster_types::clock::now_ms;
use cluster_types::stream_config::{KafkaConfig, Properties};
use cluster_types::sync::lock;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use super::client::Client;
use super::ffi;
use super::settings::{jaas_options, uses_sasl};
use crate::{Result, StreamError, http};

const URL_KEY: &str = "sasl.oauthbearer.token.endpoint.url";
const RETRY_MS: i64 = 1_000;
const LIFETIME_MS_MAX: i64 = 30 * 86_400_000;
const RESPONSE_BYTES_MAX: u64 = 1 << 20;
/// Beyond this many, the sources that no table uses at present are forgotten.
const SOURCES_MAX: usize = 1_000;
const FORM_ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'*');
/// Nothing else of a response is shown: it may quote the credentials, or come from a server that is no token endpoint.
const ERROR_CODES: &[&str] = &[
    "invalid_client",
    "invalid_grant",
    "invalid_request",
    "invalid_scope",
    "unauthorized_client",
    "unsupported_grant_type",
];

/// They outlive their clients, so that a controller does not request a token each time it looks for new partitions.
static SOURCES: Mutex<Vec<Arc<TokenSource>>> = Mutex::new(Vec::new());

pub(super) struct Token {
    pub value: CString,
    pub expires_ms: i64,
}

/// Gives the clients of a topic their tokens.
pub(super) struct Login {
    source: Arc<TokenSource>,
    /// The names and values of SASL extensions, alternating.
    extensions: Vec<CString>,
}

impl Login {
    /// `None` unless the config asks for OAUTHBEARER. Sends no request.
    pub fn of(config: &KafkaConfig) -> Result<Option<Login>> {
        if !(uses_sasl(config) && config.uses_oauth()) {
            return Ok(None);
        }
        let jaas = jaas_options(config.client.get("sasl.jaas.config").unwrap_or_default());
        let extensions =
            jaas.0.iter().filter_map(|(key, value)| Some([key.strip_prefix("extension_")?, value.as_str()]));
        let extensions = extensions.flatten().map(CString::new).collect::<Result<_, _>>();
        let extensions =
            extensions.map_err(|_| StreamError::Config("sasl.jaas.config has a NUL character".to_owned()))?;
        let request = TokenRequest::new(&config.client, jaas)?;
        Ok(Some(Login { source: TokenSource::shared(request), extensions }))
    }

    /// Gives the client the newest token, if there is one. Never waits for the token endpoint.
    pub fn refresh(&self, client: &Client) -> Result<(), String> {
        let mut installed = lock(&client.token);
        let Some(token) = self.source.token() else { return Ok(()) };
        if installed.as_ref().is_none_or(|installed| !Arc::ptr_eq(installed, &token)) {
            ffi::set_token(client, &token, &self.extensions)?;
            *installed = Some(token);
        }
        Ok(())
    }

    /// Waits for the token endpoint if the client never had a token. One that had may still be connected.
    pub fn await_first_token(&self, client: &Client) -> Result<(), String> {
        if lock(&client.token).is_some() || self.source.token().is_some() {
            return Ok(());
        }
        let state = self.source.finished.wait_while(lock(&self.source.state), |state| state.is_requesting);
        state.unwrap_or_else(PoisonError::into_inner).failure.clone().map_or(Ok(()), Err)
    }

    pub fn failure(&self) -> Option<String> {
        lock(&self.source.state).failure.clone()
    }
}

struct TokenSource {
    request: TokenRequest,
    state: Mutex<State>,
    finished: Condvar,
}

#[derive(Default)]
struct State {
    token: Option<Arc<Token>>,
    failure: Option<String>,
    is_requesting: bool,
    next_request_ms: i64,
}

impl TokenSource {
    fn shared(request: TokenRequest) -> Arc<TokenSource> {
        let mut sources = lock(&SOURCES);
        if let Some(source) = sources.iter().find(|source| source.request == request) {
            return source.clone();
        }
        if sources.len() >= SOURCES_MAX {
            sources.retain(|source| Arc::strong_count(source) > 1);
        }
        let source = Arc::new(TokenSource { request, state: Mutex::default(), finished: Condvar::new() });
        sources.push(source.clone());
        source
    }

    /// The newest token, unless it has expired. From half of its lifetime on, requests the next in the background.
    fn token(self: &Arc<Self>) -> Option<Arc<Token>> {
        let mut state = lock(&self.state);
        if !state.is_requesting && now_ms() >= state.next_request_ms {
            let this = self.clone();
            match thread::Builder::new().name("oauth".to_owned()).spawn(move || this.renew()) {
                Ok(_) => state.is_requesting = true,
                Err(error) => state.failure = Some(format!("cannot start a thread to request a token: {error}")),
            }
        }
        state.token.clone().filter(|token| token.expires_ms > now_ms())
    }

    fn renew(&self) {
        let outcome = self.request.send();
        let mut state = lock(&self.state);
        let now = now_ms();
        match outcome {
            Ok(token) => {
                state.next_request_ms = now + (token.expires_ms - now) / 2;
                state.token = Some(Arc::new(token));
                state.failure = None;
            }
            Err(reason) => {
                state.next_request_ms = now + RETRY_MS;
                state.failure = Some(format!("{URL_KEY} gave no token: {reason}"));
            }
        }
        state.is_requesting = false;
        self.finished.notify_all();
    }
}

#[derive(PartialEq)]
struct TokenRequest {
    url: String,
    authorization: String,
    body: String,
    /// The JAAS options. Java takes the endpoint's key stores from there.
    tls: Properties,
}

impl TokenRequest {
    fn new(client: &Properties, jaas: Properties) -> Result<TokenRequest> {
        let invalid = |reason: &str| StreamError::Config(format!("OAUTHBEARER needs {reason}"));
        let handler = client.get("sasl.login.callback.handler.class");
        if handler.is_some_and(|class| !class.trim().ends_with(".OAuthBearerLoginCallbackHandler")) {
            return Err(invalid("Kafka's OAuthBearerLoginCallbackHandler as sasl.login.callback.handler.class"));
        }
        let url = client.get(URL_KEY).map(str::trim).filter(|url| http::is_http_url(url));
        let url = url.ok_or_else(|| invalid(&format!("an http:// or https:// URL as {URL_KEY}")))?;

        let setting = |key: &str, option: &str| {
            let value = client.get(&format!("sasl.oauthbearer.{key}")).or(jaas.get(option));
            value.map(str::trim).filter(|value| !value.is_empty())
        };
        let credentials = setting("client.credentials.client.id", "clientId")
            .zip(setting("client.credentials.client.secret", "clientSecret"));
        let (id, secret) = credentials.ok_or_else(|| invalid("a clientId and a clientSecret in sasl.jaas.config"))?;
        let encode = |text: &str| utf8_percent_encode(text, FORM_ENCODED).to_string();
        let encodes =
            client.get("sasl.oauthbearer.header.urlencode").is_some_and(|flag| flag.eq_ignore_ascii_case("true"));
        let user = if encodes { format!("{}:{}", encode(id), encode(secret)) } else { format!("{id}:{secret}") };
        let scope = setting("scope", "scope").map(|scope| format!("&scope={}", encode(scope))).unwrap_or_default();

        // Reports a wrong key store now.
        http::agent(&jaas)?;
        Ok(TokenRequest {
            url: url.to_owned(),
            authorization: format!("Basic {}", BASE64_STANDARD.encode(user)),
            body: format!("grant_type=client_credentials{scope}"),
            tls: jaas,
        })
    }

    fn send(&self) -> Result<Token, String> {
        let agent = http::agent(&self.tls).map_err(|error| error.to_string())?;
        let request =
            agent.post(&self.url).header("Authorization", &self.authorization).header("Accept", "application/json");
        let sent_ms = now_ms();
        let response = request.content_type("application/x-www-form-urlencoded").send(self.body.as_str());
        let mut response = response.map_err(|error| error.to_string())?;
        let body: Value = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_json().unwrap_or_default();
        if !response.status().is_success() {
            let code = ERROR_CODES.iter().find(|code| body["error"] == **code);
            let code = code.map(|code| format!(" {code}")).unwrap_or_default();
            return Err(format!(
                "HTTP {}{code}; check the URL, the credentials and the scope",
                response.status().as_u16()
            ));
        }
        parse_token(&body, sent_ms).map_err(str::to_owned)
    }
}

/// The token expires at the earlier of the response's `expires_in` and, if it is a JWT, its own `exp`.
fn parse_token(response: &Value, sent_ms: i64) -> Result<Token, &'static str> {
    let is_printable = |text: &&str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
    let text = response["access_token"].as_str().filter(is_printable).ok_or("the response has no access_token")?;
    let claims = text.split('.').nth(1).and_then(|part| BASE64_URL_SAFE_NO_PAD.decode(part).ok());
    let claims: Value = claims.and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_default();

    // Some servers send the number as a string.
    let millis = |seconds: &Value| Some((seconds.as_f64().or_else(|| seconds.as_str()?.parse().ok())? * 1e3) as i64);
    let stated = millis(&response["expires_in"]).map(|lifetime| sent_ms.saturating_add(lifetime));
    let expires_ms = stated.into_iter().chain(millis(&claims["exp"])).min().ok_or("the response has no expires_in")?;
    if expires_ms <= sent_ms {
        return Err("the token has already expired; check this node's clock");
    }
    let value = CString::new(text).expect("it is printable");
    Ok(Token { value, expires_ms: expires_ms.min(sent_ms + LIFETIME_MS_MAX) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_token_expires_at_the_earlier_of_its_two_times() {
        let jwt = format!("a.{}.b", BASE64_URL_SAFE_NO_PAD.encode(r#"{"exp": 70}"#));
        for (response, expires_ms) in [
            (json!({"access_token": "opaque", "expires_in": "30"}), Some(40_000)),
            (json!({"access_token": jwt}), Some(70_000)),
            (json!({"access_token": jwt, "expires_in": 30}), Some(40_000)),
            (json!({"access_token": jwt, "expires_in": 3_600}), Some(70_000)),
            (json!({"access_token": "opaque", "expires_in": 1e300}), Some(10_000 + LIFETIME_MS_MAX)),
            (json!({"access_token": "opaque", "expires_in": 0}), None),
            (json!({"access_token": "opaque"}), None),
            (json!({"access_token": "a\u{1}b", "expires_in": 30}), None),
        ] {
            assert_eq!(parse_token(&response, 10_000).ok().map(|token| token.expires_ms), expires_ms, "{response}");
        }
    }
}
