//! `accordd init`: writes a folder for each machine of a new cluster, with logins and TLS on.

use super::keygen::files::{NewFile, write_all};
use super::keygen::folder::{ADMIN_FOLDER, CONFIG_FILE, Folder, failed, listens_everywhere};
use super::{OK, say};
use node::Error;
use protocol::NodeId;
use settings::{Address, Config};
use std::fmt::Write;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

const PASSWORD_FILE: &str = "admin.password";

/// Options of `init`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Args {
    /// The machines' host names or IP addresses, as the other nodes and the clients reach them. A host that is repeated
    /// gets the following ports.
    #[arg(long, value_name = "HOST,...", value_delimiter = ',', required = true)]
    pub hosts: Vec<String>,
    /// The directory to create.
    #[arg(long, value_name = "DIR", default_value = "accordd-cluster")]
    pub out: PathBuf,
    /// Cluster name reported to drivers.
    #[arg(long, default_value = "accordd")]
    pub name: String,
    /// Where each node stores its data. A relative path starts at the node's folder. The Debian package's service needs
    /// /var/lib/accordd.
    #[arg(long, value_name = "DIR", default_value = "data")]
    pub data_dir: String,
    /// The port for clients.
    #[arg(long, value_name = "PORT", default_value_t = 9042)]
    pub client_port: u16,
    /// The port for the other nodes.
    #[arg(long, value_name = "PORT", default_value_t = 7000)]
    pub peer_port: u16,
}

/// The addresses of one node.
struct Machine {
    id: u32,
    peer: Address,
    client: Address,
}

/// Writes the folders. Leaves nothing behind if it fails.
///
/// # Errors
/// [`Error::Config`] for an invalid host or port, [`Error::Failed`] if the directory exists or cannot be written.
pub(crate) fn run(args: &Args) -> Result<u8, Error> {
    let (machines, id) = (machines(args)?, super::keygen::new_cluster_id()?);
    let text = |own: Option<&Machine>| config_text(args, &id.to_string(), &machines, own);
    for machine in &machines {
        Config::from_text("the generated configuration", &text(Some(machine)))?;
    }
    fs::DirBuilder::new().mode(0o700).create(&args.out).map_err(|error| {
        Error::Failed(format!("{}: {error}; --out must name a new directory in an existing one", args.out.display()))
    })?;
    write_folders(&args.out, &machines, text).inspect_err(|_| drop(fs::remove_dir_all(&args.out)))?;
    say(&advice(&args.out, &machines));
    Ok(OK)
}

fn machines(args: &Args) -> Result<Vec<Machine>, Error> {
    let machine = |(index, host): (usize, &String)| {
        let repeats = args.hosts[..index].iter().filter(|earlier| earlier.eq_ignore_ascii_case(host)).count();
        let address = |first: u16| {
            let port = u16::try_from(usize::from(first) + repeats).ok()?;
            match host.parse::<IpAddr>() {
                Ok(ip) => Some(SocketAddr::new(ip, port).into()),
                Err(_) => format!("{host}:{port}").parse().ok(),
            }
        };
        let (peer, client) = address(args.peer_port).zip(address(args.client_port)).ok_or_else(|| {
            Error::Config(format!("--hosts: {host:?} is not a host name or an IP address; give no port"))
        })?;
        Ok(Machine { id: index as u32 + 1, peer, client })
    };
    args.hosts.iter().enumerate().map(machine).collect()
}

/// The configuration of `own`, or that of the administrator.
fn config_text(args: &Args, id: &str, machines: &[Machine], own: Option<&Machine>) -> String {
    let quoted = |text: &str| toml::Value::from(text).to_string();
    let mut text =
        String::from("# `accordd config` prints every key. Relative paths start at this file's directory.\n");
    let _ = match own {
        Some(own) => write!(text, "\n[node]\nid = {}\ndata_dir = {}\n", own.id, quoted(&args.data_dir)),
        // This is for the nodes that are added later. A file without an id must give each node its own directory.
        None => write!(text, "\n[node]\ndata_dir = {}\n", quoted(&format!("{}/node-{{id}}", args.data_dir))),
    };
    let _ = write!(text, "\n[cluster]\nname = {}\nid = \"{id}\"\nnodes = [\n", quoted(&args.name));
    for Machine { id, peer, client } in machines {
        let _ = writeln!(text, "  {{ id = {id}, peer_addr = \"{peer}\", client_addr = \"{client}\" }},");
    }
    text += "]\n";
    if let Some(own) = own.filter(|own| listens_everywhere(&own.peer)) {
        for (section, address) in [("client_port", &own.client), ("peer_port", &own.peer)] {
            let _ = write!(text, "\n[{section}]\nlisten = \"0.0.0.0:{}\"\n", address.port());
        }
    }
    let _ = write!(text, "\n[auth]\nenabled = true\nsuperuser_password_file = \"{PASSWORD_FILE}\"\n");
    text + "\n[tls]\nclients = \"required\"\npeers = \"required\"\n"
}

fn write_folders(out: &Path, machines: &[Machine], text: impl Fn(Option<&Machine>) -> String) -> Result<(), Error> {
    let mut random = [0; 16];
    node::entropy::fill(&mut random)?;
    let password = auth::keygen::to_hex(&random) + "\n";
    let basics = |dir: &Path, own| {
        vec![NewFile::public(dir.join(CONFIG_FILE), &text(own)), NewFile::secret(dir.join(PASSWORD_FILE), &password)]
    };
    let admin = out.join(ADMIN_FOLDER);
    write_all(&basics(&admin, None))?;
    let config = Config::read(&admin.join(CONFIG_FILE))?;
    super::keygen::write_cluster(&config)?;
    let admin = admin.canonicalize().map_err(|error| failed(&admin, error))?;
    for machine in machines {
        let folder = Folder::new(&config, &admin, out, NodeId(machine.id))?;
        folder.write(basics(&folder.dir, Some(machine)))?;
    }
    Ok(())
}

fn advice(out: &Path, machines: &[Machine]) -> String {
    let mut text = String::new();
    for Machine { id, client, .. } in machines {
        let _ = writeln!(text, "wrote {}  for {client}", out.join(format!("node-{id}")).display());
    }
    let admin = out.join(ADMIN_FOLDER);
    let _ = write!(
        text,
        "wrote {}   with the keys that sign identities and certificates; keep it off the nodes\n\n\
         Copy each node's folder to its machine, and run there:\n  accordd serve --config {CONFIG_FILE}\n\n\
         Then, in {0}:\n  accordd status --config {CONFIG_FILE} --user admin --password-file {PASSWORD_FILE}\n  \
         accordd cql --config {CONFIG_FILE} --user admin --password-file {PASSWORD_FILE}\n\n\
         Once the cluster is healthy, delete {PASSWORD_FILE} on the nodes, unless you make them hardened_only.\n",
        admin.display()
    );
    text
}
