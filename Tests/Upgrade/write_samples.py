"""Writes all samples of the release in GAIA_TEST_BINARY. `Tests/Upgrade/write-samples` runs this file."""

import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import broker_sample
import files_sample
import ledger_sample
from release import FOLDER, THIS


def main() -> None:
    folder = FOLDER / subprocess.check_output([THIS, "--version"], text=True).strip()
    if folder.exists():
        sys.exit(f"{folder} exists, and the samples of a release are never written again. For a new release, raise the version.")
    # If a writer fails, the release has no samples yet, so you can run this again.
    with tempfile.TemporaryDirectory() as temporary:
        draft = Path(temporary) / folder.name
        draft.mkdir()
        for sample in (ledger_sample, broker_sample, files_sample):
            sample.write(draft)
        shutil.copytree(draft, folder)
    print(f"Wrote {folder}. Commit it.")


if __name__ == "__main__":
    main()
