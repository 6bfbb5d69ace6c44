"""Stands in for the scheduler, the kubelet, the storage and the DNS of Kubernetes. It runs each pod from the image."""

import base64
import os
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from ..launcher import get
from .control_plane import NAMESPACE, PORT, ControlPlane, Document
from .image import Container, Image, Mount
from .network import Network

RESTART_PAUSE_S = 5
# How much of a failed container's log the kubelet copies into the pod's status.
MESSAGE_BYTES_MAX = 2048


@dataclass
class Pod:
    document: Document
    container: Container
    restart_at: float = 0
    ready_since: float | None = None
    status: Document | None = None
    # Where the log of the container's latest run begins, and how the last finished run ended.
    log_start: int = 0
    terminated: Document | None = None

    @property
    def spec(self) -> Document:
        """That of its only container."""
        [spec] = self.document["spec"]["containers"]
        return dict(spec)

    def log(self) -> str:
        return self.container.image.box.read(self.container.log)

    def record_exit(self) -> None:
        code = self.container.process.returncode
        self.terminated = {"exitCode": code}
        if code != 0 and self.spec["terminationMessagePolicy"] == "FallbackToLogsOnError":
            self.terminated["message"] = self.log()[self.log_start :][-MESSAGE_BYTES_MAX:]

    def passes(self, probe: str) -> bool:
        if probe not in self.spec:
            return True
        request = self.spec[probe]["httpGet"]
        [port] = [port["containerPort"] for port in self.spec["ports"] if port["name"] == request["port"]]
        with suppress(OSError):
            return get(port, request["path"], host=self.container.host.address)[0] == 200
        return False


