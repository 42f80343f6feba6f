"""Carries a trace from the sender to the handler, if OpenTelemetry is installed."""

from contextlib import AbstractContextManager, nullcontext
from importlib.util import find_spec
from typing import Any

_IS_INSTALLED = find_spec("opentelemetry") is not None and find_spec("opentelemetry.trace") is not None
if _IS_INSTALLED:
    from opentelemetry import trace
    from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

    _tracer, _propagator = trace.get_tracer("gaia_fleet"), TraceContextTextMapPropagator()


def traceparent() -> str | None:
    """The current span, as a header."""
    headers: dict[str, str] = {}
    if _IS_INSTALLED:
        _propagator.inject(headers)
    return headers.get("traceparent")


def span(claim: dict[str, Any]) -> AbstractContextManager[object]:
    """The span of one attempt."""
    if not _IS_INSTALLED:
        return nullcontext()
    # Without a provider and a parent, a span has no effect, but costs as much as all else in a short job.
    if not claim.get("traceparent") and isinstance(trace.get_tracer_provider(), trace.ProxyTracerProvider):
        return nullcontext()
    parent = _propagator.extract({"traceparent": claim.get("traceparent") or ""})
    attributes = {"gaia.job.id": claim["id"], "gaia.job.attempt": claim["attempt"]}
    return _tracer.start_as_current_span(claim["type"], parent, trace.SpanKind.CONSUMER, attributes)
