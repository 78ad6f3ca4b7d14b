use crate::Component::{Broker, Controller};
use crate::Permission::{Delete, Read};
use crate::records::{Account, Stored, Token};
use crate::sessions::Sessions;
use crate::{Accounts, Authenticator, Error, InitialAdmin, Principal, User, password, redact};
use cluster_base::rpc::LocalNetwork;
use cluster_catalog::log::FileDisk;
use cluster_consensus::{Mode, ReplicatedCatalog};
use cluster_types::{ClusterId, NodeId, Roles};
use serde_json::{Value, json};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

fn user(mut fields: Value) -> User {
    let object = fields.as_object_mut().unwrap();
    object.entry("username").or_insert("ada".into());
    object.entry("role").or_insert("user".into());
    serde_json::from_value::<User>(fields).unwrap().normalized().unwrap()
}

pub(crate) fn setup() -> (Authenticator, InitialAdmin, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let disk = Arc::new(FileDisk::open(dir.path()).unwrap());
    let link = LocalNetwork::default().attach(NodeId(1), Roles::CONTROLLER);
    let catalog = ReplicatedCatalog::open(disk, link, Mode::Bootstrap { cluster: ClusterId([1; 16]) }).unwrap();
    let admin = InitialAdmin::generate();
    Accounts::local(&*catalog).install_admin(&admin).unwrap();
    (Authenticator::new(catalog), admin, dir)
}

fn accounts(auth: &Authenticator) -> Accounts<'_> {
    Accounts::local(&**auth.catalog())
}

#[test]
fn grants_are_exact_and_exclusions_ignore_case() {
    let ada = user(json!({"role": "ADMIN", "tables": ["default.t_OFFLINE", "sales.*"], "excludeTables": ["sales.PAY"],
        "permissions": ["read"]}));
    let tables = ["t", "T", "t2", "hr.t", "sales", "sales.t", "sales.pay", "sales2.t"];
    assert_eq!(tables.into_iter().filter(|table| ada.may(Read, table)).collect::<Vec<_>>(), ["t", "sales.t"]);
    assert!(!ada.may(Delete, "t") && !ada.may_on_all(Read) && !ada.is_admin());
    assert!(user(json!({})).may_on_all(Delete) && !user(json!({})).is_admin());
}

#[tokio::test]
async fn changing_an_account_ends_its_cached_password_and_sessions() {
    let (auth, _, _dir) = setup();
    let ada = user(json!({"component": "BROKER"}));
    accounts(&auth).create(ada.clone(), "pass:word").unwrap();
    for header in ["Basic YWRhOnBhc3M6d29yZA==", "basic YWRhOnBhc3M6d29yZA"] {
        assert_eq!(auth.header(Broker, Some(header.as_bytes())).await.unwrap().username, "ada");
    }
    let session = auth.open_session(auth.password(Broker, "ada", "pass:word").await.unwrap());
    assert!(auth.token(Broker, &session).await.is_ok() && auth.token(Controller, &session).await.is_err());
    assert!(auth.password(Controller, "ada", "pass:word").await.is_err());
    accounts(&auth).update(ada, Some("another one")).unwrap();
    assert!(auth.password(Broker, "ada", "pass:word").await.is_err() && auth.token(Broker, &session).await.is_err());
    assert!(auth.password(Broker, "ada", "another one").await.is_ok());
}

#[tokio::test]
async fn a_token_ends_by_expiry_revocation_or_with_its_user() {
    let (auth, _, _dir) = setup();
    accounts(&auth).create(user(json!({})), "password").unwrap();
    let [expired, revoked, orphaned] =
        [(); 3].map(|()| accounts(&auth).create_token("ada_ALL", String::new(), Some(999)).unwrap());
    let (token, _) = Token::get(&auth.catalog().snapshot(), &expired.0.id).unwrap();
    assert_eq!(token.expires_ms, Some(token.created_ms + 999_000));
    Token { expires_ms: Some(token.created_ms), ..token }.put(&**auth.catalog(), &expired.0.id, None).unwrap();
    assert!(auth.token(Broker, &expired.1).await.is_err());

    let connection = auth.password(Broker, "ada", &revoked.1).await.unwrap();
    assert!(auth.password(Broker, "admin", &revoked.1).await.is_err());
    accounts(&auth).revoke_token(&revoked.0.id).unwrap();
    assert!(!auth.is_current(&connection) && auth.token(Broker, &orphaned.1).await.is_ok());

    accounts(&auth).delete("ada_ALL").unwrap();
    accounts(&auth).create(user(json!({})), "password").unwrap();
    assert!(auth.token(Broker, &orphaned.1).await.is_err());
}

