//! `accordd keygen`: generates a new cluster's admin key, and each node's keys, identity and TLS certificate.

mod certificates;
pub(super) mod files;
pub(super) mod folder;

use super::{OK, say};
use auth::ClusterId;
use auth::keygen::{ClusterFiles, to_hex};
use auth::rand_core::UnwrapErr;
use certificates::{CertificateArgs, Plan};
use files::{NewFile, write_all};
use folder::Folder;
use node::Error;
use node::keys::{SystemRandom, new_keys, request, validity};
use operator::admin_secret_path;
use protocol::NodeId;
use settings::Config;
use std::fmt::Write;
use std::path::{Path, PathBuf};

pub(super) const DEFAULT_DAYS: u64 = 3650;

/// Options of `keygen`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Args {
    /// Generate keys for the nodes in this configuration, at the paths that it specifies.
    #[arg(long, value_name = "FILE", required_unless_present = "out", conflicts_with_all = ["out", "nodes", "cluster_id"])]
    pub config: Option<PathBuf>,
    /// Generate keys in this directory and print the matching configuration sections.
    #[arg(long, value_name = "DIR", requires = "nodes")]
    pub out: Option<PathBuf>,
    /// Generate keys only for these nodes of the configuration, which join an existing cluster. Needs admin.secret.
    #[arg(long, value_name = "ID", num_args = 1.., requires = "config", conflicts_with = "tls")]
    pub add: Vec<u32>,
    /// With --add, write each node's configuration and keys into DIR/node-ID. With the file in the folder `admin` of
    /// `accordd init`, the default is beside that folder.
    #[arg(long, value_name = "DIR", requires = "add")]
    pub folders: Option<PathBuf>,
    /// Do nothing if every node of the configuration has its keys, so that a start-up script can be repeated.
    #[arg(long, requires = "config", conflicts_with_all = ["add", "tls", "out"])]
    pub if_missing: bool,
    /// Number of nodes; their ids are 1, 2, ...
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=cluster::MEMBERS_MAX as i64))]
    pub nodes: Option<u32>,
    /// Cluster id as 32 hexadecimal digits. Random by default.
    #[arg(long, value_name = "HEX")]
    pub cluster_id: Option<ClusterId>,
    /// How long the identities and certificates are valid.
    #[arg(long, value_name = "DAYS", default_value_t = DEFAULT_DAYS, value_parser = clap::value_parser!(u64).range(1..=36_500))]
    pub days: u64,
    #[command(flatten)]
    pub certificates: CertificateArgs,
}

/// Generates and writes the key files. Replaces a file only on request, and then keeps a backup.
///
/// # Errors
/// [`Error::Config`] for an invalid configuration, [`Error::Failed`] if a file exists or cannot be written.
pub(crate) fn run(args: &Args) -> Result<u8, Error> {
    let (config, drawn) = match (&args.config, &args.out) {
        (Some(file), _) => (Config::read(file)?, false),
        (None, Some(out)) => (plain_config(out, args)?, true),
        (None, None) => return Err(Error::Config("give --config FILE or --out DIR --nodes N".into())),
    };
    if let Some(file) = args.config.as_deref().filter(|_| !args.add.is_empty()) {
        return add_nodes(config, file, args).map(|text| say(&text)).map(|()| OK);
    }
    if args.if_missing && config.cluster.nodes.iter().all(|entry| has_keys(&config, NodeId(entry.id))) {
        say("every node has its keys; nothing was written\n");
        return Ok(OK);
    }
    let is_tls_only = args.certificates.tls;
    let mut files = if is_tls_only { Vec::new() } else { files_of(&config, &new_keys(&config, args.days)?) };
    let wants_tls = is_tls_only || (config.tls.is_on() && !certificates::any_exist(&config));
    let plan = if wants_tls { certificates::plan(&config, &args.certificates, args.days)? } else { Plan::default() };
    files.extend(plan.files);
    let mut text = write_all(&files)?;
    text.extend(plan.notes.into_iter().map(|note| note + "\n"));
    if !is_tls_only {
        text.push_str(&advice(drawn.then_some(&config)));
    }
    say(&text);
    Ok(OK)
}

fn has_keys(config: &Config, node: NodeId) -> bool {
    let paths = config.paths_of(node);
    let mut files = vec![paths.identity_file, paths.key_file, paths.ecdh_key_file, paths.admin_public_file];
    if config.tls.is_on() {
        let tls = config.tls_settings(node);
        files.extend([tls.ca_file, tls.cert_file, tls.key_file]);
    }
    files.iter().all(|file| file.exists())
}

/// Writes all keys of a new cluster, and its certificates if TLS is on. Prints only warnings.
pub(super) fn write_cluster(config: &Config) -> Result<(), Error> {
    let mut files = files_of(config, &new_keys(config, DEFAULT_DAYS)?);
    if config.tls.is_on() {
        let plan = certificates::plan(config, &CertificateArgs::default(), DEFAULT_DAYS)?;
        plan.notes.iter().filter(|note| note.starts_with("warning")).for_each(|note| eprintln!("{note}"));
        files.extend(plan.files);
    }
    write_all(&files).map(drop)
}

