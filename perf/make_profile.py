#!/usr/bin/env python3
"""Makes the profile that `make pgo` compiles with (perf/profiles) from the counts of an instrumented run.

  python3 perf/make_profile.py --counts FOLDER --out perf/profiles/1.95.0.profdata.gz
  python3 perf/make_profile.py --check target/pgo/gamay --out perf/profiles/1.95.0.profdata.gz

`make profile` does all of it. A profile tells the compiler which branches are taken and which calls happen often; that pays
where code is branches and calls: HTTP, SQL, the way of a query through a shard. The loops over rows are left out. They were
tuned by hand and get slower with it, and their counts are so large that everything else would pass for code that never runs.

`--check` says whether the compiler still finds a profile's functions: their names contain hashes of their types, which change
with the compiler and with the versions of dependencies.
"""
import argparse
import glob
import gzip
import os
import re
import subprocess
import sys
import tempfile

# Modules with loops over rows.
LOOPS = re.compile(r"\b(shard::kernels|segfmt::encoding|shard(_plan|::exec|::exec::\w+|_plan::\w+)::(%s))\b" % "|".join((
    "id_tally", "pair_set", "group", "distinct",
    "hash_index", "packed_keys", "partition_buffers", "totals", "decimals", "scaled", "in_set", "integers", "combinations",
    "id_groups", "id_rows", "id_aggregates", "selection", "masked", "masks", "filter::+filter", "keys", "valid", "pairs", "pair_log", "loads",
    "sums", "small_sums", "group_runs", "group_codes", "table_ids", "decode", "frames", "id_test", "nulls", "numbers", "runs")))
# What ran less often than this tells nothing, and would make the file several times larger.
LEAST = 1000
# Of fewer functions of a crate all may have been inlined.
MANY = 10


def profdata():
    """The tool of the compiler's own LLVM: others do not read its files."""
    library = subprocess.run(["rustc", "--print", "target-libdir"], capture_output=True, text=True, check=True).stdout.strip()
    tool = os.path.join(os.path.dirname(library), "bin", "llvm-profdata")
    tool = os.environ.get("LLVM_PROFDATA", tool)
    if not os.access(tool, os.X_OK):
        sys.exit(f"{tool} is not there: rustup component add llvm-tools, or set LLVM_PROFDATA to one of the version in rustc -vV")
    outputs = (subprocess.check_output(command, text=True) for command in (["rustc", "-vV"], [tool, "merge", "--version"]))
    needed, found = (re.search(r"LLVM version:? (\d+)", output)[1] for output in outputs)
    if found != needed:
        sys.exit(f"{tool} is from LLVM {found}, but the compiler's profiles need LLVM {needed}")
    return tool


def worth_keeping(record):
    """Whether a function of the text form, which is its name, a hash and its counters, belongs into the profile."""
    # Names have a number before each part, or dots between them.
    name = re.sub(r"\d+|\.\.", "::", record.split("\n", 1)[0])
    counters = re.findall(r"^\d+$", record.partition("# Counter Values:\n")[2].partition("#")[0], re.M)
    return not LOOPS.search(name) and max(map(int, counters)) >= LEAST


def names(content):
    """By crate: the functions that a profile or a program names, without those of traits."""
    found = {}
    for name in set(re.findall(rb"_ZN\d+[a-z][A-Za-z0-9_.$]+?17h[0-9a-f]{16}E", content)):
        length = re.match(rb"_ZN(\d+)", name)
        found.setdefault(name[length.end():][:int(length[1])].decode(), set()).add(name)
    return found


def lost(counted, built):
    """Crates of which a program has none of the functions that a profile is about."""
    counted, built = names(counted), names(built)
    # The benchmark client is a program of its own.
    counted.pop("gamay_perf", None)
    # Many are inlined everywhere and have no name in the program.
    return sorted(crate for crate, of in counted.items() if len(of) >= MANY and not of & built.get(crate, set()))


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--counts", help="folder with what the instrumented programs wrote")
    parser.add_argument("--check", metavar="PROGRAM", help="say which crates of a program the profile does not fit any more")
    parser.add_argument("--check-tool", action="store_true", help="only check that llvm-profdata fits the compiler")
    parser.add_argument("--out", required=True, metavar="PROFILE")
    args = parser.parse_args()
    if args.check_tool:
        profdata()
        return
    if args.check:
        with gzip.open(args.out) as profile, open(args.check, "rb") as program:
            gone = lost(profile.read(), program.read())
        if gone:
            print(f"{args.out} does not fit {', '.join(gone)} any more, and small queries take more CPU time; to mend it: make profile")
        return
    tool, files = profdata(), glob.glob(os.path.join(args.counts, "*.profraw"))
    if not files:
        sys.exit(f"no counts in {args.counts}")
    with tempfile.TemporaryDirectory() as folder:
        text, profile = f"{folder}/text", f"{folder}/profile"
        subprocess.run([tool, "merge", "--text", "--sparse", "-o", text, *files], check=True)
        with open(text) as file:
            head, body = re.fullmatch(r"((?:[#:][^\n]*\n)+)(.*)", file.read(), re.S).groups()
        records = re.split(r"\n\n+", body.strip())
        kept = [record for record in records if worth_keeping(record)]
        with open(text, "w") as file:
            file.write(head + "\n\n".join(kept) + "\n")
        subprocess.run([tool, "merge", "--sparse", "-o", profile, text], check=True)
        with open(profile, "rb") as file, open(args.out, "wb") as out, gzip.GzipFile("", "wb", 9, out, 0) as packed:
            packed.write(file.read())
    print(f"{args.out}: {len(kept)} of {len(records)} functions that ran, {os.path.getsize(args.out) / 1e6:.1f} MB")


if __name__ == "__main__":
    main()
