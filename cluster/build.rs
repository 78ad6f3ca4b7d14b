//! Lets a binary that is built on Debian 12 or Ubuntu 22.04 run with glibc 2.34 and GCC 11's C++ library, whichever GCC builds it.

const SOURCE: &str = "package/glibc_compat.c";

fn main() {
    println!("cargo::rerun-if-changed={SOURCE}");
    if !matches!(std::env::var("TARGET").as_deref(), Ok("x86_64-unknown-linux-gnu" | "aarch64-unknown-linux-gnu")) {
        return;
    }
    for object in cc::Build::new().file(SOURCE).compile_intermediates() {
        println!("cargo::rustc-link-arg-bins={}", object.display());
    }
    println!("cargo::rustc-link-arg-bins=-Wl,--wrap=hypot,--wrap=hypotf,--wrap=__cxa_call_terminate,-lm,-lstdc++");
}
