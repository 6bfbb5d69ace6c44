use super::*;
use row_store::disk::RowOptions;
use std::time::Duration;

const THREE: &str = include_str!("../../../config/three-node.toml");

fn refused(text: &str) -> String {
    let error = Config::from_text("a.toml", text).expect_err("refused");
    error.to_string()
}

fn with(more: &str) -> String {
    refused(&format!("{THREE}\n{more}\n"))
}

#[test]
fn sample_configurations_are_valid_for_every_node() {
    for (name, count) in [("three-node", 3), ("six-node", 6)] {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../config/{name}.toml"));
        for id in 1..=count {
            let mut config = Config::read(&path).expect("valid");
            let node = config.choose_node(Some(id)).expect("known");
            let paths = config.paths_of(node);
            assert!(paths.data_dir.is_absolute() && paths.data_dir.ends_with(format!("data/{name}/node-{id}")));
            assert!(paths.key_file.ends_with(format!("keys/node-{id}.key")));
            assert_eq!(config.client_listen(node).map(|address| address.port()), Some(9041 + id as u16));
            assert_eq!(config.topology().expect("valid").nodes().len(), count as usize);
        }
    }
}

#[test]
fn misspelt_key_is_reported_with_line_and_suggestion() {
    let line = THREE.lines().count() + 3;
    let error = with("[journal]\nsinc = \"group\"");
    assert_eq!(error, format!("a.toml:{line}: [journal] unknown key \"sinc\"; did you mean \"sync\"?"));
    assert!(with("[rows]\ncheckpoint_perod = \"30s\"").contains("did you mean \"checkpoint_period\"?"));
}

#[test]
fn the_retired_keys_change_nothing() {
    let plain = Config::from_text("a", THREE).expect("valid");
    for keys in
        ["default_strict = false\nnull_inequality = 'accordd'", "default_strict = true\nnull_inequality = 'cassandra'"]
    {
        let text = THREE.replace("\n[cluster]\n", &format!("\n[cluster]\n{keys}\n"));
        assert_ne!(text, THREE);
        assert_eq!(Config::from_text("a", &text).expect("valid").cluster, plain.cluster);
    }
    assert_eq!(Config::from_text("a", &format!("{THREE}\n[limits]\ndelegate_max = 0")).expect("valid"), plain);
}

#[test]
fn misplaced_key_is_reported_with_its_section() {
    assert!(
        with("[rows]\nsegment_size = \"1MiB\"")
            .contains("[rows] unknown key \"segment_size\"; it belongs to [journal]")
    );
    let error = refused(&format!("slow_read = \"1s\"\n{THREE}"));
    assert!(
        error.starts_with("a.toml:1: key \"slow_read\" is outside any section; it belongs to [timeouts]"),
        "{error}"
    );
}

#[test]
fn unknown_sections_and_keys_list_the_valid_ones() {
    assert!(with("[jurnal]").contains("unknown section [jurnal]; did you mean [journal]?"));
    assert!(with("[hardened]\nf = 1").contains("unknown section [hardened]; expected one of node, cluster"));
    assert!(with("[paths]\nf = 1").contains("[paths] unknown key \"f\"; expected one of fast_path"));
    assert!(refused("journal = 3").contains("journal is a section; write [journal]"));
}

#[test]
fn key_of_a_node_is_checked_too() {
    let error = refused(&THREE.replacen("client_addr", "cliant_addr", 1));
    assert!(error.contains("[cluster] unknown key \"cliant_addr\"; did you mean \"client_addr\"?"), "{error}");
    let line = 1 + THREE.lines().position(|line| line.contains("id = 1,")).expect("there");
    assert!(error.starts_with(&format!("a.toml:{line}: ")), "{error}");
}

