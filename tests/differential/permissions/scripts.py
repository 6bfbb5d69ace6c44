"""Runs the cases in scripts.toml."""

import tomllib
from pathlib import Path

from .server import Server

CASES = tomllib.loads(Path(__file__).with_suffix(".toml").read_text(encoding="utf-8"))["case"]
LISTED = {step[-1]["listed"] for case in CASES for step in case["run"] if isinstance(step[-1], dict)}


async def check_scripts(server: Server) -> None:
    for case in CASES:
        await server.reset_roles()
        for role, statement, *expected in case["run"]:
            if isinstance(expected[-1], dict):
                *common, difference = expected
                expected = [*common, difference[server.name]]
            got, message = await server.ask(role, statement)
            server.expect("scripted", f"{case['what']}: {role}: {statement}", got, expected, message)
