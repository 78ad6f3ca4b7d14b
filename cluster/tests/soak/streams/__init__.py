"""Real-time tables under the soak test's faults."""
