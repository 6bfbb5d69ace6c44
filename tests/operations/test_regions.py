"""A cluster loses one of three regions, or a link, under load, and gets it back or gives it up. Needs `cc`."""

import json
import re
import sys
import time
from collections.abc import Callable
from functools import partial
from signal import SIGCONT, SIGSTOP
from threading import Event, Thread
from typing import Any, NamedTuple

from cassandra.cluster import ExecutionProfile, Session
from cassandra.policies import FallthroughRetryPolicy, RoundRobinPolicy

from .. import launcher, regions
from ..slow_disk import HUNG_S, SlowDisk
from .driver import connect
from .support import HOST, TIMEOUT_S, Nodes, OperationsTest, replication, wait_until
from .test_continuous_backup import micros

COUNT = """BEGIN TRANSACTION
    LET one = (SELECT n FROM k.counts WHERE p = 1); LET other = (SELECT n FROM k.counts WHERE p = 2);
    SELECT one.n, other.n; UPDATE k.counts SET n += 1 WHERE p = 1; UPDATE k.counts SET n += 1 WHERE p = 2;
COMMIT TRANSACTION"""
TABLES = """CREATE TABLE k.counts (p int PRIMARY KEY, n int);
    CREATE TABLE k.log (p int PRIMARY KEY, v int) WITH cdc = true;
    INSERT INTO k.counts (p, n) VALUES (1, 0); INSERT INTO k.counts (p, n) VALUES (2, 0)"""
VIEW = "CREATE MATERIALIZED VIEW k.by_v AS SELECT * FROM k.log WHERE v IS NOT NULL AND p IS NOT NULL PRIMARY KEY (v, p)"
FEED = "SELECT {} FROM accord.feed WHERE tables = 'k.log' AND after = '{}'"
# A coordinator that gives up needs a quorum at one key of its choice, which is nearly always one of `home` here.
SPANNING = f"""BEGIN TRANSACTION
    {"".join(f"UPDATE home.t SET n = 0 WHERE p = {key};" for key in range(10, 110))}
    UPDATE home.t SET n -= 1 WHERE p = 1; UPDATE k.shared SET n += 1 WHERE p = 1;
COMMIT TRANSACTION"""
SHORT_WAITS = '[timeouts]\ngc_margin = "500ms"\n'


class Regions(regions.Regions):
    """The first region is the one that is lost."""

    def __init__(self, box: launcher.Sandbox, sizes: tuple[int, ...], has_short_waits: bool) -> None:
        super().__init__(box, sizes, dict.fromkeys(("a:b", "a:c", "b:c"), 20))
        self.first, self.others = self.ids[: sizes[0]], self.ids[sizes[0] :]
        self.disk = SlowDisk(box.dir / "disk")
        self.envs = dict.fromkeys(self.first, self.disk.env)
        for node in self.ids if has_short_waits else ():
            file = box.dir / self.config_file(node)
            file.write_text(file.read_text().replace("[cluster]\n", f'{SHORT_WAITS}[cluster]\nfence_after = "6s"\n'))

    def lose_first(self, how: str) -> None:
        if how == "killed":
            self.kill(*self.first)
        elif how == "cut":
            self.box.run("dev", "cut", "a")
        elif how == "hung":
            self.disk.delay(sync_s=HUNG_S)
        else:
            for node in self.first:
                self.running[node].send_signal(SIGSTOP)

    def heal(self) -> None:
        self.box.run("dev", "heal")
        self.disk.delay()
        for process in self.running.values():
            process.send_signal(SIGCONT)
        self.start()

    def shell(self, text: str) -> tuple[str, ...]:
        return ("cql", *self.contacts(self.others[:1]), "--format=csv", "--timeout=60", "-e", text)

    def cql(self, text: str) -> list[str]:
        return self.box.run(*self.shell(text)).splitlines()[1:]

    def finds(self, region: str, text: str, pattern: str) -> bool:
        ran = self.box.attempt("cql", *self.contacts(self.nodes_in(region)[:1]), "--format=csv", "-e", text)
        return bool(re.search(pattern, ran.stdout, re.MULTILINE))

    def listing(self, region: str) -> dict[str, Any]:
        return dict(json.loads(self.box.run("node", *self.contacts(self.nodes_in(region)[:1]), "list", "--json")))

    def epoch(self) -> int:
        return max(int(self.listing(region)["epoch"]) for region in regions.REGIONS)


