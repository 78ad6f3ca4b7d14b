"""Checks what the files of stopped nodes hold, and packs them so that they open on any host and at any time."""

import json
import re
import socket
import tarfile
import uuid
from datetime import datetime
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization


def require_contents(folder, expected):
    """`expected` maps a glob to words. Some file must match the glob, and each word must be in such a file."""
    missing = []
    for pattern, words in expected.items():
        contents = b"".join(file.read_bytes() for file in folder.glob(pattern))
        missing += [f"{word} in {pattern}" for word in words.split() if word.encode() not in contents]
        missing += [] if contents else [pattern]
    assert not missing, f"the fixture lacks {missing}"


def drop_old_generations(data):
    """They hold the padding, and would stand in for a snapshot that a later version cannot read."""
    for kind in ("log", "snapshot"):
        for file in sorted(data.glob(f"catalog/raft-{kind}-*"))[:-1]:
            file.unlink()


def extend_certificates(folder):
    """Signs them again with other dates, because a server whose certificate has expired cannot rejoin."""
    [authority] = folder.rglob("ca-key.pem")
    key = serialization.load_pem_private_key(authority.read_bytes(), None)
    extended = {}

    def extend(match):
        old = x509.load_pem_x509_certificate(match[0])
        dates = datetime(2020, 1, 1), datetime(2120, 1, 1)
        new = x509.CertificateBuilder(
            old.issuer, old.subject, old.public_key(), old.serial_number, *dates, list(old.extensions)
        ).sign(key, hashes.SHA256())
        # Nodes compare the copies of the CA's certificate as text.
        return extended.setdefault(old, new.public_bytes(serialization.Encoding.PEM).strip())

    for file in folder.rglob("*.pem"):
        file.write_bytes(re.sub(rb"-+BEGIN CERTIFICATE-+[^-]+-+END CERTIFICATE-+", extend, file.read_bytes()))


def require_anonymous(file, work):
    # Random bytes can spell a short host name, so only longer texts count.
    texts = b"\n".join(re.findall(rb"[ -~]{16,}", file.read_bytes())).decode()
    paths = [re.escape(f"{path}/") for path in (work, Path.cwd(), Path.home())]
    host = rf"(?<![^\s\"_@]){re.escape(socket.gethostname())}(?![^\s\"_:.])"
    found = re.search("|".join([*paths, host]), texts)
    assert not found, f"{file} names this machine: {found[0]}"


def pack(folder, release):
    def without_owner(entry):
        entry.uid, entry.gid, entry.uname, entry.gname = 0, 0, "", ""
        return entry

    # With this machine's boot id, a journal would be trusted here for a reason that holds nowhere else.
    for marker in folder.rglob("journal/complete.json"):
        marker.write_text(marker.read_text().replace(json.loads(marker.read_text())["bootId"], str(uuid.UUID(int=0))))
    for file in filter(Path.is_file, folder.rglob("*")):
        require_anonymous(file, folder.parent)
    with tarfile.open(release / f"{folder.name}.tar.gz", "x:gz") as archive:
        archive.add(folder, folder.name, filter=without_owner)
