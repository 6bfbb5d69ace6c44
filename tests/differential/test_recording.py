"""Tests of the recording of Cassandra's answers. They need no server."""

import tempfile
import unittest
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import cast

from .outcome import Outcome, Spec
from .recording import NotRecorded, Player, Recorder, Recording, load, save
from .statement import TABLE, Bound, Marker, Statement
from .wire import Connection, ServerError

READ = Statement("select", (f"SELECT v FROM {TABLE} WHERE p = ", Marker(b"\1")), prepared=True)
ROWS = Outcome("rows", (Spec("v", "blob"),), ((b"\xff",), (b"",), (None,)), (Spec("p", "tinyint"),), "", False)
INVALID = 0x2200


class FakeCassandra:
    async def query(self, text: str, values: Sequence[Bound] = ()) -> Outcome:
        raise ServerError(INVALID, "refusé")

    async def run(self, statement: Statement, table: str) -> Outcome:
        return ROWS


class RecordingTest(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        recording: Recording = {7: []}
        recorder = Recorder(cast(Connection, FakeCassandra()), "first", recording[7])
        self.assertEqual(await recorder.run(READ, "first.t"), ROWS)
        with self.assertRaises(ServerError):
            await recorder.query("TRUNCATE first.t")
        path = Path(self.enterContext(tempfile.TemporaryDirectory()), "answers")
        save(recording, path)
        self.answers = load(path)[7]

    async def test_rows_and_errors_return_in_another_keyspace(self) -> None:
        player = Player("second", self.answers)
        self.assertEqual(await player.run(READ, "second.t"), ROWS)
        with self.assertRaises(ServerError) as raised:
            await player.query("TRUNCATE second.t")
        self.assertEqual(raised.exception.outcome, Outcome("invalid", message="refusé"))
        player.finish()

    async def test_another_request_gets_no_answer(self) -> None:
        other_value = replace(READ, tree=(f"SELECT v FROM {TABLE} WHERE p = ", Marker(b"\2")))
        other_text = replace(READ, tree=(f"SELECT w FROM {TABLE} WHERE p = ", Marker(b"\1")))
        for other in (other_value, other_text, replace(READ, prepared=False), replace(READ, page_size=1)):
            with self.assertRaises(NotRecorded):
                await Player("first", self.answers).run(other, "first.t")

    async def test_a_run_must_ask_for_every_answer_and_no_more(self) -> None:
        with self.assertRaisesRegex(NotRecorded, "2 recorded answers"):
            Player("first", self.answers).finish()
        with self.assertRaises(NotRecorded):
            await Player("first", []).run(READ, "first.t")