class Count(NamedTuple):
    value: int
    began: float
    ended: float


class Load:
    """Clients of the other regions. Each adds rows to `k.log`, and increments the same two counts."""

    def __init__(self, session: Session, nodes: Regions) -> None:
        self.session, self.stopping = session, Event()
        self.counts: list[Count] = []
        self.logged: list[int] = []
        self.errors: list[str] = []
        ports = {nodes.client_port(node): node for node in (nodes.others[0], nodes.others[-1])}
        hosts = [host for host in session.cluster.metadata.all_hosts() if host.endpoint.port in ports]
        self.threads = [Thread(target=self.run, args=(nth, host), daemon=True) for nth, host in enumerate(hosts)]
        for thread in self.threads:
            thread.start()

    def run(self, nth: int, host: object) -> None:
        for key in range(nth, 1 << 30, 2):
            if self.stopping.wait(0.05):
                return
            try:
                began = time.monotonic()
                one, other = self.session.execute(COUNT, host=host).one()
                assert one == other, f"the counts are {one} and {other}"
                self.counts.append(Count(one, began, time.monotonic()))
                self.session.execute(f"INSERT INTO k.log (p, v) VALUES ({key}, {key % 10})", host=host)
                self.logged.append(key)
            except Exception as error:
                self.errors.append(repr(error))

    def stop(self) -> None:
        self.stopping.set()
        for thread in self.threads:
            thread.join()


