#!/bin/sh
# Writes what users download: the Debian package, an RPM and a tarball of the same files, and their checksums.
#   dist.sh PACKAGE.deb FOLDER      with PORTABLE=no there is no RPM
set -eu
package=$1 folder=$2
machine=$(dpkg-architecture --host-arch "$(dpkg-deb --field "$package" Architecture)" --force --query DEB_HOST_GNU_CPU 2>/dev/null)
name=gamay-$(dpkg-deb --field "$package" Version | sed 's/-[^-]*$//')-linux-$machine
files=$(mktemp -d)
trap 'rm -rf "$files"' EXIT
dpkg-deb --extract "$package" "$files/root"
mkdir "$files/$name"
mv "$files/root/usr/bin" "$files/root/usr/share" "$files/$name"

mkdir -p "$folder"
rm -f "$folder"/gamay_*.deb "$folder"/gamay-*.rpm "$folder"/gamay-*.tar.gz
cp "$package" "$folder"
[ "${PORTABLE:-yes}" = no ] || sh "$(dirname "$0")/rpm.sh" "$package" "$folder"
tar --create --gzip --sort=name --owner=0 --group=0 --numeric-owner --file "$folder/$name.tar.gz" --directory "$files" "$name"
cd "$folder"
sha256sum gamay_*.deb $(find . -maxdepth 1 -name 'gamay-*.rpm' -printf '%f ') "$name.tar.gz" >SHA256SUMS
cat SHA256SUMS
