//! Parses statements on roles and permissions.

use super::{Parser, unquote};
use crate::lexer::{Kind, Symbol};
use crate::roles::{
    GrantFilter, Listing, Permission, Permissions, Resource, RoleChange, RoleLimits, RoleOptions, RoleStatement, Secret,
};
use cql_value::error::Error;

/// The longest role name, in bytes.
const ROLE_NAME_MAX: usize = 256;

/// Parses `text` if it is a statement on roles or permissions. Unqualified tables are in `keyspace`.
///
/// Errors never quote the part of a statement that may contain a password.
pub fn parse(text: &str, keyspace: Option<&str>) -> Option<Result<RoleStatement, Error>> {
    let mut parser = Parser::new(text).ok().filter(Parser::at_role_statement)?;
    Some(parser.role_statement(keyspace).and_then(|statement| parser.expect_end().map(|()| statement)))
}

/// The options of one statement as they are parsed.
#[derive(Default)]
struct Given {
    options: RoleOptions,
    password: Option<Secret>,
}

impl Parser<'_> {
    fn at_role_statement(&self) -> bool {
        let is_any = |words: [&str; 3]| words.iter().any(|word| self.is_word(word));
        is_any(["grant", "revoke", "list"])
            || is_any(["create", "alter", "drop"]) && (self.is_followed_by("role") || self.is_followed_by("user"))
    }

    fn is_followed_by(&self, word: &str) -> bool {
        self.second().1.eq_ignore_ascii_case(word)
    }

    fn role_statement(&mut self, keyspace: Option<&str>) -> Result<RoleStatement, Error> {
        let verb = self.slice().to_ascii_lowercase();
        self.advance()?;
        let change = match verb.as_str() {
            "list" => return self.listing(keyspace).map(RoleStatement::List),
            "grant" | "revoke" => self.grant_or_revoke(verb == "grant", keyspace)?,
            "drop" => {
                let is_user = self.role_or_user()?;
                RoleChange::Drop { if_exists: self.if_exists()?, name: self.defined_name(is_user)? }
            }
            _ => return self.create_or_alter_role(verb == "create"),
        };
        Ok(RoleStatement::Change { change, password: None })
    }

    /// Consumes ROLE or USER and returns whether it was USER.
    fn role_or_user(&mut self) -> Result<bool, Error> {
        let is_user = self.is_word("user");
        self.advance().map(|_| is_user)
    }

    fn create_or_alter_role(&mut self, is_create: bool) -> Result<RoleStatement, Error> {
        let is_user = self.role_or_user()?;
        let has_if = if is_create { self.if_not_exists()? } else { self.if_exists()? };
        self.hides_text = true;
        let name = self.defined_name(is_user)?;
        let start = self.token.start;
        let Given { mut options, password } = if is_user { self.user_options()? } else { self.role_options()? };
        let change = if is_create {
            options.login = options.login.or(is_user.then_some(true));
            RoleChange::Create { name, if_not_exists: has_if, options }
        } else if self.token.start == start {
            self.expect_end()?;
            return Err(Error::invalid(self.token.at, "ALTER needs at least one option, such as WITH PASSWORD"));
        } else {
            RoleChange::Alter { name, if_exists: has_if, options }
        };
        Ok(RoleStatement::Change { change, password })
    }

    /// `[WITH [HASHED] PASSWORD 'text'] [SUPERUSER | NOSUPERUSER]`
    fn user_options(&mut self) -> Result<Given, Error> {
        let mut given = Given::default();
        if self.accept_word("with")? {
            self.password(&mut given, false)?;
        }
        if self.accept_word("superuser")? {
            given.options.superuser = Some(true);
        } else if self.accept_word("nosuperuser")? {
            given.options.superuser = Some(false);
        }
        Ok(given)
    }

    fn role_options(&mut self) -> Result<Given, Error> {
        let (mut given, mut separator) = (Given::default(), "with");
        while self.accept_word(separator)? {
            separator = "and";
            if self.is_word("login") {
                self.flag(&mut given.options.login)?;
            } else if self.is_word("superuser") {
                self.flag(&mut given.options.superuser)?;
            } else if self.accept_word("access")? {
                self.unrestricted_access()?;
            } else if self.is_word("options") {
                self.role_limits(&mut given.options.limits)?;
            } else if ["password", "hashed", "generated"].iter().any(|word| self.is_word(word)) {
                self.password(&mut given, true)?;
            } else {
                return Err(self.unexpected("PASSWORD, HASHED PASSWORD, LOGIN, SUPERUSER or OPTIONS"));
            }
        }
        Ok(given)
    }

    /// `OPTIONS = {'name': value, ...}`
    fn role_limits(&mut self, given: &mut Option<RoleLimits>) -> Result<(), Error> {
        if given.is_some() {
            return Err(Error::syntax(self.token.at, "OPTIONS is given twice"));
        }
        self.advance()?;
        self.expect(Symbol::Eq)?;
        self.expect(Symbol::OpenCurly)?;
        let limits = given.insert(RoleLimits::default());
        while !self.accept(Symbol::CloseCurly)? {
            if !limits.is_empty() {
                self.expect(Symbol::Comma)?;
            }
            let at = self.token.at;
            let name = self.string()?.ok_or_else(|| self.unexpected("the name of a limit in single quotes"))?;
            self.expect(Symbol::Colon)?;
            let value = match self.string()? {
                Some(value) => value,
                None => {
                    let unquoted = self.slice().to_owned();
                    self.advance()?;
                    unquoted
                }
            };
            limits.set(&name, &value).map_err(|why| Error::invalid(at, why))?;
        }
        Ok(())
    }

    fn flag(&mut self, flag: &mut Option<bool>) -> Result<(), Error> {
        if flag.is_some() {
            return Err(Error::syntax(self.token.at, format!("{} is given twice", self.slice().to_ascii_uppercase())));
        }
        self.advance()?;
        self.expect(Symbol::Eq)?;
        *flag = Some(self.is_word("true"));
        if self.accept_word("true")? || self.accept_word("false")? {
            Ok(())
        } else {
            Err(self.unexpected("true or false"))
        }
    }

    fn password(&mut self, given: &mut Given, has_equals: bool) -> Result<(), Error> {
        if self.is_word("generated") {
            return Err(Error::invalid(self.token.at, "GENERATED PASSWORD is not supported; give a PASSWORD"));
        }
        if given.password.is_some() || given.options.hash.is_some() {
            return Err(Error::syntax(self.token.at, "the password is given twice"));
        }
        let target = if self.accept_word("hashed")? { &mut given.options.hash } else { &mut given.password };
        self.expect_word("password")?;
        if has_equals {
            self.expect(Symbol::Eq)?;
        }
        *target = Some(Secret(self.string()?.ok_or_else(|| self.unexpected("a password in single quotes"))?));
        Ok(())
    }

    /// Accepts the clauses that state the default. Ignoring a restriction would grant more than was intended.
    fn unrestricted_access(&mut self) -> Result<(), Error> {
        let group = if self.accept_word("from")? { "cidrs" } else { self.expect_word("to").map(|()| "datacenters")? };
        if !self.accept_word("all")? {
            return Err(Error::invalid(self.token.at, "a role cannot be restricted to data centres or networks"));
        }
        self.expect_word(group)
    }

    fn grant_or_revoke(&mut self, is_grant: bool, keyspace: Option<&str>) -> Result<RoleChange, Error> {
        let preposition = if is_grant { "to" } else { "from" };
        if self.is_followed_by(preposition) {
            let role = self.role_name()?;
            self.advance()?;
            let member = self.role_name()?;
            return Ok(if is_grant {
                RoleChange::GrantRole { role, member }
            } else {
                RoleChange::RevokeRole { role, member }
            });
        }
        let (at, wanted) = (self.token.at, self.permissions()?);
        self.expect_word("on")?;
        let resource = self.resource(keyspace)?;
        self.expect_word(preposition)?;
        let (role, permissions) = (self.role_name()?, wanted & resource.applicable());
        if permissions.is_empty() {
            return Err(Error::syntax(
                at,
                format!("{wanted} does not apply to {resource}; use {}", resource.applicable()),
            ));
        }
        Ok(match is_grant {
            true => RoleChange::Grant { permissions, resource, role },
            false => RoleChange::Revoke { permissions, resource, role },
        })
    }

    fn listing(&mut self, keyspace: Option<&str>) -> Result<Listing, Error> {
        if self.accept_word("users")? {
            return Ok(Listing::Users);
        }
        if self.accept_word("superusers")? {
            return Ok(Listing::Superusers);
        }
        let permissions = if self.accept_word("roles")? { None } else { Some(self.permissions()?) };
        let on = if permissions.is_some() && self.accept_word("on")? { Some(self.resource(keyspace)?) } else { None };
        let of = if self.accept_word("of")? { Some(self.role_name()?) } else { None };
        let is_recursive = !self.accept_word("norecursive")?;
        Ok(match permissions {
            Some(permissions) => Listing::Permissions(GrantFilter { permissions, on, of, is_recursive }),
            None => Listing::Roles { of, is_recursive },
        })
    }

    fn permissions(&mut self) -> Result<Permissions, Error> {
        if self.accept_word("all")? {
            return self.accept_word("permissions").map(|_| Permissions::ALL);
        }
        Ok(Permissions::of(&self.list(Self::permission)?))
    }

    fn permission(&mut self) -> Result<Permission, Error> {
        let found = Permissions::ALL.iter().find(|permission| self.is_word(permission.name()));
        let permission =
            found.ok_or_else(|| self.unexpected("ALL PERMISSIONS or a permission such as SELECT or MODIFY"))?;
        self.advance()?;
        self.accept_word("permission").map(|_| permission)
    }

    fn resource(&mut self, keyspace: Option<&str>) -> Result<Resource, Error> {
        // ALL, ROLE, FUNCTION and MBEAN are not reserved, so each can also name a table or keyspace.
        let is_name = [".", "to", "from", "of", "norecursive", ";", ""].iter().any(|next| self.is_followed_by(next));
        if !is_name {
            let is_all = self.accept_word("all")?;
            if ["function", "functions", "mbean", "mbeans"].iter().any(|word| self.is_word(word)) {
                return Err(Error::invalid(self.token.at, "permissions on functions and MBeans are not supported"));
            }
            if is_all {
                return self.resource_group();
            }
            if self.accept_word("role")? {
                return self.role_name().map(Resource::Role);
            }
        }
        if self.accept_word("keyspace")? || self.accept_word("schema")? {
            return Ok(Resource::Keyspace(self.name("a keyspace")?.text));
        }
        let _ = self.accept_word("table")? || self.accept_word("columnfamily")?;
        let table = self.table_name()?;
        let Some(keyspace) = table.keyspace.map(|name| name.text).or(keyspace.map(str::to_owned)) else {
            let message = format!("no keyspace is in use; write keyspace.{0}, or KEYSPACE {0}", table.name.text);
            return Err(Error::invalid(table.name.at, message));
        };
        Ok(Resource::Table(keyspace, table.name.text))
    }

    /// Parses the rest of a resource that starts with ALL.
    fn resource_group(&mut self) -> Result<Resource, Error> {
        if self.accept_word("keyspaces")? {
            return Ok(Resource::AllKeyspaces);
        }
        if self.accept_word("roles")? {
            return Ok(Resource::AllRoles);
        }
        if !self.accept_word("tables")? {
            return Err(self.unexpected("KEYSPACES, TABLES IN KEYSPACE or ROLES"));
        }
        self.expect_word("in")?;
        self.expect_word("keyspace")?;
        Ok(Resource::AllTables(self.name("a keyspace")?.text))
    }

    /// The name after ROLE or USER. As in Cassandra, an unquoted user name keeps its case.
    fn defined_name(&mut self, is_user: bool) -> Result<String, Error> {
        let (token, as_written) = (self.token, self.slice());
        let name = self.role_name()?;
        match token.kind {
            Kind::Word if is_user => Ok(as_written.to_owned()),
            Kind::QuotedName if is_user => Err(Error::syntax(token.at, "put a user name in single quotes")),
            _ => Ok(name),
        }
    }

    fn role_name(&mut self) -> Result<String, Error> {
        let at = self.token.at;
        let name = match self.string()? {
            Some(name) => name,
            None => self.name("a role")?.text,
        };
        if name.is_empty() || name.len() > ROLE_NAME_MAX || name.contains('\0') {
            return Err(Error::invalid(
                at,
                format!("a role name must have 1 to {ROLE_NAME_MAX} bytes, none of them zero"),
            ));
        }
        Ok(name)
    }

    /// Consumes a string literal if one is next.
    fn string(&mut self) -> Result<Option<String>, Error> {
        let text = match self.token.kind {
            Kind::Text => unquote(self.slice(), '\''),
            Kind::DollarText => self.slice()[2..self.slice().len() - 2].to_owned(),
            _ => return Ok(None),
        };
        self.advance().map(|_| Some(text))
    }
}
