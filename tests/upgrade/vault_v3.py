"""What cluster version 3 adds to `vault`: collections, range deletions, a serial table and the proof of a scan."""

from .cluster import Cluster
from .release import OLD
from .vault import SERIAL, admin, cql

PARTS = (
    "CREATE TABLE vault.parts (g int, c int, e set<int>, m map<int, int>, l list<int>, PRIMARY KEY (g, c))"
    " WITH hardened = true"
)


def create(cluster: Cluster) -> None:
    admin(cluster, OLD, "ddl", PARTS, SERIAL)
    admin(cluster, OLD, "grant", "app", "vault")


def write(cluster: Cluster, program: str, g: int) -> None:
    text = f"""
        BEGIN BATCH
        INSERT INTO vault.parts (g, c, e, m, l) VALUES ({g}, 1, {{1, 2}}, {{1: 1}}, [1]);
        INSERT INTO vault.parts (g, c) VALUES ({g}, 2);
        APPLY BATCH;
        BEGIN BATCH
        UPDATE vault.parts SET e = e - {{1}}, m[1] = 5, l = l + [2] WHERE g = {g} AND c = 1;
        DELETE FROM vault.parts WHERE g = {g} AND c > 1;
        APPLY BATCH;
        INSERT INTO vault.serial (g, v) VALUES ({g}, 1) IF NOT EXISTS"""
    cql(cluster, program, text)


def verify(cluster: Cluster, program: str, *generations: int) -> None:
    text = ""
    expected = []
    for g in generations:
        text += f"SELECT c, e, m, l FROM vault.parts WHERE g = {g};"
        text += f"UPDATE vault.serial SET v = 3 WHERE g = {g} IF v = 2;"
        expected += ["c,e,m,l", '1,{2},{1:5},"[1,2]"', "[applied],v", "false,1"]
    found = cql(cluster, program, text)
    assert "".join(found) == "".join(expected), found


def save_proof(cluster: Cluster, program: str, file: str) -> None:
    """Generation 1 must be the only one so far."""
    cql(cluster, program, "SELECT g, c, v FROM vault.pk", "--key=app.key", f"--save-proof={file}")


def verify_proof(cluster: Cluster, program: str, file: str) -> None:
    rows = cluster.output(program, "verify-proof", file, "--format=csv", "--admin-public=keys/admin.public").split()
    assert rows == ["g,c,v", "1,1,new", "1,3,expires"], rows
