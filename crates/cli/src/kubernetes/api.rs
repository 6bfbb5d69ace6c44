//! The requests to the Kubernetes API server, as the service account of this pod.

use super::rollout::{Pod, StatefulSet};
use node::Error;
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;
use std::{env, fs, io};
use tls::Connector;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

const TIMEOUT: Duration = Duration::from_secs(30);

/// The bytes of a response that are read. It allows 512 KiB for each pod of the largest cluster.
const RESPONSE_MAX: u64 = 32 << 20;

pub(super) struct Api {
    /// The host and the port.
    address: String,
    namespace: String,
}

impl Api {
    pub(super) fn of_this_pod() -> Result<Self, Error> {
        let missing =
            |what: &str| Error::Config(format!("{what} is missing; run this command in a pod with a service account"));
        let variable = |name: &str| env::var(name).map_err(|_| missing(name));
        let host = variable("KUBERNETES_SERVICE_HOST")?;
        let port = variable("KUBERNETES_SERVICE_PORT")?;
        let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        Ok(Self { address, namespace: account_file("namespace").map_err(|_| missing(ACCOUNT_DIR))? })
    }

    pub(super) async fn stateful_set(&self, name: &str) -> Result<StatefulSet, Error> {
        let namespace = &self.namespace;
        let set = self.request(&format!("GET /apis/apps/v1/namespaces/{namespace}/statefulsets/{name}"), "").await?;
        let spec = &set["spec"];
        if spec["updateStrategy"]["type"] != "OnDelete" {
            return Err(Error::Failed(format!(
                "StatefulSet {name} replaces its own pods; set its updateStrategy to OnDelete"
            )));
        }
        let labels = spec["selector"]["matchLabels"].as_object().into_iter().flatten();
        let selector = Vec::from_iter(labels.map(|(key, value)| format!("{key}%3D{}", text(value)))).join(",");
        let list =
            self.request(&format!("GET /api/v1/namespaces/{namespace}/pods?labelSelector={selector}"), "").await?;
        let is_observed = set["status"]["observedGeneration"] == set["metadata"]["generation"];
        Ok(StatefulSet {
            replicas: spec["replicas"].as_u64().unwrap_or(0) as usize,
            revision: set["status"]["updateRevision"].as_str().filter(|_| is_observed).map(str::to_owned),
            min_ready: Duration::from_secs(spec["minReadySeconds"].as_u64().unwrap_or(0)),
            pods: elements(&list["items"]).filter_map(|pod| pod_of(name, pod)).collect(),
        })
    }

    /// Unlike a deletion, an eviction respects the disruption budget, so it cannot coincide with the drain of a machine.
    pub(super) async fn evict(&self, pod: &Pod) -> Result<(), Error> {
        let eviction = json!({
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": { "name": pod.name },
            "deleteOptions": { "preconditions": { "uid": pod.uid } }
        });
        let line = format!("POST /api/v1/namespaces/{}/pods/{}/eviction", self.namespace, pod.name);
        self.request(&line, &eviction.to_string()).await.map(drop)
    }

    /// `line` has the method and the path.
    async fn request(&self, line: &str, body: &str) -> Result<Value, Error> {
        let failed = |why: String| Error::Failed(format!("Kubernetes API at {}: {line}: {why}", self.address));
        let answered = timeout(TIMEOUT, self.exchange(line, body)).await.map_err(|_| failed("no answer".to_owned()))?;
        let response = answered.map_err(|error| failed(error.to_string()))?;
        let (head, content) = response.split_once("\r\n\r\n").unwrap_or_default();
        let status = head.split(' ').nth(1).unwrap_or_default();
        let object: Value =
            serde_json::from_str(content).map_err(|error| failed(format!("status {status}: {error}")))?;
        if status.starts_with('2') { Ok(object) } else { Err(failed(text(&object["message"]))) }
    }

    async fn exchange(&self, line: &str, body: &str) -> io::Result<String> {
        // The kubelet replaces these files while the pod runs.
        let token = account_file("token")?;
        let ca_file = Path::new(ACCOUNT_DIR).join("ca.crt");
        let connector = Connector::from_files(Some(&ca_file), None).map_err(io::Error::other)?;
        let socket = TcpStream::connect(&self.address).await?;
        let mut stream = connector.connect(socket, &self.address).await.map_err(io::Error::other)?;
        // In HTTP/1.0 the body is not chunked, and ends with the connection.
        let request = format!(
            "{line} HTTP/1.0\r\nHost: {}\r\nAuthorization: Bearer {token}\r\nAccept: application/json\r\n\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            self.address,
            body.len()
        );
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;
        let mut response = String::new();
        stream.take(RESPONSE_MAX).read_to_string(&mut response).await?;
        Ok(response)
    }
}

fn account_file(name: &str) -> io::Result<String> {
    Ok(fs::read_to_string(Path::new(ACCOUNT_DIR).join(name))?.trim().to_owned())
}

/// `None` for a pod that only shares the labels of the StatefulSet `set`.
fn pod_of(set: &str, pod: &Value) -> Option<Pod> {
    let metadata = &pod["metadata"];
    let name = text(&metadata["name"]);
    let node = name.strip_prefix(set)?.strip_prefix('-')?.parse().ok()?;
    let mut conditions = elements(&pod["status"]["conditions"]);
    Some(Pod {
        name,
        uid: text(&metadata["uid"]),
        node,
        revision: text(&metadata["labels"]["controller-revision-hash"]),
        is_ready: conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True"),
        is_terminating: !metadata["deletionTimestamp"].is_null(),
    })
}

fn elements(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

fn text(string: &Value) -> String {
    string.as_str().unwrap_or_default().to_owned()
}
