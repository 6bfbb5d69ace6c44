//! Reads a cluster's system tables into a catalog. It works on Cassandra from release 3 on, and on accordd.

use crate::Error;
use crate::catalog::{
    Build, Builds, Catalog, Cluster, Column, Keyspace, Role, Table, Unsupported, View, first_statement, is_system,
    map_literal, quoted,
};
use crate::pace::PageSize;
use crate::rows::{Statement, items};
use crate::side::Side;
use client::{ColumnType, Connection, RequestOptions, Rows};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

/// The tables that list what accordd does not have: the table, the kind, and the columns with the name and the base table.
const UNSUPPORTED: [[&str; 4]; 3] = [
    ["triggers", "trigger", "trigger_name", "table_name"],
    ["functions", "user-defined function", "function_name", ""],
    ["aggregates", "user-defined aggregate", "aggregate_name", ""],
];

const SELECT_BUILDS: &str = "SELECT * FROM accord.view_builds";

/// The values of a row that are not null, by column. Each release has other columns, so a missing one counts as null.
struct Entry(BTreeMap<String, (ColumnType, Vec<u8>)>);

impl Entry {
    fn all(rows: &Rows) -> impl Iterator<Item = Self> {
        rows.iter().map(|row| {
            let columns = rows.columns().iter().enumerate();
            Self(
                columns
                    .filter_map(|(at, column)| {
                        Some((column.name.clone(), (column.kind.clone(), row.bytes(at)?.to_vec())))
                    })
                    .collect(),
            )
        })
    }

    fn bytes(&self, column: &str) -> &[u8] {
        self.0.get(column).map_or(&[], |(_, bytes)| bytes)
    }

    fn text(&self, column: &str) -> String {
        String::from_utf8_lossy(self.bytes(column)).into_owned()
    }

    fn flag(&self, column: &str) -> bool {
        self.bytes(column).iter().any(|byte| *byte != 0)
    }

    fn int(&self, column: &str) -> Option<i32> {
        client::decode_int(self.bytes(column)).ok()
    }

    fn texts(&self, column: &str) -> Vec<String> {
        let items = items(self.bytes(column)).unwrap_or_default();
        items.into_iter().map(|item| String::from_utf8_lossy(item.unwrap_or_default()).into_owned()).collect()
    }

    fn map(&self, column: &str) -> BTreeMap<String, String> {
        self.texts(column).as_chunks().0.iter().map(|[key, value]| (key.clone(), value.clone())).collect()
    }

    fn address(&self, column: &str) -> Option<IpAddr> {
        let bytes = self.bytes(column);
        let address =
            <[u8; 4]>::try_from(bytes).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
        address.ok().filter(|address| !address.is_unspecified())
    }

    /// The options in the row of a table or view, which are its columns but for the `others`.
    fn options(&self, others: &[&str]) -> BTreeMap<String, String> {
        // The column `fast_path` has another form than the option.
        let is_option = |name: &str| !["keyspace_name", "fast_path"].contains(&name) && !others.contains(&name);
        let names = self.0.keys().filter(|name| is_option(name));
        names.filter_map(|name| Some((name.clone(), self.literal(name)?))).collect()
    }

    /// The value as a CQL literal, if it has the type of a table option.
    fn literal(&self, column: &str) -> Option<String> {
        let (kind, bytes) = self.0.get(column)?;
        Some(match kind {
            ColumnType::Text => cql_txn::quote_text(&self.text(column)),
            ColumnType::Boolean => self.flag(column).to_string(),
            ColumnType::Int => self.int(column)?.to_string(),
            ColumnType::Double => f64::from_be_bytes(bytes[..].try_into().ok()?).to_string(),
            ColumnType::Map(_, value) if **value == ColumnType::Text => map_literal(&self.map(column)),
            _ => return None,
        })
    }
}