pub(super) fn new_cluster_id() -> Result<ClusterId, Error> {
    let mut bytes = [0; 16];
    node::entropy::fill(&mut bytes).map(|()| ClusterId(bytes))
}

/// Writes the keys of further nodes, their certificates if TLS is on, and their folders.
fn add_nodes(mut config: Config, file: &Path, args: &Args) -> Result<String, Error> {
    if let Some(id) = args.add.iter().find(|id| config.entry(NodeId(**id)).is_none()) {
        return Err(Error::Config(format!("node {id} is not among [cluster] nodes; add its entry first")));
    }
    let file = file.canonicalize().map_err(|error| folder::failed(file, error))?;
    let mut folders = Vec::new();
    if let Some((out, admin)) = args.folders.as_deref().or(folder::beside_admin(&file)).zip(file.parent()) {
        for entry in config.cluster.nodes.iter().filter(|entry| args.add.contains(&entry.id)) {
            let folder = Folder::new(&config, admin, out, NodeId(entry.id))?;
            folders.push((folder.config_file(&file, entry)?, folder));
        }
    }
    config.cluster.nodes.retain(|entry| args.add.contains(&entry.id));
    let secret_file = admin_secret_path(&config.paths_of(NodeId(0)).admin_public_file);
    let admin = node::read_key(&secret_file, auth::keygen::parse_admin_secret)?;
    let nodes = auth::keygen::more_nodes(&mut UnwrapErr(SystemRandom), &admin, &request(&config, args.days)?);
    let mut files = node_files(&config, &nodes.map_err(|error| Error::Failed(format!("keygen: {error}")))?);
    let plan =
        if config.tls.is_on() { certificates::plan(&config, &args.certificates, args.days)? } else { Plan::default() };
    files.extend(plan.files);
    let written = write_all(&files)?;
    let mut text = if folders.is_empty() { written } else { String::new() };
    for (config_file, folder) in folders {
        folder.write(vec![config_file])?;
        let dir = folder.dir.display();
        let _ = writeln!(
            text,
            "wrote {dir}; copy it to its machine, where `accordd serve` needs its {}",
            folder::CONFIG_FILE
        );
    }
    Ok(text
        + "Next, start the node and run `accordd node add`, in either order.\n\
               If it replaces another node, run `accordd node replace OLD NEW` instead of `node add`.\n")
}

/// A minimal configuration with only the ids, and key paths in `out`.
fn plain_config(out: &Path, args: &Args) -> Result<Config, Error> {
    let mut config = Config::default();
    let id = args.cluster_id.map_or_else(new_cluster_id, Ok)?;
    config.cluster.id = Some(to_hex(&id.0));
    let address = std::net::SocketAddr::from(([127, 0, 0, 1], 0));
    let entry = |id| settings::NodeEntry::new(id, address.into(), None);
    config.cluster.nodes = (1..=args.nodes.unwrap_or(0)).map(entry).collect();
    let out = std::path::absolute(out).map_err(|error| Error::Config(format!("{}: {error}", out.display())))?;
    let security = &mut config.security;
    let files = [
        &mut security.identity_file,
        &mut security.key_file,
        &mut security.ecdh_key_file,
        &mut security.admin_public_file,
    ];
    for file in files {
        *file = out.join(file.file_name().unwrap_or_default());
    }
    Ok(config)
}

fn files_of(config: &Config, keys: &ClusterFiles) -> Vec<NewFile> {
    let admin_public = config.paths_of(NodeId(0)).admin_public_file;
    let secret = NewFile::secret(admin_secret_path(&admin_public), keys.admin_secret.expose());
    let mut files = vec![secret, NewFile::public(admin_public, &keys.admin_public)];
    files.extend(node_files(config, &keys.nodes));
    files
}

fn node_files(config: &Config, nodes: &[auth::keygen::NodeFiles]) -> Vec<NewFile> {
    let mut files = Vec::new();
    for node in nodes {
        let paths = config.paths_of(NodeId(node.id));
        files.push(NewFile::public(paths.identity_file, &node.identity));
        files.push(NewFile::secret(paths.key_file, node.signing.expose()));
        files.push(NewFile::secret(paths.ecdh_key_file, node.agreement.expose()));
    }
    files
}

fn advice(drawn: Option<&Config>) -> String {
    let mut text = String::from(
        "admin.secret signs node identities and the policy of hardened tables. Nodes do not need it: store it elsewhere.\n",
    );
    let Some(config) = drawn else { return text };
    let security = &config.security;
    let _ = write!(
        text,
        "\nFor the configuration:\n\n[cluster]\nid = {:?}\n\n[security]\n",
        config.cluster_id().to_string()
    );
    let paths = [
        ("identity_file", &security.identity_file),
        ("key_file", &security.key_file),
        ("ecdh_key_file", &security.ecdh_key_file),
        ("admin_public_file", &security.admin_public_file),
    ];
    for (key, path) in paths {
        let _ = writeln!(text, "{key} = {:?}", path.display().to_string());
    }
    text
}
