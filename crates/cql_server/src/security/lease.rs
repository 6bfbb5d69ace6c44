//! Renews the lease on the node's copy of the roles, and creates the first superuser.

use crate::backend::{Answer, NewTxn};
use crate::error::Error;
use crate::reply::{dropped, not_applied, unknown};
use crate::server::Server;
use access::{Access, Event, Record};
use cql_txn::roles::{ADMIN, Catalog, Command, Secret};
use cql_txn::{Outcome, decode_result};
use protocol::TxnTrace;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{Instant, timeout, timeout_at};

/// The lease is renewed this many times within its length, so that one slow read does not let it expire.
const RENEWALS_PER_LEASE: u32 = 3;
/// The interval between attempts after a failure.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// How long a client waits for a renewal. It is below the connect timeout of common drivers.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// Lets requests wait for the renewal task.
#[derive(Default)]
pub(crate) struct Renewals {
    wanted: Notify,
    /// When the last finished attempt started.
    attempted: watch::Sender<Option<Instant>>,
    /// Why the last attempt failed.
    failure: watch::Sender<Option<Error>>,
}

impl Renewals {
    /// Tries to fetch every role change that was committed before the call. Concurrent calls share one read.
    pub(crate) async fn renew_now(&self) {
        let asked = Some(Instant::now());
        self.wanted.notify_one();
        self.wait_until(|attempted| *attempted >= asked).await;
    }

    /// Waits briefly for usable roles, which a node that has just started does not have yet.
    pub(crate) async fn await_lease(&self, access: &Access) {
        self.wait_until(|_| access.roles.is_usable()).await;
    }

    async fn wait_until(&self, condition: impl FnMut(&Option<Instant>) -> bool) {
        // Callers check the lease themselves, so a timeout needs no handling.
        let _ = timeout(WAIT_MAX, self.attempted.subscribe().wait_for(condition)).await;
    }

    /// The error for a login or request without a valid lease.
    pub(crate) fn expired(&self) -> Error {
        let cause = self.failure.borrow().as_ref().map_or("no quorum has answered".to_owned(), Error::to_string);
        let message = format!(
            "this node cannot confirm that its roles are current ({cause}); retry or use another node, or see \
             [auth] unconfirmed_roles"
        );
        Error::Unavailable { message, required: 1, alive: 0 }
    }
}

/// Renews the lease until the port stops.
pub(crate) async fn keep(server: Rc<Server>, access: Arc<Access>) {
    let renewals = server.renewals();
    let mut admin = AdminSetup { must_reset: access.settings.resets_admin, hash: None };
    let mut was_unconfirmed = false;
    while !server.is_stopping() {
        let began = Instant::now();
        let failure = renew(&server, &access, &mut admin).await.err();
        let pause = if failure.is_some() { RETRY_INTERVAL } else { access.settings.max_staleness / RENEWALS_PER_LEASE };
        let is_unconfirmed = !access.roles.is_fresh() && access.roles.is_usable();
        if is_unconfirmed && !was_unconfirmed {
            tracing::warn!(
                "serving with roles that no quorum has confirmed, as [auth] unconfirmed_roles allows; revocations and \
                 new passwords do not apply on this node until it reaches a quorum"
            );
        } else if was_unconfirmed && !is_unconfirmed {
            tracing::info!("a quorum has confirmed the roles");
        }
        was_unconfirmed = is_unconfirmed;
        renewals.failure.send_replace(failure);
        renewals.attempted.send_replace(Some(began));
        let _ = timeout_at(began + pause, renewals.wanted.notified()).await;
    }
}

/// The words with which a node says that it takes no logins before the other nodes have started.
pub const WAITS_FOR_NODES: &str = "logins begin once every node has run";

/// Names the nodes that a new cluster waits for. The failed read of the roles would name none.
fn check_founded(server: &Server) -> Result<(), Error> {
    let backend = server.backend();
    if !backend.awaits_founding() {
        return Ok(());
    }
    let down =
        Vec::from_iter(backend.nodes().iter().filter(|node| !node.is_up).map(|node| format!("node {}", node.id.0)));
    if down.is_empty() {
        return Ok(());
    }
    Err(Error::Invalid(format!("{WAITS_FOR_NODES}: start {}", down.join(" and "))))
}

