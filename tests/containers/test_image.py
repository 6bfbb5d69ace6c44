"""Runs the image alone, and with the commands, mounts and names of the Compose file and of the StatefulSet.

No container runtime takes part: `docker-compose` and `kubectl` only render the files.
"""

import base64
import json
import os
import re
import ssl
import sys
from pathlib import Path

from cassandra.auth import PlainTextAuthProvider
from cassandra.cluster import Session
from ruamel.yaml import YAML

from ..launcher import HOST, ROOT, get, output_of, replication, wait_until
from ..operations.support import OperationsTest
from .clients import Rows, connect, endpoints
from .control_plane import Document, put_on_path
from .image import Container, Image, Mount
from .network import Network, isolated
from .test_kubernetes import commands, copy_packaging

# The oldest version in which the label with a pod's index is stable.
KUBERNETES = "1.32"


def advertised(session: Session) -> set[str]:
    """What each node reports as its own address."""
    query = "SELECT rpc_address, rpc_port FROM system.local"
    return {"{}:{}".format(*session.execute(query, host=host).one()) for host in session.cluster.metadata.all_hosts()}


class ImageTest(OperationsTest):
    def tool(self, name: str, *args: str | Path) -> str:
        """Runs a program that `./test --exhaustive` has installed, because the test has no network."""
        return self.box.run(*args, program=self.box.run(name, program=str(ROOT / "tests/tools/program")).strip())

    def follow_the_tutorial(self, session: Session) -> None:
        page = (ROOT / "docs/learn/tutorial.md").read_text()
        [schema] = re.findall(r"(?s)<<'CQL'\n(CREATE KEYSPACE.*?)\nCQL\n", page)
        [products] = re.findall(r"(?s)<<'CSV'\n(.*?\n)CSV\n", page)
        [order] = re.findall(r"(?s)<<CQL\n(.*?)\nCQL\n", page)
        [top_up] = re.findall(r"(?s)<<'PYTHON'\n(.*?)\nPYTHON\n", page)
        (self.box.dir / "products.csv").write_text(products)
        self.box.run("cql", f"--contact={HOST}:9042", stdin=schema)
        orders = [("ann", "1", (10, 100)), ("bob", "1", (9, None)), ("ann", "1", (9, 70)), ("ann", "2", (9, 70))]
        for customer, number, before in orders:
            self.assertEqual(session.execute(order.replace("$1", customer).replace("$2", number)).one(), before)
        self.assertEqual(self.box.run("-c", top_up, program=sys.executable), "before: 40\nbefore: 40\nnow: 90\n")

    @isolated
    def test_the_image_serves_the_tutorial_once_anonymous_clients_are_allowed(self) -> None:
        network = Network(self.box)
        image = Image(self.box)
        [data] = [image.volume("data", target) for target in image.config["Volumes"]]
        refused = Container(image, network, "open", [data], {}).start()
        self.assertEqual(refused.process.wait(self.box.timeout), 2)
        self.assertIn("ACCORDD_ADMIN_PASSWORD", self.box.read(refused.log))
        anonymous = {"ACCORDD_ALLOW_ANONYMOUS": "true"}
        node = Container(image, network, "db", [data], anonymous)
        self.assertEqual(node.check_health(), 1)
        node.start().await_health()
        self.assertRegex(Path(f"/proc/{node.pid}/status").read_text(), r"(?s)Uid:\t9042\t9042.*CapEff:\t0+\n")
        network.publish(9042, "db", 9042)
        session = connect(self.box, HOST)
        self.follow_the_tutorial(session)
        self.assertEqual(advertised(session), {f"{node.host.address}:9042"})
        self.assertEqual(get(10042, "/console", host=node.host.address)[0], 200)
        self.assertIn("INSERT INTO", get(10042, "/console/cluster/statements", host=node.host.address)[1])
        self.assertEqual(node.stop(), 0)

        node = Container(image, network, "other", [data], anonymous | {"ACCORDD_ADVERTISE": f"{HOST}:19042"})
        node.start().await_health()
        network.publish(19042, "other", 9042)
        session = connect(self.box, HOST, port=19042)
        self.assertEqual(advertised(session), {f"{HOST}:19042"})

        def run(*args: str) -> str:
            return output_of(node.run(*args, "--config=accordd-dev/cluster.toml"))

        self.assertIn("all well", run("status"))
        self.assertEqual(run("feed", "shop.orders", "--until=now").count('"op":"insert"'), 2)
        run("backup", "create", "backup")
        session.execute("TRUNCATE shop.orders")
        run("backup", "restore", "backup", "--table=shop.orders", "--as=shop.recovered")
        self.assertEqual(session.execute("SELECT count(*), sum(paid) FROM shop.recovered").one(), (2, 60))

    @isolated
    def test_the_image_runs_scripts_with_a_password_on_ipv6_and_runs_the_demo(self) -> None:
        network = Network(self.box, is_ipv6=True)
        image = Image(self.box)
        script = self.box.dir / "schema.cql"
        mounts = [image.volume("data", "/var/lib/accordd"), Mount(script, "/docker-entrypoint-initdb.d/1.cql", True)]
        node = Container(image, network, "db", mounts, {"ACCORDD_ADMIN_PASSWORD": "secret"})
        schema = f"CREATE KEYSPACE k {replication(3)}; CREATE TABLE k.t (p int PRIMARY KEY);"
        script.write_text(f"{schema} INSERT INTO k.t (q) VALUES (1);")
        self.assertEqual(node.start().process.wait(self.box.timeout), 1)
        self.assertIn("the script /docker-entrypoint-initdb.d/1.cql failed", self.box.read(node.log))
        script.write_text(f"{schema} INSERT INTO k.t (p) VALUES (1);")
        node.start().await_health()
        # Like Testcontainers, publish a port that the node does not know.
        network.publish(32768, "db", 9042)
        session = connect(self.box, HOST, port=32768, auth_provider=PlainTextAuthProvider("admin", "secret"))
        self.assertEqual(session.execute("SELECT p FROM k.t").all(), [(1,)])
        page = "/console/cluster/statements"
        login = {"Authorization": f"Basic {base64.b64encode(b'admin:secret').decode()}"}
        self.assertEqual([get(10042, page, headers, node.host.address)[0] for headers in ({}, login)], [401, 200])

        demo = Container(image, network, "demo", [image.volume("tmp", "/tmp")], {})
        self.assertIn("no money was made or lost", output_of(demo.run("demo", "--duration=1s", "--customers=20")))

    @isolated
    def test_the_services_of_the_compose_file_serve_the_host_through_published_ports(self) -> None:
        network = Network(self.box)
        image = Image(self.box)
        file = ROOT / "packaging/compose/compose.yaml"
        project = json.loads(self.tool("docker-compose", "--file", file, "config", "--format=json"))
        services = project["services"]
        names = sorted(services.keys() - {"keygen"})

        def create(name: str) -> Container:
            service = services[name]
            self.assertEqual(service["image"], image.name)
            mounts = [image.volume(of["source"], of["target"], of.get("read_only", False)) for of in service["volumes"]]
            for config in service["configs"]:
                mounts.append(Mount(Path(project["configs"][config["source"]]["file"]), config["target"], True))
            return Container(image, network, name, mounts, service.get("environment", {}))

        def up() -> list[Container]:
            output_of(create("keygen").run(*services["keygen"]["command"]))
            nodes = [create(name).start(services[name]["command"]) for name in names]
            for node in nodes:
                node.await_health()
            status = ("status", f"--config={file.with_name('accordd.toml')}")
            wait_until("all is well", lambda: self.box.attempt(*status).returncode == 0)
            return nodes

        for name in names:
            [port] = services[name]["ports"]
            network.publish(int(port["published"]), name, port["target"])
        nodes = up()
        session = connect(self.box, HOST)
        self.assertEqual(endpoints(session), {f"{HOST}:{port}" for port in (9042, 9043, 9044)})
        self.assertEqual(advertised(session), endpoints(session))
        self.follow_the_tutorial(session)
        rows = Rows(session)
        self.assertEqual([node.stop() for node in nodes], [0, 0, 0])
        up()
        rows.add_and_check(connect(self.box, HOST))

    def render_manifests(self) -> dict[tuple[str, str], Document]:
        """Prepares a copy of the folder with the manual's commands. Returns the objects by kind and name."""
        put_on_path(self.box, "kubectl", "kubernetes-validate")
        copy_packaging(self.box)
        self.box.run("-ec", commands("--kustomize").partition("kubectl apply")[0], program="bash")
        self.tool("kubectl", "kustomize", "accordd-cluster", "--output=rendered.yaml")
        files = ("rendered.yaml", "accordd-cluster/external.yaml")
        self.assertNotIn("WARN", self.tool("kubernetes-validate", "--strict", "-k", KUBERNETES, *files))
        documents = YAML(typ="safe").load_all(self.box.read("rendered.yaml"))
        return {(document["kind"], document["metadata"]["name"]): document for document in documents}

    def write_volumes(self, objects: dict[tuple[str, str], Document], pod: Document) -> None:
        """Writes the pod's ConfigMaps and Secrets with the owner and the mode that the kubelet gives them."""
        for volume in pod["volumes"]:
            if secret := volume.get("secret"):
                data = objects["Secret", secret["secretName"]]["data"]
                files = {item["path"]: base64.b64decode(data[item["key"]]).decode() for item in secret["items"]}
            else:
                files = objects["ConfigMap", volume["configMap"]["name"]]["data"]
            for name, text in files.items():
                file = self.box.dir / volume["name"] / name
                file.parent.mkdir(parents=True, exist_ok=True)
                file.write_text(text)
                file.chmod(secret["defaultMode"] if secret else 0o644)
                os.chown(file, 0, pod["securityContext"]["fsGroup"])

    @isolated
    def test_the_pods_of_the_stateful_set_keep_their_rows_through_a_rolling_restart(self) -> None:
        network = Network(self.box)
        image = Image(self.box)
        objects = self.render_manifests()
        spec = objects["StatefulSet", "accordd"]["spec"]
        self.write_volumes(objects, spec["template"]["spec"])
        [template] = spec["template"]["spec"]["containers"]
        self.assertEqual(template["image"], image.name)
        ports = {port["name"]: port["containerPort"] for port in template["ports"]}
        [variable] = [entry["name"] for entry in template["env"]]

        def start(index: int) -> Container:
            mounts = []
            for mount in template["volumeMounts"]:
                if mount.get("readOnly"):
                    part = mount.get("subPath") or mount.get("subPathExpr", "").replace(f"$({variable})", str(index))
                    mounts.append(Mount(self.box.dir / mount["name"] / part, mount["mountPath"], True))
                else:
                    mounts.append(image.volume(f"{mount['name']}-{index}", mount["mountPath"]))
            name = f"accordd-{index}.{spec['serviceName']}.accordd.svc.cluster.local"
            return Container(image, network, name, mounts, {variable: str(index)}).start(template["args"])

        def probes_pass() -> bool:
            probes = [template[f"{kind}Probe"]["httpGet"] for kind in ("startup", "liveness", "readiness")]
            answers = (get(ports[of["port"]], of["path"], host=pod.name) for pod in pods.values() for of in probes)
            return all(status == 200 for status, _ in answers)

        def driver_has_all_pods() -> bool:
            return endpoints(session) == {f"{pod.host.address}:{ports['cql']}" for pod in pods.values()}

        first = spec["ordinals"]["start"]
        pods = {index: start(index) for index in range(first, first + spec["replicas"])}
        wait_until("the probes pass", probes_pass)
        service = "cql.accordd.svc.cluster.local"
        network.names[service] = [pod.host.address for pod in pods.values()]
        session = connect(
            self.box,
            service,
            auth_provider=PlainTextAuthProvider("admin", self.box.read("secrets/1/admin.password").strip()),
            ssl_context=ssl.create_default_context(cafile=self.box.dir / "keys/ca.crt"),
            ssl_options={"server_hostname": service},
        )
        wait_until("the driver has all pods", driver_has_all_pods)
        rows = Rows(session)
        for index in reversed(pods):
            self.assertEqual(pods[index].stop(), 0)
            pods[index].host.unplug()
            pods[index] = start(index)
            wait_until("the probes pass", probes_pass)
            wait_until("the driver has the new pod", driver_has_all_pods)
            rows.add_and_check(session)

        login = ("--config=/etc/accordd/accordd.toml", "--user=admin")
        login_file = "--password-file=/etc/accordd/secrets/admin.password"
        wait_until("all is well", lambda: pods[first].run("status", *login, login_file).returncode == 0)
        counted = pods[first].run("cql", *login, login_file, "--format=csv", "-e", "SELECT count(*) FROM one.t")
        self.assertEqual(output_of(counted), f"count\n{rows.count}\n")
        self.assertNotIn("other users can read", self.box.read(pods[first].log))