class Kubelet:
    """It acts only in `sync`. `on_stop` gets the name of each deleted pod, before Kubernetes can replace it."""

    def __init__(self, api: ControlPlane, network: Network, image: Image, on_stop: Callable[[str], None]) -> None:
        self.api = api
        self.network = network
        self.image = image
        self.on_stop = on_stop
        self.pods: dict[str, Pod] = {}
        # The pods whose containers are not started, as on a broken machine.
        self.broken: set[str] = set()

    def sync(self) -> None:
        for document in self.api.call("GET", "pods")["items"]:
            name = document["metadata"]["name"]
            if "deletionTimestamp" in document["metadata"]:
                self.delete(name)
            elif name in self.pods:
                self.supervise(name, self.pods[name])
            else:
                # A pod is pending until its volumes exist.
                with suppress(OSError):
                    self.create(name, document)

    def delete(self, name: str) -> None:
        if pod := self.pods.pop(name, None):
            if pod.restart_at:
                pod.container.stop()
            pod.container.host.unplug()
            self.on_stop(name)
        self.api.call("DELETE", f"pods/{name}?gracePeriodSeconds=0")

    def create(self, name: str, document: Document) -> None:
        spec = document["spec"]
        [template] = spec["containers"]
        assert template["image"] == self.image.name, template["image"]
        env = {"KUBERNETES_SERVICE_HOST": self.api.host, "KUBERNETES_SERVICE_PORT": str(PORT)}
        for variable in template.get("env", []):
            if "value" in variable:
                env[variable["name"]] = variable["value"]
                continue
            label = variable["valueFrom"]["fieldRef"]["fieldPath"].split("'")[1]
            env[variable["name"]] = document["metadata"]["labels"][label]
        volumes = {volume["name"]: self.write_volume(document, volume) for volume in spec["volumes"]}
        mounts = []
        for mount in template["volumeMounts"]:
            part = env[mount["subPathExpr"].strip("$()")] if "subPathExpr" in mount else mount.get("subPath", "")
            mounts.append(Mount(volumes[mount["name"]] / part, mount["mountPath"], mount.get("readOnly", False)))
        if "nodeName" not in spec:
            self.api.call("POST", f"pods/{name}/binding", {"metadata": {"name": name}, "target": {"name": "machine"}})
        host = name
        if "subdomain" in spec:
            service = self.api.call("GET", f"services/{spec['subdomain']}")["spec"]
            assert service["publishNotReadyAddresses"]
            assert service["selector"].items() <= document["metadata"]["labels"].items()
            host = f"{name}.{spec['subdomain']}.{NAMESPACE}.svc.cluster.local"
        self.pods[name] = Pod(document, Container(self.image, self.network, host, mounts, env))

    def supervise(self, name: str, pod: Pod) -> None:
        now = time.monotonic()
        is_running = pod.restart_at > 0 and pod.container.process.poll() is None
        if pod.restart_at > 0 and not is_running:
            pod.record_exit()
        if pod.terminated and pod.document["spec"]["restartPolicy"] == "Never":
            phase = "Failed" if pod.terminated["exitCode"] else "Succeeded"
            self.api.call("PATCH", f"pods/{name}/status", {"status": {"phase": phase}})
            return
        if not is_running and now > pod.restart_at and name not in self.broken:
            pod.log_start = len(pod.log()) if pod.restart_at else 0
            pod.container.start(pod.spec["args"])
            pod.restart_at = now + RESTART_PAUSE_S
        is_ready = is_running and pod.passes("readinessProbe")
        pod.ready_since = (pod.ready_since or now) if is_ready else None
        state: Document = {"running": {}} if is_running else {"waiting": {}}
        last_state = {"terminated": pod.terminated} if pod.terminated else {}
        status = {
            "phase": "Running",
            "conditions": [{"type": "Ready", "status": str(is_ready)}],
            "containerStatuses": [{"name": pod.spec["name"], "state": state, "lastState": last_state}],
        }
        if status != pod.status:
            self.api.call("PATCH", f"pods/{name}/status", {"status": status})
            pod.status = status

    def update_config_maps(self) -> None:
        """A real kubelet does this about once a minute."""
        for pod in self.pods.values():
            for volume in pod.document["spec"]["volumes"]:
                if "configMap" in volume:
                    self.write_volume(pod.document, volume)

    def write_volume(self, pod: Document, volume: Document) -> Path:
        group = pod["spec"]["securityContext"]["fsGroup"]
        if claim := volume.get("persistentVolumeClaim"):
            metadata = self.api.call("GET", f"persistentvolumeclaims/{claim['claimName']}")["metadata"]
            if "deletionTimestamp" in metadata:
                raise OSError(f"{metadata['name']} is being deleted")
            folder = self.image.box.dir / f"claim-{metadata['uid']}"
            folder.mkdir(exist_ok=True)
            os.chown(folder, 0, group)
            folder.chmod(0o2775)
            return folder
        folder = self.image.box.dir / f"pod-{pod['metadata']['uid']}-{volume['name']}"
        [kind] = volume.keys() - {"name"}
        # The kubelet writes each version into a new directory, and then replaces the link `..data`.
        version = folder / f"..{time.monotonic_ns()}"
        files = self.files(pod, kind, volume[kind])
        for name, text in files.items():
            file = version / name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)
            file.chmod(volume[kind]["defaultMode"])
            os.chown(file, 0, group)
        (folder / "..new").symlink_to(version.name)
        (folder / "..new").replace(folder / "..data")
        for entry in version.iterdir():
            with suppress(FileExistsError):
                (folder / entry.name).symlink_to(f"..data/{entry.name}")
        return folder

    def files(self, pod: Document, kind: str, source: Document) -> dict[str, str]:
        if kind == "secret":
            data = self.api.call("GET", f"secrets/{source['secretName']}")["data"]
            return {item["path"]: base64.b64decode(data[item["key"]]).decode() for item in source["items"]}
        if kind == "configMap":
            return dict(self.api.call("GET", f"configmaps/{source['name']}")["data"])
        assert "serviceAccountToken" in source["sources"][0], source
        issued = self.api.call("POST", f"serviceaccounts/{pod['spec']['serviceAccountName']}/token", {"spec": {}})
        authority = self.files(pod, "configMap", {"name": "kube-root-ca.crt"})
        return authority | {"token": issued["status"]["token"], "namespace": NAMESPACE}
