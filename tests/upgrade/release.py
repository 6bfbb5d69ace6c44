"""The release under test, and the selection of the tests that apply to it."""

import os
from collections.abc import Callable

# The commit and the cluster version of each release.
RELEASES = {
    "0.1.0": ("c63537e", 1),
    "0.2.0": ("554b340", 2),
    "0.3.0": ("6ff301bf", 3),
    "0.4.0": ("6dc3186d", 4),
    "0.5.0": ("962fb792", 5),
    "0.6.0": ("d2197175", 6),
}
CURRENT_VERSION = 7
# The oldest cluster version at which a node runs.
FLOOR = 6


def program_in(variable: str) -> str:
    """An absolute path, or an empty string if the variable is not set."""
    path = os.environ.get(variable, "")
    return path and os.path.abspath(path)


RELEASE = os.environ["ACCORDD_RELEASE"]
COMMIT, RELEASED_VERSION = RELEASES[RELEASE]
# The tests of committed fixtures have no released build, and the recorder has no current one.
OLD = program_in("ACCORDD_RELEASE_BINARY")
NEW = program_in("ACCORDD_BINARY")


def only_if[T](applies: bool) -> Callable[[T], T | None]:
    """Removes a test or a class that does not apply to the release. A skip would report it as missing coverage."""
    return lambda test: test if applies else None
