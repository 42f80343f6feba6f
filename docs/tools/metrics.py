"""Finds the declarations of metrics in Sources. A running process shows only those that it has used."""

import re
from collections.abc import Iterator
from dataclasses import dataclass

from program import enclosed, find, require, sources

DECLARATION = re.compile(r"\b(MetricSample|Counter|Meter|Gauge|Timer|Recorder)\(\s*(?:label: |(?=\"|name,))")
KINDS = {"Counter": "counter", "Meter": "gauge", "Gauge": "gauge", "Timer": "histogram", "Recorder": "histogram"}
# An entry of a list of gauges: a name and a sentence.
LISTED = re.compile(r'(?<!\w)\(\s*"([a-z_]+)",\s*"([A-Z][^"]*\.)",')


@dataclass
class Metric:
    kind: str
    labels: list[str]
    help: str


def labels(arguments: str, text: str, start: int) -> list[str]:
    """The labels of the declaration that begins at `start`."""
    if for_each_case := re.search(r'Dictionary\(label: "(\w+)"\) \{\s*$', text[:start]):
        return [for_each_case[1]]
    if re.search(r"\blabels\b", arguments) and (shared := re.search(r'\blabels\b.*[={]\s*(\[\(".*)', text)):
        arguments = shared[1] + arguments
    return re.findall(r'(?<!\w)\("(\w+)", ', arguments)


def sentence(arguments: str, text: str) -> str | None:
    """The help in the arguments, as a literal or as the name of a constant."""
    if constant := re.match(r'\s*"\w+", (\w+),', arguments):
        return found[1] if (found := re.search(rf'let \(?{constant[1]}\b.*? = \(?"([^"]+)"', text)) else None
    return found[1] if (found := re.search(r'"([A-Z][^"]*\.)"', arguments)) else None


def declarations(file: str, text: str) -> Iterator[tuple[str, str, list[str], str | None]]:
    for match in DECLARATION.finditer(text):
        arguments = enclosed(text, text.index("(", match.start()) + 1)
        name = re.match(r'"[^"]*"|\w*', text[match.end() :])[0].strip('"')
        kind = KINDS.get(match[1]) or re.search(r", \.(\w+),", arguments)[1]
        if re.fullmatch(r"(gaia|process)_\w+", name):
            yield name, kind, labels(arguments, text, match.start()), sentence(arguments, text)
        elif "Only the leader reports it." not in arguments:
            # A function builds the name, so its calls are the declarations.
            function = re.findall(r"func (\w+)", text[: match.start()])[-1]
            calls = list(re.finditer(rf'(?<![\w.]){function}\((?=\s*"(\w+)")', text))
            require(calls, f"{file}: cannot read the name of the metric {name}; update docs/tools/metrics.py")
            for call in calls:
                given = enclosed(text, call.end())
                yield re.sub(r"\\\(\w+\)|^name$", call[1], name), kind, labels(given, text, call.start()), sentence(given, text)
    for match in LISTED.finditer(text) if re.search(r"MetricSample\(|record\.measured\(|report\(gauges", text) else []:
        name, help = match.groups()
        if name.startswith("gaia_"):
            yield name, "gauge", ["subsystem"], help
        else:
            if name in ("discarded_jobs", "succeeded_jobs", "attempts", "retried_attempts"):
                names = ["subsystem", "type", *(["window"] if name.endswith("_jobs") else [])]
                yield f"gaia_type_{name}", "gauge", names, f"{help} Only the leader reports it."
                continue
            prefix = re.search(r'report\(gauges, as: "(\w+)", by: "(\w+)"', text[match.end() :].split("func ")[0])
            names = [prefix[2]] if prefix else []
            yield f"{prefix[1] if prefix else 'gaia_fleet'}_{name}", "gauge", names, f"{help} Only the leader reports it."


def metrics() -> dict[str, Metric]:
    described = dict(find(r'"(gaia_\w+)":\s*"([A-Z][^"]*)"'))
    found = {}
    for file, text in sources().items():
        for name, kind, names, help in declarations(file, text):
            require(help or name in described, f"{file}: the metric {name} has no help; add it to MetricCatalogue")
            found[name] = Metric(kind, names, help or described[name])
    unread = (described.keys() | set(find(r'"(gaia_\w+_(?:total|seconds|bytes))"'))) - found.keys()
    require(not unread, f"cannot find the declaration of {sorted(unread)}; update docs/tools/metrics.py")
    return dict(sorted(found.items()))
