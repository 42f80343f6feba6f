"""Send and run the jobs of GAIA Fleet, over its HTTP API. docs/reference/python.md is the guide.

The modules, in the order in which to read them:

Sending
    fleet        the entry point: declares job types, and reaches the fleet
    client       what it shares with its job types and handles
    definitions  a handler with its name and its rules
    forms        the forms of a handler, for type checkers
    job_types    makes and sends the jobs of one type
    parameters   turns arguments into a payload, and back
    keys         makes the key of a job that has none
    handles      follows a job or a run, and waits for a result
    options      the options of a job
    values       converts values to JSON and back, or refuses them
    schemas      describes types to the fleet
    members      declares which members of a payload a handler knows
    marks        the types of parameters that need a grant, such as paths
    transaction  sends a job in the application's transaction
    connection   repeats a request until it is answered
    errors       the errors of senders and handlers
    hooks        the application's code around each process, job, step and send
    traces       carries a trace from the sender to the handler

One attempt
    runner       runs a handler, and yields its outcome
    attempt      the state of one run of a handler
    job          what a handler can do: steps, waits, children, locks
    declarations the options of a step, and its undo
    steps        the rules of steps and waits, and of winding down
    record       what earlier attempts have recorded
    branches     which branches run, and why the others have parked
    groups       `all` and `first`
    runtimes     threads for a plain handler, and tasks for an async one
    threads      the threads for the blocking code of async handlers
    strays       finds the tasks, threads and time limits that a wait would drop

The worker: supervisor ──▶ fork server ──▶ children
    command      the program `gaia-fleet`, whose process is the supervisor
    worker       the supervisor holds the lease, claims jobs, and reports outcomes
    pool         the supervisor gives jobs to children, and replaces or kills them
    slots        what the supervisor knows about each job and each child
    forkserver   the process that starts the children, and kills them if the supervisor fails
    boot         the script of a new child, which imports the application
    child        a process that runs handlers
    interrupts   raises Stopped in a plain handler, from a signal
    loop         the event loop of a child
    logs         keeps the worker's own log working
    system       sockets, signals and /proc
    health       answers health checks

Optional
    testing      runs handlers without servers
    simulation   the steps of a job in those tests
    replays      checks new code against the record of a real job
    recording    collects what a test sends
    django       an app for Django
"""

from .attempt import JobFacts
from .declarations import StepOptions, Undo
from .definitions import Rules
from .errors import (
    Busy,
    CallFailed,
    Cancelled,
    Failure,
    FleetError,
    JobError,
    SignalTimedOut,
    Snooze,
    StepError,
    StepFailed,
    Stopped,
    Suspended,
)
from .fleet import Fleet
from .handles import Handle, Run
from .hooks import Hooks
from .job import Job, PlainJob, Upstream
from .job_types import JobFunction, JobType
from .marks import CommandName, CredentialName, ReadPath, Visible, WritePath
from .options import NewJob, Options, Schedule, always, on_failure

__version__ = "0.2.0"
__all__ = [
    "Busy", "CallFailed", "Cancelled", "CommandName", "CredentialName", "Failure", "Fleet", "FleetError", "Handle", "Hooks",
    "Job", "JobError", "JobFacts", "JobFunction", "JobType", "NewJob", "Options", "PlainJob", "ReadPath", "Rules", "Run",
    "Schedule", "SignalTimedOut", "Snooze", "StepError", "StepFailed", "StepOptions", "Stopped", "Suspended", "Undo", "Upstream",
    "Visible", "WritePath", "always", "on_failure",
]  # fmt: skip