#[test]
fn value_of_the_wrong_type_names_key_value_and_meaning() {
    let error = with("[node2]");
    assert!(error.contains("did you mean [node]?"), "{error}");
    let error = refused(&THREE.replace("[node]", "[node]\nstores = \"2\""));
    assert!(
        error.contains("[node] stores = \"2\": invalid type") && error.contains("Command stores at the first"),
        "{error}"
    );
    let error = with("[journal]\nsync = \"sometimes\"");
    assert!(error.contains("[journal] sync = \"sometimes\": unknown variant"), "{error}");
    let error = with("[timeouts]\nslow_read = \"100\"");
    assert!(error.contains("[timeouts] slow_read = \"100\"") && error.contains("as in \"10s\""), "{error}");
}

#[test]
fn toml_syntax_error_is_reported_with_its_line() {
    assert!(refused("[node]\nid = = 3").starts_with("a.toml:2: "));
    assert!(refused(&format!("{THREE}\n[node]")).starts_with(&format!("a.toml:{}: ", THREE.lines().count() + 2)));
}

#[test]
fn empty_missing_and_huge_files_are_refused() {
    assert!(refused("").contains("[cluster] id: missing; give the cluster 32 hexadecimal digits"));
    let missing = Config::read(Path::new("/nowhere/a.toml")).expect_err("refused").to_string();
    assert!(missing.starts_with("/nowhere/a.toml: cannot be read: "), "{missing}");
    let huge = std::env::temp_dir().join(format!("accordd-huge-{}.toml", std::process::id()));
    std::fs::write(&huge, vec![b'#'; 10 << 20]).expect("written");
    let error = Config::read(&huge).expect_err("refused").to_string();
    std::fs::remove_file(&huge).expect("removed");
    assert!(error.contains("larger than the limit of 1048576 bytes"), "{error}");
}

#[test]
fn nodes_are_checked_against_each_other() {
    assert!(refused(&THREE.replace("id = 2,", "id = 1,")).contains("[cluster] nodes: id: 1 is given twice"));
    assert!(refused(&THREE.replace("7402", "7401")).contains("peer_addr: 127.0.0.1:7401 is taken by node 1"));
    assert!(refused(&THREE.replace("9044", "0")).contains("client_addr: 127.0.0.1:0 cannot be connected to"));
    assert!(refused(&THREE.replacen("id = 1,", "id = 1, token = 5,", 1)).contains("token: missing; give every node"));
    let error = refused(&THREE.replace("127.0.0.1:7402", "10.0.0.300:7402"));
    assert!(error.contains("expected host:port, such as \"10.0.0.1:7000\""), "{error}");
    let same = THREE.replace("peer_addr", "token = 5, peer_addr");
    assert!(refused(&same).contains("token: 5 is already used by node 1"));
    assert!(refused("[cluster]\nid = \"00112233445566778899aabbccddeeff\"").contains("[cluster] nodes: no node"));
    assert!(refused("[cluster]\nid = \"xyz\"").contains("a.toml:2: [cluster] id: \"xyz\" is not a valid cluster id"));
}

#[test]
fn one_directory_for_all_nodes_is_refused() {
    assert!(
        refused(&THREE.replace("node-{id}\"\n\n[cluster]", "node\"\n\n[cluster]")).contains("put {id} into the path")
    );
}

#[test]
fn loopback_host_name_is_detected_in_a_multi_host_cluster() {
    let mut config = Config::from_text("a.toml", &THREE.replace("127.0.0.1", "vm")).expect("valid");
    let own: Address = "vm:7401".parse().expect("an address");
    let [loopback, network] = [[127, 0, 1, 1], [10, 0, 0, 1]].map(|ip| std::net::SocketAddr::from((ip, 7401)));
    assert!(!config.is_found_by_itself_only(&own, loopback), "all nodes are on this machine");
    config.cluster.nodes[2].peer_addr = "other:7403".parse().expect("an address");
    assert!(config.is_found_by_itself_only(&own, loopback) && !config.is_found_by_itself_only(&own, network));
    assert!(!config.is_found_by_itself_only(&"localhost:7401".parse().expect("an address"), loopback));
}