async fn ask(connection: &Connection, text: &str) -> Result<Vec<Entry>, client::Error> {
    let options = RequestOptions { consistency: client::Consistency::One, ..RequestOptions::default() };
    let response = connection.query(text, &[], &options).await?;
    Ok(response.rows().into_iter().flat_map(Entry::all).collect())
}

/// The cluster as one node sees it, and the addresses of the other nodes in its data centre.
pub(crate) async fn cluster(connection: &Connection) -> Result<(Cluster, Vec<String>), client::Error> {
    let missing = client::Error::Unexpected { wanted: "a row of system.local", got: "no row" };
    let local = ask(connection, "SELECT * FROM system.local WHERE key = 'local'").await?.pop().ok_or(missing)?;
    let peers = match ask(connection, "SELECT * FROM system.peers_v2").await {
        Err(client::Error::Server(_)) => ask(connection, "SELECT * FROM system.peers").await?,
        peers => peers?,
    };
    let id = match ask(connection, "SELECT value FROM system_views.settings WHERE name = 'cluster.id'").await {
        Err(client::Error::Server(_)) => None,
        rows => rows?.pop(),
    };
    let mut cluster = Cluster {
        id: id.map(|row| row.text("value")).unwrap_or_default(),
        name: local.text("cluster_name"),
        release: local.text("release_version"),
        partitioner: local.text("partitioner").rsplit('.').next().unwrap_or_default().to_owned(),
        ..Cluster::default()
    };
    for node in peers.iter().chain([&local]).filter(|node| !node.texts("tokens").is_empty()) {
        cluster.tokens.extend(node.texts("tokens"));
        *cluster.data_centres.entry(node.text("data_center")).or_default() += 1;
    }
    let own_port = connection.address().rsplit(':').next().and_then(|port| port.parse().ok());
    let address = |peer: &Entry| {
        let ip = ["native_address", "rpc_address", "peer"].into_iter().find_map(|column| peer.address(column))?;
        let port = peer.int("native_port").and_then(|port| u16::try_from(port).ok()).or(own_port)?;
        Some(SocketAddr::new(ip, port).to_string())
    };
    let near = peers.iter().filter(|peer| peer.text("data_center") == local.text("data_center"));
    Ok((cluster, near.filter_map(address).collect()))
}

/// The node's time in microseconds.
pub(crate) async fn time(connection: &Connection) -> Result<i64, client::Error> {
    let rows = ask(connection, "SELECT toUnixTimestamp(now()) AS millis FROM system.local WHERE key = 'local'").await?;
    Ok(client::decode_bigint(rows.first().map_or(&[], |row| row.bytes("millis")))?.saturating_mul(1000))
}

async fn entries(side: &Side, text: &str) -> Result<Vec<Entry>, Error> {
    let select = Statement { text: text.to_owned(), values: Vec::new() };
    let mut size = PageSize::new(1000);
    let mut entries = Vec::new();
    let mut state = None;
    loop {
        let rows = side.read(&select, &mut size, state.as_deref(), false).await?.rows;
        size.received(rows.len(), 0);
        entries.extend(Entry::all(&rows));
        state = rows.paging_state().map(<[u8]>::to_vec);
        if state.is_none() {
            return Ok(entries);
        }
    }
}

/// For a table or statement that some releases lack.
async fn optional_entries(side: &Side, text: &str) -> Result<Vec<Entry>, Error> {
    match entries(side, text).await {
        Err(Error::Refused(_)) => Ok(Vec::new()),
        other => other,
    }
}

async fn accepts(side: &Side, text: &str) -> Result<bool, Error> {
    match side.check(text).await {
        Err(Error::Refused(_)) => Ok(false),
        other => other.map(|()| true),
    }
}

pub(crate) async fn source_catalog(source: &Side) -> Result<Catalog, Error> {
    catalog(source).await.map_err(|error| error.during("reading the source's schema"))
}

