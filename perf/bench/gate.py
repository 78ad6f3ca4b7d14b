"""The speed limits of a benchmark. `--no-gate` waives them, but never a wrong answer."""

import argparse
from collections.abc import Sequence


def add_flag(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--no-gate", dest="gate", action="store_false", help="list missed targets without failing")


def exit_code(args: argparse.Namespace, missed: Sequence[str], wrong: Sequence[str] = ()) -> int:
    """Also prints what was missed or wrong."""
    for label, lines in (("MISSED", missed), ("INCORRECT", wrong)):
        for line in lines:
            print(label, line)
    return 1 if wrong or args.gate and missed else 0
