"""Follows the manual's page on Kubernetes, with a real API server and controller manager and with real nodes."""

import json
import re
import shutil
import subprocess
import time
from base64 import b64encode
from collections.abc import Callable

from ..launcher import ROOT, Sandbox, get, output_of, replication, wait_until
from ..operations.support import OperationsTest
from .control_plane import NAMESPACE, ControlPlane
from .image import Image
from .kubelet import Kubelet, Pod
from .network import Network, isolated

MIN_READY_S = 6
LOGIN = ("--config=/etc/accordd/accordd.toml", "--user=admin", "--password-file=/etc/accordd/secrets/admin.password")
CLAIM = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: backups }
spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 1Gi } } }
"""


def commands(word: str) -> str:
    """The manual's block of commands that contains `word`."""
    blocks: list[str] = re.findall(r"(?s)```sh\n(.*?)```", (ROOT / "docs/operate/kubernetes.md").read_text())
    [block] = [block for block in blocks if word in block]
    return block


def copy_packaging(box: Sandbox) -> None:
    shutil.copytree(ROOT / "packaging", box.dir / "packaging")


class KubernetesTest(OperationsTest):
    def start_kubernetes(self, is_ipv6: bool) -> None:
        network = Network(self.box, is_ipv6)
        image = Image(self.box)
        self.api = ControlPlane(self.box, network)
        self.kubelet = Kubelet(self.api, network, image, self.check_stop)
        self.stopped: list[int] = []
        self.rows = 0
        copy_packaging(self.box)

    def shell(self, script: str) -> subprocess.CompletedProcess[str]:
        return self.box.attempt("-ec", f"chart=$PWD/packaging/helm; cd accordd-cluster\n{script}", program="bash")

    def edit(self, file: str, old: str, new: str) -> None:
        text = self.box.read(file)
        self.assertIn(old, text)
        (self.box.dir / file).write_text(text.replace(old, new))

    def nodes(self) -> dict[int, Pod]:
        pods = self.kubelet.pods.items()
        return {int(name[-1]): pod for name, pod in pods if re.fullmatch(r"accordd-\d", name)}

    def until(self, what: str, condition: Callable[[], object]) -> None:
        def holds() -> object:
            self.kubelet.sync()
            return condition()

        try:
            wait_until(what, holds, timeout=400, pause=0.5)
        except TimeoutError as error:
            for log in self.box.dir.glob("node-*.log"):
                error.add_note(f"--- {log.name}\n{log.read_text()[-1500:]}")
            raise

    def until_controller_says(self, text: str) -> None:
        def is_last_line() -> bool:
            pods = [pod for name, pod in self.kubelet.pods.items() if "controller" in name]
            return any(text in pod.log().strip().rpartition("\n")[2] for pod in pods)

        self.until(f"the controller says {text!r}", is_last_line)

    def until_stopped(self, *expected: int) -> None:
        """Waits until exactly these pods have been deleted, in this order, and the controller has finished."""
        self.until(f"pods {expected} have stopped", lambda: len(self.stopped) >= len(expected))
        self.kubelet.sync()
        self.until_controller_says("all pods are up to date")
        self.assertEqual(self.stopped, list(expected))
        self.stopped.clear()

    def cql(self, text: str) -> list[str]:
        """Runs statements that may be repeated, because a node refuses requests for a moment after a peer's return."""
        pod = next(pod for pod in self.nodes().values() if pod.ready_since)

        def attempt() -> str | None:
            done = pod.container.run("cql", *LOGIN, "--format=csv", "-e", f"{text}; SELECT count(*) FROM k.t")
            return done.stdout if done.returncode == 0 else None

        return wait_until(f"{text} succeeds", attempt, timeout=60).splitlines()

    def add_row(self) -> None:
        self.rows += 1
        self.assertEqual(self.cql(f"INSERT INTO k.t (p) VALUES ({self.rows})"), ["count", str(self.rows)])

    def create_table(self, keyspace: str, factor: int) -> None:
        create = f"CREATE KEYSPACE IF NOT EXISTS {keyspace} {replication(factor)}"
        self.cql(f"{create}; CREATE TABLE IF NOT EXISTS {keyspace}.t (p int PRIMARY KEY)")

    def check_stop(self, name: str) -> None:
        """While a pod is gone, all others have been ready for long enough, and they have all rows and take a write."""
        if re.fullmatch(r"accordd-\d", name):
            for node, pod in self.nodes().items():
                assert pod.ready_since, f"{name} was deleted while node {node} was not ready"
                self.assertGreaterEqual(time.monotonic() - pod.ready_since, MIN_READY_S, f"{name} after node {node}")
            self.stopped.append(int(name[-1]))
            self.add_row()

    def check_new_cluster(self) -> None:
        self.until_controller_says("all pods are up to date")
        self.create_table("k", 3)
        self.add_row()

        folder = self.box.dir / "accordd-cluster"
        staged = output_of(self.shell("git init --quiet && git add . && git ls-files")).split()
        self.assertIn("accordd.toml", staged)
        self.assertEqual([file for file in staged if "/" in file], [])
        uploaded = json.dumps([self.api.call("GET", kind) for kind in ("secrets", "configmaps")])
        for name, is_uploaded in {"keys/admin.secret": False, "keys/ca.key": False, "secrets/node-1.key": True}.items():
            key = (folder / name).read_text()
            forms = (b64encode(key.encode()).decode(), json.dumps(key))
            self.assertEqual(any(form in uploaded for form in forms), is_uploaded, name)
        container = self.nodes()[2].container
        seen = {file.name for mount in container.mounts for file in mount.source.glob("**/node-*.key")}
        self.assertEqual(seen, {"node-2.key", "node-2.ecdh.key", "node-2.tls.key"})

        page = "/console/cluster/statements"
        status, advice = get(10042, page, host=container.host.address)
        self.assertEqual((status, "kubectl port-forward" in advice), (403, True))
        # A forwarded port connects from the pod's own loopback address.
        login = f"admin:{(folder / 'secrets/admin.password').read_text()}"
        curl = ("curl", "--fail", "--noproxy", "*", "--user", login, f"http://127.0.0.1:10042{page}")
        self.assertIn("INSERT INTO", self.box.run(container.host.enter, *curl, program="nsenter"))

    def change_while_a_pod_is_broken(self, change: str) -> None:
        self.kubelet.broken.add("accordd-1")
        self.nodes()[1].container.stop()
        self.until_controller_says("waiting for pod accordd-1 to become ready")
        output_of(self.shell(change))
        self.until("the broken pod is replaced", lambda: self.stopped and 1 in self.nodes())
        self.until_controller_says("waiting for pod accordd-1 to become ready")
        # The drain of a machine must wait too.
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "accordd-3"}}
        with self.assertRaisesRegex(OSError, "disruption budget"):
            self.api.call("POST", "pods/accordd-3/eviction", eviction)
        self.kubelet.broken.clear()
        self.until_stopped(1, 3, 2)

    def lose_a_volume(self) -> None:
        # kubectl would wait for the kubelet, which runs on this thread.
        output_of(self.shell(commands("delete pvc").strip() + " --wait=false"))
        self.until("node 2 is rebuilt", lambda: 2 in self.nodes() and "rebuilt node 2" in self.nodes()[2].log())
        self.until_stopped(2)

    def members(self) -> dict[int, str]:
        listing = json.loads(output_of(self.nodes()[3].container.run("node", "list", "--json", *LOGIN)))
        return {node["id"]: node["state"] for node in listing["nodes"]}

    @isolated
    def test_the_chart_rolls_rebuilds_grows_shrinks_and_backs_up(self) -> None:
        self.start_kubernetes(is_ipv6=False)
        values = "accordd-cluster/values.yaml"
        upgrade = commands("helm upgrade")
        self.box.run("-ec", commands("create namespace"), program="bash")
        output_of(self.shell(f"kubectl label namespace {NAMESPACE} pod-security.kubernetes.io/enforce=restricted"))
        self.box.run("create", "--namespace", NAMESPACE, "--filename=-", program="kubectl", stdin=CLAIM)
        settings = [
            f"minReadySeconds: {MIN_READY_S}",
            "backup: { enabled: true, claim: backups, location: /backup/all, period: 2s }",
            "external: { enabled: true }",
            "config: { node: { workers: 1 }, auth: { hash_cost: 4 }, statistics: { slow_threshold: 1s } }",
        ]
        self.edit(values, "nodes: 3", "\n".join(["nodes: 3", *settings]))
        output_of(self.shell(upgrade))
        output_of(self.shell('helm lint --strict --kube-version 1.32.0 "$chart" -f values.yaml -f keys.yaml'))
        self.check_new_cluster()
        for option, error in [
            ("nodes=4", "node 4 has no keys"),
            ("nodes=2", "minimum"),
            ("node=4", "not allowed"),
            ("backup.location=/tmp/b", "backup.location must be"),
        ]:
            self.assertIn(error, self.shell(f"{upgrade.splitlines()[-1]} --set {option}").stderr)

        self.edit(values, "slow_threshold: 1s", "slow_threshold: 2s")
        self.change_while_a_pod_is_broken(upgrade)
        self.lose_a_volume()

        self.edit(values, "nodes: 3", "nodes: 4")
        output_of(self.shell(upgrade))
        self.until_stopped(3, 2, 1)
        self.assertEqual(self.members(), dict.fromkeys((1, 2, 3, 4), "normal"))

        self.edit(values, "nodes: 4", "nodes: 3\nfirstNode: 2")
        self.assertIn("run `accordd node remove 1` first", self.shell(upgrade).stderr)
        self.kubelet.broken.add("accordd-1")
        output_of(self.nodes()[3].container.run("node", "remove", "1", "--yes", *LOGIN))
        self.until("node 1 has exited", lambda: "waiting" in str(self.nodes()[1].status))
        output_of(self.shell(upgrade))
        self.until_stopped(1, 4, 3, 2)

        [backup] = [pod.container for name, pod in self.kubelet.pods.items() if "backup" in name]
        output_of(backup.run("backup", "stop", *LOGIN))
        self.assertEqual(backup.process.wait(self.box.timeout), 0)
        output_of(backup.run("backup", "restore", "/backup/all", "--table=k.t", "--as=k.restored", *LOGIN))
        self.assertEqual(self.cql("SELECT count(*) FROM k.restored")[1], str(self.rows))

    @isolated
    def test_the_plain_manifests_roll_rebuild_and_grow_on_ipv6(self) -> None:
        self.start_kubernetes(is_ipv6=True)
        self.edit("packaging/kubernetes/cluster.yaml", "minReadySeconds: 45", f"minReadySeconds: {MIN_READY_S}")
        self.edit("packaging/kubernetes/kustomization.yaml", "# - external.yaml", "- external.yaml")
        install = commands("--kustomize")
        # The StatefulSet of 0.4.0 has the default strategy, and must accept the new one.
        self.edit("packaging/kubernetes/cluster.yaml", "updateStrategy", "# updateStrategy")
        self.box.run("-ec", install, program="bash")
        self.until_controller_says("set its updateStrategy to OnDelete")
        self.edit("accordd-cluster/cluster.yaml", "# updateStrategy", "updateStrategy")
        apply = install.partition("\n")[2]
        output_of(self.shell(apply))
        self.check_new_cluster()
        self.change_while_a_pod_is_broken(f"kubectl rollout restart --namespace {NAMESPACE} statefulset/accordd")
        self.lose_a_volume()

        self.create_table("single", 1)
        entry = '  { id = 4, peer_addr = "accordd-4.nodes.accordd.svc.cluster.local:7000" },'
        self.edit("accordd-cluster/accordd.toml", "\n]\n", f"\n{entry}\n]\n")
        output_of(self.shell(apply))
        self.until_controller_says("some partitions have no quorum without node 3")
        self.assertEqual((self.members()[4], self.stopped), ("normal", []))
        self.cql("DROP KEYSPACE IF EXISTS single")
        self.until_stopped(3, 2, 1)
