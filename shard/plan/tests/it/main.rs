//! The integration tests, in one binary because each binary takes seconds to link.

mod aggregates;
mod columns;
mod hashing;
mod reduce;
mod run;
mod scalars;
mod wire;
