"""Describes the interfaces of a checkout and its programs. Each function returns one document of a release's folder `names`."""

import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import urllib3
import yaml
from rig import PATIENCE, Servers

import swift_names

FROM_SOURCES = """
import codes, json, metrics, program
text = "".join(program.sources().values())
errors = {"job": codes.job_codes(), "rejection": codes.rejection_reasons(), "problem": codes.problem_codes()}
errors |= {"WebSocket close": codes.close_codes(), "SQLSTATE": codes.sql_states()}
found = {name: {"kind": one.kind, "labels": one.labels} for name, one in metrics.metrics().items()}
print(json.dumps({"errors": {kind: sorted(names) for kind, names in errors.items()}, "metrics": found, "text": text}))
"""
FUNCTIONS = """
    select pronamespace::regnamespace || '.' || proname, pronargdefaults, proretset, format_type(prorettype, null), array(
        select array[coalesce(mode, 'i')::text, coalesce(name, ''), format_type(type, null)]
        from unnest(coalesce(proallargtypes, proargtypes), proargnames, proargmodes) as argument (type, name, mode))
    from pg_proc where pronamespace::regnamespace::text in ('gaia', 'usability') order by 1, pronargs"""
COLUMNS = """
    select concat_ws('.', relnamespace::regnamespace, relname, attname), format_type(atttypid, null)
    from pg_attribute join pg_class on pg_class.oid = attrelid
    where relnamespace::regnamespace::text in ('gaia', 'usability') and relkind in ('r', 'p', 'v')
        and attnum > 0 and not attisdropped
    order by relnamespace::regnamespace::text, relname, attnum"""


def ask(program: Path, *arguments: str) -> Any:
    """Without an environment, so that no setting of this machine changes the answer."""
    return json.loads(subprocess.check_output([program, *arguments], env={}, timeout=PATIENCE))


def commands(command: Any) -> Iterator[tuple[str, list[dict[str, Any]]]]:
    """Each command that the help shows, with its arguments."""
    arguments = [
        {
            "kind": one["kind"],
            "names": [("--" if name["kind"] == "long" else "-") + name["name"] for name in one.get("names", [])],
            "is_optional": one["isOptional"],
            "is_repeating": one["isRepeating"],
            "values": one.get("allValues", []),
        }
        for one in command["arguments"]
        if one["shouldDisplay"] and one.get("valueName") not in ("help", "version")
    ]
    for name in [command["commandName"], *command.get("aliases", [])]:
        yield " ".join([*command.get("superCommands", []), name]), arguments
    for child in command.get("subcommands", []):
        if child["shouldDisplay"] and child["commandName"] != "help":
            yield from commands(child)


def scan(checkout: Path) -> Any:
    """Asks the checkout's own tools, because they know how its sources declare metrics and error codes."""
    command = [sys.executable, "-B", "-c", FROM_SOURCES]
    return json.loads(subprocess.check_output(command, cwd=checkout / "docs/tools", timeout=PATIENCE))


def codes_of_subsystems(checkout: Path, sources: str) -> list[str]:
    """The sources put these codes together from parts. So we take those of the job pages whose last word the sources have."""
    words = set(re.findall(r"\w+", sources.lower()))
    found = set()
    for page in (checkout / "docs/reference/jobs").glob("*.md"):
        errors = "".join(re.findall(r"(?m)^\| (?:error )?code \|.*\n(?:\|.*\n)*", page.read_text()))
        for code, rest in re.findall(rf"`({page.stem}\.([\w-]+))`", errors):
            if rest[0].isdigit() or {rest.replace("-", "").lower(), rest.rpartition("-")[2].lower()} & words:
                found.add(code)
    return sorted(found)


def sql(servers: Servers) -> dict[str, Any]:
    functions = []
    for name, defaults, is_set, result, arguments in servers.connection.execute(FUNCTIONS):
        inputs = [(mode, argument, kind) for mode, argument, kind in arguments if mode in "ibv"]
        parameters = [
            {"name": argument, "type": "variadic " * (mode == "v") + kind, "is_optional": number >= len(inputs) - defaults}
            for number, (mode, argument, kind) in enumerate(inputs)
        ]
        columns = {argument: kind for mode, argument, kind in arguments if mode in "obt"}
        functions.append({"name": name, "parameters": parameters, "result": "setof " * is_set + result, "columns": columns})
    return {"functions": functions, "columns": dict(servers.connection.execute(COLUMNS).fetchall())}


def python(checkout: Path) -> Any:
    environment = os.environ | {"PYTHONPATH": str(checkout / "clients/python/src")}
    command = [sys.executable, "-B", Path(__file__).with_name("python_names.py")]
    return json.loads(subprocess.check_output(command, env=environment, timeout=PATIENCE))


def swift_package(checkout: Path) -> list[str]:
    manifest = (checkout / "Package.swift").read_text()
    products = [f"product {name}" for name in re.findall(r'\.library\(\s*name: "(GAIA\w+)"', manifest)]
    return products + [f"trait {name}" for name in re.findall(r'\.trait\(\s*name: "(\w+)"', manifest)]


def describe(checkout: Path, servers: Servers) -> dict[str, Any]:
    """All documents but that of `--json`, by the names of their files. `servers` runs the program of the checkout."""
    gaia = Path(servers.program)
    programs = [ask(program, "--experimental-dump-help")["command"] for program in (gaia, gaia.with_name("gaia-lab"))]
    scanned = scan(checkout)
    errors = scanned["errors"] | {
        "built-in job": codes_of_subsystems(checkout, scanned["text"]),
        "doctor": sorted(fault["code"] for fault in ask(gaia, "doctor", "--list", "--json")),
        "exit status": re.findall(r"(\d+) [^;.]+", programs[0]["discussion"].partition("Exit status:")[2]),
    }
    return {
        "openapi.json": urllib3.request("GET", f"{servers.url}/openapi.json", timeout=PATIENCE).json(),
        "asyncapi.json": yaml.load((checkout / "docs/reference/asyncapi.yaml").read_text(), yaml.CSafeLoader),
        "job-types.json": ask(gaia, "types", "--json"),
        "error-codes.json": errors,
        "settings.json": {one["setting"]: one["variable"] for one in ask(gaia, "settings", "--json")},
        "chart.json": json.loads((checkout / "configs/helm/values.schema.json").read_text()),
        "commands.json": {name: arguments for program in programs for name, arguments in commands(program)},
        "metrics.json": scanned["metrics"],
        "sql.json": sql(servers),
        "python.json": python(checkout),
        "swift.json": swift_names.declarations((checkout / "docs/reference/swift-api.md").read_text()),
        "swift-package.json": swift_package(checkout),
    }
