"""When two jobs with one key are the same job: the test kit's copy of gaia.has_same_envelope in the ledger."""

import re
from collections.abc import Collection, Mapping
from typing import Any

# Trace and request ids, in lower case, without separators and without a leading `x-`.
_ALWAYS_FREE = {
    *("traceparent", "tracestate", "baggage", "traceid", "spanid", "requestid", "correlationid"),
    *("b3", "b3traceid", "b3spanid", "b3parentspanid", "b3sampled", "b3flags", "sentrytrace", "ubertraceid", "amzntraceid"),
    *("cloudtracecontext", "datadogtraceid", "datadogparentid", "datadogsamplingpriority", "datadogtags"),
}


def are_same(first: Mapping[str, Any], second: Mapping[str, Any], free_headers: Collection[str]) -> bool:
    def identity(job: Mapping[str, Any]) -> object:
        headers = {
            name: value
            for name, value in job.get("headers", {}).items()
            if name not in free_headers and re.sub(r"^x[-_.]|[-_.]", "", name.lower()) not in _ALWAYS_FREE
        }
        return job["type"], job["payload"], job.get("subject") or "", headers

    return identity(first) == identity(second)