class OutageTest(OperationsTest):
    def begin(self, sizes: tuple[int, ...], has_short_waits: bool = False) -> tuple[Regions, Load]:
        nodes = Regions(self.box, sizes, has_short_waits)
        nodes.start()
        nodes.cql(f"CREATE KEYSPACE k {nodes.replication()}; {TABLES}")
        profile = ExecutionProfile(RoundRobinPolicy(), FallthroughRetryPolicy(), request_timeout=TIMEOUT_S)
        self.session = connect(self, nodes.client_port(nodes.others[0]), profile)
        load = Load(self.session, nodes)
        self.addCleanup(load.stop)
        return nodes, load

    def assert_strictly_serializable(self, load: Load) -> None:
        self.assertEqual(load.errors, [])
        counts = sorted(load.counts)
        self.assertEqual([count.value for count in counts], list(range(len(counts))))
        latest_start = 0.0
        for count in counts:
            self.assertGreater(count.ended, latest_start, "it was ordered after a count that began later")
            latest_start = max(latest_start, count.began)

    def features(self, nodes: Regions, load: Load, cursor: str) -> dict[str, Callable[[], object]]:
        """Each tells whether a feature has worked since this call."""
        count = len(load.logged) + 1
        wait_until("a write during the outage", lambda: len(load.logged) >= count or load.errors)
        key = load.logged[-1]
        written_at = int(nodes.cql(f"SELECT writetime(v) FROM k.log WHERE p = {key}")[0])
        self.box.spawn("view.log", *nodes.shell(VIEW))

        def has(text: str, pattern: str) -> bool:
            return bool(re.search(pattern, self.box.attempt(*nodes.shell(text)).stdout, re.MULTILINE))

        def fast_count() -> int:
            metrics = nodes.get(nodes.others[1], "/metrics")
            return sum(map(int, re.findall(r'accordd_transactions_total{.*path="fast".*} (\d+)', metrics)))

        def takes_fast_path() -> bool:
            before = fast_count()
            writes = "".join(f"INSERT INTO k.counts (p, n) VALUES ({p}, 0);" for p in range(10, 30))
            self.box.run("cql", *nodes.contacts([nodes.others[1]]), "-e", writes)
            return fast_count() >= before + 20

        def has_backup() -> bool:
            listed = json.loads(self.box.attempt("backup", "list", "b", "--json").stdout or '{"restorable": []}')
            return any(micros(span["to"]) >= written_at for span in listed["restorable"])

        return {
            "the electorate": lambda: nodes.metric(nodes.others[0], "accordd_cluster_absent_nodes") == len(nodes.first),
            "a snapshot": lambda: has(f"SELECT p FROM k.log WHERE p IN (-1, {key}) USING SNAPSHOT", f"^{key}$"),
            "the feed": lambda: has(FEED.format("event", cursor), f'""p"": ?{key}\\b'),
            "the continuous backup": has_backup,
            "a view": lambda: has(f"SELECT p FROM k.by_v WHERE v = {key % 10} AND p = {key}", f"^{key}$"),
            "the fast path": takes_fast_path,
            "DDL": lambda: (
                not self.box.attempt(*nodes.shell(f"ALTER TABLE k.log WITH comment = '{time.time()}'")).stderr
            ),
        }

    def outlast(self, sizes: tuple[int, ...], how: str, has_short_waits: bool = False) -> None:
        nodes, load = self.begin(sizes, has_short_waits)
        config = "--config=accordd-dev/cluster.toml"
        backup = self.box.spawn("backup.log", "backup", "continuous", "b", config, "--period=1s", "--pace=100")
        self.box.await_output(backup, "backup.log", "is complete")

        cursor = nodes.cql(FEED.format("cursor", "now") + " LIMIT 1")[0]
        nodes.lose_first(how)
        lost_at = time.monotonic()
        during = len(load.logged)
        for feature, works in self.features(nodes, load, cursor).items():
            wait_until(f"{feature} works", works)
            print(f"{sizes}, {how}: {feature} after {time.monotonic() - lost_at:.0f} s", file=sys.stderr)
        backup.kill()

        # The region is still away, as it would be when the backup is needed.
        new = Nodes(self.box, "new", 1).start()
        self.box.run(*new.backup("restore", "b", "--replication-factor=1"))
        restored = set(map(int, new.cql("SELECT p FROM k.log")))
        self.assertLessEqual(set(load.logged[: during + 1]), restored)

        self.box.run("backup", "stop", *nodes.contacts(nodes.others[:1]))
        nodes.heal()
        wait_until("the electorates are whole", lambda: nodes.total("accordd_cluster_absent_nodes") == 0)
        load.stop()
        self.assert_strictly_serializable(load)
        self.box.run("check", config)
        self.assertNotRegex(nodes.log(nodes.others[0]), "is_moving=true", "no node has compared its rows")

    def outlast_cut_link(self, sizes: tuple[int, ...], link: str, has_short_waits: bool = False) -> None:
        nodes, load = self.begin(sizes, has_short_waits)
        cursor = nodes.cql(FEED.format("cursor", "now") + " LIMIT 1")[0]
        first_epoch = nodes.epoch()
        self.box.run("dev", "cut", *link)
        wait_until("the cut is noticed", lambda: not all(node["up"] for node in nodes.listing(link[0])["nodes"]))
        count = len(load.logged) + 1
        wait_until("a write during the cut", lambda: len(load.logged) >= count or load.errors)
        key = load.logged[-1]
        reads = {
            f"SELECT p FROM k.log WHERE p IN (-1, {key}) USING SNAPSHOT": f"^{key}$",
            f"SELECT p FROM k.log WHERE p = {key} USING SNAPSHOT WITHIN 5s": f"^{key}$",
            FEED.format("event", cursor): f'""p"": ?{key}\\b',
        }
        for region in regions.REGIONS:
            for text, pattern in reads.items():
                wait_until(f"{text} works in {region}", partial(nodes.finds, region, text, pattern))
        nodes.cql(VIEW)
        lag = "accordd_gc_watermark_age_microseconds"
        cut_at = time.monotonic()
        wait_until("garbage is collected", lambda: nodes.metric(1, lag) < (time.monotonic() - cut_at) * 1e6)
        self.assertLessEqual(nodes.epoch(), first_epoch + (8 if len(nodes.ids) > 3 else 4))
        self.assertEqual(nodes.total("accordd_cluster_absent_nodes"), 0)
        nodes.heal()
        load.stop()
        self.assert_strictly_serializable(load)
        self.box.run("check", "--config=accordd-dev/cluster.toml")

    def test_five_nodes_with_a_cut_link_and_short_waits(self) -> None:
        self.outlast_cut_link((2, 2, 1), "ac", has_short_waits=True)

    def test_three_nodes_without_the_link_ab(self) -> None:
        self.outlast_cut_link((1, 1, 1), "ab")

    def test_three_nodes_without_the_link_ac(self) -> None:
        self.outlast_cut_link((1, 1, 1), "ac")

    def test_three_nodes_without_the_link_bc(self) -> None:
        self.outlast_cut_link((1, 1, 1), "bc")

    def test_five_nodes_without_the_link_ab(self) -> None:
        self.outlast_cut_link((2, 2, 1), "ab")

    def test_five_nodes_without_the_link_ac(self) -> None:
        self.outlast_cut_link((2, 2, 1), "ac")

    def test_five_nodes_without_the_link_bc(self) -> None:
        self.outlast_cut_link((2, 2, 1), "bc")

    def test_a_region_that_never_returns_stops_only_its_transactions_and_is_abandoned(self) -> None:
        nodes, load = self.begin((2, 2, 1), has_short_waits=True)
        nodes.cql("""CREATE KEYSPACE home WITH replication = {'class': 'NetworkTopologyStrategy', 'a': 2};
            CREATE TABLE home.t (p int PRIMARY KEY, n int); CREATE TABLE k.shared (p int PRIMARY KEY, n int);
            INSERT INTO home.t (p, n) VALUES (1, 0); INSERT INTO k.shared (p, n) VALUES (1, 0);
            INSERT INTO k.shared (p, n) VALUES (2, 0)""")
        cursor = nodes.cql(FEED.format("cursor", "now") + " LIMIT 1")[0]
        first = nodes.connect(1)
        spanning = first.prepare(SPANNING)
        nodes.lose_first("hung")
        for _ in range(3):
            first.execute_async(spanning)
        status = ("status", *nodes.contacts([3]))
        stuck = r"transaction \S+ on table k.shared.* waits for keyspace home.*`accordd node abandon 1 2`"
        wait_until("status names it", lambda: re.search(stuck, self.box.attempt(*status).stdout))
        nodes.kill(*nodes.first)
        features = self.features(nodes, load, cursor)
        del features["the continuous backup"]
        for feature, works in features.items():
            wait_until(f"{feature} works", works)
        self.assertEqual(nodes.cql("SELECT n FROM k.shared WHERE p IN (2, 3) USING SNAPSHOT"), ["0"])
        self.assert_fails(1, "cannot finish", *nodes.shell("SELECT n FROM k.shared USING SNAPSHOT"))
        backup = self.box.attempt("backup", "create", "b", *nodes.contacts(nodes.others), "--skip-unavailable")
        self.assertRegex(backup.stdout + backup.stderr, "(?s)left out: table home.t.*lacks transaction")
        node = ("node", *nodes.contacts([3]))
        self.assert_fails(1, stuck, *node, "fence", "--data-centre=a")

        self.assert_fails(1, "still reaches node 5", *node, "abandon", "5", "--yes")
        self.assert_fails(2, "(?s)Keyspace home loses all its rows.*--yes", *node, "abandon", "--data-centre=a")
        abandon = (*node, "abandon", "--data-centre=a", "--yes", "--no-wait")
        self.assertRegex(self.box.run(*abandon), "1 +leaving")
        wait_until("it has finished", lambda: nodes.finds("b", "SELECT n FROM k.shared USING SNAPSHOT", "^0\n0$"))
        wait_until("the nodes have left", lambda: nodes.listing("b")["nodes"][0]["state"] == "left")
        self.assertEqual(re.findall(r"(?m)^(\d) ", self.box.run(*abandon)), ["3", "4", "5"], "a repeat succeeds")
        self.assertEqual(nodes.cql("INSERT INTO home.t (p, n) VALUES (2, 5); SELECT p FROM home.t"), ["2"])
        # `status` does not warn of it here, because the files of `accordd dev` allow such keyspaces.
        self.assertEqual(nodes.metric(3, "accordd_missing_data_centre"), 2, "home and k")
        load.stop()
        self.assert_strictly_serializable(load)

    def test_five_nodes_with_short_waits(self) -> None:
        self.outlast((2, 2, 1), "cut", has_short_waits=True)

    def test_three_nodes_killed(self) -> None:
        self.outlast((1, 1, 1), "killed")

    def test_three_nodes_frozen(self) -> None:
        self.outlast((1, 1, 1), "frozen")

    def test_three_nodes_cut(self) -> None:
        self.outlast((1, 1, 1), "cut")

    def test_five_nodes_killed(self) -> None:
        self.outlast((2, 2, 1), "killed")

    def test_five_nodes_frozen(self) -> None:
        self.outlast((2, 2, 1), "frozen")

    def test_five_nodes_cut(self) -> None:
        self.outlast((2, 2, 1), "cut")

    def test_five_nodes_hung(self) -> None:
        self.outlast((2, 2, 1), "hung")

    def test_nine_nodes_killed(self) -> None:
        self.outlast((3, 3, 3), "killed")

    def test_nine_nodes_frozen(self) -> None:
        self.outlast((3, 3, 3), "frozen")

    def test_nine_nodes_cut(self) -> None:
        self.outlast((3, 3, 3), "cut")


