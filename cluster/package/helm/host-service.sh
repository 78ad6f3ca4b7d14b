#!/bin/sh
# The part of migrate-host.py that runs on the host, as root. Every action is safe to repeat.
#   check|check-restore|release|restore DATA_DIR UNIT NODE_ID POD_USER_ID
set -eu
action=$1 unit=$3 node=$4 user=$5
# With DynamicUser, /var/lib/gamay is a link.
dir=$(realpath -e -- "$2")
# The owner, mode and feature level from before the migration.
record=$dir/host-owner

fail() {
    echo "error: $*" >&2
    exit 1
}

await_unused() {
    flock --timeout 120 "$dir/lock" true || fail "a node still runs in $dir; stop it, or check --unit"
}

grep -Eqs "\"node\": *$node," "$dir/identity" || fail "$dir is not the data directory of node $node; pass --data-dir"
level=$(cut -d " " -f 1 "$dir/version")
case $action in
check)
    [ "$(systemctl show --property=LoadState --value -- "$unit")" != not-found ] || fail "there is no service $unit; pass --unit"
    [ ! -f "/etc/systemd/system/${unit%.service}.service" ] ||
        fail "a unit in /etc/systemd/system cannot be masked; move $unit to /usr/local/lib/systemd/system"
    echo "$dir"
    ;;
check-restore)
    command -v gamay || fail "gamay is not on the host's PATH; install it, or pass --skip-version-check"
    [ ! -s "$record" ] || [ "$(cut -d " " -f 3 "$record")" = "$level" ] ||
        fail "the feature level has risen since the migration; upgrade the host's package and pass --skip-version-check"
    ;;
release)
    systemctl stop -- "$unit"
    # Neither a reboot nor a package upgrade may start it beside the pod.
    systemctl mask -- "$unit"
    await_unused
    if [ ! -s "$record" ]; then
        rm -f "$record"
        printf '%s %s\n' "$(stat --format='%u:%g %a' "$dir")" "$level" >"$record"
        sync "$record" "$dir"
    fi
    chown -hR "$user:$user" "$dir"
    # With these bits on the root, the kubelet leaves the modes of the files alone.
    chmod g+rwxs "$dir"
    ;;
restore)
    systemctl stop -- "$unit"
    await_unused
    [ ! -e "$dir/saved-flags.host.toml" ] || mv -T "$dir/saved-flags.host.toml" "$dir/saved-flags.toml"
    rm -f "$dir/kubernetes-labels.json" "$dir/kubernetes-profile.toml"
    if [ -s "$record" ]; then
        read -r owner mode _ <"$record"
        chown -hR -- "$owner" "$dir"
        # Five digits also clear the setgid bit.
        chmod -- "00$mode" "$dir"
        rm "$record"
    fi
    systemctl unmask -- "$unit"
    systemctl start -- "$unit"
    ;;
*) fail "unknown action $action" ;;
esac
