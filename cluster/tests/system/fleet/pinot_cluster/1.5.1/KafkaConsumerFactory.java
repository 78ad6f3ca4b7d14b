package org.apache.pinot.plugin.stream.kafka30;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.PartitionInfo;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.pinot.spi.stream.*;

/** Replaces pinot-kafka-3.0, under the name that table configs use. It has no TLS or login. */
public class KafkaConsumerFactory extends StreamConsumerFactory {
  public StreamMetadataProvider createPartitionMetadataProvider(String client, int partition) {
    return new Connection(_streamConfig, partition);
  }

  public StreamMetadataProvider createStreamMetadataProvider(String client) {
    return new Connection(_streamConfig, 0);
  }

  public PartitionGroupConsumer createPartitionGroupConsumer(String client, PartitionGroupConsumptionStatus status) {
    return new Connection(_streamConfig, status.getStreamPartitionGroupId());
  }

  static class Connection implements StreamMetadataProvider, PartitionGroupConsumer {
    final KafkaConsumer<byte[], byte[]> consumer;
    final TopicPartition partition;

    Connection(StreamConfig config, int number) {
      Map<String, String> stream = config.getStreamConfigsMap();
      Map<String, Object> settings = Map.of(
          "bootstrap.servers", stream.get("stream.kafka.broker.list"),
          "isolation.level", stream.getOrDefault("stream.kafka.isolation.level", "read_uncommitted"),
          "auto.offset.reset", "earliest",
          "enable.metrics.push", false);
      consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
      partition = new TopicPartition(config.getTopicName(), number);
      consumer.assign(List.of(partition));
    }

    public int fetchPartitionCount(long timeoutMs) {
      return fetchPartitionIds(timeoutMs).size();
    }

    public synchronized Set<Integer> fetchPartitionIds(long timeoutMs) {
      var partitions = consumer.partitionsFor(partition.topic());
      return partitions.stream().map(PartitionInfo::partition).collect(Collectors.toSet());
    }

    public synchronized LongMsgOffset fetchStreamPartitionOffset(OffsetCriteria criteria, long timeoutMs) {
      if (!criteria.isSmallest() && !criteria.isLargest()) {
        throw new IllegalArgumentException("the offset must be smallest or largest");
      }
      var assigned = consumer.assignment();
      var offsets = criteria.isSmallest() ? consumer.beginningOffsets(assigned) : consumer.endOffsets(assigned);
      return new LongMsgOffset(offsets.get(partition));
    }

    public boolean supportsOffsetLag() {
      return false;
    }

    public synchronized Batch fetchMessages(StreamPartitionMsgOffset start, int timeoutMs) {
      consumer.seek(partition, ((LongMsgOffset) start).getOffset());
      var records = consumer.poll(Duration.ofMillis(timeoutMs));
      List<BytesStreamMessage> messages = new ArrayList<>();
      StreamPartitionMsgOffset next = start;
      for (var record : records) {
        next = new LongMsgOffset(record.offset() + 1);
        if (record.value() != null) {
          var metadata = new StreamMessageMetadata.Builder()
              .setRecordIngestionTimeMs(record.timestamp())
              .setSerializedValueSize(record.serializedValueSize())
              .setOffset(new LongMsgOffset(record.offset()), next);
          messages.add(new BytesStreamMessage(record.key(), record.value(), metadata.build()));
        }
      }
      return new Batch(messages, records.count(), next);
    }

    public synchronized void close() {
      consumer.close();
    }
  }

  record Batch(
      List<BytesStreamMessage> messages, int getUnfilteredMessageCount, StreamPartitionMsgOffset getOffsetOfNextBatch)
      implements MessageBatch<byte[]> {
    public int getMessageCount() {
      return messages.size();
    }

    public BytesStreamMessage getStreamMessage(int index) {
      return messages.get(index);
    }

    public long getSizeInBytes() {
      return messages.stream().mapToLong(BytesStreamMessage::getLength).sum();
    }
  }
}
