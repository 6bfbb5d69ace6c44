"""Tests the console in headless Chromium, which is on PATH or named by ACCORDD_CHROMIUM.

With ACCORDD_SCREENSHOTS, the tests leave a screenshot of each page in that directory.
"""

import base64
import json
import os
import re
import shutil
import signal
import socket
import struct
import time
import unittest
from typing import Any

from playwright.sync_api import Page, expect, sync_playwright

from .support import HOST, LOGINS, TIMEOUT_S, Nodes, OperationsTest, get, replication
from .tls_proxy import tls_proxy

MARKUP = "<img src=x onerror=document.title=1></code><b>bold"
# The last character would reverse the text after it, so the console spells it out.
HOSTILE, HOSTILE_SHOWN = MARKUP + "\u202e", MARKUP + "\\u202e"
CHROMIUM = os.environ.get("ACCORDD_CHROMIUM") or shutil.which("chromium")
QUIET = [
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
]
PAGES = ("overview", "statements", "slow", "clients", "tables", "requests")


def basic(user: str, password: str) -> dict[str, str]:
    return {"Authorization": "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()}


def startup(options: dict[str, str]) -> bytes:
    """A STARTUP request of protocol version 4."""
    texts = [text.encode() for option in options.items() for text in option]
    body = struct.pack(">H", len(options)) + b"".join(struct.pack(">H", len(text)) + text for text in texts)
    return struct.pack(">BBhBI", 4, 0, 0, 1, len(body)) + body


class AccessTest(OperationsTest):
    def test_with_logins_only_a_superuser_gets_in_and_the_metrics_stay_open(self) -> None:
        node = Nodes.with_logins(self.box, "one", 1, "open: sesame").start()
        node.cql("CREATE ROLE app WITH LOGIN = true AND PASSWORD = 'not super'")
        port = node.metrics_port(1)
        for path in ("/console", "/console/state", "/console/cluster/statements"):
            for headers in ({}, basic("admin", "wrong"), basic("app", "not super"), {"Authorization": "Basic ***"}):
                self.assertEqual(get(port, path, headers)[0], 401, headers)
            self.assertEqual(get(port, path, basic("admin", "open: sesame"))[0], 200)
        self.assertEqual(get(port, "/metrics")[0], 200)

    def test_without_logins_a_foreign_domain_is_refused(self) -> None:
        port = Nodes(self.box, "one", 1).start().metrics_port(1)
        for host, status in (("example.org", 403), (f"localhost:{port}", 200), ("[::1]", 200)):
            self.assertEqual(get(port, "/console/state", {"Host": host})[0], status, host)

    def test_a_node_with_logins_reports_nothing_to_a_console_without(self) -> None:
        nodes = Nodes(self.box, "two", 2)
        (self.box.dir / "two/password").write_text("open sesame")
        (self.box.dir / "two/2.toml").write_text(f"{self.box.read('two/2.toml')}{LOGINS}")
        (self.box.dir / "two/1.toml").write_text(f"{self.box.read('two/1.toml')}[auth]\nignore_roles = true")
        nodes.start()
        for page in PAGES:
            path = f"/console/cluster/{page}"
            refusal = {"id": 2, "report": None, "error": "it has logins on, and this console asks for none"}
            self.assertEqual(json.loads(get(nodes.metrics_port(1), path)[1])["nodes"][1], refusal)


@unittest.skipUnless(CHROMIUM, "needs Chromium")
class PageTest(OperationsTest):
    def browse(self, **options: Any) -> Page:
        playwright = self.enterContext(sync_playwright())
        # Chromium's sandbox does not start as root.
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=QUIET, chromium_sandbox=os.geteuid() != 0)
        self.addCleanup(browser.close)
        expect.set_options(timeout=TIMEOUT_S * 1000)
        page = browser.new_page(viewport={"width": 1280, "height": 760}, **options)
        page.set_default_timeout(TIMEOUT_S * 1000)
        self.errors: list[str] = []
        self.urls: list[str] = []
        page.on("pageerror", lambda error: self.errors.append(str(error)))
        page.on("request", lambda request: self.urls.append(request.url))
        return page

    def finish(self, page: Page, name: str) -> None:
        expect(page.locator("img, b")).to_have_count(0)
        self.assertEqual(self.errors, [])
        self.assertEqual([url for url in self.urls if not url.startswith(f"http://{HOST}:")], [])
        if directory := os.environ.get("ACCORDD_SCREENSHOTS"):
            page.screenshot(path=f"{directory}/{name}.png", full_page=True)

    def test_the_page_follows_a_loaded_cluster_and_shows_user_text_as_text(self) -> None:
        began_s = time.time()
        nodes = Nodes.with_logins(self.box, "three", 3, "open sesame").start()
        nodes.cql(f"CREATE KEYSPACE k {replication(3)}; CREATE TABLE k.t (a text, b int, PRIMARY KEY ((a, b)))")
        page = self.browse(http_credentials={"username": "admin", "password": "open sesame"})
        page.goto(f"http://{HOST}:{nodes.metrics_port(1)}/")
        expect(page.locator("#health")).to_have_text("ready")
        expect(page.locator("#subtitle")).to_have_text(f"node 1 · {self.box.run('--version').strip()}")
        expect(page.locator("#outlook")).to_have_text("no single failure stops writes")
        expect(page.locator("#ring circle")).to_have_count(3)
        expect(page.locator("#caught")).to_be_hidden()

        (self.box.dir / "writes.cql").write_text(f"INSERT INTO k.t (a, b) VALUES ('{MARKUP}', 7);\n" * 100_000)
        # The load is on another node than the console.
        writer = self.box.spawn("writes.log", "cql", f"--contact={nodes.contact(2)}", *nodes.login, "--file=writes.cql")
        expect(page.locator("#vitals")).to_contain_text(re.compile(r"%.*iB.*iB.*1: [\d.]+ .?s, 2: "))
        expect(page.locator("#hot code").first).to_have_text(f'a = "{MARKUP}", b = 7')
        expect(page.locator("#throughput .legend")).to_have_text(re.compile("succeeded [1-9]"))
        expect(page.locator("#latency .legend")).to_have_text(re.compile(r"median \d"))
        # A selection holds the cards still, but not the health.
        page.locator("section h2").first.select_text()
        nodes.kill(3)
        expect(page.locator("#health")).to_have_text("degraded")
        page.evaluate("getSelection().removeAllRanges()")
        expect(page.locator("#nodes .bad")).to_have_text("down")
        expect(page.locator("#nodes .warn")).to_have_text("unreachable")
        expect(page.locator("#problems")).to_contain_text("node 3 does not answer node 1")
        expect(page.locator("#silent")).to_be_empty()
        expect(page.locator("#outlook")).to_have_text("1 of 3 nodes down: losing node 1 or 2 stops writes")
        self.finish(page, "cluster")
        history = page.request.get(f"{page.url}/cluster/overview").json()["nodes"][0]["report"]["history"]
        self.assertGreater(history[0]["at_ms"], began_s * 1000)
        page.get_by_label("nodes").select_option("3")
        expect(page.locator("#absent")).to_have_text("No figures, because node 3 did not answer.")
        expect(page.locator("#work")).to_be_hidden()
        writer.kill()
        nodes.kill(1)
        expect(page.locator("#health")).to_contain_text("no answer from the node")

    def test_a_job_is_shown_and_each_request_counts_once(self) -> None:
        nodes = Nodes(self.box, "one", 1).start()
        nodes.cql(
            f"CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.t (p int PRIMARY KEY, v int);"
            "CREATE TABLE k.q (p int PRIMARY KEY) WITH transactional_mode = 'off';"
            + "".join(f"INSERT INTO k.t (p, v) VALUES ({key}, 0);" for key in range(300))
        )
        nodes.cql("CREATE JOB slow WITH rows_per_second = 1 AS UPDATE k.t SET v = 1 WHERE v = 0")
        page = self.browse()
        page.goto(f"http://{HOST}:{nodes.metrics_port(1)}/console")
        expect(page.locator("#work")).to_contain_text(re.compile(r"job k\.slow\s*running, \d+ %"))
        # The job's transactions are no requests.
        expect(page.locator("#throughput .legend")).to_contain_text("succeeded 0failed 0")
        (self.box.dir / "writes.cql").write_text("INSERT INTO k.q (p) VALUES (1);\n" * 100_000)
        self.box.spawn("writes.log", "cql", *nodes.contacts(), "--file=writes.cql")
        expect(page.locator("#throughput .legend")).to_have_text(re.compile("succeeded [1-9]"))
        self.finish(page, "job")

    def test_a_build_is_shown_through_a_tls_proxy(self) -> None:
        nodes = Nodes.with_logins(self.box, "one", 1, "open sesame", '[tls]\npeers = "required"')
        config = self.box.dir / nodes.config_file(1)
        config.write_text(config.read_text().replace("[cluster]", '[cluster]\nstream_rate = "64KiB"'))
        nodes.start()
        # The rate lets the build take minutes.
        (self.box.dir / "rows.csv").write_text("".join(f"{key},{key},{'x' * 10_000}\n" for key in range(1000)))
        nodes.cql(
            f"CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.t (p int PRIMARY KEY, v int, w text);"
            "COPY k.t (p, v, w) FROM 'rows.csv';"
            "CREATE MATERIALIZED VIEW k.by_v AS SELECT * FROM k.t WHERE v IS NOT NULL AND p IS NOT NULL "
            "PRIMARY KEY (v, p)"
        )
        [certificate], [key] = (self.box.dir.glob(f"**/node-1.tls.{kind}") for kind in ("crt", "key"))
        port = self.enterContext(tls_proxy(certificate, key, nodes.metrics_port(1)))
        page = self.browse(http_credentials={"username": "admin", "password": "open sesame"}, ignore_https_errors=True)
        page.goto(f"https://{HOST}:{port}/")
        expect(page.locator("#work")).to_contain_text(re.compile(r"k\.by_v\s*building, \d+ %"))
        self.assertEqual(self.errors, [])
        self.assertEqual([url for url in self.urls if not url.startswith(f"https://{HOST}:{port}/")], [])

    def test_the_lists_cover_all_nodes_and_show_user_text_as_text(self) -> None:
        settings = '[statistics]\nslow_threshold = "1us"\n[rows]\ncheckpoint_period = "200ms"\n'
        settings += '[client_port]\nlogin_timeout = "10m"'
        nodes = Nodes.with_logins(self.box, "three", 3, "open sesame", settings).start()
        nodes.cql(
            f'CREATE KEYSPACE k {replication(3)}; CREATE TABLE k.t ("{HOSTILE}" text PRIMARY KEY, v text);'
            f"CREATE ROLE '{MARKUP}' WITH LOGIN = true AND PASSWORD = 'private'; GRANT SELECT ON k.t TO '{MARKUP}';"
            f"""INSERT INTO k.t ("{HOSTILE}", v) VALUES ('{MARKUP}', 'private')"""
        )
        self.assert_fails(
            1, "letters", "cql", *nodes.contacts(), *nodes.login, "-e", f'CREATE TABLE k."{MARKUP}" (p int PRIMARY KEY)'
        )
        read = f"""SELECT v FROM k.t WHERE "{HOSTILE}" = '{MARKUP}';"""
        for node, count in ((2, 3), (3, 4)):
            login = (f"--user={MARKUP}", "--password=private")
            self.box.run("cql", f"--contact={nodes.contact(node)}", *login, "-e", read * count)
        client = self.enterContext(socket.create_connection((HOST, nodes.port + 2)))
        client.sendall(startup({"CQL_VERSION": "3.0.0", "DRIVER_NAME": HOSTILE, "DRIVER_VERSION": MARKUP}))

        page = self.browse(http_credentials={"username": "admin", "password": "open sesame"})
        page.goto(f"http://{HOST}:{nodes.metrics_port(1)}/console#/statements")
        shown = f'SELECT v FROM k.t WHERE "{HOSTILE_SHOWN}" = ?'
        cells = page.locator("#statements tr", has_text=shown).locator("td")
        expect(cells.nth(0)).to_have_text(f"{shown}role {MARKUP}")
        expect(cells.nth(2)).to_have_text("7")
        expect(cells.nth(-2)).to_have_text("1")
        expect(cells.last).to_have_text("ephemeral")
        expect(page.locator("#statements")).to_contain_text("PASSWORD = ***")
        expect(page.locator("#statements")).not_to_contain_text("private")
        page.get_by_role("button", name="calls").click()
        expect(page.locator("#statements code").first).to_have_text(shown)
        expect(page.get_by_role("button", name="calls")).to_be_focused()
        self.finish(page, "statements")
        page.get_by_label("nodes").select_option("3")
        expect(cells.nth(2)).to_have_text("4")
        page.get_by_label("nodes").select_option("")

        page.get_by_role("link", name="Slow statements").click()
        expect(page.locator("#slow code", has_text=shown)).to_have_count(7)
        self.finish(page, "slow")
        page.get_by_label("filter").fill("grant")
        expect(page.locator("#slow code")).to_have_text([f'GRANT SELECT ON TABLE k.t TO "{MARKUP}"'])

        page.get_by_role("link", name="Clients").click()
        address = f"{HOST}:{client.getsockname()[1]}"
        expect(page.locator("#clients tr", has_text=address).locator("td")).to_have_text(
            [address, "2", "not logged in", f"{HOSTILE_SHOWN} {MARKUP}", "v4", "no", "", "1"]
        )
        self.finish(page, "clients")

        page.get_by_role("link", name="Running").click()
        expect(page.locator("#requests")).to_contain_text("No request is running.")
        nodes.cql("ALTER TABLE k.t WITH cdc = true")
        # The consumer of a quiet feed always has a request in flight.
        self.box.spawn("feed.log", "feed", "k.t", f"--contact={nodes.contact(2)}", *nodes.login)
        row = re.compile(rf"\d-[0-9a-f]+SELECT .* FROM accord.feed .*role admin.*from {HOST}:.*running")
        expect(page.locator("#requests")).to_contain_text(row)
        self.finish(page, "requests")

        page.get_by_role("link", name="Tables").click()
        expect(page.locator("#partitions td")).to_have_text(
            ["k.t", f'{HOSTILE_SHOWN} = "{MARKUP}"', "1, 2, 3", "1", re.compile(r"\d+ B")]
        )
        nodes.running[3].send_signal(signal.SIGSTOP)
        expect(page.locator("#problems")).to_contain_text("node 3 does not answer")
        expect(page.locator("#partitions td").nth(2)).to_have_text("1, 2")
        self.finish(page, "tables")

    def test_a_lying_node_is_named(self) -> None:
        demo = self.box.spawn("demo.log", "demo", "--hardened", "--duration=1s", "--clients=4", "--keep")
        self.box.await_output(demo, "demo.log", "still running")
        self.addCleanup(shutil.rmtree, re.findall(r"nodes in (\S+);", self.box.read("demo.log"))[0], ignore_errors=True)
        self.addCleanup(demo.kill)
        page = self.browse()
        page.goto(re.findall(r"console: (\S+)", self.box.read("demo.log"))[0])
        expect(page.locator("#caught .bad")).to_have_text("node 4")
        expect(page.locator("#caught")).to_be_visible()
        expect(page.locator("#work")).to_contain_text("rows compared")
        self.finish(page, "lying")
        page.get_by_role("link", name="Tables").click()
        expect(page.locator("#tables")).to_contain_text("hardened")

    def test_waits_streams_surveys_and_any_names_are_drawn(self) -> None:
        """These states are too short to catch on a real node, and it refuses such names, so its answer is edited."""
        port = Nodes(self.box, "one", 1).start().metrics_port(1)
        state = json.loads(get(port, "/console/cluster/overview")[1])
        report = state["nodes"][0]["report"]
        edges = [("A", "B", "Stable"), ("B", "C", "PreAccepted")]
        report["waits"] = [
            {"txn": txn, "by": by, "by_status": status, "by_node": 2, "age_us": 12e6} for txn, by, status in edges
        ]
        state["listing"]["nodes"][0] |= {"streamed_shards": 2, "streaming_shards": 5, "rack": MARKUP}
        report["blocked"] = 2
        report["capture"] = "no full backup is known"
        state["cluster_name"] = MARKUP
        hot = {"table": "t" * 200, "partition": "abridged", "rate": 1, "unfinished": 0}
        report["hot"] = [hot | {"token": "1"}, hot | {"token": "2"}]
        rates = {"fast": 5, "medium": 0, "slow": 0, "ephemeral": 0, "recovery": 0, "failed": 0}
        report["history"] = [{"at_ms": 1e12, "rates": rates, "succeeded": 5, "p50_us": 1, "p99_us": 1}]
        other = {"id": 2, "report": report, "error": None}
        state["nodes"].append(other)
        page = self.browse(color_scheme="dark")
        page.route("**/cluster/*", lambda route: route.fulfill(json=state))
        page.goto(f"http://{HOST}:{port}/console")
        chain = ["B Stable, begun by node 2", "C PreAccepted, begun by node 2"]
        expect(page.locator("#blocked ol").first.locator("li")).to_have_text(chain)
        expect(page.locator("#work")).to_contain_text("node 1 has 2 of 5 shards")
        expect(page.locator("#work")).to_contain_text("node 1: no full backup is known")
        expect(page.locator("h1")).to_have_text(MARKUP)
        expect(page.locator("#hot code")).to_have_count(2)
        self.assertTrue(page.locator("section:has(#hot)").evaluate("card => card.scrollWidth <= card.clientWidth"))
        expect(page.locator("#health")).to_have_text("ready")
        other |= {"report": None, "error": "it was silent"}
        expect(page.locator("#health")).to_have_text("degraded")
        expect(page.locator("#silent")).to_have_text("Node 2 did not answer: it was silent.")
        expect(page.locator("#throughput .legend")).to_contain_text("succeeded 10")
        self.finish(page, "blocked")

        partition = {"key": None, "token": "-9223372036854775807", "entries": 1, "bytes": 2048}
        table = {"keyspace": MARKUP, "table": HOSTILE, "kind": "quorum", "partitions": None, "survey_age_us": None}
        sizes = {"bytes": 2048, "index_bytes": 0, "disk_bytes": 900, "largest": [partition]}
        state["nodes"][0]["report"] = {"items": [table | sizes], "omitted": 7}
        page.get_by_role("link", name="Tables").click()
        expect(page.locator("#tables td").first).to_have_text(f"{MARKUP}.{HOSTILE_SHOWN}")
        expect(page.locator("#tables")).to_contain_text("being counted")
        expect(page.locator("#tables")).to_contain_text("Node 1 has left out 7 smaller tables.")
        expect(page.locator("#partitions")).to_contain_text("token -9223372036854775807")
        self.finish(page, "surveying")
