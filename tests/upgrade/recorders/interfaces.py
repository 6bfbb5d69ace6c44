"""The release's lists of names, one to a line, and its shipped configurations."""

from pathlib import Path

from ..cluster import output
from ..fixture import recording, save
from ..interfaces import command_line, configuration_keys, exit_codes, install_configuration, runtime_names
from ..release import COMMIT, OLD


def write_list(file: Path, names: set[str]) -> None:
    file.write_text("".join(f"{name}\n" for name in sorted(names)))


def interfaces(folder: Path) -> None:
    """The archive has a cluster with SimpleBank's tables, a workload report and the keys of each configuration."""
    write_list(folder / "commands.txt", command_line(OLD))
    write_list(folder / "configuration-keys.txt", configuration_keys(OLD))
    write_list(folder / "exit-codes.txt", exit_codes(OLD))
    # TLS and logins have metrics of their own.
    with recording(is_secure=True) as cluster:
        (folder / "config").mkdir(exist_ok=True)
        for name in output("git", "ls-tree", "--name-only", "--full-tree", f"{COMMIT}:config").split():
            shipped = folder / "config" / name
            shipped.write_text(output("git", "show", f"{COMMIT}:config/{name}"))
            cluster.output(OLD, "keygen", "--config", install_configuration(cluster, shipped))
        cluster.output(OLD, "workload", "simplebank", "init", "--contact", cluster.contact(1), "--customers=10")
        write_list(folder / "runtime-names.txt", runtime_names(OLD, cluster))
        cluster.shut_down(*cluster.nodes)
        save(cluster, folder / "interfaces", {})
