"""Turns a JSON Schema into a promise for each of its members, at any depth.

An input must go on accepting what it has accepted. An output must keep its members, and cannot get another type.
"""

import functools
import itertools
import json
import math
from collections import defaultdict
from typing import Any

from promises import Promise, Promises

Schema = dict[str, Any]
TYPES = {"null", "boolean", "integer", "number", "string", "array", "object"}
LIMITS = {"maximum": 1, "exclusiveMaximum": 1, "maxLength": 1, "maxItems": 1, "maxProperties": 1}
LIMITS |= {"minimum": -1, "exclusiveMinimum": -1, "minLength": -1, "minItems": -1, "minProperties": -1}


def resolve(node: Any, document: Any) -> Any:
    """Follows `$ref` within the document."""
    while "$ref" in node:
        node = target(node["$ref"], document)
    return node


def target(reference: str, document: Any) -> Any:
    return functools.reduce(lambda parent, name: parent[name], reference.split("/")[1:], document)


def types(schema: Schema) -> set[str]:
    given = schema.get("type", TYPES)
    names = {given} if isinstance(given, str) else set(given)
    return names | {"integer"} if "number" in names else names


def values(schema: Schema) -> list[Any] | None:
    return [schema["const"]] if "const" in schema else schema.get("enum")


def both(first: Schema, second: Schema) -> Schema:
    """The schema of the values that fit both."""
    merged = first | second | {"type": types(first) & types(second)}
    for keyword in "required", "references":
        merged[keyword] = [*first.get(keyword, []), *second.get(keyword, [])]
    one, other = first.get("properties", {}), second.get("properties", {})
    merged["properties"] = one | other | {name: {"allOf": [one[name], other[name]]} for name in one.keys() & other.keys()}
    return merged


def forms(schema: Schema | bool, document: Any, entered: frozenset[str]) -> list[Schema]:
    """The alternatives of a schema, each without `$ref`, `allOf`, `anyOf` and `oneOf`. A recursive schema is followed once."""
    if isinstance(schema, bool):
        return [{}] if schema else []
    own = {keyword: value for keyword, value in schema.items() if keyword not in ("$ref", "allOf", "anyOf", "oneOf")}
    parts = [[own], *(forms(part, document, entered) for part in schema.get("allOf", []))]
    for keyword in ("anyOf", "oneOf"):
        if keyword in schema:
            parts.append([form for part in schema[keyword] for form in forms(part, document, entered)])
    if (reference := schema.get("$ref")) and reference not in entered:
        parts += [[{"references": [reference]}], forms(target(reference, document), document, entered | {reference})]
    return [functools.reduce(both, choice) for choice in itertools.product(*parts)]


def tag(form: Schema) -> str:
    """Tells the alternatives of a union apart by a member with one value, as in `{do=click}`, or else by their names."""
    for name in form.get("required", []):
        member = form.get("properties", {}).get(name)
        if isinstance(member, dict) and len(allowed := values(member) or []) == 1:
            return f"{{{name}={allowed[0]}}}"
    return "".join(f"{{{reference.rpartition('/')[2]}}}" for reference in form.get("references", [])[-1:])


def accepted(alternatives: list[Schema]) -> Promise:
    promise = Promise(offers={f"the type {name}" for form in alternatives for name in types(form)})
    rules = {"takes only listed values": ("enum", "const"), "must match a pattern": ("pattern",)}
    promise.demands = {rule for rule, words in rules.items() if all(any(word in form for word in words) for form in alternatives)}
    if all(False in (form.get("additionalProperties"), form.get("unevaluatedProperties")) for form in alternatives):
        promise.demands.add("refuses other members")
    for keyword, sign in LIMITS.items():
        promise.limits[keyword] = max(sign * form[keyword] if keyword in form else math.inf for form in alternatives)
    return promise


def add(promises: Promises, name: str, schema: Any, document: Any, is_input: bool, entered: frozenset[str] = frozenset()) -> None:
    """Adds the promises of the value `name`, and those of its parts: `name.member`, `name[]` and `name.*`."""
    if not (alternatives := forms(schema, document, entered)):
        return
    promises[name] = accepted(alternatives) if is_input else Promise()
    promises[name].offers |= {f"the value {json.dumps(value)}" for form in alternatives for value in values(form) or []}
    if not is_input:
        promises[name].demands = {f"can be of the type {kind}" for form in alternatives for kind in types(form)}

    variants: dict[str, list[Schema]] = defaultdict(list)
    containers = [form for form in alternatives if types(form) & {"object", "array"}]
    for form in containers:
        variants[name + tag(form) if len(containers) > 1 else name].append(form)
    for variant, group in variants.items():
        required = set.intersection(*(set(form.get("required", [])) for form in group))
        promise = promises.setdefault(variant, Promise())
        if is_input:
            promise.demands |= {f"needs the member {member}" for member in required}
        else:
            promise.offers |= {f"the guarantee of the member {member}" for member in required}
        parts: dict[str, list[Any]] = defaultdict(list)
        for form in group:
            for member, part in form.get("properties", {}).items():
                parts[f".{member}"].append(part)
            for suffix, keyword in ("[]", "items"), (".*", "additionalProperties"):
                if isinstance(form.get(keyword), dict):
                    parts[suffix].append(form[keyword])
        inside = entered.union(*(form.get("references", []) for form in group))
        for suffix, choices in parts.items():
            add(promises, variant + suffix, {"anyOf": choices}, document, is_input, inside)