class Sited(Nodes):
    """Nodes with logins, each in the data centre with its index in `sites`. The first `count` are the founders."""

    def __init__(self, box: launcher.Sandbox, sites: str, count: int, settings: str = "") -> None:
        self.sites = sites
        self.blocks = [box.reserve_ports() for _ in range(0, len(sites), 6)]
        super().__init__(box, "cluster", count, f"{launcher.LOGINS}\n{settings}", deadline="3s")
        self.write_password("secret")
        self.login = ["--user=admin", "--password=secret"]

    def address(self, node: int) -> launcher.Address:
        port = self.blocks[(node - 1) // 6] + (node - 1) % 6
        return launcher.Address(HOST, port + 6, port, port + 12)

    def entry(self, node: int) -> str:
        return f'{super().entry(node)}data_centre = "{self.sites[node - 1]}"\n'

    def command(self, name: str, *options: str) -> tuple[str, ...]:
        return (name, *self.contacts([max(self.running)]), *self.login, *options)


class SiteTest(OperationsTest):
    def test_status_warns_and_the_operator_backs_up_and_fences_without_a_region(self) -> None:
        nodes = Sited(self.box, "abc", 3).start()
        nodes.cql(f"""CREATE KEYSPACE k {replication(3)}; CREATE TABLE k.t (p int PRIMARY KEY);
            CREATE KEYSPACE near WITH replication = {{'class': 'NetworkTopologyStrategy', 'a': 1}};
            CREATE TABLE near.t (p int PRIMARY KEY); INSERT INTO k.t (p) VALUES (7)""")
        status = nodes.command("status", "--timeout=20")
        wait_until("all is well", lambda: self.box.attempt(*status).returncode == 0)
        self.assertEqual(
            re.findall("losing data.*", self.box.run(*status)), ["losing data centre a stops writes to near"]
        )
        codes = [self.box.attempt(*status, f"--safe-to-stop={name}").returncode for name in "abcd"]
        self.assertEqual(codes, [1, 0, 0, 2])
        fence = nodes.command("node", "fence")
        self.assert_fails(1, "node 1 is up", *fence, "--data-centre=a")
        self.assert_fails(1, 'data centre "d" has no node', *fence, "--data-centre=d")

        nodes.kill(1)
        risk = "losing data centre b stops logins and DDL, and writes to k"
        wait_until("status names the next risk", lambda: risk in self.box.attempt(*status).stdout)
        self.assertEqual(self.box.attempt(*status, "--safe-to-stop=c").returncode, 1)
        self.assert_fails(1, "no backup was taken.*--skip-unavailable", *nodes.backup("create", "b"))
        self.assertIn("left out: table near.t: ", self.box.run(*nodes.backup("create", "b", "--skip-unavailable")))
        new = Nodes.with_logins(self.box, "new", 1, "secret").start()
        restore = new.backup("restore", "b", "--replication-factor=1")
        self.assert_fails(1, "near.t", *restore)
        self.box.run(*restore, "--accept-loss")
        self.assertEqual(new.cql("SELECT p FROM k.t"), ["7"])

        for _ in range(2):
            self.assertRegex(self.box.run(*fence, "--data-centre=a"), "1 +fenced")
        nodes.start()
        wait_until("all is well again", lambda: self.box.attempt(*status).returncode == 0)

    def test_a_keyspace_of_a_region_that_is_cut_off_serves_only_if_unconfirmed_roles_may(self) -> None:
        nodes = Sited(self.box, "abc", 3, 'max_staleness = "3s"')
        file = self.box.dir / nodes.config_file(2)
        file.write_text(file.read_text().replace("max_staleness", 'unconfirmed_roles = "serve"\nmax_staleness'))
        nodes.start()
        for name in "ab":
            nodes.cql(f"""CREATE KEYSPACE {name} WITH replication = {{'class': 'NetworkTopologyStrategy', '{name}': 1}};
                CREATE TABLE {name}.t (p int PRIMARY KEY) WITH transactional_mode = 'off'""")

        def write(node: int) -> tuple[str, ...]:
            text = f"INSERT INTO {nodes.sites[node - 1]}.t (p) VALUES (1)"
            return ("cql", *nodes.contacts([node]), *nodes.login, "-e", text)

        nodes.kill(3)
        nodes.running[2].send_signal(SIGSTOP)
        wait_until("a refuses", lambda: "cannot confirm" in self.box.attempt(*write(1)).stderr)
        nodes.kill(1)
        nodes.running[2].send_signal(SIGCONT)
        wait_until(
            "b has stale roles", lambda: 'condition="roles_stale",level="degraded"} 1' in nodes.get(2, "/metrics")
        )
        wait_until("b serves", lambda: self.box.attempt(*write(2)).returncode == 0)

    def test_a_cluster_that_has_grown_into_three_regions_survives_its_first(self) -> None:
        nodes = Sited(self.box, "aaaaabbbccc", 5).start()
        joiners = range(6, 12)
        text = self.box.read("cluster/cluster.toml") + "".join(map(nodes.entry, joiners))
        (self.box.dir / "cluster/cluster.toml").write_text(text)
        self.box.run("keygen", nodes.config, *(f"--add={node}" for node in joiners))
        for node in joiners:
            nodes.write_config(node, self.box.read("cluster/cluster.toml"))
        self.box.run("node", nodes.config, *nodes.login, "add", *map(str, joiners), "--no-wait")
        nodes.ids = range(1, 12)
        nodes.start()
        self.box.run("node", nodes.config, *nodes.login, "list", "--wait")
        factors = {"class": "NetworkTopologyStrategy", "replication_factor": 3}
        nodes.cql(f"CREATE KEYSPACE k WITH replication = {factors}")
        self.assertNotIn("losing data centre", self.box.attempt(*nodes.command("status", "--timeout=20")).stdout)
        nodes.kill(*range(1, 6))
        nodes.cql("CREATE TABLE k.t (p int PRIMARY KEY); INSERT INTO k.t (p) VALUES (1); CREATE ROLE r")
