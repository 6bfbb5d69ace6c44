"""Runs examples/temporal on a new three-node cluster, and kills and restarts a node meanwhile. Not part of ./test."""

import argparse
import subprocess

from nodes import ROOT, three_nodes


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="path to accordd")
    binary = parser.parse_args().binary
    folder = ROOT / "examples/temporal"
    subprocess.run(["go", "build", "-buildvcs=false"], cwd=folder, check=True)
    with three_nodes(binary) as nodes:
        command = [str(folder / "temporal"), "-port", str(nodes.port)]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as example:
            assert example.stdout
            for line in example.stdout:
                print(line, end="", flush=True)
                if line == "completed 300\n":
                    nodes.kill(1)
                    print("killed node 1", flush=True)
                elif line == "completed 600\n":
                    nodes.serve(1)
                    print("restarted node 1", flush=True)
        assert example.returncode == 0, f"the example exited with code {example.returncode}"
        nodes.start()
        nodes.shut_down(*nodes.running)


if __name__ == "__main__":
    main()
