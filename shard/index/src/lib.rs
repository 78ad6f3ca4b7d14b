//! Secondary indexes that are built from a segment and stored beside it.
