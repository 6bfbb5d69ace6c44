"""Hardened tables in every mode, with a client key, a revoked key and a proof. They need four nodes."""

import subprocess

from ..launcher import output_of
from .cluster import Cluster, wait_until
from .dataset import DAY
from .release import NEW, OLD, RELEASED_VERSION

VARIANTS = {
    "sym": "{}",
    "cells": "{'mode': 'half_sym', 'sign': 'column', 'resolve': 'client'}",
    "pk": "{'mode': 'pk', 'proxy': 'verify'}",
}
KEYSPACE = "CREATE KEYSPACE vault WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 4}"
OLD_ATTEMPTS_MAX = 4
PROVEN = "SELECT c, v FROM vault.pk WHERE g = 1"
RANGE_DELETION = "DELETE FROM vault.sym WHERE g = -2 AND c < 2"
SERIAL = (
    "CREATE TABLE vault.serial (g int PRIMARY KEY, v int) "
    "WITH hardened = true AND hardened_options = {'serial': 'true'}"
)
WITH_SET = "CREATE TABLE vault.sets (g int PRIMARY KEY, s set<int>) WITH hardened = true"


def admin(cluster: Cluster, program: str, *args: str) -> str:
    return cluster.output(program, "hardened", "--config", cluster.config, *args)


def shell(cluster: Cluster, program: str, text: str, *options: str) -> subprocess.CompletedProcess[str]:
    options = options or ("--key=app.key",)
    return cluster.run(program, "cql", *cluster.contacts(), *options, "--format=csv", "--timeout=60", "-e", text)


def cql(cluster: Cluster, program: str, text: str, *options: str) -> list[str]:
    """The lines of all results as CSV, with their headings."""
    return output_of(shell(cluster, program, text, *options)).split()


def create(cluster: Cluster, keyspace: str = KEYSPACE) -> None:
    statements = [keyspace]
    for name, options in VARIANTS.items():
        statements.append(
            f"CREATE TABLE vault.{name} (g int, c int, s int STATIC, v text, w frozen<list<int>>, PRIMARY KEY (g, c))"
            f" WITH hardened = true AND hardened_options = {options}"
        )
    admin(cluster, OLD, "ddl", *statements)
    admin(cluster, OLD, "add-client", "app", "--out=app.key", "--write=vault")


def write(cluster: Cluster, program: str, g: int) -> None:
    """Writes generation `g`. Each batch shares one signature, which an unoptimised build is slow to verify."""
    text = ""
    for name in VARIANTS:
        table = f"vault.{name}"
        text += f"""BEGIN BATCH
            DELETE FROM {table} USING TIMESTAMP 10 WHERE g = {g};
            INSERT INTO {table} (g, c, v) VALUES ({g}, 0, 'hidden') USING TIMESTAMP 9;
            INSERT INTO {table} (g, c, s, v, w) VALUES ({g}, 1, 5, 'old', [7]) USING TIMESTAMP 11;
            UPDATE {table} USING TIMESTAMP 12 SET v = 'new' WHERE g = {g} AND c = 1;
            INSERT INTO {table} (g, c, v) VALUES ({g}, 2, 'deleted') USING TIMESTAMP 11;
            DELETE FROM {table} USING TIMESTAMP 12 WHERE g = {g} AND c = 2;
            INSERT INTO {table} (g, c, v) VALUES ({g}, 3, 'expires') USING TIMESTAMP 13 AND TTL {DAY};
            APPLY BATCH;"""
    # On a busy host the release's client can time out. The timestamps make it safe to send a batch again.
    for _ in range(OLD_ATTEMPTS_MAX if program == OLD else 1):
        done = shell(cluster, program, text)
        if "outcome unknown" not in done.stderr:
            break
    output_of(done)


def verify(cluster: Cluster, program: str, *generations: int) -> None:
    text = ""
    expected = []
    for name in VARIANTS:
        for g in generations:
            text += f"SELECT g, c, s, v, w, writetime(v) AS at FROM vault.{name} WHERE g = {g};"
            expected += ["g,c,s,v,w,at", f"{g},1,5,new,[7],12", f"{g},3,5,expires,,13"]
    found = cql(cluster, program, text)
    assert found == expected, found