pub(crate) async fn target_catalog(target: &Side) -> Result<Catalog, Error> {
    let catalog = catalog(target).await.map_err(|error| error.during("reading the target's schema"))?;
    if !catalog.is_accordd {
        return Err(Error::Usage("--contact must name a node of accordd; --from names Cassandra".to_owned()));
    }
    Ok(catalog)
}

/// Whether some node confirms that the member holds the role, perhaps through another.
pub(crate) async fn has_membership(target: &Side, membership: Option<&(String, String)>) -> bool {
    let Some((member, role)) = membership else { return false };
    let list = format!("LIST ROLES OF {}", cql_txn::quote_text(member));
    for connection in &target.connections() {
        if ask(connection, &list).await.unwrap_or_default().iter().any(|row| row.text("role") == *role) {
            return true;
        }
    }
    false
}

/// The present CREATE TABLE of one table.
pub(crate) async fn described(side: &Side, keyspace: &str, table: &str) -> Result<String, Error> {
    let rows = entries(side, &format!("DESCRIBE TABLE {}.{}", quoted(keyspace), quoted(table))).await?;
    let row = rows.first().ok_or_else(|| Error::Failed(format!("the {} does not describe it", side.name)))?;
    Ok(first_statement(&row.text("create_statement")).0.to_owned())
}

async fn catalog(side: &Side) -> Result<Catalog, Error> {
    let mut catalog = Catalog { cluster: side.cluster.clone(), login: side.login.clone(), ..Catalog::default() };
    let virtual_keyspaces = optional_entries(side, "SELECT * FROM system_virtual_schema.keyspaces").await?;
    catalog.is_accordd = virtual_keyspaces.iter().any(|entry| entry.text("keyspace_name") == "accord");
    catalog.has_element_times =
        catalog.is_accordd || accepts(side, "SELECT writetime(member_of) FROM system_auth.roles").await?;
    catalog.has_frozen_times =
        catalog.is_accordd || accepts(side, "SELECT writetime(replication) FROM system_schema.keyspaces").await?;
    catalog.keyspaces = keyspaces(side).await?;
    if catalog.is_accordd {
        catalog.builds = builds_in(&optional_entries(side, SELECT_BUILDS).await?);
    }
    for (name, keyspace) in catalog.keyspaces.iter_mut().filter(|(name, _)| !is_system(name)) {
        for entry in optional_entries(side, &format!("DESCRIBE KEYSPACE {}", quoted(name))).await? {
            let text = entry.text("create_statement");
            keyspace.annotations.extend(annotations(&text));
            let (first, _) = first_statement(&text);
            // The name is in quotes if it needs them.
            if let Some(table) = keyspace.tables.get_mut(entry.text("name").trim_matches('"'))
                && first.starts_with("CREATE TABLE")
            {
                table.described = Some(first.to_owned());
            }
        }
    }
    match roles(side).await {
        Ok(roles) => catalog.roles = roles,
        Err(Error::Denied(why) | Error::Refused(why)) => catalog.roles_error = Some(why),
        Err(error) => return Err(error),
    }
    Ok(catalog)
}

fn builds_in(rows: &[Entry]) -> Builds {
    let build = |row: &Entry| match row.text("state").as_str() {
        "done" => Build::Done,
        "failed" => Build::Failed(row.text("detail")),
        _ => Build::Active,
    };
    let title = |row: &Entry| format!("{} {}.{}", row.text("kind"), row.text("keyspace_name"), row.text("name"));
    rows.iter().map(|row| (title(row), build(row))).collect()
}

/// The builds as each node that answers knows them.
pub(crate) async fn builds(target: &Side) -> Result<Vec<Builds>, Error> {
    let mut all = vec![builds_in(&entries(target, SELECT_BUILDS).await?)];
    for connection in target.connections() {
        all.extend(ask(&connection, SELECT_BUILDS).await.map(|rows| builds_in(&rows)));
    }
    Ok(all)
}

