"""The argument types and the error reporting that the commands share."""

import argparse
import signal
import sys
from collections.abc import Callable

# A Payroll needs four different customers.
CUSTOMERS_MIN = 4
# Leaves space for the ports above the first.
PORT_MAX = 64_000
PORTS_PER_SUBJECT = 10


def integer(least: int, most: int | None = None) -> Callable[[str], int]:
    def parse(text: str) -> int:
        if not text.isdecimal() or not least <= int(text) <= (most or int(text)):
            bounds = f"from {least} to {most}" if most else f"of at least {least}"
            raise argparse.ArgumentTypeError(f"expected an integer {bounds}, got '{text}'")
        return int(text)

    return parse


def build_spec(text: str) -> str:
    """Checks the form BUILD[,workers=N]."""
    _, separator, workers = text.partition(",workers=")
    if separator:
        integer(1)(workers)
    return text


def report_errors(main: Callable[[], None]) -> None:
    """Runs `main`, and exits without a traceback if a program, a port or a file fails, or after Ctrl-C."""
    # The default action would leave the servers running.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        main()
    except (RuntimeError, OSError) as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit(130)
