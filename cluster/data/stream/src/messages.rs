//! A batch of undecoded messages.

use std::ops::Range;

/// A batch ends with the message that takes it past this size.
pub(crate) const BATCH_BYTES: usize = 1 << 20;

/// Messages of one partition in offset order. Offsets may have gaps.
#[derive(Debug, Default)]
pub struct Messages {
    pub partition: u32,
    /// Where reading continues. It also advances without messages, past transaction markers and aborted transactions.
    pub next_offset: u64,
    /// The end of the partition as last seen. The lag is `end_offset - next_offset`.
    pub end_offset: u64,
    pub(crate) leader_epoch: Option<i32>,
    entries: Vec<Entry>,
    data: Vec<u8>,
    /// Offset, name and value, in offset order.
    pub(crate) headers: Vec<(u64, String, Vec<u8>)>,
}

#[derive(Debug)]
struct Entry {
    offset: u64,
    timestamp_ms: i64,
    key: Option<Range<usize>>,
    value: Option<Range<usize>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Message<'a> {
    pub offset: u64,
    /// When it was produced; negative if unknown.
    pub timestamp_ms: i64,
    pub key: Option<&'a [u8]>,
    /// `None` for a tombstone.
    pub value: Option<&'a [u8]>,
}

impl Messages {
    pub fn new(partition: u32, next_offset: u64) -> Messages {
        Messages { partition, next_offset, end_offset: next_offset, ..Messages::default() }
    }

    pub(crate) fn reserve(&mut self, messages: usize, bytes: usize) {
        self.entries.reserve(messages);
        self.data.reserve(bytes);
    }

    pub fn push(&mut self, message: Message<'_>) {
        let mut store = |bytes: &[u8]| {
            self.data.extend_from_slice(bytes);
            self.data.len() - bytes.len()..self.data.len()
        };
        let (key, value) = (message.key.map(&mut store), message.value.map(&mut store));
        self.entries.push(Entry { offset: message.offset, timestamp_ms: message.timestamp_ms, key, value });
        self.next_offset = message.offset + 1;
        self.end_offset = self.end_offset.max(self.next_offset);
    }

    /// The leader epoch for a position at `next_offset` or before it. It is that of the last message: a truncation cuts
    /// off the later epochs too, so they serve for earlier offsets. `None` if the stream does not tell.
    pub fn leader_epoch(&self) -> Option<i32> {
        self.leader_epoch
    }

    /// Removes the messages from `index` on, and returns them.
    pub(crate) fn split_off(&mut self, index: usize) -> Messages {
        let entries = self.entries.split_off(index);
        let rest = Messages { entries, data: self.data.clone(), headers: self.headers.clone(), ..*self };
        self.next_offset = rest.entries.first().map_or(self.next_offset, |first| first.offset);
        rest
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn bytes(&self) -> usize {
        self.data.len()
    }

    pub fn get(&self, index: usize) -> Message<'_> {
        let Entry { offset, timestamp_ms, key, value } = &self.entries[index];
        let bytes = |range: &Option<Range<usize>>| range.clone().map(|range| &self.data[range]);
        Message { offset: *offset, timestamp_ms: *timestamp_ms, key: bytes(key), value: bytes(value) }
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Message<'_>> + ExactSizeIterator {
        (0..self.len()).map(|index| self.get(index))
    }

    /// The last header of that name, as in Kafka's clients.
    pub(crate) fn header(&self, offset: u64, name: &str) -> Option<&[u8]> {
        let before = &self.headers[..self.headers.partition_point(|header| header.0 <= offset)];
        let mut own = before.iter().rev().take_while(|header| header.0 == offset);
        own.find(|header| header.1 == name).map(|header| header.2.as_slice())
    }
}