def write_with_revoked_key(cluster: Cluster) -> None:
    admin(cluster, OLD, "add-client", "former", "--out=former.key", "--write=vault.sym")
    cql(cluster, OLD, "INSERT INTO vault.sym (g, c, v) VALUES (-1, 0, 'stays')", "--key=former.key")
    report = admin(cluster, OLD, "revoke", "former")
    assert RELEASED_VERSION < 3 or "countersigned 1 writes" in report, report


def verify_revoked_key(cluster: Cluster) -> None:
    """The key is refused, and what it wrote before its revocation is valid."""
    refused = shell(cluster, NEW, "DELETE FROM vault.sym WHERE g = -1", "--key=former.key")
    assert refused.returncode == 1 and "may not write" in refused.stderr, refused
    assert cql(cluster, NEW, "SELECT v FROM vault.sym WHERE g = -1") == ["v", "stays"]


def countersign_revoked_key(cluster: Cluster) -> None:
    """At cluster version 3, a second revocation makes the key's writes void. The release's client reads the copy."""
    wait_until("it countersigns", lambda: "countersigned 1 writes" in admin(cluster, NEW, "revoke", "former"))
    assert cql(cluster, OLD or NEW, "SELECT v FROM vault.sym WHERE g = -1", "--key=app.key") == ["v", "stays"]


def assert_no_entry_is_missing(cluster: Cluster) -> None:
    """A verifying client's quorum would hide a replica that has lost its rows."""
    report = cluster.output(NEW, "repair", "--config", cluster.config, "vault")
    # A slow repair also prints lines of progress.
    assert report.count("entries, fetched 0") == len(cluster.nodes), report


def assert_version_3_is_refused(cluster: Cluster) -> None:
    tables = [cluster.run(NEW, "hardened", "--config", cluster.config, "ddl", text) for text in (WITH_SET, SERIAL)]
    for done in (*tables, shell(cluster, NEW, RANGE_DELETION)):
        assert done.returncode != 0 and "cluster version 3" in done.stderr, done


def assert_the_release_misreads_nothing(cluster: Cluster) -> None:
    """At cluster version 3, the release's client fails on a range deletion, and refuses a table with a collection."""
    cql(cluster, NEW, "".join(f"INSERT INTO vault.sym (g, c) VALUES (-2, {c});" for c in (1, 2)) + RANGE_DELETION)
    select = "SELECT c FROM vault.sym WHERE g = -2"
    assert cql(cluster, NEW, select) == ["c", "2"]
    admin(cluster, NEW, "ddl", WITH_SET)
    admin(cluster, NEW, "grant", "app", "vault.sets")
    cql(cluster, NEW, "INSERT INTO vault.sets (g, s) VALUES (1, {5})")
    for text in (select, "SELECT s FROM vault.sets WHERE g = 1", "INSERT INTO vault.sets (g, s) VALUES (1, {6})"):
        done = cluster.run(OLD, "cql", *cluster.contacts(), "--key=app.key", "--timeout=3", "-e", text)
        assert done.returncode == 1 and not done.stdout, done
    assert cql(cluster, NEW, "SELECT s FROM vault.sets") == ["s", "{5}"]
    assert_the_release_only_reads_a_serial_table(cluster)
    verify(cluster, OLD, 1)


def assert_the_release_only_reads_a_serial_table(cluster: Cluster) -> None:
    admin(cluster, NEW, "ddl", SERIAL)
    admin(cluster, NEW, "grant", "app", "vault.serial")
    cql(cluster, NEW, "INSERT INTO vault.serial (g, v) VALUES (1, 1) IF NOT EXISTS")
    write = "UPDATE vault.serial SET v = 2 WHERE g = 1"
    done = cluster.run(OLD, "cql", *cluster.contacts(), "--key=app.key", "--timeout=3", "-e", write)
    assert done.returncode == 1, done
    for program in (OLD, NEW):
        assert cql(cluster, program, "SELECT v FROM vault.serial WHERE g = 1", "--key=app.key") == ["v", "1"]


def save_proof(cluster: Cluster, program: str, file: str) -> None:
    cql(cluster, program, PROVEN, "--key=app.key", f"--save-proof={file}")


def verify_proof(cluster: Cluster, program: str, file: str) -> None:
    rows = cluster.output(program, "verify-proof", file, "--format=csv", "--admin-public=keys/admin.public").split()
    assert rows == ["c,v", "1,new", "3,expires"], rows
