"""The command line of a client script: a file for the results, and the URLs of the servers."""

import json
import sys
from pathlib import Path


def attempt(request):
    try:
        return [list(row) for row in request()]
    except Exception as error:  # noqa: BLE001
        return f"{type(error).__name__}: {error}"


def run(requests_for):
    """`requests_for(url)` gives named functions that return rows."""
    out, *urls = sys.argv[1:]
    results = [{name: attempt(request) for name, request in requests_for(url).items()} for url in urls]
    Path(out).write_text(json.dumps(results, default=str))
