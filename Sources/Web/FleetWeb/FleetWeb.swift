@_exported import FleetHTTP

/// # FleetWeb
///
/// `gaia web`: everything over HTTP. Clients without AMQP enqueue, show, wait for and cancel jobs, and manage schedules. Pull workers
/// claim and complete jobs; their part is in the folder `Pull`. The folder `Live` gives events to clients (``LiveHub``).
/// The folder `Registry` has the service registry, and answers what gateways request for their clients. Requests for memories go to
/// a ``MemoryService``.
///
/// ```
///  client ──▶ HTTPService ─▶ Responder    checks target, token, method, query and body; an error is a Problem
///                              └─▶ JobAPI ─┬─ Enqueuer ──▶ gaia.jobs, or the ledger
///                                          ├─ FleetStore        show, cancel, schedules
///                                          ├─ PullAPI, WaitingClaims ◀── gaia.offer ◀── OfferIntake ◀── job queues
///                                          └─ WaitRegistry ◀── gaia.wait.… ◀── results of jobs that somebody waits for
/// ```
///
/// Waiting does not poll. When a job ends, its worker sends the result to the reply queue of this process. If the job was
/// enqueued here, the queue is in its `reply_to`. Otherwise the waiting request adds a row to `gaia.waiter`, which the worker
/// reads. The result only wakes the request, which then answers from the ledger.
///
/// Results can be lost with the connection to the broker. So all waiting requests read the ledger when the connection is back.
///
/// `openapi.json`, in this folder, describes the interface. A test checks that they match.
enum FleetWebOverview {}
