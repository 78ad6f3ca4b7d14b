#!/bin/sh
# Runs a command with cargo set up to cross-compile for arm64 on Debian 12, after fetching what is missing into FOLDER.
#   arm64.sh FOLDER COMMAND ...
#
# The arm64 libraries are unpacked, not installed: installing them would upgrade the host's to the same versions.
set -eu
mkdir -p "$1"
folder=$(cd "$1" && pwd)
shift
target=aarch64-unknown-linux-gnu
sysroot=$folder/sysroot
libraries=$sysroot/usr/lib/aarch64-linux-gnu

# With this, apt sees the arm64 packages of the host's sources, and leaves the host's state alone.
cat >"$folder/apt.conf" <<END
APT::Architecture "arm64";
APT::Architectures { "arm64"; };
APT::Sandbox::User "$(id -un)";
Dir::State "$folder/apt";
Dir::State::status "/dev/null";
Dir::Cache "$folder/apt";
END

if [ ! -d "$sysroot" ]; then
    rm -rf "$sysroot.new"
    mkdir -p "$folder/apt/lists/partial" "$sysroot.new"
    (
        cd "$sysroot.new"
        export APT_CONFIG="$folder/apt.conf"
        apt-get update -qq
        apt-get download -qq libc6 libgcc-s1 libstdc++6 libhwloc-dev libssl-dev libssl3 libudev-dev libudev1 zlib1g-dev zlib1g
        for package in *.deb; do
            dpkg-deb --extract "$package" .
            rm "$package"
        done
        find . -type l -lname '/*' | while read -r link; do ln -sfnr ".$(readlink "$link")" "$link"; done
    )
    mv "$sysroot.new" "$sysroot"
fi

[ -d "$(rustc --print target-libdir --target $target)" ] || rustup target add $target

export CARGO_TARGET_DIR="$folder/target" CARGO_BUILD_TARGET=$target
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
export PKG_CONFIG_LIBDIR="$libraries/pkgconfig" PKG_CONFIG_SYSROOT_DIR="$sysroot"
export QEMU_LD_PREFIX="$sysroot" QEMU_CPU=neoverse-n1
# librdkafka's configure script reads only these variables.
export CC=aarch64-linux-gnu-gcc CXX=aarch64-linux-gnu-g++ HOST_CC=cc HOST_CXX=c++
export CPPFLAGS="-I$sysroot/usr/include -I$sysroot/usr/include/aarch64-linux-gnu" LDFLAGS="-L$libraries"
export CFLAGS_aarch64_unknown_linux_gnu="$CPPFLAGS"
exec "$@"
