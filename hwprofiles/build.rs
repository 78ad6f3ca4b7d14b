//! Links hwloc statically, so that a binary does not need the version of the system that built it.
//!
//! hwlocality asks for `-lhwloc`, and its own static build downloads the source. Cargo puts this script's directory before
//! the system's, so the linker finds the archive there and never sees the shared library.

use std::error::Error;
use std::path::Path;
use std::{env, fs};

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    if env::var_os("CARGO_FEATURE_HWLOC").is_none() {
        return Ok(());
    }

    let archive = Path::new(&pkg_config::get_variable("hwloc", "libdir")?).join("libhwloc.a");
    if !archive.exists() {
        println!("cargo::warning=there is no {}, so the binary will need hwloc's shared library", archive.display());
        return Ok(());
    }

    let out = env::var("OUT_DIR")?;
    fs::write(Path::new(&out).join("libhwloc.a"), fs::read(&archive)?)?;
    println!("cargo::rerun-if-changed={}", archive.display());
    println!("cargo::rustc-link-search=native={out}");
    Ok(())
}