/// The comments and security labels among the statements of a row of DESCRIBE.
fn annotations(mut text: &str) -> Vec<String> {
    let mut found = Vec::new();
    while !text.is_empty() {
        let (statement, rest) = first_statement(text);
        if statement.starts_with("COMMENT ON") || statement.starts_with("SECURITY LABEL") {
            found.push(statement.to_owned());
        }
        text = rest;
    }
    found
}

/// Tells an accordd cluster from an earlier one with the same configuration, once it has a keyspace.
pub(crate) async fn founding(side: &Side) -> Result<String, Error> {
    // The role may not read the settings.
    if side.cluster.id.is_empty() {
        return Ok(String::new());
    }
    let found = entries(side, "SELECT value FROM system_views.settings WHERE name = 'cluster.identity'").await?;
    Ok(format!("{} {}", side.cluster.id, found.first().map(|entry| entry.text("value")).unwrap_or_default()))
}

/// The id of each table, by `keyspace.table`.
pub(crate) async fn table_ids(side: &Side) -> Result<BTreeMap<String, String>, Error> {
    let tables = entries(side, "SELECT keyspace_name, table_name, id FROM system_schema.tables").await?;
    let name = |entry: &Entry| format!("{}.{}", entry.text("keyspace_name"), entry.text("table_name"));
    Ok(tables.iter().map(|entry| (name(entry), hex::encode(entry.bytes("id")))).collect())
}

async fn keyspaces(side: &Side) -> Result<BTreeMap<String, Keyspace>, Error> {
    fn table_of<'k>(keyspaces: &'k mut BTreeMap<String, Keyspace>, entry: &Entry) -> Option<&'k mut Table> {
        let Keyspace { tables, views, .. } = keyspaces.get_mut(&entry.text("keyspace_name"))?;
        let name = entry.text("table_name");
        tables.get_mut(&name).or_else(|| views.get_mut(&name).map(|view| &mut view.table))
    }
    let mut keyspaces = BTreeMap::new();
    for entry in entries(side, "SELECT * FROM system_schema.keyspaces").await? {
        let keyspace = Keyspace {
            replication: entry.map("replication"),
            durable_writes: entry.flag("durable_writes"),
            ..Keyspace::default()
        };
        keyspaces.insert(entry.text("keyspace_name"), keyspace);
    }
    for entry in entries(side, "SELECT * FROM system_schema.types").await? {
        let Some(keyspace) = keyspaces.get_mut(&entry.text("keyspace_name")) else { continue };
        let fields = entry.texts("field_names").into_iter().zip(entry.texts("field_types"));
        keyspace.types.insert(entry.text("type_name"), fields.collect());
    }
    for entry in entries(side, "SELECT * FROM system_schema.tables").await? {
        let Some(keyspace) = keyspaces.get_mut(&entry.text("keyspace_name")) else { continue };
        let flags = entry.texts("flags");
        let has = |flag: &str| flags.iter().any(|known| known == flag);
        let options = entry.options(&["table_name"]);
        let table = Table { is_compact: !has("compound") || has("dense") || has("super"), options, ..Table::default() };
        keyspace.tables.insert(entry.text("table_name"), table);
    }
    for entry in entries(side, "SELECT * FROM system_schema.views").await? {
        let Some(keyspace) = keyspaces.get_mut(&entry.text("keyspace_name")) else { continue };
        let options = entry.options(&["view_name", "base_table_name", "where_clause", "include_all_columns"]);
        let view = View {
            base: entry.text("base_table_name"),
            filter: entry.text("where_clause"),
            has_all_columns: entry.flag("include_all_columns"),
            table: Table { options, ..Table::default() },
        };
        keyspace.views.insert(entry.text("view_name"), view);
    }
    for entry in entries(side, "SELECT * FROM system_schema.columns").await? {
        let Some(table) = table_of(&mut keyspaces, &entry) else { continue };
        table.columns.push(Column {
            name: entry.text("column_name"),
            ty: entry.text("type"),
            kind: entry.text("kind"),
            position: entry.int("position").unwrap_or_default(),
            descending: entry.text("clustering_order").eq_ignore_ascii_case("desc"),
        });
    }
    for entry in entries(side, "SELECT * FROM system_schema.indexes").await? {
        let Some(table) = table_of(&mut keyspaces, &entry) else { continue };
        table.indexes.insert(entry.text("index_name"), entry.map("options"));
    }
    for entry in optional_entries(side, "SELECT * FROM system_schema.column_masks").await? {
        let Some(table) = table_of(&mut keyspaces, &entry) else { continue };
        table.is_masked = true;
    }
    for [list, kind, name, base] in UNSUPPORTED {
        for entry in entries(side, &format!("SELECT * FROM system_schema.{list}")).await? {
            let Some(keyspace) = keyspaces.get_mut(&entry.text("keyspace_name")) else { continue };
            let table = Some(entry.text(base)).filter(|table| !table.is_empty());
            keyspace.unsupported.push(Unsupported { kind, name: entry.text(name), table });
        }
    }
    Ok(keyspaces)
}

