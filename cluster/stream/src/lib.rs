//! Stream sources and message decoders for real-time tables.
