# rpm.sh fills this from the Debian package. The scripts do what that package's do.
%global __os_install_post %{nil}
%global _build_id_links none
%global _binary_payload w3.zstdio

# policy-rc.d lets an administrator install a package now and restart the node later.
%global may() [ -d /run/systemd/system ] && { [ ! -x /usr/sbin/policy-rc.d ] || /usr/sbin/policy-rc.d gamay.service %1; }

Name: gamay
Version: %{deb_version}
Release: %{deb_revision}
Summary: Real-time analytics store that speaks Apache Pinot's API
License: Apache-2.0

%description
A columnar OLAP database in one binary, with Apache Pinot's table configs, REST API and SQL.

%install
dpkg-deb --extract "$GAMAY_DEB" "%{buildroot}"
mv "%{buildroot}/usr/share/zsh/vendor-completions" "%{buildroot}/usr/share/zsh/site-functions"

%post
command -v systemctl >/dev/null || exit 0
[ "$1" -gt 1 ] || systemctl --quiet enable gamay.service || true
[ ! -d /run/systemd/system ] || systemctl daemon-reload || true
if %{may restart}; then
    if systemctl --quiet is-enabled gamay.service || systemctl --quiet is-active gamay.service; then
        systemctl restart gamay.service || true
    fi
fi

%preun
[ "$1" -eq 0 ] && command -v systemctl >/dev/null || exit 0
if %{may stop}; then
    systemctl stop gamay.service || true
fi
systemctl --quiet disable gamay.service || true

%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload || true

%files
%defattr(-,root,root,755)
%config(noreplace) /etc/default/gamay
/usr/bin/gamay
/usr/lib/systemd/system/gamay.service
/usr/share/bash-completion/completions/gamay
/usr/share/fish/vendor_completions.d/gamay.fish
/usr/share/zsh/site-functions/_gamay
/usr/share/gamay
/usr/share/man/man1/gamay*
%license /usr/share/doc/gamay
