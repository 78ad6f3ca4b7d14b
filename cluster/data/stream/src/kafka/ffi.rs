//! The parts of librdkafka that the `rdkafka` crate does not wrap: topic ids, leader epochs, SASL extensions, and
//! batched reads without a consumer group.

#![allow(unsafe_code)]

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::ptr::{null, null_mut};
use std::task::Waker;
use std::time::Duration;

use rdkafka::bindings::*;
use rdkafka::consumer::Consumer;
use rdkafka::types::RDKafkaErrorCode;

use super::client::{Client, Lease};
use super::oauth::Token;
use crate::messages::BATCH_BYTES;
use crate::{Message, Messages, Topic};

/// An object of librdkafka with its destructor.
struct Owned<T>(*mut T, unsafe extern "C" fn(*mut T));

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        if !self.0.is_null() {
            // SAFETY: this is the only owner.
            unsafe { (self.1)(self.0) }
        }
    }
}

/// # Safety
/// `pointer` is null or a C string.
unsafe fn text(pointer: *const c_char) -> String {
    // SAFETY: by the contract above.
    if pointer.is_null() { String::new() } else { unsafe { CStr::from_ptr(pointer) }.to_string_lossy().into_owned() }
}

/// # Safety
/// `pointer` is null or points to `length` bytes that live for `'a`.
unsafe fn bytes<'a>(pointer: *const c_void, length: usize) -> Option<&'a [u8]> {
    // SAFETY: by the contract above.
    (!pointer.is_null()).then(|| unsafe { std::slice::from_raw_parts(pointer.cast(), length) })
}

fn millis(duration: Duration) -> c_int {
    duration.as_micros().div_ceil(1_000).min(600_000) as c_int
}

pub(super) fn describe(client: &Client, topic: &CStr, timeout: Duration) -> Result<Topic, String> {
    let handle = client.consumer.client().native_ptr();
    // SAFETY: the client outlives all objects made here. The request copies its arguments, and everything that is read
    // from the result is copied before the event is destroyed.
    unsafe {
        let queue = Owned(rd_kafka_queue_new(handle), rd_kafka_queue_destroy);
        let names = rd_kafka_TopicCollection_of_topic_names(&mut topic.as_ptr(), 1);
        let names = Owned(names, rd_kafka_TopicCollection_destroy);
        let options = rd_kafka_AdminOptions_new(handle, rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBETOPICS);
        let options = Owned(options, rd_kafka_AdminOptions_destroy);
        rd_kafka_AdminOptions_set_request_timeout(options.0, millis(timeout), null_mut(), 0);
        rd_kafka_DescribeTopics(handle, names.0, options.0, queue.0);
        let event = Owned(rd_kafka_queue_poll(queue.0, millis(timeout * 2)), rd_kafka_event_destroy);
        let result = rd_kafka_event_DescribeTopics_result(event.0);
        if result.is_null() {
            return Err("timed out".to_owned());
        }
        if rd_kafka_event_error(event.0) != rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR {
            return Err(text(rd_kafka_event_error_string(event.0)));
        }
        let mut count = 0;
        let topics = rd_kafka_DescribeTopics_result_topics(result, &mut count);
        if count != 1 {
            return Err(format!("the broker described {count} topics instead of one"));
        }
        let error = rd_kafka_TopicDescription_error(*topics);
        if !error.is_null() {
            return Err(text(rd_kafka_error_string(error)));
        }
        rd_kafka_TopicDescription_partitions(*topics, &mut count);
        // Kafka's tools print ids in the URL-safe alphabet.
        let id = text(rd_kafka_Uuid_base64str(rd_kafka_TopicDescription_topic_id(*topics)));
        Ok(Topic { id: id.replace('+', "-").replace('/', "_"), partitions: count as u32 })
    }
}

/// `extensions` has names and values, alternating.
pub(super) fn set_token(client: &Client, token: &Token, extensions: &[CString]) -> Result<(), String> {
    let mut extensions: Vec<_> = extensions.iter().map(|part| part.as_ptr()).collect();
    let mut reason: [c_char; 512] = [0; 512];
    // SAFETY: the call copies its arguments, and writes a C string of at most the given size to `reason`.
    unsafe {
        let code = rd_kafka_oauthbearer_set_token(
            client.consumer.client().native_ptr(),
            token.value.as_ptr(),
            token.expires_ms,
            c"gamay".as_ptr(),
            extensions.as_mut_ptr(),
            extensions.len(),
            reason.as_mut_ptr(),
            reason.len(),
        );
        if code == rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR { Ok(()) } else { Err(text(reason.as_ptr())) }
    }
}