async fn renew(server: &Server, access: &Access, admin: &mut AdminSetup) -> Result<(), Error> {
    if !server.backend().stores_roles() {
        if access.roles.catalog().version() == 0 {
            access.install(Catalog::default().with_admin(admin.hash(access).await?));
        }
        access.roles.confirm(Instant::now());
        return Ok(());
    }
    check_founded(server)?;
    let mut read_at = read(server, access).await?;
    if admin.must_reset || access.roles.catalog().version() == 0 {
        admin.run(server, access).await?;
        read_at = read(server, access).await?;
    }
    access.roles.confirm(read_at);
    Ok(())
}

/// Fetches any newer roles by a linearizable read, and returns when it started.
async fn read(server: &Server, access: &Access) -> Result<Instant, Error> {
    let began = Instant::now();
    match run(server, &Command::ReadIfNewer(access.roles.catalog().version())).await? {
        Outcome::Rows(rows) => {
            if let Some(newer) = rows.into_iter().flatten().flatten().next() {
                access.install(Catalog::decode(&newer)?);
            }
            server.group().shares.record_round_trip(began.elapsed());
            Ok(began)
        }
        Outcome::Rejected(error) => Err(error.into()),
        _ => Err(Error::Server("internal error: a read of the roles returned no row set".into())),
    }
}

/// The state of creating or resetting the role `admin`, which may take several attempts.
struct AdminSetup {
    must_reset: bool,
    hash: Option<Secret>,
}

impl AdminSetup {
    async fn hash(&mut self, access: &Access) -> Result<Secret, Error> {
        let hash = match (&self.hash, &access.settings.admin_password) {
            (Some(hash), _) => hash.clone(),
            (None, Some(password)) => access.authenticator.hash(password.clone()).await.map_err(Error::Overloaded)?,
            (None, None) => return Err(Error::Invalid("no role exists: set [auth] superuser_password_file".into())),
        };
        self.hash = Some(hash.clone());
        Ok(hash)
    }

    async fn run(&mut self, server: &Server, access: &Access) -> Result<(), Error> {
        let hash = self.hash(access).await?;
        let (command, verb) =
            if self.must_reset { (Command::ResetAdmin(hash), "ALTER") } else { (Command::CreateAdmin(hash), "CREATE") };
        // A rejection means that another node created the role first.
        if run(server, &command).await? == Outcome::Void {
            tracing::info!("role {ADMIN} now has the password from [auth] superuser_password_file");
            let statement = format!("{verb} ROLE {ADMIN} WITH PASSWORD = *** AND LOGIN = true AND SUPERUSER = true");
            server
                .security()
                .record(&Record { statement: Some(&statement), ..Record::new(Event::RoleChange, None, None) });
        }
        self.must_reset = false;
        Ok(())
    }
}

/// Runs a command and returns its answer and trace. Fails if the node stops first.
pub(super) async fn submit(
    server: &Server,
    command: &Command,
    wants_trace: bool,
) -> Result<(Answer, Option<Box<TxnTrace>>), Error> {
    let txn = NewTxn::of(command.bind(server.backend().schema().largest_group), wants_trace);
    let (kind, (sender, receiver)) = (txn.kind, oneshot::channel());
    server.backend().submit(txn, Box::new(move |answer, trace| drop(sender.send((answer, trace)))));
    receiver.await.map_err(|_| dropped(kind))
}

async fn run(server: &Server, command: &Command) -> Result<Outcome, Error> {
    match submit(server, command, false).await?.0 {
        Answer::Applied { result, .. } => Ok(decode_result(&result)?.outcome),
        Answer::Quorum(result) => Ok(decode_result(&result?)?.outcome),
        Answer::NotApplied { reason, text, .. } => Err(not_applied(reason, text)),
        Answer::Unknown { txn_id } => Err(unknown(txn_id.kind(), txn_id)),
    }
}
