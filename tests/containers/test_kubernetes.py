"""Follows the manual's page on Kubernetes, with a real API server and controller manager and with real nodes."""

import json
import re
import shutil
import subprocess
import time
import unittest
from base64 import b64encode
from collections.abc import Callable

from ruamel.yaml import YAML

from ..launcher import ROOT, Sandbox, get, output_of, replication, wait_until
from ..operations.support import OperationsTest
from .control_plane import NAMESPACE, ControlPlane, Document
from .image import Image
from .kubelet import Kubelet, Pod
from .network import Network, isolated

MIN_READY_S = 6
LOGIN = ("--config=/etc/accordd/accordd.toml", "--user=admin", "--password-file=/etc/accordd/secrets/admin.password")
VALUES = "accordd-cluster/values.yaml"
RELEASE_0_5 = "962fb792"
KUBECTL = f"kubectl --namespace {NAMESPACE}"
# As Argo CD does it. No template can look at the cluster.
TEMPLATE = f'helm template accordd "$chart" --namespace {NAMESPACE} --values values.yaml --values keys.yaml {{}}'
TEMPLATE_AND_APPLY = f"{TEMPLATE} | {KUBECTL} apply --filename -"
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


def has_commit(commit: str) -> bool:
    return subprocess.run(f"git cat-file -e {commit}", shell=True, cwd=ROOT, capture_output=True).returncode == 0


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

    def create_folder(self, *values: str) -> None:
        """Creates the namespace and the cluster's folder, with these further lines in values.yaml."""
        self.box.run("-ec", commands("create namespace"), program="bash")
        output_of(self.shell(f"kubectl label namespace {NAMESPACE} pod-security.kubernetes.io/enforce=restricted"))
        self.edit(VALUES, "nodes: 3", "\n".join(["nodes: 3", f"minReadySeconds: {MIN_READY_S}", *values]))

    def objects(self, kind: str, prefix: str) -> dict[int, Document]:
        """The nodes' pods or claims, by node id."""
        items = {item["metadata"]["name"]: item for item in self.api.call("GET", kind)["items"]}
        return {int(name[-1]): item for name, item in items.items() if re.fullmatch(rf"{prefix}-\d", name)}

    def claims(self) -> dict[int, Document]:
        return self.objects("persistentvolumeclaims", "data-accordd")

    def pod_uids(self) -> dict[int, str]:
        """Leaves out the pods that are being deleted."""
        pods = {node: pod["metadata"] for node, pod in self.objects("pods", "accordd").items()}
        return {node: pod["uid"] for node, pod in pods.items() if "deletionTimestamp" not in pod}

    def stateful_set(self) -> Document:
        """Waits until Kubernetes has acted on its latest change."""

        def observed() -> Document | None:
            found = json.loads(self.api.text("GET", f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/accordd"))
            return found if found["status"].get("observedGeneration") == found["metadata"]["generation"] else None

        return wait_until("the StatefulSet is observed", observed)

    def assert_refused(self, script: str, error: str) -> None:
        """The script fails, and leaves the StatefulSet and its pods as they were."""
        before = self.stateful_set()["spec"], self.pod_uids()
        done = self.shell(script)
        self.assertNotEqual(done.returncode, 0, script)
        self.assertRegex(done.stderr, error)
        self.assertEqual((self.stateful_set()["spec"], self.pod_uids()), before)

    def check_the_rights_of_the_installer(self, upgrade: str) -> None:
        """A user with all rights in the namespace and on policies installs nothing, and learns what is missing."""
        policies = "validatingadmissionpolicies,validatingadmissionpolicybindings"
        done = self.shell(f"""{KUBECTL} create rolebinding ann --clusterrole=cluster-admin --user=ann
            kubectl create clusterrole policies --verb='*' --resource={policies}
            kubectl create clusterrolebinding ann --clusterrole=policies --user=ann
            until kubectl auth can-i create validatingadmissionpolicies --as=ann; do sleep 0.1; done
            sed 's/"token":/"as": "ann", &/' "$KUBECONFIG" >ann.kubeconfig
            export KUBECONFIG=$PWD/ann.kubeconfig
            {upgrade}""")
        self.assertIn("needs these rights in all namespaces: get pods, list pods;", done.stderr)
        self.assertEqual((done.returncode, self.pod_uids()), (2, {}))

    def until_policy_applies(self) -> None:
        scale = f"{KUBECTL} scale statefulset/accordd --replicas=1 --dry-run=server"
        wait_until("the API server has loaded the policy", lambda: "scaling neither" in self.shell(scale).stderr)

    def remove_node_1(self) -> None:
        output_of(self.nodes()[3].container.run("node", "remove", "1", "--yes", *LOGIN))
        self.until("node 1 refuses to start", lambda: "node 1 was removed" in str(self.nodes()[1].status))
        self.kubelet.broken.add("accordd-1")

    def scheduled_zones(self) -> dict[int, str]:
        """Runs the real scheduler until it has chosen a machine for each node. One zone has most of the free cores."""
        for zone, cores in {"eu-west-1a": 4, "eu-west-1b": 64, "eu-west-1c": 4}.items():
            for number in range(3):
                self.api.add_machine(f"{zone}.{number}", zone, cores)
        scheduler = self.api.start("kube-scheduler")

        def zones() -> dict[int, str] | None:
            # The scheduler asks for each volume on the pod's machine, and waits for it.
            notes = {node: claim["metadata"].get("annotations", {}) for node, claim in self.claims().items()}
            machines = {node: note.get("volume.kubernetes.io/selected-node", "") for node, note in notes.items()}
            is_complete = len(machines) == 3 and all(machines.values())
            return {node: machine.partition(".")[0] for node, machine in machines.items()} if is_complete else None

        chosen = wait_until("each node has a machine", zones)
        scheduler.kill()
        scheduler.wait()
        return chosen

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

    def members(self, field: str = "state") -> dict[int, str]:
        listing = json.loads(output_of(self.nodes()[3].container.run("node", "list", "--json", *LOGIN)))
        return {node["id"]: node[field] for node in listing["nodes"]}

    def check_the_backup(self) -> None:
        [backup] = [pod.container for name, pod in self.kubelet.pods.items() if "backup" in name]
        output_of(backup.run("backup", "stop", *LOGIN))
        self.assertEqual(backup.process.wait(self.box.timeout), 0)
        output_of(backup.run("backup", "restore", "/backup/all", "--table=k.t", "--as=k.restored", *LOGIN))
        self.assertEqual(self.cql("SELECT count(*) FROM k.restored")[1], str(self.rows))

    @isolated
    def test_the_chart_rolls_rebuilds_grows_shrinks_and_backs_up(self) -> None:
        self.start_kubernetes(is_ipv6=False)
        upgrade = commands("helm upgrade")
        self.create_folder(
            "backup: { enabled: true, claim: backups, location: /backup/all, period: 2s }",
            "external: { enabled: true }",
            "config: { node: { workers: 1 }, auth: { hash_cost: 4 }, statistics: { slow_threshold: 1s } }",
        )
        self.box.run("create", "--namespace", NAMESPACE, "--filename=-", program="kubectl", stdin=CLAIM)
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

        self.edit(VALUES, "slow_threshold: 1s", "slow_threshold: 2s")
        self.change_while_a_pod_is_broken(upgrade)
        self.lose_a_volume()

        self.edit(VALUES, "nodes: 3", "nodes: 4")
        output_of(self.shell(upgrade))
        self.until_stopped(3, 2, 1)
        self.assertEqual(self.members(), dict.fromkeys((1, 2, 3, 4), "normal"))

        self.assert_refused(f"helm rollback accordd --namespace {NAMESPACE}", "run `accordd node remove 4` first")
        self.add_row()
        output_of(self.shell(upgrade))

        self.edit(VALUES, "nodes: 4", "nodes: 3\nfirstNode: 2")
        self.assert_refused(upgrade, "run `accordd node remove 1` first")
        self.remove_node_1()
        output_of(self.shell(upgrade))
        self.until_stopped(1, 4, 3, 2)
        self.check_the_backup()

    @isolated
    def test_the_plain_manifests_roll_rebuild_grow_and_shrink_on_ipv6(self) -> None:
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

        self.assert_refused(f"{KUBECTL} scale statefulset/accordd --replicas=3", "scaling neither")
        self.edit("accordd-cluster/accordd.toml", entry.replace("4", "1"), "")
        self.edit("accordd-cluster/accordd.toml", 'seeds = ["accordd-1', 'seeds = ["accordd-2')
        self.assert_refused(apply, "run `accordd node remove 1` first")
        self.remove_node_1()
        output_of(self.shell(apply))
        self.until("pod 1 is deleted", lambda: self.stopped)
        self.assertEqual(self.stopped, [1])

    @isolated
    def test_kubernetes_spreads_the_pods_and_refuses_to_scale_members_away(self) -> None:
        """No pod runs, so this also covers members that are down."""
        self.api = ControlPlane(self.box, Network(self.box))
        copy_packaging(self.box)
        upgrade = commands("helm upgrade")
        self.api.add_storage_class("standard")
        self.create_folder()
        self.check_the_rights_of_the_installer(upgrade)
        output_of(self.shell(upgrade))
        self.assertEqual(len(set(self.scheduled_zones().values())), 3)
        self.edit(VALUES, "nodes: 3", "nodes: 5")
        output_of(self.shell(upgrade))
        wait_until("there are five pods", lambda: len(self.pod_uids()) == 5)
        self.until_policy_applies()

        patch = f"{KUBECTL} patch statefulset/accordd --patch "
        policy = "denied request: this would delete the pod of node "
        for script, error in [
            (f"helm rollback accordd 1 --namespace {NAMESPACE}", policy + "[45]"),
            (f"{upgrade.splitlines()[-1]} --set nodes=4", "these values would delete the pod of node 5"),
            (f"{KUBECTL} scale statefulset/accordd --replicas=4", "scaling neither"),
            (f"{KUBECTL} scale statefulset/accordd --replicas=0", "scaling neither"),
            (f"{KUBECTL} scale statefulset/accordd --replicas=6", "scaling neither"),
            (patch + "'spec: { replicas: 0 }'", policy),
            (patch + "'spec: { ordinals: { start: 2 } }'", policy + "1"),
            (patch + "'spec: { ordinals: null }'", policy + "5"),
        ]:
            self.assert_refused(script, error)
        # The refused rollback has changed other objects, and the current values restore them.
        output_of(self.shell(upgrade))
        self.assertIn("accordd-5", output_of(self.shell(f"{KUBECTL} get role accordd-controller --output yaml")))
        self.assert_refused(TEMPLATE_AND_APPLY.format("--set nodes=3"), policy + "[45]")

        uids = self.pod_uids()
        output_of(self.shell(f"{KUBECTL} delete statefulset accordd --cascade=orphan"))
        self.assertRegex(self.shell(TEMPLATE_AND_APPLY.format("--set nodes=4")).stderr, policy + "5")
        output_of(self.shell(TEMPLATE_AND_APPLY.format("")))

        output_of(self.shell(f"{KUBECTL} annotate pod accordd-1 accordd/removed=true"))
        # The API server reads the pods from a cache.
        remove = TEMPLATE_AND_APPLY.format("--set nodes=4,firstNode=2")
        wait_until("the removal is accepted", lambda: self.shell(remove).returncode == 0)
        del uids[1]
        wait_until("only pod 1 is deleted", lambda: self.pod_uids() == uids)
        self.assert_refused(TEMPLATE_AND_APPLY.format("--set nodes=3,firstNode=3"), policy + "2")

        output_of(self.shell(f"helm uninstall accordd --namespace {NAMESPACE}"))
        wait_until("the pods are deleted", lambda: not self.objects("pods", "accordd"))
        output_of(self.shell(f"{upgrade.strip()} --set admissionPolicies=false"))
        self.assertEqual(output_of(self.shell("kubectl get validatingadmissionpolicies --output name")), "")
        output_of(self.shell(upgrade))
        self.until_policy_applies()

    @isolated
    def test_the_racks_follow_the_zones_even_after_a_lost_volume(self) -> None:
        self.start_kubernetes(is_ipv6=False)
        upgrade = commands("helm upgrade")
        [zones] = re.findall(r"(?s)```yaml\n(zones:.*?)```", (ROOT / "docs/operate/kubernetes.md").read_text())
        self.create_folder(zones, "config: { node: { workers: 1 }, auth: { hash_cost: 4 } }")
        expected = {1: "eu-west-1a", 2: "eu-west-1b", 3: "eu-west-1c"}
        self.api.add_storage_class("standard")
        for zone in expected.values():
            self.api.add_storage_class(f"ssd-{zone[-2:]}", zone)
        self.edit(VALUES, "ssd-1b", "standard")
        self.assertIn("the storage class standard must name only eu-west-1b", self.shell(upgrade).stderr)
        self.edit(VALUES, "standard", "ssd-1b")
        output_of(self.shell(upgrade))
        self.assertEqual(self.scheduled_zones(), expected)
        self.until_controller_says("all pods are up to date")
        self.assertEqual(self.members("rack"), expected)
        self.create_table("k", 3)
        self.add_row()
        self.assert_refused(f"{upgrade.splitlines()[-1]} --set-json zones=[]", "zones cannot change")
        self.assert_refused(f"{upgrade.splitlines()[-1]} --set admissionPolicies=false", "zones need admissionPolicies")

        output_of(self.shell(commands("delete pvc").strip() + " --wait=false"))
        refusal = "a node's volume must be in its zone"
        self.until(
            "the StatefulSet is refused the claim", lambda: refusal in self.box.read("kube-controller-manager.log")
        )
        self.assertNotIn(2, self.claims())
        output_of(self.shell(upgrade.splitlines()[0]))
        self.until("node 2 is rebuilt", lambda: 2 in self.nodes() and "rebuilt node 2" in self.nodes()[2].log())
        self.until_stopped(2)
        self.assertEqual(self.claims()[2]["spec"]["storageClassName"], "ssd-1b")

    def reload_the_log_level(self) -> None:
        table = (ROOT / "docs/reference/configuration.md").read_text().partition("## Reloading")[2].split("\n## ")[0]
        rows = re.findall(r"(?m)^\| `\[(\w+)\]` \| (.*)", table)
        listed = YAML(typ="safe").load(self.box.read("packaging/helm/reloadable.yaml"))
        self.assertEqual(listed, {section: re.findall(r"`(\w+)`", keys) for section, keys in rows})

        revision = self.stateful_set()["status"]["updateRevision"]
        self.edit(VALUES, "workers: 1", "workers: 1, log_level: loud")
        self.assert_refused(commands("helm upgrade"), "loud")
        self.edit(VALUES, "log_level: loud }", "log_level: warn }, check: { period: 9d }")
        output_of(self.shell(commands("helm upgrade")))
        self.assertEqual(self.stateful_set()["status"]["updateRevision"], revision)
        self.kubelet.update_config_maps()
        reloaded = "reloaded the configuration applied=2 needs_restart=0"
        self.until("all nodes have reloaded", lambda: all(reloaded in pod.log() for pod in self.nodes().values()))
        self.until_stopped()

    def grow_the_volumes(self) -> None:
        revision = self.stateful_set()["status"]["updateRevision"]
        uids = self.pod_uids()
        self.edit(VALUES, "nodes: 3", "nodes: 3\nstorage: { size: 100Gi }")
        self.assert_refused(commands("helm upgrade"), "Growing the volumes")
        for node in self.claims():
            self.api.call("PATCH", f"persistentvolumeclaims/data-accordd-{node}/status", {"status": {"phase": "Bound"}})
        output_of(self.shell(commands("patch pvc") + commands("helm upgrade")))
        grown = self.stateful_set()
        claims = [*self.claims().values(), *grown["spec"]["volumeClaimTemplates"]]
        self.assertEqual([claim["spec"]["resources"]["requests"]["storage"] for claim in claims], ["100Gi"] * 4)
        self.assertEqual((grown["status"]["updateRevision"], self.pod_uids()), (revision, uids))
        self.until_stopped()

    def renew_the_keys(self) -> None:
        def expiries() -> list[float]:
            """Those of the identities and the certificates that the nodes use."""
            pages = [get(10042, "/metrics", host=pod.container.host.address)[1] for pod in self.nodes().values()]
            found = re.findall(r"(?m)^accordd_(?:key|tls_certificate)_expiry_seconds\S* (\S+)", "".join(pages))
            return [float(seconds) for seconds in found]

        before = expiries()
        self.assertEqual(len(before), 6)
        renew, certify = commands("keys renew").splitlines()
        # The administrator's machine does not reach the pods.
        done = self.shell(f"unshare --net {renew}")
        self.assertEqual(done.returncode, 1, done.stdout + done.stderr)
        output_of(self.shell(f"{certify}\n{commands('helm upgrade')}"))
        self.until_stopped(3, 2, 1)
        self.until("all expiries are later", lambda: min(expiries()) > max(before))

    def prune_the_backup(self) -> None:
        def full_backups() -> list[str]:
            return sorted(folder.name for folder in self.box.dir.glob("claim-*/all/full-*"))

        self.until("there are three full backups", lambda: len(full_backups()) >= 3)
        oldest = full_backups()[0]
        output_of(self.shell(f"{KUBECTL} create job prune --from=cronjob/accordd-prune"))
        self.until(
            "the job has ended",
            lambda: any(name.startswith("prune") and pod.terminated for name, pod in self.kubelet.pods.items()),
        )
        [job] = [pod for name, pod in self.kubelet.pods.items() if name.startswith("prune")]
        self.assertEqual(job.terminated, {"exitCode": 0}, job.log())
        self.assertNotIn(oldest, full_backups())

    @unittest.skipUnless(has_commit(RELEASE_0_5), "needs the git history")
    @isolated
    def test_the_released_chart_is_upgraded_reloaded_enlarged_renewed_and_pruned(self) -> None:
        self.start_kubernetes(is_ipv6=False)
        upgrade = commands("helm upgrade")
        self.box.run(
            "-C", ROOT, "archive", f"--output={self.box.dir}/old.tar", RELEASE_0_5, "packaging/helm", program="git"
        )
        self.box.run("-xf", "old.tar", "--one-top-level", program="tar")
        self.api.add_storage_class("standard")
        self.create_folder(
            f"image: {{ tag: {self.kubelet.image.name.partition(':')[2]} }}",
            "backup: { enabled: true, claim: backups, location: /backup/all, period: 2s, fullPeriod: 20s }",
            "config: { node: { workers: 1 }, auth: { hash_cost: 4 } }",
        )
        self.box.run("create", "--namespace", NAMESPACE, "--filename=-", program="kubectl", stdin=CLAIM)
        output_of(self.shell(f"chart=../old/packaging/helm\n{upgrade}"))
        self.until_controller_says("all pods are up to date")
        self.create_table("k", 3)
        self.add_row()
        claims = self.claims()

        # These values lack the defaults of all later ones.
        output_of(self.shell(f'helm upgrade accordd "$chart" --namespace {NAMESPACE} --reuse-values'))
        self.until_policy_applies()
        self.assertEqual(output_of(self.shell(f"{KUBECTL} get cronjobs --output name")), "")
        self.edit(VALUES, "fullPeriod: 20s }", "fullPeriod: 20s, keep: 1s }\nreload: true")
        output_of(self.shell(upgrade))
        self.until_stopped(3, 2, 1)
        self.assertEqual(self.claims(), claims)

        self.reload_the_log_level()
        self.grow_the_volumes()
        self.renew_the_keys()
        self.prune_the_backup()
        self.check_the_backup()
