"""Compares a document of a release's folder `names` with today's. Each function lists the promises of one kind of document."""

from collections.abc import Callable
from typing import Any

import swift_names
from promises import Promise, Promises, breaks
from schema_promises import add, resolve


def openapi(document: Any) -> Promises:
    found: Promises = {}
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            route = f"{method.upper()} {path}"
            promise = found[route] = Promise(offers={f"the grant {grant}" for grant in operation.get("x-grants", [])})
            if operation.get("security", document["security"]):
                promise.demands.add("needs a token")
            for parameter in (resolve(one, document) for one in operation.get("parameters", [])):
                name = f"{parameter['in']} parameter {parameter['name']}"
                add(found, f"{route} {name}", parameter["schema"], document, is_input=True)
                if parameter.get("required"):
                    promise.demands.add(f"needs the {name}")
            body = resolve(operation.get("requestBody", {}), document)
            if body.get("required"):
                promise.demands.add("needs a body")
            for media, content in body.get("content", {}).items():
                add(found, f"{route} {media} body", content.get("schema", {}), document, is_input=True)
            for status, response in operation["responses"].items():
                response = resolve(response, document)
                found[f"{route} {status}"] = Promise(offers={f"the header {name}" for name in response.get("headers", {})})
                for media, content in response.get("content", {}).items():
                    add(found, f"{route} {status} {media} answer", content.get("schema", {}), document, is_input=False)
    return found


def asyncapi(document: Any) -> Promises:
    found: Promises = {}
    for name, channel in document["channels"].items():
        offers = {f"the address {channel.get('address')}"}
        exchange = channel.get("bindings", {}).get("amqp", {}).get("exchange", {})
        offers |= {f"the exchange's {key} {value}" for key, value in exchange.items()}
        offers |= {
            f"the {key} {value}" for key, about in channel.get("parameters", {}).items() for value in about.get("enum", [])
        }
        found[f"channel {name}"] = Promise(offers)
        operations = [one for one in document["operations"].values() if one["channel"]["$ref"] == f"#/channels/{name}"]
        # A channel without an operation has replies.
        for action in sorted({one["action"] for one in operations} or {"send"}):
            for title, message in channel["messages"].items():
                message, is_input = resolve(message, document), action == "receive"
                place = f"message {title} {'to' if is_input else 'from'} channel {name}"
                found[place] = Promise()
                for part in "headers", "x-amqp-properties", "payload":
                    add(found, f"{place} {part}", message.get(part, {}), document, is_input)
    for name, queue in document["x-queues"].items():
        found[f"queue {name}"] = Promise({f"the binding {binding}" for binding in queue["bindings"]})
    return found


def job_types(document: Any) -> Promises:
    found: Promises = {}
    for name, schema in document.items():
        add(found, f"{name} payload", schema, schema, is_input=True)
        add(found, f"{name} output", schema.get("$defs", {}).get("output", {}), schema, is_input=False)
    return found


def error_codes(document: Any) -> Promises:
    return {f"{kind} code {code}": Promise() for kind, codes in document.items() for code in codes}


def settings(document: Any) -> Promises:
    return {f"setting {name}": Promise({f"the variable {variable}"}) for name, variable in document.items()}


def chart(document: Any) -> Promises:
    found: Promises = {}
    add(found, "values", document, document, is_input=True)
    return found


def commands(document: Any) -> Promises:
    found: Promises = {}
    for command, arguments in document.items():
        found[command] = Promise()
        positions = iter(range(1, len(arguments) + 1))
        for argument in arguments:
            names = argument["names"] or [f"argument {next(positions)}"]
            offers = {f"the kind {argument['kind']}", *(f"the value {value}" for value in argument["values"])}
            found |= {
                f"{command} {name}": Promise(offers | {"its repeats"} if argument["is_repeating"] else offers) for name in names
            }
            if not argument["is_optional"]:
                found[command].demands.add(f"needs {names[0]}")
    return found


def outputs(document: Any) -> Promises:
    found: Promises = {}
    for command, members in document.items():
        for path, types in members.items():
            # We do not know the type of a member that was only seen as null.
            kinds = set(types) - {"null"} or {"boolean", "number", "string", "array", "object"}
            found[f"gaia {command} --json {path}".strip()] = Promise(demands={f"can be of the type {kind}" for kind in kinds})
    return found


def metrics(document: Any) -> Promises:
    return {
        name: Promise({f"the type {metric['kind']}", *(f"the label {label}" for label in metric["labels"])})
        for name, metric in document.items()
    }


def sql(document: Any) -> Promises:
    found = {f"column {name}": Promise({f"the type {kind}"}) for name, kind in document["columns"].items()}
    for function in document["functions"]:
        promise = found.setdefault(f"function {function['name']}", Promise())
        promise.offers |= {f"the result {function['result']}"}
        promise.offers |= {f"the column {name} {kind}" for name, kind in function["columns"].items()}
        for number, one in enumerate(function["parameters"], 1):
            promise.offers.add(f"argument {number}, {one['name']} {one['type']}")
            if not one["is_optional"]:
                promise.demands.add(f"needs the argument {one['name']}")
    return found


def python(document: Any) -> Promises:
    found: Promises = {}
    for name, function in document.items():
        promise = found[name] = Promise()
        if function:
            promise.offers.add("its async call" if function["is_async"] else "its plain call")
        for number, one in enumerate(function["parameters"] if function else [], 1):
            if one["kind"].startswith("var_"):
                promise.offers.add(f"its {one['kind'].removeprefix('var_')} arguments of any number")
                continue
            if "keyword" in one["kind"]:
                promise.offers.add(f"the keyword {one['name']}")
            # A caller cannot see the name of an argument that has only a position.
            argument = f"argument {number}" + f", {one['name']}" * ("keyword" in one["kind"])
            if "positional" in one["kind"]:
                promise.offers.add(argument)
            if not one["is_optional"]:
                promise.demands.add(f"needs {one['name'] if 'keyword' in one['kind'] else argument}")
    return found


def swift_package(document: Any) -> Promises:
    return {name: Promise() for name in document}


PROMISES: dict[str, Callable[[Any], Promises]] = {
    "openapi.json": openapi,
    "asyncapi.json": asyncapi,
    "job-types.json": job_types,
    "error-codes.json": error_codes,
    "settings.json": settings,
    "chart.json": chart,
    "commands.json": commands,
    "outputs.json": outputs,
    "metrics.json": metrics,
    "sql.json": sql,
    "python.json": python,
    "swift-package.json": swift_package,
}
FILES = [*PROMISES, "swift.json"]


def compare(file: str, released: Any, today: Any) -> list[str]:
    """A sentence for each name that is gone or has changed. Additions are fine."""
    if file == "swift.json":
        return list(swift_names.breaks(released, today))
    return list(breaks(PROMISES[file](released), PROMISES[file](today)))
