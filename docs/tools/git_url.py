"""Lets a test depend on the working tree as users do: by a git URL and a version."""

import os
import shlex
import subprocess
from pathlib import Path

from rig import ROOT

# A build from nothing can take long on a busy machine.
BUILD_PATIENCE = 3600


def publish(folder: Path, environment: dict[str, str]) -> dict[str, str]:
    """Makes the working tree version 0.1.0 of the URL in the docs, for commands that have the returned environment."""
    repository = folder / "gaia-fleet.git"
    own = environment | {"GIT_CONFIG_GLOBAL": os.devnull}
    subprocess.run(["git", "init", "--quiet", "--bare", "--initial-branch", "main", repository], env=own, check=True)
    git = ["git", "--git-dir", repository, "--work-tree", ROOT, "-c", "user.name=test", "-c", "user.email=test@example.org"]
    for arguments in (["add", "--all"], ["commit", "--quiet", "--message", "The working tree"], ["tag", "0.1.0"]):
        subprocess.run([*git, *arguments], cwd=ROOT, env=own, check=True)
    count = int(environment.get("GIT_CONFIG_COUNT", "0"))
    environment = environment | {
        f"GIT_CONFIG_KEY_{count}": f"url.{repository}.insteadOf",
        f"GIT_CONFIG_VALUE_{count}": "https://git.example.org/gaia-fleet",
        "GIT_CONFIG_COUNT": str(count + 1),
        "PATH": f"{folder}{os.pathsep}{environment['PATH']}",
    }
    # This version exists only here, so the user's caches and fingerprints must not remember it.
    options = shlex.join(["--disable-dependency-cache", "--manifest-cache", "local", "--security-path", f"{folder}/security"])
    swift = f"PATH={shlex.quote(os.environ['PATH'])} exec {shlex.quote(str(ROOT / 'gaia'))} --step swift"
    (folder / "swift").write_text(f'#!/bin/sh\n{swift} "$@" {options}\n')
    (folder / "swift").chmod(0o755)
    return environment
