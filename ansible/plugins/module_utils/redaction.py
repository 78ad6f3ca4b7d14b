"""Keeps the values of the service's environment out of messages and logs."""

from collections.abc import Iterable

# Removing values such as `1` or `info` would make the text unreadable.
SECRET_LENGTH_MIN = 6


def redact(text: str, secrets: Iterable[str]) -> str:
    for secret in sorted(secrets, key=len, reverse=True):
        if len(secret) >= SECRET_LENGTH_MIN:
            text = text.replace(secret, "[removed]")
    return text