/// A mock cluster starts without a controller, and only a controller describes topics.
#[cfg(test)]
pub(super) fn set_mock_controller(owner: &rdkafka::client::Client<rdkafka::producer::DefaultProducerContext>) {
    // SAFETY: the cluster is checked before use, and lives as long as its owner.
    unsafe {
        let cluster = rd_kafka_handle_mock_cluster(owner.native_ptr());
        assert!(!cluster.is_null());
        rd_kafka_mock_set_controller_id(cluster, 1);
    }
}

pub(super) struct FetchError {
    pub code: RDKafkaErrorCode,
    pub reason: String,
}

impl FetchError {
    /// Whether the leader's log lacks the position's epoch up to its offset. librdkafka tells that only in words.
    pub fn is_log_truncation(&self) -> bool {
        self.code == RDKafkaErrorCode::AutoOffsetReset && self.reason.contains("log truncation detected")
    }

    /// Where that epoch ends in the leader's log.
    pub fn divergent_offset(&self) -> Option<u64> {
        self.reason.split_once("broker end offset is ")?.1.split(' ').next()?.parse().ok()
    }
}

/// Prefetches one partition.
pub(super) struct Fetcher {
    /// Owned from `next` on.
    received: Vec<*mut rd_kafka_message_t>,
    next: usize,
    at_end: bool,
    /// The partition's queue, and what its callback points to.
    wakes: Option<(Owned<rd_kafka_queue_t>, Box<Waker>)>,
    /// Declared before the client, which must be destroyed last.
    topic: Owned<rd_kafka_topic_t>,
    pub lease: Lease,
}

// SAFETY: librdkafka's handles and messages may be used from any thread.
unsafe impl Send for Fetcher {}

/// Few enough that the messages are still in the CPU's cache when they are copied and freed.
const RECEIVE_MAX: usize = 64;

impl Fetcher {
    /// With a leader epoch, the leader validates the position before any message is delivered.
    pub fn start(lease: Lease, topic: &CStr, offset: i64, leader_epoch: Option<i32>) -> Result<Fetcher, String> {
        let handle = lease.client.consumer.client().native_ptr();
        // SAFETY: the topic handle is checked before use and destroyed before the client. The list has one element.
        unsafe {
            let topic = Owned(rd_kafka_topic_new(handle, topic.as_ptr(), null_mut()), rd_kafka_topic_destroy);
            if topic.0.is_null() || rd_kafka_consume_start(topic.0, lease.partition, offset) != 0 {
                return Err(text(rd_kafka_err2str(rd_kafka_last_error())));
            }
            let received = Vec::with_capacity(RECEIVE_MAX);
            let fetcher = Fetcher { received, next: 0, at_end: false, wakes: None, topic, lease };
            if let Some(epoch) = leader_epoch {
                // Only a seek takes an epoch. It discards what was fetched before it.
                let list = fetcher.partition_list();
                let position = (*list.0).elems;
                (*position).offset = offset;
                rd_kafka_topic_partition_set_leader_epoch(position, epoch);
                let error = Owned(rd_kafka_seek_partitions(handle, list.0, 0), rd_kafka_error_destroy);
                if !error.0.is_null() {
                    return Err(text(rd_kafka_error_string(error.0)));
                }
            }
            Ok(fetcher)
        }
    }

    /// From now on, wakes `waker` whenever the partition's empty queue gets a message or an event.
    pub fn set_waker(&mut self, waker: &Waker) -> Result<(), String> {
        unsafe extern "C" fn wake(_: *mut rd_kafka_t, waker: *mut c_void) {
            // SAFETY: the callback is removed before its waker is dropped.
            unsafe { &*waker.cast::<Waker>() }.wake_by_ref();
        }
        assert!(self.wakes.is_none());
        let waker = Box::new(waker.clone());
        // SAFETY: both handles are alive, the queue is checked before use, and the box keeps its address.
        unsafe {
            let queue =
                rd_kafka_queue_get_partition(self.handle(), rd_kafka_topic_name(self.topic.0), self.lease.partition);
            if queue.is_null() {
                return Err("the partition has no queue".to_owned());
            }
            rd_kafka_queue_cb_event_enable(queue, Some(wake), (&raw const *waker).cast_mut().cast());
            self.wakes = Some((Owned(queue, rd_kafka_queue_destroy), waker));
        }
        Ok(())
    }

    fn handle(&self) -> *mut rd_kafka_t {
        self.lease.client.consumer.client().native_ptr()
    }

    /// A list of just this partition.
    fn partition_list(&self) -> Owned<rd_kafka_topic_partition_list_t> {
        // SAFETY: the topic handle is alive, and the list copies its name.
        unsafe {
            let list = Owned(rd_kafka_topic_partition_list_new(1), rd_kafka_topic_partition_list_destroy);
            rd_kafka_topic_partition_list_add(list.0, rd_kafka_topic_name(self.topic.0), self.lease.partition);
            list
        }
    }

