#!/usr/bin/env python3
"""Chooses the functions of the PGO profile that train_profile.py writes, and checks a profile against a binary.

  python3 perf/make_profile.py --check target/pgo/gamay --out perf/profiles/1.100.1.profdata.gz

A profile pays where code is branches and calls: HTTP, SQL, parsers, the way of a query through a shard. A function that is left
out is compiled as without a profile; with_pgo.sh has the flags for that.

`--check` says whether the compiler still finds a profile's functions: their names contain hashes of their types, which change
with the compiler and with the versions of dependencies.
"""
import argparse
import gzip
import os
import re
import shutil
import subprocess
import sys
import tempfile

# Modules of loops over rows, by parent. They were tuned without a profile, which would fit their branches to the training data.
# The JSON scanner, key indexes, row fetches and joins are not listed: they parse, or run for a few rows of each small query.
LOOP_MODULES = {
    "segfmt": "encoding decimal::scaled",
    "shard": "kernels",
    "shard::exec::aggregate": "decimals id_aggregates id_rows id_tally masked pair_log pairs small_sums sums valid",
    "shard::exec::column": "decimals decode frames loads nulls runs selection",
    "shard::exec::filter": "combinations decimals filter integers masks",
    "shard::exec::group_by": "group_codes group_runs id_groups keys partition_buffers",
    "shard::exec::query": "decimals numbers table_ids",
    "shard::exec::top_n": "per_key",
    "shard_plan": "decimal_ops::scaled eval::in_set eval::key_set group hash_index packed_keys pair_set top_per_key",
    "shard_plan::aggregate": "byte_set decimals distinct totals",
    "cluster_sql::execution::window": "decimal_sums packed_sort running",
}
LOOPS = [f"{parent}::{module}" for parent, modules in LOOP_MODULES.items() for module in modules.split()]
# Also the FSST library's loops, and the benchmark client, whose plain loops are the yardstick of the kernels.
LEFT_OUT = re.compile(rf"\b({'|'.join([*LOOPS, 'fsst', 'gamay_perf'])})\b")
# What ran less often than this tells nothing, and would make the file several times larger.
LEAST = 1000
# Of fewer functions of a crate all may have been inlined.
MANY = 10
# A symbol in Rust's v0 mangling: tags for the nesting, the crate's hash, and then the path with a length before each part.
SYMBOL = r"_R(?:[IY]|N[A-Za-z]|[MX](?:s[0-9A-Za-z]*_)?)*C(?:s[0-9A-Za-z]*_)?(\d\w+)"


def llvm_version(*command):
    return re.search(r"LLVM version:? (\d+)", subprocess.check_output(command, text=True))[1]


def profdata():
    """An llvm-profdata of the compiler's LLVM version: others do not read its files."""
    needed = llvm_version("rustc", "-vV")
    library = subprocess.check_output(["rustc", "--print", "target-libdir"], text=True).strip()
    usual = [os.path.join(os.path.dirname(library), "bin", "llvm-profdata"), f"llvm-profdata-{needed}", "llvm-profdata"]
    candidates = [given] if (given := os.environ.get("LLVM_PROFDATA")) else usual
    for tool in filter(None, map(shutil.which, candidates)):
        if llvm_version(tool, "merge", "--version") == needed:
            return tool
    sys.exit(f"found no llvm-profdata of LLVM {needed} as {' or '.join(candidates)}: "
             f"run `rustup component add llvm-tools` or `apt install llvm-{needed}`, or set LLVM_PROFDATA")


def defining_path(symbol):
    """The parts of the path at which a function is defined: for a method, up to the module of its `impl`."""
    found = re.search(SYMBOL, symbol, re.A)
    rest, parts = found[1] if found else "", []
    while length := re.match(r"([1-9]\d*)_?", rest):
        end = length.end() + int(length[1])
        parts.append(rest[length.end():end])
        rest = rest[end:]
    return parts


def worth_keeping(record):
    """Whether a function of the text form, which is its name, a hash and its counters, belongs into the profile."""
    name = "::".join(defining_path(record.split("\n", 1)[0]))
    counters = re.findall(r"^\d+$", record.partition("# Counter Values:\n")[2].partition("#")[0], re.M)
    return not LEFT_OUT.search(name) and max(map(int, counters)) >= LEAST


def names(content):
    """By crate: the functions that a profile or a program names."""
    found = {}
    for name in {match[0].decode() for match in re.finditer(SYMBOL.encode(), content)}:
        if path := defining_path(name):
            found.setdefault(path[0], set()).add(name)
    return found


def lost(counted, built):
    """Crates of which a program has none of the functions that a profile is about."""
    counted, built = names(counted), names(built)
    # The benchmark client is a program of its own.
    counted.pop("gamay_perf", None)
    # Many are inlined everywhere and have no name in the program.
    return sorted(crate for crate, of in counted.items() if len(of) >= MANY and not of & built.get(crate, set()))


def write(tool, files, path):
    """Merges files of counts into a compressed profile."""
    with tempfile.TemporaryDirectory() as folder:
        text, profile = f"{folder}/text", f"{folder}/profile"
        subprocess.run([tool, "merge", "--text", "--sparse", "-o", text, *files], check=True)
        with open(text) as file:
            head, body = re.fullmatch(r"((?:[#:][^\n]*\n)+)(.*)", file.read(), re.S).groups()
        if not body.strip():
            sys.exit(f"{path} is unchanged, because no instrumented function ran: run make profile")
        records = re.split(r"\n\n+", body.strip())
        if not any(map(defining_path, records)):
            sys.exit(f"{path} is unchanged, because the compiler names functions in a way that {__file__} cannot read")
        kept = [record for record in records if worth_keeping(record)]
        with open(text, "w") as file:
            file.write(head + "\n\n".join(kept) + "\n")
        subprocess.run([tool, "merge", "--sparse", "-o", profile, text], check=True)
        with open(profile, "rb") as file, open(path, "wb") as out, gzip.GzipFile("", "wb", 9, out, 0) as packed:
            packed.write(file.read())
    print(f"{path}: {len(kept)} of {len(records)} functions that ran, {os.path.getsize(path) / 1e6:.1f} MB")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    action = parser.add_mutually_exclusive_group(required=True)
    action.add_argument("--check", metavar="PROGRAM", help="say which crates of a program the profile does not fit any more")
    action.add_argument("--check-tool", action="store_true", help="check that an llvm-profdata fits the compiler")
    parser.add_argument("--out", required=True, metavar="PROFILE")
    args = parser.parse_args()
    if args.check_tool:
        profdata()
        return
    with gzip.open(args.out) as profile, open(args.check, "rb") as program:
        gone = lost(profile.read(), program.read())
    if gone:
        print(f"{args.out} does not fit {', '.join(gone)} any more, and small queries take more CPU time; to mend it: make profile")


if __name__ == "__main__":
    main()