#[test]
fn contradicting_values_are_refused() {
    assert!(with("[timeouts]\nrpc_timeout = \"10ms\"").contains("10ms is shorter than slow_pre_accept = 50ms"));
    assert!(with("[journal]\nmax_bytes = \"32MiB\"").contains("at least two times segment_size"));
    assert!(with("[peer_port]\nqueue_max = \"16MiB\"").contains("less than frame_max"));
    assert!(with("[peer_port]\nframe_max = \"12MiB\"").contains("cannot hold one transaction"));
    assert!(with("[client_port]\nin_flight_max = 0").contains("choose 1 or more"));
    assert!(with("[peer_port]\nlisten = \"localhost:7402\"").contains("needs an IP address and a port"));
    assert!(refused(&THREE.replace("[node]", "[node]\narbiters = 3")).contains("choose 1, or 2"));
    assert!(with("[rows]\nmemory_max = \"1KiB\"").contains("less than 64KiB"));
}

#[test]
fn node_flag_overrides_the_file() {
    let mut config = Config::from_text("a.toml", &THREE.replace("[node]", "[node]\nid = 2")).expect("valid");
    assert_eq!(config.choose_node(None).expect("file"), NodeId(2));
    assert_eq!(config.choose_node(Some(3)).expect("flag"), NodeId(3));
    assert!(config.choose_node(Some(4)).expect_err("unknown").to_string().contains("the configured ids are 1, 2, 3"));
    let mut config = Config::from_text("a.toml", THREE).expect("valid");
    assert!(config.choose_node(None).expect_err("unsaid").to_string().contains("pass --node with one of 1, 2, 3"));
    assert!(refused(&THREE.replace("[node]", "[node]\nid = 7")).contains("[node] id: 7 is not among"));
}

#[test]
fn defaults_match_those_of_the_configured_crates() {
    let config = Config::from_text("a.toml", THREE).expect("valid");
    let schema_agreement_timeout = Duration::from_secs(8);
    assert_eq!(config.port_config(), cql_server::PortConfig { schema_agreement_timeout, ..Default::default() });
    let ours = config.transport_settings(None);
    let oversized_max = 40 << 20;
    let theirs = transport::Settings { oversized_max, ..transport::Settings::default() };
    assert_eq!(format!("{ours:?}"), format!("{theirs:?}"));
    let ours = config.journal_options([1; 32], 2);
    // Unlike a bare journal, a node reserves disk space for its rows.
    let theirs = journal::Options { left_free: ours.left_free, oversized_max, ..journal::Options::new([1; 32], 2) };
    assert_eq!(format!("{ours:?}"), format!("{theirs:?}"));
    assert!(ours.left_free > 0);
    assert_eq!(config.progress_config(), command_store::ProgressConfig::default());
    let topology = std::sync::Arc::new(config.topology().expect("valid"));
    let ours = config.coordinator_config(NodeId(1), std::sync::Arc::clone(&topology));
    let mut theirs = coordinator::CoordinatorConfig::new(NodeId(1), topology);
    theirs.client_deadline = protocol::Micros::from_secs(8);
    assert_eq!(format!("{ours:?}"), format!("{theirs:?}"));
    let rows = config.row_options(Path::new("/d"), [1; 32]);
    let defaults = RowOptions { block_cache_bytes: 256 << 20, ..RowOptions::new(Path::new("/d"), [1; 32]) };
    assert_eq!(format!("{rows:?}"), format!("{defaults:?}"));
}

#[test]
fn paths_start_at_the_directory_of_the_file() {
    let from = |path: &str| from_base(Path::new("/etc/accordd"), Path::new(path));
    assert_eq!(from("keys/a"), Path::new("/etc/accordd/keys/a"));
    assert_eq!(from("../../var/{id}"), Path::new("/var/{id}"));
    assert_eq!(from("/var/a"), Path::new("/var/a"));
}

