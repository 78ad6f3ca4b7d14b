//! Everything from a file to a segment, through the crate's public face.

mod build;
mod cases;
mod formats;
mod infer;
mod model;
mod several_files;
mod star_tree;
mod support;
