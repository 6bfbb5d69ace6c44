//! Runs the statements that change or list roles and permissions.

use super::{hardened, lease, login, logins_are_off};
use crate::backend::Answer;
use crate::error::Error;
use crate::reply::Reply;
use crate::server::Server;
use crate::system::auth;
use access::{Access, User, password};
use cql_txn::roles::{Command, Permission, Resource, RoleChange, RoleStatement, Secret};
use cql_txn::{Outcome, Schema, Table};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// How long a committed change waits for the other nodes to apply it.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs `statement` for `user` and answers the client.
pub(crate) async fn run(server: Rc<Server>, user: Option<User>, statement: RoleStatement, mut reply: Reply) {
    let (Some(access), Some(mut user)) = (&server.security().access, user) else {
        return reply.deliver_error(&logins_are_off());
    };
    server.renewals().renew_now().await;
    if let Err(lapse) = access.roles.revalidate(&mut user) {
        return reply.deliver_error(&login::lapsed(&server, user.rights().actor(), lapse));
    }
    match statement {
        RoleStatement::List(listing) => {
            match auth::list(&listing, &access.roles.catalog(), user.rights(), &server.backend().schema()) {
                Ok(rows) if rows.is_empty() => reply.deliver_outcome(Outcome::Void),
                Ok(rows) => reply.deliver_outcome(Outcome::Rows(rows)),
                Err(error) => reply.deliver_error(&error),
            }
        }
        RoleStatement::Change { change, password } => {
            match check_view(&change, &server.backend().schema()) {
                Ok(Some(warning)) => reply.warn(warning),
                Ok(None) => {}
                Err(error) => return reply.deliver_error(&error),
            }
            let wants_trace = reply.wants_trace();
            let submit = async {
                lease::submit(&server, &command(&server, access, &user, change, password).await?, wants_trace).await
            };
            match submit.await {
                Ok((answer, trace)) => {
                    if matches!(answer, Answer::Applied { .. }) && !await_agreement(&server).await {
                        let when = if access.settings.serves_unconfirmed {
                            "once they reach a quorum".to_owned()
                        } else {
                            format!("within {:?}", access.settings.max_staleness)
                        };
                        reply.warn(format!("not all nodes confirmed this change; it applies to them {when}"));
                    }
                    reply.deliver(answer, trace);
                }
                Err(error) => reply.deliver_error(&error),
            }
        }
    }
}

/// Returns the warning for a GRANT or REVOKE on a view. It is no error, because the writers of a table in Cassandra need
/// MODIFY on its views, so existing scripts grant that. A REVOKE of SELECT fails, because the role would go on reading.
fn check_view(change: &RoleChange, schema: &Schema) -> Result<Option<String>, Error> {
    let (RoleChange::Grant { resource, .. } | RoleChange::Revoke { resource, .. }) = change else { return Ok(None) };
    let Resource::Table(keyspace, name) = resource else { return Ok(None) };
    match schema.table(keyspace, name).and_then(Table::view) {
        Some(view) if view.is_unique() => Err(Error::Invalid(format!("{resource} does not exist"))),
        Some(view) => {
            let text = format!(
                "permissions on {} have no effect; grant or revoke them on its base table {keyspace}.{}",
                view.title(keyspace),
                view.base
            );
            match change {
                RoleChange::Revoke { permissions, .. } if permissions.contains(Permission::Select) => {
                    Err(Error::Invalid(text))
                }
                _ => Ok(Some(text)),
            }
        }
        None => Ok(None),
    }
}

/// Validates a change and hashes its password. The transaction authorises it again; the check here keeps a client
/// without permissions from causing hashes and journal writes.
async fn command(
    server: &Server,
    access: &Access,
    user: &User,
    mut change: RoleChange,
    password: Option<Secret>,
) -> Result<Command, Error> {
    user.rights().check_change(&change, &access.roles.catalog())?;
    if let RoleChange::Grant { resource, .. } | RoleChange::Revoke { resource, .. } = &change {
        auth::check_system_table(resource)?;
    }
    if let Some(command) = hardened::grant_command(&change, user.rights(), server.backend()) {
        return Ok(command);
    }
    if let Some(hash) = change.hash() {
        password::check_imported(&hash.0).map_err(Error::Invalid)?;
    }
    if let Some(password) = password {
        password::check_new(&password.0).map_err(Error::Invalid)?;
        change = change.with_hash(access.authenticator.hash(password).await.map_err(Error::Overloaded)?);
    }
    Ok(Command::Change(user.rights().actor().clone(), change))
}

/// Returns whether every node has applied the change. Its transaction includes the schema key, so schema agreement
/// covers it.
async fn await_agreement(server: &Server) -> bool {
    let (sender, receiver) = oneshot::channel();
    server.backend().peers().when_schema_agreed(0, None, Box::new(move || sender.send(()).unwrap_or_default()));
    let (agreed, ()) = tokio::join!(timeout(AGREEMENT_TIMEOUT, receiver), server.renewals().renew_now());
    agreed == Ok(Ok(())) && server.backend().nodes().iter().all(|node| node.is_up)
}
