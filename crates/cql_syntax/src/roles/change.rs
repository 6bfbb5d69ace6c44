//! The statements that change roles, and their text without secrets.

use super::{Permissions, Resource, RoleLimits, Secret};
use cql_value::quote_name;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The options of CREATE ROLE and ALTER ROLE. `None` leaves an option as it is.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RoleOptions {
    /// The hash of the new password.
    pub hash: Option<Secret>,
    /// LOGIN
    pub login: Option<bool>,
    /// SUPERUSER
    pub superuser: Option<bool>,
    /// OPTIONS, which replaces all limits. It is not encoded if it is absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<RoleLimits>,
}

/// A change to roles or grants.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the fields are named after the clauses of each statement")]
pub enum RoleChange {
    /// CREATE ROLE or CREATE USER
    Create { name: String, if_not_exists: bool, options: RoleOptions },
    /// ALTER ROLE or ALTER USER
    Alter { name: String, if_exists: bool, options: RoleOptions },
    /// DROP ROLE or DROP USER
    Drop { name: String, if_exists: bool },
    /// GRANT role TO member
    GrantRole { role: String, member: String },
    /// REVOKE role FROM member
    RevokeRole { role: String, member: String },
    /// GRANT permissions ON resource TO role
    Grant { permissions: Permissions, resource: Resource, role: String },
    /// REVOKE permissions ON resource FROM role
    Revoke { permissions: Permissions, resource: Resource, role: String },
}

impl RoleChange {
    /// The password hash that the change sets.
    pub fn hash(&self) -> Option<&Secret> {
        match self {
            Self::Create { options, .. } | Self::Alter { options, .. } => options.hash.as_ref(),
            _ => None,
        }
    }

    /// This CREATE or ALTER with the hash of its password.
    pub fn with_hash(mut self, hash: Secret) -> Self {
        if let Self::Create { options, .. } | Self::Alter { options, .. } = &mut self {
            options.hash = Some(hash);
        }
        self
    }
}

impl fmt::Display for RoleOptions {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let options = [
            self.hash.as_ref().map(|_| "PASSWORD = ***".to_owned()),
            self.login.map(|login| format!("LOGIN = {login}")),
            self.superuser.map(|superuser| format!("SUPERUSER = {superuser}")),
            self.limits.map(|limits| format!("OPTIONS = {limits}")),
        ];
        let mut options = options.into_iter().flatten().enumerate();
        options.try_for_each(|(nth, option)| write!(out, " {} {option}", if nth == 0 { "WITH" } else { "AND" }))
    }
}

/// The statement for traces and the audit log.
impl fmt::Display for RoleChange {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let clause = |is_given: &bool, text| if *is_given { text } else { "" };
        match self {
            Self::Create { name, if_not_exists, options } => {
                write!(out, "CREATE ROLE {}{}{options}", clause(if_not_exists, "IF NOT EXISTS "), quote_name(name))
            }
            Self::Alter { name, if_exists, options } => {
                write!(out, "ALTER ROLE {}{}{options}", clause(if_exists, "IF EXISTS "), quote_name(name))
            }
            Self::Drop { name, if_exists } => {
                write!(out, "DROP ROLE {}{}", clause(if_exists, "IF EXISTS "), quote_name(name))
            }
            Self::GrantRole { role, member } => write!(out, "GRANT {} TO {}", quote_name(role), quote_name(member)),
            Self::RevokeRole { role, member } => write!(out, "REVOKE {} FROM {}", quote_name(role), quote_name(member)),
            Self::Grant { permissions, resource, role } => {
                write!(out, "GRANT {permissions} ON {} TO {}", resource.cql(), quote_name(role))
            }
            Self::Revoke { permissions, resource, role } => {
                write!(out, "REVOKE {permissions} ON {} FROM {}", resource.cql(), quote_name(role))
            }
        }
    }
}
