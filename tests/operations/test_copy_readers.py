"""Other programs read the default export of `accordd cql`."""

import json
from contextlib import ExitStack
from datetime import UTC, date, datetime
from pathlib import Path
from tempfile import TemporaryDirectory

import duckdb
import pandas as pd

from benches.compare.postgres import Servers

from .support import Nodes, OperationsTest, replication

TEXTS = ['12" vinyl', "C:\\new", "\\\\nas01", 'a,\\"', "\\N", "\\.", "a\nb", "a\r\nb", " é ", "it's", "=1+1", "", None]
COLUMNS = "id int PRIMARY KEY, a_text text, b_price double, c_paid boolean, d_day date, e_at timestamp"
OTHER_VALUES = (-0.125, True, date(2024, 2, 29), datetime(2024, 3, 4, 5, 6, 7, 125_000, UTC))


class ReadersTest(OperationsTest):
    def export(self) -> Path:
        nodes = Nodes(self.box, "cluster", 1).start()
        nodes.cql(f"CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.t ({COLUMNS})")
        for row, text in enumerate(TEXTS):
            value = "null" if text is None else f"blobAsText(0x{text.encode().hex()})"
            nodes.cql(
                "INSERT INTO k.t (id, a_text, b_price, c_paid, d_day, e_at) "
                f"VALUES ({row}, {value}, -0.125, true, '2024-02-29', '2024-03-04 05:06:07.125Z')"
            )
        nodes.cql("COPY k.t TO 'all.csv'")
        return self.box.dir / "all.csv"

    def test_pandas_reads_it(self) -> None:
        frame = pd.read_csv(self.export(), parse_dates=["d_day", "e_at"]).sort_values("id")
        # Like DuckDB, pandas takes an empty text for a null, even in quotes.
        self.assertEqual([None if pd.isna(text) else text for text in frame.a_text], [text or None for text in TEXTS])
        others = {(row.b_price, row.c_paid, row.d_day.date(), row.e_at.to_pydatetime()) for row in frame.itertuples()}
        self.assertEqual(others, {OTHER_VALUES})

    def test_duckdb_reads_it(self) -> None:
        query = "SELECT a_text, b_price, c_paid, d_day, epoch_ms(e_at) FROM read_csv(?) ORDER BY id"
        rows = duckdb.execute(query, [str(self.export())]).fetchall()
        *others, at = OTHER_VALUES
        self.assertEqual(rows, [(text or None, *others, round(at.timestamp() * 1000)) for text in TEXTS])

    def test_psql_reads_it(self) -> None:
        # Under root the server runs as another user, who cannot enter the directory of the other tests.
        shared = Path(self.enterContext(TemporaryDirectory(dir="/tmp")))
        file = self.export().copy_into(shared)
        file.chmod(0o644)
        folder = shared / "postgres"
        folder.mkdir()
        server = Servers(self.enterContext(ExitStack()), folder, self.box.reserve_ports(), "fsync = off")
        columns = COLUMNS.replace("double", "float8").replace("timestamp", "timestamptz")
        server.sql(f"CREATE TABLE t ({columns})", f"\\copy t FROM '{file}' CSV HEADER")
        rows = json.loads(server.sql("SELECT json_agg(t ORDER BY id) FROM t"))
        self.assertEqual([row["a_text"] for row in rows], TEXTS)
        others = {
            (row["b_price"], row["c_paid"], date.fromisoformat(row["d_day"]), datetime.fromisoformat(row["e_at"]))
            for row in rows
        }
        self.assertEqual(others, {OTHER_VALUES})
