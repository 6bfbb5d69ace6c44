"""Tests the Python driver's object mapper with its default settings. Started by run.py."""

import os
import unittest

from cassandra.cqlengine import columns, connection, management, models


class Member(models.Model):  # type: ignore[misc]
    id = columns.Integer(primary_key=True)
    city = columns.Text(index=True)
    tags = columns.Set(columns.Text, index=True)


class Visits(models.Model):  # type: ignore[misc]
    page = columns.Text(primary_key=True)
    total = columns.Counter()


class Mapper(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        os.environ["CQLENG_ALLOW_SCHEMA_MANAGEMENT"] = "1"
        connection.setup([os.environ["ACCORDD_HOST"]], "shop", port=int(os.environ["ACCORDD_PORT"]))
        # The second round must recognize the tables and indexes of the first.
        for model in (Member, Visits) * 2:
            management.sync_table(model)

    def test_queries_by_index(self) -> None:
        self.assertEqual(len(connection.get_cluster().metadata.keyspaces["shop"].tables["member"].indexes), 2)
        for number in range(30):
            Member.create(id=number, city=f"city {number % 10}", tags={f"tag {number % 15}"})
        Member.objects(id=13).update(city="elsewhere")
        self.assertEqual(sorted(member.id for member in Member.objects(city="city 3").fetch_size(1)), [3, 23])
        self.assertEqual(sorted(member.id for member in Member.objects(tags__contains="tag 1")), [1, 16])

    def test_counts(self) -> None:
        for _ in range(3):
            Visits.objects(page="home").update(total=2)
        self.assertEqual(Visits.get(page="home").total, 6)


if __name__ == "__main__":
    unittest.main()
