import statistics
from collections.abc import Callable, Mapping, Sequence

DOCUMENTATION = """
name: wrong_clocks
short_description: The hosts whose clocks differ from the others
description: Compares each with the median of the hosts and the control node, and returns a message for each wrong one.
options:
  _input: {description: The C(clock_offset) from M(gamay.cluster.node_info) by host., type: dict, required: true}
  tolerance: {description: Seconds., type: int, required: true}
"""


def wrong_clocks(offsets: Mapping[str, Sequence[float]], tolerance: int) -> list[str]:
    def median(bound: int) -> float:
        values = [0.0, *(offset[bound] for offset in offsets.values())]
        # The control node decides a tie.
        return min(statistics.median_low(values), statistics.median_high(values), key=abs)

    # Only a difference beyond the bounds counts, so that a slow connection is not taken for a wrong clock.
    earliest, latest = median(0), median(1)
    return [
        f"{name} is at least {seconds:.0f} s {direction}"
        for name, (low, high) in offsets.items()
        for seconds, direction in ((low - latest, "ahead"), (earliest - high, "behind"))
        if seconds > tolerance
    ]


class FilterModule:
    def filters(self) -> dict[str, Callable[..., object]]:
        return {"wrong_clocks": wrong_clocks}
