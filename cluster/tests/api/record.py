"""Records the public Rust API of the checkout as code that stops compiling when the API breaks. Run it at a release.

  python3 cluster/tests/api/record.py > cluster/tests/api/COMMIT.inc

The output names every public path, method and field, and matches every exhaustive enum and struct in full, so that a
new variant or field is an error too. tests/it/released_api.rs includes it. Signatures are check.py's job.
"""

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path


def rustdoc_files():
    """Documents the workspace's libraries and returns their JSON files."""
    metadata = json.loads(subprocess.check_output("cargo metadata --no-deps --format-version=1".split()))
    with tempfile.TemporaryDirectory() as folder:
        # JSON output is unstable. Setting the variable for cargo too would rebuild every dependency.
        rustdoc = Path(folder, "rustdoc")
        rustdoc.write_text('#!/bin/sh\nRUSTC_BOOTSTRAP=1 exec rustdoc "$@" -Zunstable-options --output-format=json\n')
        rustdoc.chmod(0o755)
        command = "cargo doc --locked --workspace --lib --no-deps".split()
        subprocess.run(command, env=os.environ | {"RUSTDOC": str(rustdoc)}, check=True)
    targets = [target for package in metadata["packages"] for target in package["targets"]]
    names = sorted(target["name"] for target in targets if target["kind"] == ["lib"])
    return [Path(metadata["target_directory"], "doc", f"{name}.json") for name in names]


def is_generic(inner):
    """Such an item cannot be named without type arguments, so only its path is recorded."""
    return any("lifetime" not in parameter["kind"] for parameter in inner["generics"]["params"])


def is_exhaustive(item):
    return "non_exhaustive" not in json.dumps(item["attrs"])


class Library:
    def __init__(self, file):
        self.name = file.stem
        self.document = json.loads(file.read_text())
        self.described = set()

    def item(self, number):
        return self.document["index"].get(str(number))

    def statements(self):
        return self.module(self.item(self.document["root"]), self.name)

    def module(self, module, prefix):
        for number in module["inner"]["module"]["items"]:
            item = self.item(number)
            name = item["name"]
            if export := item["inner"].get("use"):
                name = export["name"]
                item = self.item(export["id"])
                if export["is_glob"]:
                    if item and "module" in item["inner"]:
                        yield from self.module(item, prefix)
                    continue
            path = f"{prefix}::{name}"
            yield f"use {path} as _;"
            # An item of another crate is described with that crate.
            if item and "module" in item["inner"]:
                yield from self.module(item, path)
            elif item and item["id"] not in self.described:
                self.described.add(item["id"])
                yield from self.members(item, path)

    def members(self, item, path):
        [(kind, inner)] = item["inner"].items()
        if kind not in ("struct", "enum") or is_generic(inner):
            return
        if kind == "struct":
            pattern = self.fields(item, inner["kind"])
            if pattern != "{ .. }":
                yield f"let _ = |{path} {pattern}| ();"
        elif inner["variants"]:
            variants = [self.item(number) for number in inner["variants"]]
            arms = [f"T::{v['name']} {self.fields(v, v['inner']['variant']['kind'])}" for v in variants]
            if inner["has_stripped_variants"] or not is_exhaustive(item):
                arms.append("_")
            yield f"{{ use {path} as T; let _ = |v| match v {{ {' | '.join(arms)} => () }}; }}"
        for number in inner["impls"]:
            block = self.item(number)["inner"]["impl"]
            if block["trait"] or is_generic(block):
                continue
            for member in map(self.item, block["items"]):
                function = member["inner"].get("function")
                if not (function and is_generic(function)):
                    yield f"let _ = {path}::{member['name']};"

    def fields(self, item, shape):
        """A pattern that names each public field."""
        names, complete = [], is_exhaustive(item)
        if isinstance(shape, dict) and "tuple" in shape:
            names = [index for index, field in enumerate(shape["tuple"]) if field is not None]
            complete &= len(names) == len(shape["tuple"])
        elif isinstance(shape, dict):
            [named] = shape.values()
            names = [self.item(field)["name"] for field in named["fields"]]
            complete &= not named["has_stripped_fields"]
        parts = [f"{name if isinstance(name, int) else raw(name)}: _" for name in names] + ([] if complete else [".."])
        return f"{{ {', '.join(parts)} }}" if parts else "{}"


def raw(name):
    return f"r#{name}" if name in ("type", "in", "as", "where", "match", "ref", "final", "override") else name


def main():
    statements = {statement for file in rustdoc_files() for statement in Library(file).statements()}
    lines = ["// Written by record.py. Never edit the record of a release.", "{", *sorted(statements), "}", ""]
    sys.stdout.write("\n".join(lines))


if __name__ == "__main__":
    main()
