"""Reads and writes config files and kernel settings."""

from __future__ import annotations

import os
import re
import tempfile
from pathlib import Path

HEADER = "# Managed by Ansible.\n"


def read(path: Path) -> str | None:
    return path.read_bytes().decode(errors="surrogateescape") if path.exists() else None


def write(path: Path, content: str | None, mode: int = 0o644, uid: int = -1, gid: int = -1) -> None:
    """Replaces a file atomically and durably. Without content it removes the file."""
    if content is None:
        if not path.exists():
            return
        path.unlink()
    else:
        path.parent.mkdir(parents=True, exist_ok=True)
        descriptor, draft = tempfile.mkstemp(prefix=".gamay-", dir=path.parent)
        try:
            with open(descriptor, "wb") as file:
                file.write(content.encode(errors="surrogateescape"))
                file.flush()
                os.fchown(descriptor, uid, gid)
                os.fchmod(descriptor, mode)
                os.fsync(descriptor)
            os.replace(draft, path)
        finally:
            Path(draft).unlink(missing_ok=True)
    directory = os.open(path.parent, os.O_RDONLY)
    os.fsync(directory)
    os.close(directory)


def kernel_value(path: str) -> str:
    content = Path(path).read_text()
    # Such as `always [madvise] never`.
    selected = re.search(r"\[(.*?)\]", content)
    return selected[1] if selected else " ".join(content.split())


def set_kernel_value(path: str, value: str) -> None:
    # An empty write would not reach the kernel.
    Path(path).write_text(value or "\n")
