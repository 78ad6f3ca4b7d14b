//! How readers share their clients, against librdkafka's mock cluster. The system tests use a real broker.

use std::task::Waker;
use std::time::Duration;

use cluster_types::stream_config::StreamSource;
use cluster_types::{StreamConfig, TableConfig};
use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use serde_json::json;

use super::client::Polling;
use super::pool::LINGER;
use super::prefetch::STALL_TIME;
use super::*;

const TIMEOUT: Duration = Duration::from_secs(30);
const WAIT: Duration = Duration::from_millis(20);

struct Fixture {
    kafka: Arc<Kafka>,
    /// Owns the mock cluster.
    producer: BaseProducer,
}

impl Fixture {
    fn new(more: &[(&str, &str)]) -> Fixture {
        let producer: BaseProducer = ClientConfig::new().set("test.mock.num.brokers", "1").create().unwrap();
        ffi::set_mock_controller(producer.client());
        let cluster = producer.client().mock_cluster().unwrap();
        cluster.create_topic("t", 2, 1).unwrap();
        let brokers = cluster.bootstrap_servers();
        drop(cluster);
        // The mock does not end a long poll when a message arrives.
        let mut map = json!({"streamType": "kafka", "stream.kafka.topic.name": "t", "bootstrap.servers": brokers,
            "fetch.max.wait.ms": "20"});
        for (key, value) in more {
            map[key] = json!(value);
        }
        let config = json!({"tableName": "t", "tableType": "REALTIME", "tableIndexConfig": {"streamConfigs": map}});
        let stream = StreamConfig::of(&TableConfig::from_json(&config.to_string()).unwrap()).unwrap();
        let StreamSource::Kafka(config) = &stream.source else { unreachable!() };
        Fixture { kafka: Arc::new(Kafka::new(config, &stream.variables, None).unwrap()), producer }
    }

    fn produce(&self, partition: i32, count: usize, bytes: usize) {
        let payload = vec![b'x'; bytes];
        for _ in 0..count {
            self.producer.send(BaseRecord::<(), [u8]>::to("t").partition(partition).payload(&payload[..])).unwrap();
        }
        wait_until(|| {
            self.producer.poll(Duration::from_millis(1));
            self.producer.in_flight_count() == 0
        });
    }

    fn reader(&self, partition: i32, offset: u64) -> Reader {
        let position = Position { offset, topic_id: Some(self.kafka.describe().unwrap().id), leader_epoch: None };
        Reader::new(self.kafka.clone(), partition, &position)
    }
}

#[track_caller]
fn wait_until(mut is_done: impl FnMut() -> bool) {
    let started = Instant::now();
    while !is_done() {
        assert!(started.elapsed() < TIMEOUT);
    }
}

/// Checks that the next messages are exactly these.
#[track_caller]
fn expect(reader: &mut Reader, offsets: std::ops::Range<u64>) {
    let mut found = Vec::new();
    wait_until(|| {
        let limit = (offsets.clone().count() - found.len()).min(100);
        found.extend(reader.poll(limit, WAIT).unwrap().iter().map(|message| message.offset));
        found.len() >= offsets.clone().count()
    });
    assert_eq!(found, offsets.collect::<Vec<_>>());
}

fn client(reader: &Reader) -> Option<Arc<Client>> {
    lock(&reader.prefetch).current.as_ref().map(|current| current.lease.client.clone())
}

fn await_long_polls(reader: &mut Reader) {
    wait_until(|| {
        assert!(reader.poll(100, WAIT).unwrap().is_empty());
        client(reader).is_some_and(|client| client.polling == Polling::Long)
    });
}

#[test]
fn a_fetch_that_keeps_failing_never_looks_like_an_empty_partition() {
    let fixture = Fixture::new(&[("stream.kafka.fetch.timeout.millis", "60000")]);
    fixture.produce(0, 3, 10);
    let refusals = [RDKafkaRespErr::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED; 1_000];
    fixture.producer.client().mock_cluster().unwrap().request_errors(RDKafkaApiKey::Fetch, &refusals);
    let mut reader = fixture.reader(0, 0);
    let mut fails = || {
        std::thread::sleep(WAIT);
        reader.try_poll(100, Waker::noop()).map(|messages| assert!(messages.is_none())).is_err()
    };
    wait_until(&mut fails);
    // The next attempt starts over, and must not clear the stall.
    for _ in 0..20 {
        fails();
    }
}

