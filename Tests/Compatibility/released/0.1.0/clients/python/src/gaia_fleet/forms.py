"""Only for type checkers: the forms of a handler. A sender passes no job, and gets no coroutine.

A handler must fit both overloads of a form. The first keeps the function as it is, with the parameters D and the result T.
The second finds the parameters A and the output R of its jobs. With `Concatenate` alone, mypy would give up on each handler
that has `Any` or `**keywords` in its signature.
"""

from collections.abc import Callable, Coroutine
from typing import Any, ParamSpec, Protocol, TypeAlias, TypeVar, overload

from .job import Job, PlainJob
from .job_types import JobFunction

A = ParamSpec("A")
D = ParamSpec("D")
R = TypeVar("R")
T = TypeVar("T")
J_contra = TypeVar("J_contra", contravariant=True)
R_co = TypeVar("R_co", covariant=True)
T_co = TypeVar("T_co", covariant=True)
Async: TypeAlias = Coroutine[Any, Any, R]


class JobFirst(Protocol[J_contra, A, R_co, D, T_co]):
    """Its first parameter has the name `job`."""

    @overload
    def __call__(self, *arguments: D.args, **keywords: D.kwargs) -> T_co: ...
    @overload
    def __call__(self, job: J_contra, *arguments: A.args, **keywords: A.kwargs) -> R_co: ...


class AnyNameFirst(Protocol[J_contra, A, R_co, D, T_co]):
    """Its first parameter takes the job under another name."""

    @overload
    def __call__(self, *arguments: D.args, **keywords: D.kwargs) -> T_co: ...
    @overload
    def __call__(self, job: J_contra, /, *arguments: A.args, **keywords: A.kwargs) -> R_co: ...


class OnlyKeywords(Protocol[J_contra]):
    """It needs only its job, and takes any keyword. There is nothing to check."""

    def __call__(self, job: J_contra, /, *, any_keyword: Any = ...) -> Any: ...


class WithoutJob(Protocol[A, R_co, D, T_co]):
    """All its parameters are members of the payload."""

    @overload
    def __call__(self, *arguments: D.args, **keywords: D.kwargs) -> T_co: ...
    @overload
    def __call__(self, *arguments: A.args, **keywords: A.kwargs) -> R_co: ...


class Decorator(Protocol):
    """What `Fleet.job` returns if it gets a name or options."""

    @overload
    def __call__(self, handler: JobFirst[Job, A, Async[R], D, T], /) -> JobFunction[A, R, D, T]: ...
    @overload
    def __call__(self, handler: JobFirst[PlainJob, A, R, D, T], /) -> JobFunction[A, R, D, T]: ...
    @overload
    def __call__(self, handler: AnyNameFirst[Job, A, Async[R], D, T], /) -> JobFunction[A, R, D, T]: ...
    @overload
    def __call__(self, handler: AnyNameFirst[PlainJob, A, R, D, T], /) -> JobFunction[A, R, D, T]: ...
    @overload
    def __call__(self, handler: OnlyKeywords[Job] | OnlyKeywords[PlainJob], /) -> JobFunction[..., Any, ..., Any]: ...
    @overload
    def __call__(self, handler: WithoutJob[A, Async[R], D, T], /) -> JobFunction[A, R, D, T]: ...
    @overload
    def __call__(self, handler: Callable[A, R], /) -> JobFunction[A, R, A, R]: ...
