@_exported import DurationText

/// # FleetJobs
///
/// Everything you need to write a job: its parameters, its handler, and what the handler can return or throw.
///
/// This module does no I/O. It does not know the broker or the database, so you can test handlers without them. It must
/// not import a driver or anything that only Linux has; `LayerTests` checks that.
///
/// ```
///  JobParameters ──decode──▶ JobDefinition ──run──▶ Outcome ──▶ JobResult
///   (Codable, a type name)    (handler, retry)       (succeeded, failed, …)   (published)
/// ```
///
/// Start with ``JobParameters`` and ``JobDefinition``. A handler gets a ``JobContext``. To say why an attempt failed, it throws a
/// ``JobFailure``.
///
/// ``JobState`` lists the states of a job:
///
/// ```
///  scheduled ─▶ queued ─▶ running ─▶ succeeded
///                 ▲          ├─────▶ discarded      failed for good: a permanent error, or no attempts left
///                 │          ├─────▶ cancelled
///                 │          ├─────▶ indeterminate  interrupted, and not safe to repeat
///                 └ retrying ◀┘
/// ```
///
/// | folder | what it has |
/// |---|---|
/// | `Jobs` | a job, its type, its options, its states, its form as a document, and schedules |
/// | `Handlers` | the definition of a type, and the context that its handler gets |
/// | `Outcomes` | how an attempt ends, and whether the job is retried |
/// | `Steps` | steps, waits, undos and branches as a handler sees them, and jobs that wait for others |
/// | `Attempts` | how one attempt replays and runs its steps, and when it ends |
/// | `Limits` | the limits and locks that a handler can take, and their versions in memory |
/// | `Schemas` | ``JSONSchema``, written by hand or inferred from a type |
/// | `JSON` | reading and writing payloads without changing them |
/// | `Time` | times in payloads, and the cron expression that a job's document can have |
/// | `Text` | comparing names, and quoting them in errors, commands and URLs |
enum FleetJobs {}