#[test]
fn a_backlog_is_read_apart_from_idle_partitions() {
    let fixture = Fixture::new(&[]);
    let (mut busy, mut idle) = (fixture.reader(0, 0), fixture.reader(1, 0));
    await_long_polls(&mut busy);
    await_long_polls(&mut idle);
    assert!(Arc::ptr_eq(&client(&busy).unwrap(), &client(&idle).unwrap()));

    fixture.produce(0, 1_000, 10);
    let mut end = 1_000;
    expect(&mut busy, 0..end);
    wait_until(|| {
        fixture.produce(0, 1_000, 10);
        end += 1_000;
        expect(&mut busy, end - 1_000..end);
        client(&busy).unwrap().polling == Polling::Short
    });

    // Messages keep arriving while it moves back.
    wait_until(|| {
        fixture.produce(0, 1, 10);
        end += 1;
        expect(&mut busy, end - 1..end);
        client(&busy).is_some_and(|client| client.polling == Polling::Long)
    });
    fixture.produce(0, 1, 10);
    expect(&mut busy, end..end + 1);
}

#[test]
fn the_client_for_backlogs_ends_once_all_partitions_keep_up() {
    let fixture = Fixture::new(&[]);
    let mut reader = fixture.reader(0, 0);
    reader.poll(100, WAIT).unwrap();
    let short = Arc::downgrade(&client(&reader).unwrap());
    await_long_polls(&mut reader);
    fixture.kafka.pool.release_idle(Instant::now() + LINGER);
    assert!(short.upgrade().is_none());

    fixture.produce(0, 1_000, 10);
    expect(&mut reader, 0..1_000);
}

#[test]
fn two_readers_of_one_partition_each_get_all_messages() {
    let fixture = Fixture::new(&[]);
    fixture.produce(0, 10, 10);
    let (mut first, mut second) = (fixture.reader(0, 0), fixture.reader(0, 4));
    expect(&mut first, 0..2);
    expect(&mut second, 4..10);
    expect(&mut first, 2..5);
    drop(first);
    expect(&mut fixture.reader(0, 1), 1..10);
}

#[test]
fn a_stalled_reader_loses_its_prefetched_messages_and_fetches_them_again() {
    let fixture = Fixture::new(&[]);
    let (mut busy, mut stalled) = (fixture.reader(0, 0), fixture.reader(1, 0));
    fixture.produce(1, 10, 10);
    expect(&mut stalled, 0..2);
    for offset in 0..50 {
        assert!(offset > 30 || client(&stalled).is_some());
        fixture.produce(0, 1, 900_000);
        expect(&mut busy, offset..offset + 1);
    }
    assert!(client(&stalled).is_none() && client(&busy).is_some());
    expect(&mut stalled, 2..4);

    fixture.kafka.prefetches.stop_stalled(Instant::now() + STALL_TIME);
    assert!(client(&stalled).is_none());
    expect(&mut stalled, 4..10);
}

#[test]
fn an_idle_reader_reports_an_outage_and_continues_after_it() {
    let fixture = Fixture::new(&[("stream.kafka.fetch.timeout.millis", "1000")]);
    let mut reader = fixture.reader(0, 0);
    await_long_polls(&mut reader);
    let cluster = fixture.producer.client().mock_cluster().unwrap();
    cluster.broker_down(1).unwrap();
    wait_until(|| matches!(reader.poll(100, WAIT), Err(StreamError::Unavailable(_))));
    cluster.broker_up(1).unwrap();
    wait_until(|| reader.poll(100, WAIT).is_ok());
    fixture.produce(0, 3, 10);
    expect(&mut reader, 0..3);
}

#[test]
fn readers_move_to_new_clients_when_a_key_store_changes() {
    use openssl::{asn1::Asn1Time, hash::MessageDigest, pkey::PKey, x509::X509};
    let file = tempfile::NamedTempFile::new().unwrap();
    let write_new_certificate = || {
        let (key, mut builder) = (PKey::generate_ed25519().unwrap(), X509::builder().unwrap());
        builder.set_pubkey(&key).unwrap();
        builder.set_not_before(&Asn1Time::days_from_now(0).unwrap()).unwrap();
        builder.set_not_after(&Asn1Time::days_from_now(1).unwrap()).unwrap();
        builder.sign(&key, MessageDigest::null()).unwrap();
        std::fs::write(file.path(), builder.build().to_pem().unwrap()).unwrap();
    };
    write_new_certificate();
    let fixture = Fixture::new(&[("ssl.truststore.location", file.path().to_str().unwrap())]);
    let mut reader = fixture.reader(0, 0);
    fixture.produce(0, 4, 10);
    expect(&mut reader, 0..2);
    let old = client(&reader).unwrap();

    fixture.kafka.pool.reload_key_stores().unwrap();
    assert!(!old.is_retired());
    write_new_certificate();
    fixture.kafka.pool.reload_key_stores().unwrap();
    expect(&mut reader, 2..4);
    assert!(!Arc::ptr_eq(&old, &client(&reader).unwrap()));
}
