"""Finds the error codes in Sources. Their meanings are in codes.yaml."""

import re
from http import HTTPStatus

from program import cases, enclosed, find, require, sources

# Arguments that pass on a code which is declared elsewhere.
PASSED_ON = re.compile(r'code\b|failure\.code|.*\.rawValue|.*\["code"\]|note\("code"\)|[\w.]+Code\b|"\\\(Swift\.type')
# Python's names for these differ from Swift's.
STATUSES = {"content_too_large": 413, "range_not_satisfiable": 416, "unprocessable_content": 422}
CONDITIONS = {
    "invalid_table_definition": "42P16",
    "null_value_not_allowed": "22004",
    "invalid_parameter_value": "22023",
    "unique_violation": "23505",
    "insufficient_privilege": "42501",
    "program_limit_exceeded": "54000",
    "object_not_in_prerequisite_state": "55000",
    "lock_not_available": "55P03",
}


def literal_codes(callee: str) -> set[str]:
    codes = set()
    for file, text in sources().items():
        for call in [] if file.startswith("Subsystems/") else re.finditer(rf"\b(?:{callee})\(", text):
            code = "".join(re.findall(r"\bcode: (.*)", enclosed(text, call.end()))[:1])
            if literal := re.match(r'(?:String = |.* \? )?"([a-z._-]+)"', code):
                codes.add(literal[1])
            else:
                is_read = not code or code.startswith("String") or PASSED_ON.match(code)
                require(is_read, f"{file}: cannot read the code {code}; update docs/tools/codes.py")
    return codes


def job_codes() -> set[str]:
    codes = literal_codes("JobFailure|UpstreamResult")
    codes |= set(find(r'\(\.(?:permanent|transient|unsafe), "([\w.-]+)"', "StepError.swift"))
    codes |= set(find(r'"code", "([\w.-]+)"', "UnstorableOutput.swift"))
    codes |= set(find(r"'(undo\.\w+)'", "winding.functions.sql"))
    codes |= set(find(r'code\.isEmpty \? "(\w+)"', "JobFailure.swift"))
    codes |= set(find(r"'code', '([\w.-]*\w)',", "*.sql"))
    codes |= set(find(r"new_error\(\s*'\w+', '([\w.-]+)'", "*.sql"))
    codes |= set(find(r"(?:refuse_task\(\s*[\w.]+|cancel_at_once\(.*'), '([a-z.-]+)'", "*.sql"))
    return codes


def rejection_reasons() -> set[str]:
    return {*cases("JobMessage.swift", "Reason"), *find(r'\(\s*"(\w+)",\s+"', "DeadLetter.swift")}


def problem_codes() -> set[str]:
    codes = literal_codes("Problem|tooMany|invalidToken") | set(find(r'self\.init\(\.\w+, code: "(\w+)"', "FleetFiles.swift"))
    codes |= {*cases("PullLeases.swift", "Code"), *cases("SignalMessage.swift", "Reason")}
    codes |= set(find(r'case \w+ = "(\w+)"', "Changes.swift"))
    codes |= {*find(r'Code = "(\w+)"', "Entrances.swift"), *find(r'case \.\w+: "(\w+)"', "EnqueueResult.swift")}
    codes |= set(find(r'rawValue \?\? "(\w+)"', "EnqueueService.swift"))
    codes |= {f"limit_{case}" for case in find(r"Self\.refusal\(\.(\w+)", "ContextAPI.swift")}
    # A problem without a code gets the name of its status.
    renamed = dict(find(r'(\d{3}): "(\w+)"', "Problem.swift"))
    for name in find(r"\bProblem\(\s*\.(\w+), (?!code: \")"):
        name = re.sub("[A-Z]", r"_\g<0>", name).lower()
        codes.add(renamed.get(str(STATUSES.get(name) or HTTPStatus[name.upper()].value), name))
    return codes | {name.lower().replace(" ", "_") for name in find(r"\{\{\d{3} (?:[\w ]+, )?([\w ]+):", "haproxy.cfg")}


def sql_states() -> set[str]:
    return {CONDITIONS.get(name, name) for name in find(r"errcode = '(\w+)'", "*.sql")}


def close_codes() -> set[int]:
    return {int(code) for code in cases("LiveTransport.swift", "Code")}
