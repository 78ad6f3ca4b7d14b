#!/bin/sh
# Writes a guest's files to FOLDER, which cluster/package/arm64.sh has prepared.
#   linux.sh FOLDER busybox | linux-4k | linux-64k
#
# Debian has no kernel with 64 KiB pages, so a small one is built from its source.
set -eu
folder=$1 name=$2
config=$(realpath "$(dirname "$0")/linux-64k.config")
export APT_CONFIG="$folder/apt.conf"
rm -rf "$folder/$name.build"
mkdir "$folder/$name.build"
cd "$folder/$name.build"
apt-get update -qq

unpack() {
    apt-get download -qq "$1"
    dpkg-deb --extract ./*.deb .
}

# The versioned package behind a metapackage.
current() {
    apt-cache depends "$1" | sed -n 's/.*Depends: \(linux-.*\)/\1/p' | head -n 1
}

case $name in
    busybox)
        unpack busybox-static
        result=$(find . -type f -path '*/bin/busybox')
        ;;
    linux-4k)
        unpack "$(current linux-image-cloud-arm64)"
        result=$(echo boot/vmlinuz-*)
        ;;
    linux-64k)
        echo "gamay: building a kernel with 64 KiB pages, once; this takes over ten minutes on two cores" >&2
        unpack "$(current linux-source)"
        tar --extract --file usr/src/linux-source-*.tar.xz --strip-components 1
        unset MAKEFLAGS
        export ARCH=arm64 CROSS_COMPILE=aarch64-linux-gnu-
        KCONFIG_ALLCONFIG=$config make --silent allnoconfig
        if grep ^CONFIG "$config" | grep -Fxvf .config; then
            echo "gamay: this kernel's configuration did not accept the options above" >&2
            exit 1
        fi
        make --silent --jobs "$(nproc)" Image
        result=arch/arm64/boot/Image
        ;;
esac
touch "$result"
mv "$result" "$folder/$name"
rm -rf "$folder/$name.build"
