"""Type-checks a release's own code against the crates of this checkout, which finds changed Rust signatures.

  python3 cluster/tests/api/check.py COMMIT

Each crate of the release becomes a client of today's crates: its library, tests, examples and benchmarks are compiled
with every `gamay` dependency, and the crate's own name, pointing at the checkout. Needs the commit.
"""

import argparse
import json
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
# Cargo allows only one version of a crate that links a native library.
NATIVE = {"tikv-jemalloc-sys", "tikv-jemallocator"}


def toml_value(value):
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{json.dumps(key)} = {toml_value(item)}" for key, item in value.items()) + " }"
    if isinstance(value, list):
        return "[" + ", ".join(map(toml_value, value)) + "]"
    return json.dumps(value)


def read_manifest(folder):
    return tomllib.loads((folder / "Cargo.toml").read_text())


def write_manifest(folder, manifest):
    (folder / "Cargo.toml").write_text("".join(f"{key} = {toml_value(value)}\n" for key, value in manifest.items()))


def series(spec):
    """The leading numbers that compatible versions share: 1 for 1.2, and 0.7 for 0.7.3."""
    version = spec if isinstance(spec, str) else spec.get("version", "")
    numbers = version.lstrip("=").split(".")
    return numbers[: 2 if numbers[0] == "0" else 1]


def make_client(folder, dependencies):
    """Renames a released crate, so that its tests import today's crate of its name."""
    manifest = read_manifest(folder)
    name = manifest["package"]["name"]
    manifest["package"]["name"] = f"released-{name}"
    manifest.pop("lints", None)
    own = manifest.setdefault("dependencies", {})
    gone = [key for key, spec in own.items() if spec == {"workspace": True} and key not in dependencies]
    if gone:
        print(f"{name}: checking only its tests and examples, because its library needs {', '.join(gone)}")
        manifest["package"]["autolib"] = False
        manifest.pop("lib", None)
        for key in gone:
            del own[key]
    if name in dependencies:
        own[name] = {"workspace": True}
    write_manifest(folder, manifest)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("commit")
    commit = parser.parse_args().commit
    metadata = subprocess.check_output("cargo metadata --no-deps --format-version=1".split(), cwd=ROOT)
    target = Path(json.loads(metadata)["target_directory"])
    release = target / "api" / commit
    shutil.rmtree(release, ignore_errors=True)
    release.mkdir(parents=True)
    archive = subprocess.check_output(["git", "archive", commit], cwd=ROOT)
    subprocess.run(["tar", "-x", "-C", release], input=archive, check=True)

    # Today's compatible versions, features and profiles, so that third-party crates are not compiled again.
    manifest = read_manifest(ROOT)
    workspace = manifest["workspace"]
    for spec in workspace["dependencies"].values():
        if isinstance(spec, dict) and "path" in spec:
            spec["path"] = str(ROOT / spec["path"])
    released = read_manifest(release)["workspace"]
    workspace["members"] = released["members"]
    # The release may name a library that is now only an indirect dependency.
    locked = {package["name"] for package in tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]}
    for name in released["dependencies"].keys() & locked:
        spec = released["dependencies"][name]
        today = workspace["dependencies"].setdefault(name, spec)
        # A client keeps its own version of a library, so one whose types are in the API fails here if it has moved.
        if series(today) != series(spec) and name not in NATIVE:
            workspace["dependencies"][name] = spec
    del manifest["profile"]["release"]
    for member in workspace["members"]:
        make_client(release / member, workspace["dependencies"])
    write_manifest(release, manifest)
    shutil.copy(ROOT / "Cargo.lock", release)

    command = ["cargo", "check", "--workspace", "--all-targets", "--keep-going", "--target-dir", target]
    # With other C flags than the checkout's, the shared dependencies would be compiled again.
    command += ["--config", ROOT / ".cargo/config.toml"]
    if subprocess.run(command, cwd=release).returncode:
        sys.exit(f"code that compiled at release {commit} no longer does: restore the items named above")
    print(f"the {len(workspace['members'])} crates of release {commit} compile against this checkout")


if __name__ == "__main__":
    main()
