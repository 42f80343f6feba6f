"""Runs commands that must refuse a database."""

import subprocess

from rig import PATIENCE, free_port

from release import THIS

COMMANDS = ["worker", "dispatcher", "web", "doctor", "pause all", "token add late --grant view", "job list"]


def refusal(command: str, url: str, **settings: str) -> str:
    """What the command prints, as one line."""
    settings |= {"GAIA_DATABASE_URL": url, "GAIA_HTTP_LISTEN": f"127.0.0.1:{free_port()}"}
    done = subprocess.run([THIS, *command.split()], env=settings, capture_output=True, text=True, timeout=PATIENCE)
    assert done.returncode != 0, command
    return " ".join((done.stdout + done.stderr).split())


def refusals_of_all_programs(broker: str, url: str, *more: str) -> dict[str, str]:
    return {command: refusal(command, url, GAIA_AMQP_URL=broker) for command in [*COMMANDS, *more]}
