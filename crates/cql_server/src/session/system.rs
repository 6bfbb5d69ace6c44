//! Answers reads of the system tables, and DESCRIBE.

use super::Attempt;
use crate::backend::VirtualTable;
use crate::error::Error;
use crate::local_reply::LocalReply;
use crate::members::check_origin;
use crate::security::logins_are_off;
use crate::system::{Describe, Filter, Source, SystemSelect, View, VirtualRead, estimates, outcomes, views};
use access::User;
use cql_txn::Value;
use cql_txn::roles::{Need, Permission, Resource};
use std::rc::Rc;

impl Attempt<'_> {
    pub(super) fn read_system(
        &self,
        select: &SystemSelect,
        values: &[Value<'_>],
        reply: LocalReply,
    ) -> Result<(), Error> {
        let wanted = Filter::new(values, self.server.moment());
        match select.source() {
            Source::Port(rows) => {
                let rows = select.pick(&wanted, &rows(&View::of(self.server.backend())))?;
                reply.send_rows(&rows);
            }
            Source::Traces(rows) => {
                // A trace contains statement text, so reading those of other roles takes a grant.
                let rows = match self.session.user.as_ref().map(User::rights) {
                    Some(rights) if rights.check(&select.table().need()).is_err() => {
                        rows(&self.server.traces().of(rights.actor()))
                    }
                    _ => rows(self.server.traces()),
                };
                reply.send_rows(&select.pick(&wanted, &rows)?);
            }
            Source::Roles(rows) => {
                let (access, user) = self
                    .server
                    .security()
                    .access
                    .as_ref()
                    .zip(self.session.user.as_ref())
                    .ok_or_else(logins_are_off)?;
                let rows = select.pick(&wanted, &rows(&access.roles.catalog(), user.rights()))?;
                reply.send_rows(&rows);
            }
            Source::Node(table) => {
                let permit = self.server.admit(&self.outbox)?;
                let read = VirtualRead::new(permit, reply, wanted);
                self.server.backend().virtual_rows(table, Box::new(move |rows| read.deliver(&rows)));
            }
            Source::Clients => {
                reply.send_rows(&select.pick(&wanted, &views::clients(self.server.clients()))?);
            }
            Source::Requests => self.read_requests(select.table(), reply, wanted)?,
            Source::Statistics(record) => {
                reply.send_rows(&select.pick(&wanted, &self.statistics_rows(select, record))?);
            }
            Source::LargestPartitions => self.read_largest_partitions(reply, wanted)?,
            Source::Jobs => self.read_jobs(reply, wanted)?,
            Source::ViewBuilds => self.read_view_builds(reply, wanted)?,
            Source::Settings => {
                let read = VirtualRead::new(self.server.admit(&self.outbox)?, reply, wanted);
                let answer = move |rows: Vec<_>| read.deliver(&views::settings(&rows));
                self.server.backend().virtual_rows(VirtualTable::Settings, Box::new(answer));
            }
            Source::Estimates => {
                let (permit, server, table) =
                    (self.server.admit(&self.outbox)?, Rc::clone(&self.server), select.table());
                let read = VirtualRead::new(permit, reply, wanted);
                let answer = move |sizes: Vec<_>| read.deliver(&estimates::rows(table, server.backend(), &sizes));
                self.server.backend().virtual_rows(VirtualTable::TableSizes, Box::new(answer));
            }
            Source::Feed => return Err(Error::Server("internal error: the feed is read by pages".into())),
            Source::Outcomes => {
                let (id, text) = outcomes::asked_for(select, &wanted)?;
                check_origin(id, &self.server.backend().nodes())?;
                let permit = self.server.admit(&self.outbox)?;
                let read = VirtualRead::new(permit, reply, wanted);
                // An outcome names neither its role nor its tables.
                let all_rows = Need::new(Permission::Select, &Resource::AllKeyspaces);
                let shows_cause = self.session.user.as_ref().is_none_or(|user| user.rights().has(&all_rows));
                let answer = move |txn_outcome| read.deliver(&[outcomes::row(text, &txn_outcome, shows_cause)]);
                match self.server.backend().accord() {
                    Some(accord) => accord.lookup_outcome(id, Box::new(answer)),
                    None => answer(crate::TxnOutcome::Unknown),
                }
            }
        }
        Ok(())
    }

    pub(super) fn describe(&self, describe: &Describe, reply: &LocalReply) -> Result<(), Error> {
        let allows_missing = self.server.config().allows_missing_replicas;
        let view = View::of(self.server.backend()).showing_missing_data_centres(allows_missing);
        reply.send_rows(&describe.rows(&view)?);
        Ok(())
    }
}
