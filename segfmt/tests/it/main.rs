//! The integration tests, in one binary because each binary takes seconds to link.

mod corruption;
mod decimals;
mod fsst;
mod golden;
mod roundtrip;
mod star_tree;
#[path = "support/star_tree.rs"]
mod star_tree_support;
mod support;
