//! The requests to the Kubernetes API server, as the service account of this pod.

use super::rollout::{Pod, StatefulSet};
use crate::http;
use node::Error;
use reqwest::Method;
use reqwest::header::{ACCEPT, CONTENT_TYPE};
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;
use std::{env, fs, io};
use tls::Connector;

const ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

const JSON: &str = "application/json";

const TIMEOUT: Duration = Duration::from_secs(30);

/// It allows 512 KiB for each pod of the largest cluster.
const RESPONSE_MAX: usize = 32 << 20;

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
        let set = self.get(&format!("/apis/apps/v1/namespaces/{namespace}/statefulsets/{name}")).await?;
        let spec = &set["spec"];
        if spec["updateStrategy"]["type"] != "OnDelete" {
            return Err(Error::Failed(format!(
                "StatefulSet {name} replaces its own pods; set its updateStrategy to OnDelete"
            )));
        }
        let labels = spec["selector"]["matchLabels"].as_object().into_iter().flatten();
        let selector = Vec::from_iter(labels.map(|(key, value)| format!("{key}%3D{}", text(value)))).join(",");
        let list = self.get(&format!("/api/v1/namespaces/{namespace}/pods?labelSelector={selector}")).await?;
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
        let path = format!("/api/v1/namespaces/{}/pods/{}/eviction", self.namespace, pod.name);
        self.request(Method::POST, &path, eviction.to_string()).await.map(drop)
    }

    async fn get(&self, path: &str) -> Result<Value, Error> {
        self.request(Method::GET, path, String::new()).await
    }

    async fn request(&self, method: Method, path: &str, body: String) -> Result<Value, Error> {
        let failed = |why: String| Error::Failed(format!("Kubernetes API at {}: {method} {path}: {why}", self.address));
        // The kubelet replaces these files while the pod runs.
        let token = account_file("token").map_err(|error| failed(error.to_string()))?;
        let ca_file = Path::new(ACCOUNT_DIR).join("ca.crt");
        let tls = Connector::from_files(Some(&ca_file), None).map_err(|error| failed(error.to_string()))?;
        let request = http::client(&tls, TIMEOUT)
            .map_err(failed)?
            .request(method.clone(), format!("https://{}{path}", self.address));
        let request = request.bearer_auth(token).header(ACCEPT, JSON).header(CONTENT_TYPE, JSON).body(body);
        let (status, content) = http::send(request, RESPONSE_MAX).await.map_err(failed)?;
        let object: Value =
            serde_json::from_slice(&content).map_err(|error| failed(format!("status {status}: {error}")))?;
        if status.is_success() { Ok(object) } else { Err(failed(text(&object["message"]))) }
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