#[test]
fn the_last_administrator_stays() {
    let (auth, _, _dir) = setup();
    let hiding = user(json!({"username": "admin", "component": "CONTROLLER"}));
    assert!(matches!(accounts(&auth).delete("admin_ALL"), Err(Error::Conflict(_))));
    assert!(matches!(accounts(&auth).update(user(json!({"username": "admin"})), None), Err(Error::Conflict(_))));
    assert!(matches!(accounts(&auth).create(hiding, "password"), Err(Error::Conflict(_))));
    accounts(&auth).create(user(json!({"role": "ADMIN"})), "password").unwrap();
    accounts(&auth).delete("admin_ALL").unwrap();
}

#[tokio::test]
async fn a_full_login_queue_does_not_delay_known_credentials() {
    let (auth, admin, _dir) = setup();
    auth.password(Broker, "admin", &admin.password).await.unwrap();
    let start = |password| {
        let mut login = Box::pin(tokio::task::unconstrained(auth.password(Broker, "admin", password)));
        (login.as_mut().poll(&mut Context::from_waker(Waker::noop())), login)
    };
    let waiting: Vec<_> = (0..2 * password::WAITING_MAX).map(|_| start("mistyped")).collect();
    assert!(matches!(waiting.last().unwrap().0, Poll::Ready(Err(Error::Busy))));
    assert!(matches!(start(&admin.password).0, Poll::Ready(Ok(_))));
    assert!(matches!(start(&admin.token).0, Poll::Ready(Ok(_))));
}

#[test]
fn sessions_expire_and_a_busy_client_evicts_only_its_own() {
    let account = || Account { id: String::new(), user: User::administrator("a"), password_hash: String::new() };
    let [quiet, busy] = [1, 2].map(|version| Principal::with_password((account(), version)));
    let (mut sessions, start, hour) = (Sessions::default(), Instant::now(), Duration::from_secs(3600));
    let (kept, evicted) = (sessions.open(quiet, start), sessions.open(busy.clone(), start));
    for _ in 0..10_000 {
        sessions.open(busy.clone(), start + hour);
    }
    assert!(sessions.resume(&evicted, start + hour).is_none());
    assert_eq!([11, 22, 35].map(|hours| sessions.resume(&kept, start + hour * hours).is_some()), [true, true, false]);
}

#[test]
fn masked_secrets_survive_a_round_trip() {
    let stored = json!({
        "maps": [{"input.fs.prop.secretKey": "hush1", "region": "eu"}, {"sasl.jaas.config": "hush2"}],
        "uri": "https://me:hush3@files.example/x", "signed": "https://files.example/x?X-Amz-Signature=hush4",
        "nested": "{\"DB_PASSWORD\": \"hush5\"}", "plain": "https://files.example:8443/a@b", "tokenizer": "words",
        "noDictionaryConfig": {"token": "RAW"},
    });
    let mut shown = stored.clone();
    assert!(redact::mask("", &mut shown));
    assert!(!shown.to_string().contains("hush") && shown.to_string().matches(redact::MASK).count() == 5, "{shown}");
    let mut shortened = shown.clone();
    shortened["maps"].as_array_mut().unwrap().pop();
    assert!(redact::restore("", &mut shortened, &stored).is_err());
    assert!(redact::restore("", &mut shown.clone(), &Value::Null).is_err());
    assert!(redact::restore("", &mut shown, &stored).unwrap());
    assert_eq!(shown, stored);
}

#[test]
fn a_busy_user_displaces_only_their_own_audit_entries_and_failures_first() {
    let entry = |user, status| json!({"user": user, "status": status}).to_string();
    let entries = [entry("quiet", 404), entry("busy", 200), entry("busy", 200), entry("busy", 404)];
    let ids = ["1", "2", "3", "4"].into_iter().zip(entries.iter().map(String::as_str));
    assert_eq!(crate::audit::to_evict(ids, 2), ["4", "2"]);
}
