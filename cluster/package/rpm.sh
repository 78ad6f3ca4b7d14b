#!/bin/sh
# Writes an RPM with the files of a Debian package.
#   rpm.sh PACKAGE.deb FOLDER
set -eu
GAMAY_DEB=$(realpath "$1")
export GAMAY_DEB
version=$(dpkg-deb --field "$1" Version)
machine=$(dpkg-architecture --host-arch "$(dpkg-deb --field "$1" Architecture)" --force --query DEB_HOST_GNU_CPU 2>/dev/null)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
rpmbuild -bb --quiet --target "$machine-linux" --define "_topdir $work" --define "_dbpath $work/db" \
    --define "deb_version $(echo "${version%-*}" | tr - '~')" --define "deb_revision ${version##*-}" "$(dirname "$0")/gamay.spec"
mkdir -p "$2"
mv "$work"/RPMS/*/*.rpm "$2"