async fn roles(side: &Side) -> Result<BTreeMap<String, Role>, Error> {
    if side.login.is_none() {
        let why = "the import has no login there; turn its logins on and give --user, or give --no-roles";
        return Err(Error::Denied(why.to_owned()));
    }
    let mut roles = BTreeMap::new();
    for entry in entries(side, "SELECT * FROM system_auth.roles").await? {
        let role = Role {
            can_login: entry.flag("can_login"),
            is_superuser: entry.flag("is_superuser"),
            hash: Some(entry.text("salted_hash")).filter(|hash| !hash.is_empty()),
            member_of: entry.texts("member_of").into_iter().collect(),
            ..Role::default()
        };
        roles.insert(entry.text("role"), role);
    }
    for entry in entries(side, "SELECT * FROM system_auth.role_permissions").await? {
        let Some(role) = roles.get_mut(&entry.text("role")) else { continue };
        role.grants.insert(entry.text("resource"), entry.texts("permissions").into_iter().collect());
    }
    for table in ["network_permissions", "cidr_permissions"] {
        for entry in optional_entries(side, &format!("SELECT * FROM system_auth.{table}")).await? {
            let Some(role) = restricted_role(&entry).and_then(|name| roles.get_mut(&name)) else { continue };
            role.is_restricted = true;
        }
    }
    for entry in optional_entries(side, "SELECT * FROM system_auth.identity_to_role").await? {
        let Some(role) = roles.get_mut(&entry.text("role")) else { continue };
        role.has_identity = true;
    }
    Ok(roles)
}

/// The role that a row of `network_permissions` or `cidr_permissions` restricts. The key of the former is the resource
/// `roles/NAME`, and that of the latter is the name.
fn restricted_role(entry: &Entry) -> Option<String> {
    let key = entry.text("role");
    if !entry.texts("dcs").is_empty() {
        return Some(key.strip_prefix("roles/").unwrap_or(&key).to_owned());
    }
    (!entry.texts("cidr_groups").is_empty()).then_some(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_table_of_restrictions_names_a_role_in_its_own_way() {
        let restricted = |key: &str, column: &str, set: &[u8]| {
            let values = [("role", key.as_bytes()), (column, set)];
            let values = values.map(|(name, bytes)| (name.to_owned(), (ColumnType::Text, bytes.to_vec())));
            restricted_role(&Entry(values.into()))
        };
        let one = b"\0\0\0\x01\0\0\0\x04east";
        assert_eq!(restricted("roles/app", "dcs", one).as_deref(), Some("app"));
        assert_eq!(restricted("roles/roles/app", "dcs", one).as_deref(), Some("roles/app"));
        assert_eq!(restricted("roles/app", "cidr_groups", one).as_deref(), Some("roles/app"));
        assert_eq!(restricted("roles/app", "dcs", &[0; 4]), None);
    }
}
