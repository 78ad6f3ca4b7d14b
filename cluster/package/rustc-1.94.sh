#!/bin/sh
# A RUSTC_WRAPPER with which Rust 1.94 accepts the workspace's `if let` guards, which are stable from 1.95.
case ${CARGO_MANIFEST_DIR:-} in
    "${0%/cluster/package/*}"/*) RUSTC_BOOTSTRAP=1 exec "$@" '-Zcrate-attr=feature(if_let_guard)' ;;
    *) exec "$@" ;;
esac
