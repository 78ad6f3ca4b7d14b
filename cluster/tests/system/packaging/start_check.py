"""`gamay start --check` refuses what a start would, and disturbs nothing."""

import json
import socket
from pathlib import Path

from harness import Node, free_ports

from system.packaging.hardware import run, scratch


def test_check_agrees_with_a_start(args):
    udp = socket.socket(type=socket.SOCK_DGRAM)
    with scratch() as folder, socket.create_server(("127.0.0.1", 0)) as tcp, udp:
        udp.bind(("127.0.0.1", 0))
        profile = Path(folder, "profile.toml")
        profile.write_text("name = 'x'\nshards.cpus = '60000-60001'")
        (port,) = free_ports(1)
        mistakes = {
            "60000-60001": ["--profile", profile],
            "--broker-port": ["--broker-port", tcp.getsockname()[1]],
            "--query-port": ["--query-port", udp.getsockname()[1]],
            f"both {port}": ["--controller-port", port, "--broker-port", port],
            "--tls-cert": ["--tls-cert", profile, "--tls-key", profile],
            "--query-log": ["--query-log", f"{folder}/missing/log"],
            "correct --deep-store": ["--deep-store", f"file://{folder}"],
            "which cannot change": ["--roles", "controller"],
        }
        data = Path(folder, "data")
        start = [args.gamay, "start", "--data-dir", data]
        assert "needs --join" in run(*start, "--check", "--roles", "server") and not data.exists()
        Path(folder, "store").mkdir()
        server = ["--roles", "server", "--deep-store", f"file://{folder}/store"]
        assert "the same --deep-store" in run(*start, "--check", *server)
        with Node(args.gamay, "start", ["--zone", "a", "--deep-store", f"file://{folder}/store"], data) as node:
            node.wait_for_output(r"(?m)^ready")
            saved = (data / "saved-flags.toml").read_text()
            assert json.loads(run(*start, "--check", "--json", "--profile", "dedicated"))["ok"]
            for message, flags in mistakes.items():
                assert message in run(*start, "--check", *flags, code=1), flags
            assert "in use" in run(args.gamay, "start", "--check", "--data-dir", f"{folder}/other", *node.flags, code=1)
            assert (data / "saved-flags.toml").read_text() == saved and node.is_ready()
        for flags in mistakes.values():
            run(*start, *flags, code=1)
        profile.write_text("tls-cert = 'absent.pem'\ntls-key = 'absent.key'")
        assert "read --tls-cert" in run(*start, "--check", "--config", profile, code=1)
        profile.write_text("tls-cert = 'absent.pem'")
        assert "--tls-key" in run(*start, "--check", "--config", profile, code=2)
        (data / "version").write_text("99 9.9.9\n")
        assert "gamay 9.9.9" in run(*start, "--check", code=1)
        profile.write_text("check = true")
        assert "`check`" in run(*start, "--config", profile, code=2)
