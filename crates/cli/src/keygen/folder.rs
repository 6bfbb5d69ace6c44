//! The folder that one machine needs, as `accordd init` and `accordd keygen --add` write it.

use super::files::{NewFile, write_all};
use node::Error;
use protocol::NodeId;
use settings::{Address, Config, NodeEntry, read_text};
use std::fs;
use std::path::{Path, PathBuf};

pub(crate) const CONFIG_FILE: &str = "accordd.toml";
pub(crate) const ADMIN_FOLDER: &str = "admin";

/// The folder of one node, and the administrator's files that go into it.
pub(crate) struct Folder {
    pub(crate) dir: PathBuf,
    /// Each with its path in the folder.
    public: Vec<(PathBuf, PathBuf)>,
    secret: Vec<(PathBuf, PathBuf)>,
}

pub(crate) fn failed(path: &Path, error: impl std::fmt::Display) -> Error {
    Error::Failed(format!("{}: {error}", path.display()))
}

/// A machine often resolves its own name to a loopback address, which the others cannot reach.
pub(crate) fn listens_everywhere(peer: &Address) -> bool {
    matches!(peer, Address::Name(name, _) if name != "localhost")
}

/// The directory with the nodes' folders, if the canonical `file` is the administrator's from `accordd init`.
pub(super) fn beside_admin(file: &Path) -> Option<&Path> {
    file.ends_with(Path::new(ADMIN_FOLDER).join(CONFIG_FILE)).then(|| file.parent()?.parent())?
}

impl Folder {
    /// Plans the folder of `node` in `out`. `admin` is the canonical directory of the file of `config`.
    pub(crate) fn new(config: &Config, admin: &Path, out: &Path, node: NodeId) -> Result<Self, Error> {
        let dir = out.join(format!("node-{}", node.0));
        if dir.exists() {
            return Err(failed(&dir, "exists already; move it away first"));
        }
        let paths = config.paths_of(node);
        let identities = config.cluster.nodes.iter().map(|entry| config.paths_of(NodeId(entry.id)).identity_file);
        let mut public = Vec::from_iter(identities.chain([paths.admin_public_file]));
        let mut secret = vec![paths.key_file, paths.ecdh_key_file];
        if config.tls.is_on() {
            let tls = config.tls_settings(node);
            public.extend([tls.ca_file, tls.cert_file]);
            public.extend(config.tls.client_ca_file.clone());
            secret.push(tls.key_file);
        }
        public.sort();
        public.dedup();
        let place = |path: PathBuf| match path.strip_prefix(admin) {
            Ok(relative) => Ok((path.clone(), dir.join(relative))),
            Err(_) => {
                Err(failed(&path, "a node's folder can hold only files below the directory of the configuration"))
            }
        };
        let public = public.into_iter().map(place).collect::<Result<_, _>>()?;
        let secret = secret.into_iter().map(place).collect::<Result<_, _>>()?;
        Ok(Self { dir, public, secret })
    }

    /// Writes `files` and the keys. The node's secrets are then only in its folder.
    pub(crate) fn write(&self, mut files: Vec<NewFile>) -> Result<(), Error> {
        let read = |path: &Path| fs::read_to_string(path).map_err(|error| failed(path, error));
        // The file may list a node that has no identity yet.
        for (from, to) in self.public.iter().filter(|(from, _)| from.exists()) {
            files.push(NewFile::public(to.clone(), &read(from)?));
        }
        for (from, to) in &self.secret {
            files.push(NewFile::secret(to.clone(), &read(from)?));
        }
        write_all(&files)?;
        self.secret.iter().try_for_each(|(from, _)| fs::remove_file(from).map_err(|error| failed(from, error)))
    }

    /// The configuration of a further node: the administrator's `file`, with the node's id.
    pub(super) fn config_file(&self, file: &Path, entry: &NodeEntry) -> Result<NewFile, Error> {
        let text = read_text(file).map_err(|error| failed(file, error))?;
        let mut table: toml::Table = text.parse().map_err(|error| failed(file, error))?;
        let mut set = |section: &str, key: &str, value: toml::Value| {
            let section = table.entry(section).or_insert_with(|| toml::Table::new().into());
            if let Some(section) = section.as_table_mut() {
                section.insert(key.to_owned(), value);
            }
        };
        set("node", "id", entry.id.into());
        if listens_everywhere(&entry.peer_addr) {
            for (section, port) in
                [("client_port", entry.client_address().port()), ("peer_port", entry.peer_addr.port())]
            {
                set(section, "listen", format!("0.0.0.0:{port}").into());
            }
        }
        Ok(NewFile::public(self.dir.join(CONFIG_FILE), &table.to_string()))
    }
}
