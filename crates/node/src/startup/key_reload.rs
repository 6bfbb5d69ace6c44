//! Takes a new identity or key from the node's files, stores the identities from its peers, and warns of expiries.

use crate::identities::{Expiries, unix_seconds};
use crate::links::Dialler;
use crate::lock::lock;
use crate::quorum_service::QuorumService;
use crate::setup::{read_key, read_secrets};
use auth::keygen::parse_identity;
use auth::{IdentityRecord, NodeSecrets};
use protocol::NodeId;
use settings::Config;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{info, warn};
use transport::Endpoint;

const PERIOD: Duration = Duration::from_secs(1);
const DAY_SECONDS: u64 = 86_400;

/// Runs until the node stops.
pub(super) async fn run(config: Arc<Config>, dialler: Rc<Dialler>, quorum: Rc<QuorumService>) {
    let ring = dialler.endpoint.ring();
    let mut revision = 0;
    let mut examined = None;
    let mut logged = (0, Vec::new());
    while dialler.admin.is_some() {
        let shared = (Arc::clone(&config), Arc::clone(&dialler.endpoint), Arc::clone(&quorum.identities));
        let files = spawn_blocking(move || {
            let (config, endpoint, identities) = shared;
            (read_newer(&config, &endpoint), identities.save())
        });
        let Ok((newer, saved)) = files.await else { return };
        let reloaded = newer.and_then(|newer| newer.map_or(Ok(()), |keys| adopt(&dialler.endpoint, &quorum, &keys)));
        if revision != dialler.endpoint.revision() {
            revision = dialler.endpoint.revision();
            dialler.retry_unopened();
        }
        let now = unix_seconds();
        let Ok(policy) = quorum.policy().await else { return };
        let identities = ring.identities();
        // A large policy has many grants, so they are gone through only once a minute.
        let state = Some((identities.clone(), policy.as_ref().map(|policy| policy.epoch()), now / 60));
        if state != examined {
            examined = state;
            *lock(&quorum.identities.expiries) = Expiries::new(&identities, policy.as_deref(), now);
        }
        let mut warnings = lock(&quorum.identities.expiries).warnings(now);
        warnings.extend(reloaded.err());
        warnings.extend(saved.err());
        // Each warning is logged when it appears, and then once a day.
        let today = now / DAY_SECONDS;
        for warning in warnings.iter().filter(|warning| logged.0 != today || !logged.1.contains(*warning)) {
            warn!("{warning}");
        }
        logged = (today, warnings);
        sleep(PERIOD).await;
    }
}

/// Returns the node's identity and keys if its files have a newer identity.
fn read_newer(config: &Config, endpoint: &Endpoint) -> Result<Option<(IdentityRecord, NodeSecrets)>, String> {
    let id = NodeId(endpoint.own());
    let Some(own) = endpoint.ring().own_identity() else { return Ok(None) };
    // The file may be half copied. A cluster in one process has none.
    let record = read_key(&config.paths_of(id).identity_file, parse_identity).ok();
    let Some(record) = record.filter(|record| record.claims().succeeds(own.claims())) else {
        if endpoint.ring().newest(own.clone()).claims().key_number() > own.claims().key_number() {
            return Err("this node's key was replaced; copy its new key files and identity to it".to_owned());
        }
        return Ok(None);
    };
    let secrets = read_secrets(config, id).map_err(|error| old_stays(&error))?;
    Ok(Some((record, secrets)))
}

/// Once the endpoint has the keys, `accordd keys` publishes a policy that names them. The hardened tables therefore get
/// them in the same step, or the node would sign with keys that the policy has retired.
fn adopt(endpoint: &Endpoint, quorum: &QuorumService, keys: &(IdentityRecord, NodeSecrets)) -> Result<(), String> {
    let (record, secrets) = keys;
    endpoint.adopt(record, secrets.clone()).map_err(|error| old_stays(&error))?;
    quorum.add_secrets(secrets);
    let claims = record.claims();
    info!("loaded key {} of this node; its identity expires at {}", claims.key_number(), tls::date(claims.not_after));
    Ok(())
}

fn old_stays(error: &dyn std::fmt::Display) -> String {
    format!("cannot use the new identity, so the old one stays: {error}")
}
