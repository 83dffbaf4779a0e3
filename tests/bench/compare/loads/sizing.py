"""For load generators that take a number of requests instead of a duration."""

from collections.abc import Callable

from lab.processes import Failure

from ..model import Trial

WARM_UP_S = 0.15
ATTEMPTS = 6


def for_duration(batch: Callable[[int], dict], count_min: int, trial: Trial) -> dict:
    """Returns the figures of a batch that took about the duration. Those before it warm up, and give the rate."""
    duration = trial.options.duration
    rate = batch(count_min)["rps"]
    # The rate of the first batch can be far off in either direction.
    rate = batch(min(max(count_min, round(rate * WARM_UP_S)), 20 * count_min))["rps"]
    for _ in range(ATTEMPTS):
        figures = batch(max(count_min, round(rate * duration)))
        # A target that has become much faster was still opening connections to its next hop.
        if figures["rps"] < 1.7 * rate:
            return figures
        rate = figures["rps"]
    raise Failure("the rate did not settle")
