"""Polling with a deadline."""

import time


def wait_for(what, condition, seconds=120, retried=OSError, pause=0.05):
    """Returns the first true result of `condition`. An exception in `retried` counts as false.

    `what` goes into the message of a timeout. It may be a function, which is only called then.
    """
    deadline = time.monotonic() + seconds
    while True:
        try:
            if found := condition():
                return found
        except retried as error:
            found = error
        if time.monotonic() > deadline:
            awaited = what() if callable(what) else what
            raise AssertionError(f"timed out after {seconds} s waiting for {awaited}: {found}")
        time.sleep(pause)


def eventually(read, expected, context=str):
    """Waits until `read` returns `expected`. No exception is retried."""
    found = None

    def matches():
        nonlocal found
        found = read()
        return found == expected

    wait_for(lambda: f"{expected}; found {found}; {context()}", matches, 90, retried=())
