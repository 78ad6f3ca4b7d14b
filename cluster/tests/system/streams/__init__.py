"""Real-time tables on Kafka and on the embedded stream."""
