//! The pages and the loads of hardened tables, and the service of backups on a node that has no other tables.

use super::intake::{Intake, Terms};
use super::{MALFORMED, off_thread};
use crate::quorum_service::QuorumService;
use crate::topology::Files;
use auth::ClusterId;
use backup::wire::{Description, Mark, Reply, Request, page_message};
use backup::{BackupId, Stage};
use cql_server::{Caller, Security};
use protocol::message::FetchEntries;
use protocol::{Bytes, ClusterVersion, Entry, Hlc, Key};
use quorum::hardened::Auditor;
use settings::Config;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use tokio::task::spawn_local;

const ONLY_HARDENED: &str =
    "the node serves only hardened tables; if all nodes do, pass a --config that has [quorum] hardened_only = true";

pub(super) async fn signed_page(
    quorum: &QuorumService,
    cluster: ClusterId,
    fetch: FetchEntries,
    nonce: Bytes,
) -> Result<Reply, String> {
    let secrets = quorum.secrets().await.ok_or("the node has no keys")?;
    let node = quorum.id;
    let pager = quorum.pager(Stage::Hardened, fetch.clone()).await?;
    off_thread(move || {
        let page = pager().map_err(|error| error.to_string())?;
        let signature = secrets.sign(&page_message(&cluster.0, node, (&fetch, &nonce), &page));
        Ok(Reply::SignedPage(page, Bytes::copy_of(&signature)))
    })
    .await
}

/// Stores entries if the node's policy accepts every write in them.
pub(super) async fn load(quorum: &QuorumService, entries: Vec<(Key, Entry)>) -> Result<(), String> {
    let policy = quorum.policy().await?.ok_or("the node has no policy")?;
    let now = quorum.clock.calendar().wall;
    let verified = off_thread(move || {
        let mut auditor = Auditor::new(policy);
        let is_valid =
            |(key, (name, value)): &(Key, Entry)| auditor.valid(now, key, name, value).as_ref() == Some(value);
        if entries.iter().all(is_valid) { Ok(entries) } else { Err("a write has no valid signature".to_owned()) }
    });
    quorum.load(verified.await?).await
}

/// The service of backups and restores on a node that serves only hardened tables.
pub(crate) struct HardenedBackups {
    config: Arc<Config>,
    quorum: Rc<QuorumService>,
    security: Security,
    intake: Intake,
    mark: Cell<Option<Mark>>,
    /// Held while a restore replaces the file with the mark.
    marking: tokio::sync::Mutex<()>,
}

impl HardenedBackups {
    /// The mark of a node that `has_run_accord` says nothing about the end of its restore.
    pub(crate) fn new(
        config: Arc<Config>,
        quorum: Rc<QuorumService>,
        security: Security,
        has_run_accord: bool,
    ) -> Self {
        let mark = Files::new(&quorum.data_dir).restore_mark().ok().flatten().filter(|_| !has_run_accord);
        let mark = Cell::new(mark);
        Self { config, quorum, security, intake: Intake::default(), mark, marking: tokio::sync::Mutex::default() }
    }

    /// The backup whose restore has begun and has not ended.
    pub(crate) fn unfinished_restore(&self) -> Option<BackupId> {
        self.mark.get().filter(|mark| mark.parts != Mark::COMPLETE).map(|mark| mark.backup)
    }

    /// Like [`super::relay`].
    pub(crate) fn relay(self: Rc<Self>, request: Vec<u8>, caller: Caller, answer: impl FnOnce(Vec<u8>) + 'static) {
        spawn_local(async move {
            let output_max = self.config.client_port.output_max;
            let terms = Terms { security: &self.security, output_max };
            answer(self.intake.answer(terms, request, &caller, async |request, _| self.serve(request).await).await);
        });
    }

    async fn serve(&self, request: Request) -> Result<Reply, String> {
        match request {
            Request::DescribeHardenedOnly => self.describe().await.map(Reply::Described),
            Request::Version => Ok(Reply::Version(ClusterVersion::LATEST as u8)),
            Request::SignedPage(..) if self.unfinished_restore().is_some() => {
                Err("a restore has not ended, so the tables lack rows; run `accordd backup restore` again".to_owned())
            }
            Request::SignedPage(_, fetch, nonce) => {
                signed_page(&self.quorum, self.config.cluster_id(), fetch, nonce).await
            }
            Request::Load(_, _, Stage::Hardened, entries) => load(&self.quorum, entries).await.map(|()| Reply::Done),
            Request::Mark(mark) => self.mark(mark).await.map(|()| Reply::Done),
            Request::Piece(_) | Request::NextPiece => Err(MALFORMED.to_owned()),
            _ => Err(ONLY_HARDENED.to_owned()),
        }
    }

    async fn describe(&self) -> Result<Description, String> {
        let files = Files::new(&self.quorum.data_dir);
        Ok(Description {
            mark: off_thread(move || files.restore_mark().map_err(|error| error.to_string())).await?,
            node: self.quorum.id,
            cluster_id: self.config.cluster_id().to_string(),
            cluster_name: self.config.cluster.name.clone(),
            metadata: Bytes::default(),
            schema: Bytes::default(),
            now: Hlc(self.quorum.clock.calendar().wall.0),
        })
    }

    /// A load has been durable since its answer.
    async fn mark(&self, mark: Mark) -> Result<(), String> {
        let _turn = self.marking.lock().await;
        let files = Files::new(&self.quorum.data_dir);
        off_thread(move || {
            files.write_restore_mark(&mark).map_err(|error| format!("cannot store the progress: {error}"))
        })
        .await?;
        self.mark.set(Some(mark));
        Ok(())
    }
}