    /// The leader epoch for an offset that follows a transaction marker. Markers are not delivered, but librdkafka's
    /// position moves past them.
    fn epoch_after_marker(&self, offset: i64) -> Option<i32> {
        let list = self.partition_list();
        // SAFETY: the client is alive, and the list has one element.
        unsafe {
            rd_kafka_position(self.handle(), list.0);
            let position = (*list.0).elems;
            let epoch = rd_kafka_topic_partition_get_leader_epoch(position);
            ((*position).offset >= offset && epoch >= 0).then_some(epoch)
        }
    }

    /// Whether a message or an event arrives within `wait`.
    pub fn ready(&mut self, wait: Duration) -> bool {
        if self.next == self.received.len() {
            // The call waits until it has as many as were asked for.
            let count = if wait.is_zero() { RECEIVE_MAX } else { 1 };
            self.next = 0;
            // SAFETY: the vector has room for `count` pointers, and the call initialises as many as it returns.
            unsafe {
                let count = rd_kafka_consume_batch(
                    self.topic.0,
                    self.lease.partition,
                    millis(wait),
                    self.received.as_mut_ptr(),
                    count,
                );
                self.received.set_len(count.max(0) as usize);
            }
        }
        self.next < self.received.len()
    }

    /// Moves prefetched messages to `out`. An error is returned only after the messages that precede it.
    pub fn drain(&mut self, out: &mut Messages, limit: usize, headers: bool) -> Result<(), FetchError> {
        use rd_kafka_resp_err_t::{RD_KAFKA_RESP_ERR__PARTITION_EOF as EOF, RD_KAFKA_RESP_ERR_NO_ERROR as OK};
        while out.len() < limit && out.bytes() < BATCH_BYTES && self.ready(Duration::ZERO) {
            let pointer = self.received[self.next];
            // SAFETY: the message is ours until `_owner` is dropped, and all that it points to is copied before then.
            unsafe {
                let message = &*pointer;
                if !matches!(message.err, OK | EOF) && !out.is_empty() {
                    break;
                }
                self.next += 1;
                let _owner = Owned(pointer, rd_kafka_message_destroy);
                let offset = message.offset.max(0) as u64;
                self.at_end = message.err == EOF;
                match message.err {
                    EOF if offset <= out.next_offset => {}
                    EOF => {
                        out.next_offset = offset;
                        out.leader_epoch = self.epoch_after_marker(message.offset);
                    }
                    OK if offset < out.next_offset => {}
                    OK => {
                        let (key, value) = (bytes(message.key, message.key_len), bytes(message.payload, message.len));
                        out.push(Message {
                            offset,
                            timestamp_ms: rd_kafka_message_timestamp(pointer, null_mut()),
                            key,
                            value,
                        });
                        out.leader_epoch = Some(rd_kafka_message_leader_epoch(pointer)).filter(|epoch| *epoch >= 0);
                        let (mut all, mut name, mut value, mut length, mut index) = (null_mut(), null(), null(), 0, 0);
                        if headers && rd_kafka_message_headers(pointer, &mut all) == OK {
                            while rd_kafka_header_get_all(all, index, &mut name, &mut value, &mut length) == OK {
                                out.headers
                                    .extend(bytes(value, length).map(|value| (offset, text(name), value.to_vec())));
                                index += 1;
                            }
                        }
                    }
                    code => {
                        return Err(FetchError { code: code.into(), reason: text(rd_kafka_message_errstr(pointer)) });
                    }
                }
            }
        }
        Ok(())
    }

    /// The high watermark of the last fetch, but at least `known`: that fetch may have been an earlier reader's. Zero once
    /// all readable messages are read.
    pub fn end_offset(&self, known: u64) -> u64 {
        if self.at_end {
            return 0;
        }
        let (mut low, mut high) = (-1, -1);
        // SAFETY: both handles are alive.
        unsafe {
            let topic = rd_kafka_topic_name(self.topic.0);
            rd_kafka_get_watermark_offsets(self.handle(), topic, self.lease.partition, &mut low, &mut high);
        }
        u64::try_from(high).unwrap_or(0).max(known)
    }
}

impl Drop for Fetcher {
    fn drop(&mut self) {
        // SAFETY: these messages were not destroyed yet, and the partition was started. The callback runs under the
        // queue's lock, so it has returned once it is removed.
        unsafe {
            if let Some((queue, _)) = &self.wakes {
                rd_kafka_queue_cb_event_enable(queue.0, None, null_mut());
            }
            self.received[self.next..].iter().for_each(|message| rd_kafka_message_destroy(*message));
            rd_kafka_consume_stop(self.topic.0, self.lease.partition);
        }
    }
}
