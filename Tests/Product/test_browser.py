"""Browser jobs in the whole program: a sign-in that passes from one worker to another, and a company's certificate authority."""

import re
import ssl
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from gaia_fleet import Fleet, FleetError

from credential_rig import CredentialRig, Site, credential_rig

VISIT, SCRIPT = "browser.visit.v1", "browser.script.v1"
# The default limits are too short for a busy machine.
PATIENT: dict[str, Any] = {"timeout_ms": 600_000, "step_timeout_ms": 120_000}


@pytest.fixture
def rig(tmp_path: Path) -> Iterator[CredentialRig]:
    with credential_rig(tmp_path) as rig:
        yield rig


def replace_worker(rig: CredentialRig, **settings: str) -> None:
    """The new worker has no credentials."""
    rig.worker.terminate()
    rig.worker.wait()
    own = {name: value for name, value in rig.settings().items() if name != "GAIA_WORKER_CREDENTIALS"}
    rig.worker = rig.processes.start([rig.servers.program, "worker"], rig.servers.environment | own | settings)


def sign_in(rig: CredentialRig, user: str = "ada") -> dict[str, Any]:
    steps = [
        {"do": "goto", "url": f"{rig.django}/admin/"},
        {"do": "type", "selector": "#id_username", "text": user},
        {"do": "type", "selector": "#id_password", "credential": "password"},
        {"do": "click", "selector": "[type=submit]"},
        {"do": "wait", "selector": "#user-tools", "timeout_ms": 60_000 if user == "ada" else 500},
    ]
    return PATIENT | {"steps": steps, "save_sign_in": {"name": "admin", "ttl_seconds": 600}}


def test_another_worker_exports_and_uploads_with_a_saved_sign_in(rig: CredentialRig) -> None:
    database, page = rig.servers.connection, {"sign_in": "admin"}
    assert rig.output(SCRIPT, **sign_in(rig))["sign_in"]["origins"] == [rig.django]
    # A sign-in that fails does not replace the saved one.
    assert rig.error(SCRIPT, **sign_in(rig, "nobody"))[0] == "browser.no-element"
    logs = rig.processes.log(rig.worker)
    replace_worker(rig)

    export = [
        {"do": "goto", "url": f"{rig.django}/admin/auth/user/"},
        {"do": "check", "selector": ".action-select"},
        {"do": "select", "selector": "[name=action]", "values": ["Export"]},
        {"do": "click", "selector": "[name=index]", "download": {"file": "data:users.csv"}},
    ]
    assert rig.output(SCRIPT, steps=export, page=page, **PATIENT)["steps"][3]["download"]["name"] == "users.csv"
    assert rig.file("users.csv") == b"name\nada\n"
    upload = [
        {"do": "goto", "url": f"{rig.django}/import"},
        {"do": "upload", "selector": "[name=file]", "files": ["data:users.csv"]},
        {"do": "click", "selector": "button"},
        {"do": "read", "selector": "pre"},
    ]
    assert rig.output(SCRIPT, steps=upload, page=page, **PATIENT)["steps"][3]["value"] == "ada users.csv name\nada\n"

    # The site is on another port of the same host, so a browser would send it the cookie.
    rig.site.serve("")
    elsewhere = [export[0], {"do": "goto", "url": rig.site.bound}]
    assert rig.error(SCRIPT, steps=elsewhere, page=page)[0] == "credential.not-allowed"
    assert rig.site.requests == []

    # Django's ids of sessions have 32 letters and digits. The rig's keys and the hashes have only hexadecimal digits.
    jobs = str(database.execute("select job::text from gaia.job").fetchall())
    words = re.findall(r"(?<![a-z0-9])[a-z0-9]{32}(?![a-z0-9])", jobs + logs + rig.processes.log(rig.worker))
    assert [word for word in words if not re.fullmatch("[0-9a-f]+", word)] == []

    rig.servers.fixture("expire('sign-in expiry')")
    assert rig.error(VISIT, url=rig.django, page=page)[0] == "browser.no-sign-in"


@pytest.mark.long
def test_saving_and_using_a_sign_in_need_a_grant_each(rig: CredentialRig) -> None:
    grants = ["enqueue:browser", "credential:password", "credential:admin", "credential:use-sign-in/admin"]
    fleet = Fleet(rig.servers.url, rig.servers.gaia("token", "add", "user", *(f"--grant={grant}" for grant in grants)).strip())
    fleet.type(VISIT).using(key="allowed").send(url=rig.django, page={"sign_in": "admin"})
    with pytest.raises(FleetError, match="credential:use-sign-in/other"):
        fleet.type(VISIT).using(key="other").send(url=rig.django, page={"sign_in": "other"})
    with pytest.raises(FleetError, match="credential:save-sign-in/admin"):
        fleet.type(SCRIPT).using(key="save").send(**sign_in(rig))


@pytest.mark.long
def test_browsers_trust_the_authorities_of_the_setting_only_for_the_right_host(rig: CredentialRig, tmp_path: Path) -> None:
    def certify(name: str, *options: str) -> None:
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", f"{name}.key"]
        command = ["openssl", "req", "-x509", *key, "-subj", f"/CN={name}", "-out", f"{name}.pem", *options]
        subprocess.run(command, cwd=tmp_path, check=True, capture_output=True)

    certify("unused")
    certify("company")
    certify("site", "-CA", "company.pem", "-CAkey", "company.key", "-addext", "subjectAltName=IP:127.0.0.1")
    (bundle := tmp_path / "bundle.pem").write_text((tmp_path / "unused.pem").read_text() + (tmp_path / "company.pem").read_text())
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "site.pem", tmp_path / "site.key")
    with Site() as site:
        site.socket = context.wrap_socket(site.socket, server_side=True, do_handshake_on_connect=False)
        site.serve("<title>Intranet</title>")
        threading.Thread(target=site.serve_forever, daemon=True).start()
        right, wrong = (origin.replace("http:", "https:") for origin in (site.bound, site.other))
        assert "ERR_CERT_AUTHORITY_INVALID" in rig.error(VISIT, url=right)[1]
        replace_worker(rig, GAIA_BROWSER_CA_FILE=str(bundle))
        assert rig.output(VISIT, url=right)["title"] == "Intranet"
        assert "ERR_CERT_COMMON_NAME_INVALID" in rig.error(VISIT, url=wrong)[1]
        site.shutdown()
