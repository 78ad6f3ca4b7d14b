#!/bin/sh
# Runs a command with cargo set up for profile-guided optimisation. A missing or stale profile costs speed, never the build.
#   with_pgo.sh PROFILE FOLDER COMMAND ...      optimise with the profile
#   with_pgo.sh --record FOLDER COMMAND ...     instrument, to record one
#
# Only the workspace's crates are affected, with the generic code that they instantiate, so the dependencies of `make build` are reused.
set -eu
profile=$1
mkdir -p "$2"
folder=$(cd "$2" && pwd)
shift 2
# Starts functions on cache lines. Otherwise an unrelated change can shift a kernel and slow it by a tenth.
flags="-Cllvm-args=-align-all-functions=6"
if [ "$profile" = --record ]; then
    flags="$flags '-Cprofile-generate=$folder/counts'"
elif [ -e "$profile" ]; then
    counts=$folder/$(cksum <"$profile" | cut -d ' ' -f 1).profdata
    if [ ! -e "$counts" ]; then
        gunzip -c "$profile" >"$counts.new"
        mv "$counts.new" "$counts"
    fi
    flags="$flags '-Cprofile-use=$counts' -Cllvm-args=-no-pgo-warn-mismatch"
    # What the training did not run may be hot for a user. LLVM would compile it for size, without SIMD or inlining, and with a
    # large profile also every function that the profile lacks. 325 is the usual threshold of an #[inline] function.
    untrained="pgso=false inline-cold-callsite-threshold=325 inlinecold-threshold=325"
    untrained="$untrained profile-summary-huge-working-set-size-threshold=1000000"
    # Hot and cold are otherwise shares of all counts, in which loops over rows would drown what runs once per query.
    for option in $untrained profile-summary-hot-count=100000 profile-summary-cold-count=0; do
        flags="$flags -Cllvm-args=-$option"
    done
else
    echo "gamay: $profile does not exist, so this build has no profile-guided optimisation; \`make profile\` creates it" >&2
fi
# Named by its flags: cargo notices another wrapper, but not a changed one.
RUSTC_WORKSPACE_WRAPPER=$folder/rustc-$(echo "$flags" | cksum | cut -d ' ' -f 1)
export RUSTC_WORKSPACE_WRAPPER
cat >"$RUSTC_WORKSPACE_WRAPPER" <<END
#!/bin/sh
[ "\${CARGO_CRATE_NAME:-build_script_build}" != build_script_build ] || exec "\$@"
# A profile names functions by symbols, which hash this value. Cargo's own changes with a crate's folder and dependencies.
for argument; do
    shift
    case \$argument in metadata=*) argument=metadata=\$CARGO_PKG_NAME ;; esac
    set -- "\$@" "\$argument"
done
exec "\$@" $flags
END
chmod +x "$RUSTC_WORKSPACE_WRAPPER"
exec "$@"
