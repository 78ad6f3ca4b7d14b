//! Plans and answers of cluster-sql, over tables in memory.

mod cases;
mod common;
mod converted_literals;
mod eager;
mod explain;
mod front_end;
mod join_plans;
mod joins;
mod like;
mod nesting;
mod parameters;
mod ranking;
mod window_frames;
mod zone;
