"""Reads and compares the public declarations of the Swift library.

They come from docs/reference/swift-api.md. The compiler writes that page, and `./gaia test api` fails if it is out of date.
"""

import re
from collections.abc import Iterator
from typing import NamedTuple, TypedDict

# A product also has the declarations of those that it exports.
EXPORTS = {
    "GAIAFleetClient": ["GAIAFleetJobs"],
    "GAIAFleetTesting": ["GAIAFleetJobs"],
    "GAIAFleet": ["GAIAFleetClient", "GAIAFleetJobs"],
    "GAIAFleetMonitoring": ["GAIAFleet", "GAIAFleetClient", "GAIAFleetJobs"],
    "GAIAFleetSubsystems": ["GAIAFleet", "GAIAFleetClient", "GAIAFleetJobs"],
}
TYPE = re.compile(r"(?:final |indirect )?(struct|class|enum|actor|protocol) (\w+)(<.*?>(?: where .*)?)? ?(?:: (.*))?")
NAME = re.compile(r"\b(?:(?:func|var|let|case|typealias|associatedtype) (<|[^\s(<:]+)|(init|subscript))")


class Declaration(TypedDict):
    name: str
    product: str
    is_requirement: bool
    text: str


class Parts(NamedTuple):
    """`frame` must stay as it is, and `abilities` can grow. Each parameter comes with whether it has a default."""

    frame: str
    parameters: list[tuple[str, bool]]
    abilities: set[str]


def declarations(page: str) -> list[Declaration]:
    found: list[Declaration] = []
    for section in page.split("\n### ")[1:]:
        owner, products = section.partition("\n")[0], re.findall(r"(?m)^`import (\w+)`$", section)
        for block in re.findall(r"(?ms)^```swift\n(.*?)\n```$", section):
            notes, code = re.findall(r"(?s)^(?:// ((?:in |a requirement|needs import ).*?)\n)?(.*)", block)[0]
            text = re.sub(r"\s+", " ", code).replace("( ", "(").replace(" )", ")")
            kind, member = TYPE.fullmatch(text), NAME.search(text)
            if is_example(code) or not (kind or member):
                continue
            path = [*(re.findall(r"\bin ([\w.]+)", notes) or [owner]), kind[2] if kind else member and (member[1] or member[2])]
            name = owner if path == [owner, owner] else ".".join(map(str, path))
            product = [*re.findall(r"needs import (\w+)", notes), *products, ""][0]
            found.append({"name": name, "product": product, "is_requirement": "a requirement" in notes, "text": text})
    return found


def is_example(code: str) -> bool:
    """A doc comment can have code too. Unlike a declaration, that has a body or a value, or begins with a statement."""
    if not re.match(
        r"(@\w+ |[a-z]+ )*(func|var|let|case|typealias|associatedtype|init|subscript|struct|class|enum|actor|protocol)\b", code
    ):
        return True
    outside = split(code)[0] + split(code)[2]
    return bool(re.match(r"(static )?(let|var) \w+(:[^=]*)? = ", code) or re.search(r"\{(?! get\b)", outside))


def split(text: str) -> tuple[str, list[str], str]:
    """What precedes the first parentheses, their items, and what follows them."""
    head, opening, rest = text.partition("(")
    items, depth = [""], 0
    for token in re.finditer(r'"[^"]*"|->|.', rest, re.DOTALL):
        depth += (token[0] in "([<{") - (token[0] in ")]>}")
        if depth < 0:
            return head + opening, [item.strip() for item in items if item.strip()], rest[token.start() :]
        if token[0] == "," and depth == 0:
            items.append("")
        else:
            items[-1] += token[0]
    return text, [], ""


def parts(text: str) -> Parts:
    if kind := TYPE.fullmatch(text):
        conformances = set((kind[4] or "").split(", ")) - {""}
        # A protocol that inherits from one more asks more of the user's types.
        return Parts(text, [], set()) if kind[1] == "protocol" else Parts(f"{kind[1]}{kind[3] or ''}", [], conformances)
    text = re.sub(r"@discardableResult |convenience ", "", text)
    if stored := re.fullmatch(r"(.*?)\b(var|let) (.*?)(?: \{ get(.*) \})?", text):
        effects = (stored[4] or "").replace(" set", "")
        can_set = stored[2] == "var" and (stored[4] is None or "set" in stored[4])
        return Parts(stored[1] + stored[3] + effects, [], {"set"} if can_set else set())
    head, items, tail = split(text)
    # Callers write only the first of a parameter's two names.
    parameters = [(re.sub(r"^(\w+) \w+:", r"\1:", item.partition(" = ")[0]), " = " in item) for item in items]
    return Parts(head + tail, parameters, set())


def can_replace(new: Declaration, old: Declaration) -> bool:
    """Whether code that was written for `old` compiles with `new`."""
    was, now = parts(old["text"]), parts(new["text"])
    if new["product"] not in (old["product"], *EXPORTS.get(old["product"], [])):
        return False
    if now.frame != was.frame or not now.abilities >= was.abilities or new["is_requirement"] != old["is_requirement"]:
        return False
    # Users implement a requirement and match a case, so neither can get another parameter.
    if old["is_requirement"] or old["text"].startswith("case "):
        return now.parameters == was.parameters
    left = list(was.parameters)
    for parameter, has_default in now.parameters:
        # A parameter that has become optional takes the same arguments.
        if left and parameter in (left[0][0], f"{left[0][0]}?") and has_default >= left[0][1]:
            left.pop(0)
        elif not has_default:
            return False
    return not left


def breaks(released: list[Declaration], today: list[Declaration]) -> Iterator[str]:
    for old in released:
        namesakes = [new for new in today if new["name"] == old["name"]]
        if old not in namesakes and not any(can_replace(new, old) for new in namesakes):
            yield f"{old['name']} {'has changed' if namesakes else 'is gone'}: {old['text']}"
    names = {old["name"] for old in released}
    with_default = {new["name"] for new in today if not new["is_requirement"]}
    for new in today:
        is_new = new["name"] not in names and new["name"].rpartition(".")[0] in names
        if is_new and new["is_requirement"] and new["name"] not in with_default and " = " not in new["text"]:
            yield f"{new['name']} is a new requirement without a default"
