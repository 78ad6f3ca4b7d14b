"""Asks a Gamay binary whether it would start with given settings, without disturbing a running node."""

from __future__ import annotations

import json
import pwd
import subprocess
from pathlib import Path
from typing import Any

from ansible_collections.gamay.cluster.plugins.module_utils import files, node_files

TIMEOUT_SECONDS = 120
IMPOSSIBLE_DIRECTORY = "/dev/null/data"


class Refused(Exception):
    """The binary does not run here, or not with these settings."""


class MissingLibrary(Refused):
    """Installing the package may provide it."""


def run(*command: object, environment: dict[str, str] | None = None) -> str:
    variables = (environment or {}) | {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin"}
    try:
        done = subprocess.run(
            list(map(str, command)), env=variables, cwd="/", capture_output=True, text=True, timeout=TIMEOUT_SECONDS
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Refused(f"gamay does not run: {error}") from error
    if done.returncode:
        kind = MissingLibrary if "error while loading shared libraries" in done.stderr else Refused
        raise kind(done.stderr.strip()[-2000:] or f"gamay exits with status {done.returncode}")
    return done.stdout


def has_profile(binary: Path, name: str) -> bool:
    return any(profile["name"] == name for profile in json.loads(run(binary, "profile", "list", "--json")))


def as_user(uid: int) -> list[str]:
    exists = any(user.pw_uid == uid for user in pwd.getpwall())
    return ["setpriv", f"--reuid={uid}", f"--regid={uid}", "--init-groups" if exists else "--clear-groups"]


def without_saved_flags(saved: Path, scratch: Path) -> list[object]:
    """The real start will not see them. Only those remain by which the check knows the running node."""
    if not saved.exists():
        return []
    kept = node_files.endpoints(files.read(saved), "deep-store")
    files.write(scratch / saved.name, node_files.format_flags(kept))
    script = 'mount --bind "$0" "$1" && shift && exec "$@"'
    return ["unshare", "--mount", "sh", "-c", script, scratch / saved.name, saved]


def check(binary: Path, flags: dict[str, Any], environment: dict[str, str], uid: int, scratch: Path) -> None:
    files.write(scratch / "node.toml", node_files.format_flags(flags))
    start = [*as_user(uid), binary, "start", "--config", scratch / "node.toml"]
    if "--check" in run(binary, "start", "--help").split():
        prefix = without_saved_flags(Path(flags["data-dir"], node_files.SAVED_FLAGS), scratch)
        run(*prefix, *start, "--check", environment=environment)
        return
    # Versions without --check test their flags and profile before they open the data directory.
    try:
        run(*start, "--data-dir", IMPOSSIBLE_DIRECTORY, environment=environment)
    except Refused as refusal:
        if IMPOSSIBLE_DIRECTORY not in str(refusal):
            raise