#[test]
fn effective_configuration_round_trips() {
    let mut config = Config::from_text("a.toml", THREE).expect("valid");
    config.choose_node(Some(2)).expect("known");
    config.timeouts.slow_read = Duration::from_micros(1500);
    config.timeouts.rpc_timeout = Duration::from_secs(1);
    assert_eq!(Config::from_text("b.toml", &config.to_text()).expect("valid"), config);
}

#[test]
fn metrics_port_defaults_to_an_offset_from_the_client_port() {
    let listen = |more: &str| {
        let config = Config::from_text("a.toml", &format!("{THREE}\n[metrics]\n{more}\n")).expect("valid");
        config.metrics_listen(NodeId(2)).map(|address| address.to_string())
    };
    assert_eq!(listen("").as_deref(), Some("127.0.0.1:10043"));
    assert_eq!(listen("address = \"::1\"\nport = 9180").as_deref(), Some("[::1]:9180"));
    assert_eq!(listen("address = \"\""), None);
    assert!(with("[metrics]\naddress = \"here\"").contains("\"here\" is not a valid IP address"));
}

#[test]
fn a_cluster_has_at_most_64_nodes() {
    let cluster = |count| {
        let nodes: Vec<_> = (1..=count).map(|id| format!("{{ id = {id}, peer_addr = 'node-{id}:7000' }}")).collect();
        format!("[cluster]\nid = '{:032}'\nnodes = [{}]", 1, nodes.join(", "))
    };
    let founded = Config::from_text("a.toml", &cluster(64)).unwrap().founding(|_| Default::default()).unwrap();
    assert_eq!(founded.topology.voters().len(), 64);
    assert!(refused(&cluster(65)).ends_with("65 nodes are listed; this version supports at most 64"));
}

#[test]
fn default_client_deadline_is_at_least_the_rpc_timeout() {
    let timeouts = "[timeouts]\nrpc_timeout = '10s'";
    let config = Config::from_text("a.toml", &format!("{THREE}\n{timeouts}")).expect("valid in the first release");
    assert_eq!(config.timeouts.client_deadline, Duration::from_secs(10));
    assert!(with(&format!("{timeouts}\nclient_deadline = '8s'")).contains("client_deadline"));
}

#[test]
fn the_gc_watermark_trails_by_the_client_deadline_and_the_margin() {
    let lag = |timeouts: &str| {
        let config = Config::from_text("a.toml", &format!("{THREE}\n[timeouts]\n{timeouts}")).expect("valid");
        config.agent_config(NodeId(1)).sync_point.0
    };
    assert_eq!(lag(""), protocol::Micros::from_secs(12));
    assert_eq!(lag("client_deadline = '1s'\ngc_margin = '500ms'"), protocol::Micros::from_millis(1500));
    assert!(with("[timeouts]\ngc_margin = '0s'").contains("gc_margin"));
}

#[test]
fn a_character_that_only_looks_right_is_named() {
    for (line, expected) in [
        ("name\u{a0}= \"a\"", "a:2: column 5 has a no-break or other special space (U+00A0)"),
        ("name =\u{a0}\"a\"", "a:2: column 7 has a no-break"),
        ("name = \u{201c}a\u{201d}", "a:2: column 8 has a typographic quote"),
        ("\u{200b}name = \"a\"", "a:2: column 1 has an invisible character"),
    ] {
        let error = Config::from_text("a", &format!("[cluster]\n{line}\n")).expect_err(line).to_string();
        assert!(error.starts_with(expected), "{error}");
    }
    let error = Config::from_text("a", "[cluster]\nname = \"\u{a0}\" x # \u{a0}\n").expect_err("x").to_string();
    assert!(!error.contains("U+00A0"), "{error}");
}

#[test]
fn a_long_or_misplaced_wait_of_bundles_is_refused_with_advice() {
    assert!(with("[timeouts]\nbundle_wait = '1s'").contains("100ms or less"));
    assert!(with("[limits]\nbundle_max = -1").contains("expected a whole number that is not negative"));
    assert!(with("[limits]\nbundle_wait = '1ms'").contains("it belongs to [timeouts]"));
}
