"""Records the fixtures of a release in tests/upgrade/fixtures.

It builds the release from the git history, unless ACCORDD_RELEASE_BINARY names its build.
"""

import argparse
import os
import subprocess
from pathlib import Path

BUILD_RELEASE = Path(__file__).parents[1] / "tools/build-release"


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.upgrade.record", description=__doc__)
    parser.add_argument("release", help="a version in tests/upgrade/release.py, such as 0.3.0")
    parser.add_argument("names", nargs="*", help="the fixtures to record; by default those that are missing")
    args = parser.parse_args()

    # The other modules read these variables when they are imported.
    os.environ["ACCORDD_RELEASE"] = args.release
    from . import release

    if not release.OLD:
        release.OLD = subprocess.check_output([BUILD_RELEASE, release.COMMIT], text=True).strip()
    from .fixture import COMMITTED
    from .recorders import RECORDERS

    recorders = {recorder.__name__: recorder for recorder in RECORDERS}
    if unknown := set(args.names) - set(recorders):
        parser.error(f"{args.release} has no fixture {', '.join(unknown)}; choose from {', '.join(recorders)}")
    COMMITTED.mkdir(parents=True, exist_ok=True)
    for name in args.names or [name for name in recorders if not (COMMITTED / f"{name}.json").exists()]:
        print(f"recording {name}", flush=True)
        recorders[name](COMMITTED)


if __name__ == "__main__":
    main()
