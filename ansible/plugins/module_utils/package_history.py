"""Which packages a host has run. They are told apart by digest, because two builds may have one version number."""

import json
from dataclasses import asdict, dataclass, field
from pathlib import Path

from ansible_collections.gamay.cluster.plugins.module_utils import files, node_files

FILE = Path("/var/lib/gamay-packages.json")


@dataclass
class History:
    current: str = ""
    # The cluster's feature level at the time when each earlier package was replaced.
    replaced: dict[str, int] = field(default_factory=dict)

    @staticmethod
    def load() -> "History":
        history = History(**json.loads(FILE.read_text())) if FILE.exists() else History()
        return history if node_files.BINARY.exists() else History("", history.replaced)

    def save(self) -> None:
        files.write(FILE, json.dumps(asdict(self)))
