"""A real etcd, API server and controller manager of Kubernetes, in the test's own network namespace."""

import json
import secrets
import ssl
import subprocess
from contextlib import closing
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

from ..launcher import HOST, ROOT, TIMEOUT_S, Sandbox, wait_until
from .network import Network

Document = dict[str, Any]
NAMESPACE = "accordd"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
PORT = 6443
CONTROLLERS = (
    "statefulset,deployment,replicaset,job,disruption,garbagecollector,"
    "serviceaccount,root-ca-cert-publisher,pvc-protection"
)


def put_on_path(box: Sandbox, *programs: str) -> None:
    """Also adds accordd. `./test --exhaustive` has installed the programs, because the test has no network."""
    folder = box.dir / "bin"
    folder.mkdir()
    (folder / "accordd").symlink_to(box.binary)
    for name in programs:
        (folder / name).symlink_to(box.run(name, program=str(ROOT / "tests/tools/program")).strip())
    box.env["PATH"] = f"{folder}:{box.env['PATH']}"
    # No command may find the user's own clusters.
    box.env = {name: value for name, value in box.env.items() if not name.startswith(("KUBE", "HELM"))}
    box.env |= {"KUBECONFIG": str(box.dir / "kubeconfig"), "HOME": str(box.dir), "NO_PROXY": "*"}


class ControlPlane:
    def __init__(self, box: Sandbox, network: Network) -> None:
        put_on_path(box, "etcd", "kube-apiserver", "kubectl", "helm")
        self.box = box
        self.host = network.gateway
        self.token = secrets.token_hex(16)
        self.ca_file = str(box.dir / "pki/apiserver.crt")
        (box.dir / "tokens.csv").write_text(f"{self.token},admin,admin,system:masters\n")
        box.run("ecparam", "-name", "prime256v1", "-genkey", "-noout", "-out", "accounts.key", program="openssl")
        box.spawn("etcd.log", "--data-dir=etcd", program="etcd")
        server = f"https://[{self.host}]:{PORT}" if network.is_ipv6 else f"https://{self.host}:{PORT}"
        box.spawn(
            "apiserver.log",
            f"--etcd-servers=http://{HOST}:2379",
            f"--bind-address={self.host}",
            f"--advertise-address={self.host}",
            f"--service-cluster-ip-range={'2001:db8:1::/112' if network.is_ipv6 else '198.51.100.0/24'}",
            "--cert-dir=pki",
            "--token-auth-file=tokens.csv",
            "--authorization-mode=RBAC",
            f"--service-account-issuer={server}",
            "--service-account-key-file=accounts.key",
            "--service-account-signing-key-file=accounts.key",
            program="kube-apiserver",
        )
        config = {
            "clusters": [{"name": "test", "cluster": {"server": server, "certificate-authority": self.ca_file}}],
            "users": [{"name": "admin", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
            "current-context": "test",
        }
        Path(box.env["KUBECONFIG"]).write_text(json.dumps(config))
        wait_until("the API server is ready", lambda: self.text("GET", "/readyz") == "ok")
        self.start("kube-controller-manager", f"--controllers={CONTROLLERS}", f"--root-ca-file={self.ca_file}")

    def start(self, name: str, *options: str) -> subprocess.Popen[bytes]:
        """Starts another program of the API server's package."""
        program = str((self.box.dir / "bin/kube-apiserver").resolve().with_name(name))
        common = ("--kubeconfig=kubeconfig", "--leader-elect=false", "--secure-port=0")
        return self.box.spawn(f"{name}.log", *common, *options, program=program)

    def add_machine(self, name: str, zone: str, cores: int) -> None:
        """Registers a machine for the scheduler. Nothing runs on it."""
        labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": zone}
        status = {"capacity": {"cpu": str(cores), "memory": f"{4 * cores}Gi", "pods": "100"}}
        self.text("POST", "/api/v1/nodes", {"metadata": {"name": name, "labels": labels}, "status": status})
        # A new machine is tainted as not ready.
        self.text("PATCH", f"/api/v1/nodes/{name}", {"spec": {"taints": None}})

    def add_storage_class(self, name: str, zone: str | None = None) -> None:
        """The class without a zone is the default."""
        default = {"storageclass.kubernetes.io/is-default-class": "false" if zone else "true"}
        topology = {"matchLabelExpressions": [{"key": "topology.kubernetes.io/zone", "values": [zone]}]}
        storage_class = {
            "metadata": {"name": name, "annotations": default},
            "provisioner": "example.com/disks",
            "volumeBindingMode": "WaitForFirstConsumer",
            "allowVolumeExpansion": True,
            "allowedTopologies": [topology] if zone else [],
        }
        self.text("POST", "/apis/storage.k8s.io/v1/storageclasses", storage_class)

    def text(self, method: str, path: str, body: Document | None = None) -> str:
        """Raises OSError if the request is refused."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        context = ssl.create_default_context(cafile=self.ca_file)
        with closing(HTTPSConnection(self.host, PORT, context=context, timeout=TIMEOUT_S)) as connection:
            connection.request(method, path, json.dumps(body) if body else None, headers)
            response = connection.getresponse()
            text = response.read().decode()
        if response.status >= 300:
            raise OSError(f"{method} {path}: {text}")
        return text

    def call(self, method: str, path: str, body: Document | None = None) -> Document:
        """`path` names a resource of the core group in the namespace."""
        document: Document = json.loads(self.text(method, f"{CORE}/{path}", body))
        return document
