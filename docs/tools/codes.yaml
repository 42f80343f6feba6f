# The meanings of error codes, for docs/reference/errors.md. The generator fails unless Sources has exactly these codes.

# The kind, and the meaning.
jobs:
  call.failed: [permanent, "The job that a step called was discarded or cancelled. A handler can catch the error."]
  cancelled: [cancelled, "Somebody cancelled the job, its run or a job that it waits for. The message has the reason."]
  claim.lost: [throttled, The attempt no longer owns the job.]
  dead-lettered: ["", "The message of an upstream job was dead-lettered. Only the jobs that wait for it see this code."]
  cycle: [permanent, "The job was first in its group, and waited for a job behind it. Send the jobs in another order, or without the group."]
  deadline: [permanent, The job did not finish before its deadline.]
  erased: [cancelled, The person that the job was for has been erased.]
  error: [any, The handler gave no code.]
  expired: [permanent, The job did not start before its expiry.]
  grant.missing: [permanent, "The job's sender lacks the grant for a path, a credential or a command in the payload. The handler has not run. Add the grant, and retry the job."]
  lesson.closed: [permanent, The lesson of the task is closed. Open it with `gaia lesson open`.]
  limit.busy: [throttled, A limit is used up. The job waits for it.]
  limit.closed: [throttled, A limit is closed for the whole fleet. The job waits until it opens.]
  limit.reserved: [permanent, "The handler asked for the limit of a subsystem, a type or a subject. The fleet applies those itself."]
  limit.unavailable: [throttled, "The database did not answer, or the wait is too short ever to get these units."]
  lock.busy: [throttled, Others held the lock until the wait was over.]
  lock.crowded: [throttled, Too many jobs wait for the lock.]
  lock.fenced: [throttled, "The worker has lost its lease, so it cannot take a lock."]
  lock.name: [permanent, "The name of the lock is empty, has more than 200 bytes, or contains U+0000."]
  lock.nested: [permanent, The job already holds the lock or waits for it. Take it only once.]
  lock.unavailable: [throttled, The database did not answer a request for a lock in time.]
  not-needed: [cancelled, "The job runs only on failure and nothing has failed, or it waits for such a job or a withdrawn one."]
  withdrawn: [cancelled, "The job had not started when the job that enqueued it was retried with another payload."]
  outcome.unstorable: [permanent, "The database refused the outcome of an attempt, for example because of a constraint of yours. The message says why. The kind is `unsafe` if a job that must not be repeated had succeeded."]
  output.too-large: [permanent, "The output of a built-in job that only reads is larger than `limits.output_bytes`. Ask for less, let it write a file, or raise the limit."]
  output.unstorable: [output, "The job has succeeded, but its output cannot be written as JSON, is larger than `limits.output_bytes`, or was refused by the database. This is a note in the list of errors."]
  payload.invalid: [permanent, "The payload does not fit its type in a pull worker, or has a member that no release knows. Correct it, and retry the job."]
  poison: [permanent, "The job's worker was lost three times, the last time while it ran only this job."]
  pull-only: [permanent, A Swift worker got a job that only pull workers can run.]
  retried: [retried, An operator ran the job again. This is a note in the list of errors.]
  resolved: [resolved, An operator decided about an indeterminate job. This is a note in the list of errors.]
  signal.timed-out: [permanent, "No signal came in time. A handler can catch the error."]
  step.indeterminate: [unsafe, "A step that must not be repeated has begun and has no result. Resolve the step, or retry the job and repeat it."]
  step.invalid: [permanent, "A step breaks a rule, such as a limit, the form of its name, or a wait outside of `all` and `first`. Change the handler."]
  step.repeated: [permanent, An attempt used the name of a step twice. Give each step its own name.]
  step.skipped: [unsafe, "The handler came to a new step, and had skipped a guarded one. Declare what the deploy has changed and retry the job, or, only if the step is gone and has no new name, resolve it as skipped."]
  step.undecodable: [unsafe, "A recorded result does not fit its type, so the job waits. If the step has an unknown kind or state, upgrade and retry. Otherwise accept that form and retry, or repeat the step if that does no harm, which drops a signal. A step or a call can also be resolved with a valid output."]
  step.unstorable: [permanent, "A step is done, but its result was not stored, for the same reasons as with `output.unstorable`. A handler can catch the error. Resolve the step with an output, or repeat it if that does no harm."]
  task.invalid: [permanent, The payload is not a valid task for a session.]
  timeout: [transient, "The attempt took longer than the type allows, or a pull worker reported no progress for that long."]
  too-old: [permanent, "The handler still postpones the job at its maximum age (a week, or that of the type)."]
  undo.failed: [unsafe, "An undo has failed for good. Retry the job, or undo the step by hand and resolve `undo:NAME`."]
  undo.missed: [unsafe, "The replay did not find the undo of a recorded step, because a result does not decode or a deploy has changed the handler. Resolve the step with a valid result, deploy code that has the undo and retry the job, or undo the step by hand."]
  undo.lost: [unsafe, "A failover or a restore may have lost the record of a step with an undo. Undo it by hand, and retry the job."]
  undo.unknown: [unsafe, "A step or a call with an undo has no result, and may have taken effect. Resolve it as succeeded with its result, or as skipped."]
  worker-lost: [transient, "The worker was lost while it ran the job. The kind is `unsafe` if the job must not be repeated."]
  workflow.invalid: [permanent, "A handler enqueued an invalid job, used another job's key, made a cycle, or read an output of another form."]
  workflow.lost: [transient, "A failover or a restore may have lost the job's children. The job runs again, or is indeterminate if it must not."]
  workflow.unavailable: [transient, "The database did not answer, or the job in `before` does not exist yet."]

rejections:
  conflict: The key belongs to a job with another type, payload, subject or header. Use a new key only if it is meant to be another job.
  crashes-workers: Workers died or hung in the type's `init(from:)` or `validate()` with this payload. Correct the payload or that code.
  expired: The `expiration` that the producer set passed before a worker got the message.
  invalid-json: The body is not JSON in UTF-8, nests deeper than 100 levels, or names a member twice. Or it is not a valid request.
  invalid-parameters: The payload does not fit the type; compare it with `gaia types TYPE`. Or a request was refused and had no `reply_to`.
  malformed: A property or a header does not follow the [message format](amqp.md).
  missing-key: "`message_id` is absent or empty, has more than 200 bytes, or contains a control character."
  overflow: The queue was full.
  poison: The broker delivered the message 100,000 times, and nobody acknowledged it.
  rejected: The message is too large for a worker, or it was refused while `gaia.dead` was full.
  too-large: The body is larger than `limits.payload_bytes`. Store the data elsewhere and let the job fetch it.
  unknown: The message has no header with a reason.
  unknown-format: The header `x-gaia-format` names a [format](amqp.md#formats) that this release does not know. Upgrade, and retry the message.
  unknown-type: The type is misspelt, or no worker with its handler started in time.
  unroutable: No queue fits the job. Its type is misspelt, or no worker has ever served its subsystem.

# The HTTP status, and the meaning.
problems:
  bad_request: [400, "The path, query or body cannot be read, or a query parameter is unknown, repeated or out of range."]
  grants_changed: [401, The token lost a grant during the request. Send the request again.]
  invalid_token: [401, The token is not valid.]
  token_expired: [401, The token has expired. Get a new one.]
  token_revoked: [401, "The token was revoked. Get a new one, with the claim `iat`."]
  unauthorized: [401, The request has no usable credentials.]
  forbidden: [403, The caller is not allowed to do this.]
  internal_type: [403, Only the fleet itself enqueues this type.]
  memory_quota: [403, The quota of memories is used up. Delete some.]
  missing_grant: [403, "The token lacks a [grant](tokens.md). The member `grant` names it."]
  not_for_users: [403, "A user's token cannot send jobs to this subsystem, or put them before those of others. Or one job uses too many of its grants."]
  other_subject: [403, A user's token can send jobs only for that user. Remove `subject`.]
  other_user: [403, "A user's token acts only for that user. Set `learner`, `user` or `person` to the claim `sub`."]
  reply_to_refused: [403, "`reply_to` names a queue of the fleet, or the token belongs to a user. Use `wait`."]
  reserved_key: [403, "The key, group or run begins with `u-HASH-`, `cron/` or `call/`, and is not yours. Choose another."]
  no_route: [404, The gateway has no route for this request.]
  not_found: [404, "There is no such path, job, schedule or other object."]
  unknown_worker: [404, This token has registered no such worker. Register.]
  method_not_allowed: [405, The method is wrong. The header `Allow` has the right ones.]
  request_timeout: [408, The request did not arrive in time.]
  conflict: [409, The request is not possible in the current state.]
  incomplete: [409, The erasure is not complete. Send the request again.]
  job_ended: [409, "The job has ended, so it takes no signal. Retry a discarded job first."]
  token_owns: [409, "The token owns other tokens, schedules or memories, which the message lists. Rotate or remove those tokens, or remove it with `all`."]
  key_conflict: [409, The key belongs to another job or signal. Use a new key only if it is meant to be another one.]
  late_request: [409, "A [request](http.md#repeating-a-request) that was sent later has arrived first, or this one is a day old. Nothing was changed."]
  request_in_progress: [503, A copy of this request is still in progress. Send it again soon.]
  request_id_reused: [409, The `Idempotency-Key` belongs to another request. Give each request its own.]
  limit_busy: [409, The limit is used up. Snooze the job with the `limit` of the response.]
  limit_closed: [409, The limit is closed. Snooze the job with the `limit` of the response.]
  lock_busy: [409, "Others hold the lock. Ask again with `wait`, or snooze the job."]
  name_in_use: [409, "Another live worker has this name, or another token's grant reserves it. Choose another name."]
  overlap: [409, "An earlier run of the schedule has not ended, and the schedule allows no overlap."]
  file_refused: [409, "The file cannot be read or written, for example because the path is a directory."]
  root_differs: [409, "`gaia web` has another directory or bucket for the root than the workers. Give it their `file.roots`."]
  root_local: [409, Each worker has its own files in this root. Let a job copy the file to a shared root.]
  root_missing: [409, "`gaia web` does not have the root, or cannot open it. Check its `file.roots`."]
  stale_epoch: [409, "The worker's lease has ended. Stop its jobs, and register with the old id as `previous`."]
  enqueue_again: [409, "A failover may have lost the children of this attempt. Enqueue them again, or fail the attempt."]
  job_held_up: [503, "A job is locked, or a trigger refuses its outcome. Send each outcome again by itself, and go on claiming."]
  stale_token: [409, The worker no longer owns these jobs. Drop them.]
  question_closed: [409, "The question has an answer or was withdrawn, or its task has ended."]
  superseded: [409, The worker has sent another claim or registered again. Use the newer claim.]
  wrong_mode: [409, Swift workers serve this subsystem. Use `gaia subsystem set NAME --pull`.]
  wrong_setting: [409, A setting of the server prevents this request.]
  wrong_state: [409, The job or other object is not in a state that allows this.]
  details_removed: [410, "Retention has removed the job's output, steps and log."]
  precondition_failed: [412, "The file is not the version in `If-Match`, or it exists although `If-None-Match` is `*`."]
  too_large: [413, The body or a part of it is too large. Send less.]
  unsupported_media_type: [415, "The body is not `application/json` in UTF-8, or it is compressed."]
  range_not_satisfiable: [416, The range begins after the end of the file.]
  invalid: [422, "The body is JSON, but a member is missing, unknown or out of range."]
  invalid_job: [422, "The job is malformed, its payload does not fit its type, or the fleet does not know the type."]
  invalid_signal: [422, "The signal has an invalid name, key or subsystem, or its payload is too large."]
  step.invalid: [422, A step breaks a rule. Fail the job as `permanent` with this code.]
  step.repeated: [422, The attempt has used this name for a step already. Fail the job as `permanent` with this code.]
  upgrade_required: [426, This path needs a WebSocket.]
  quota_exceeded: [429, "The token has used its requests for today. The quota starts again at 00:00 UTC."]
  rate_exceeded: [429, The token sends more requests a second than it is allowed to.]
  too_many_locks: [429, "The worker has 1,000 locks and permits. Release some."]
  too_many_open: [429, The client has too many open requests at the gateway.]
  too_many_requests: [429, The token has used its share of the server.]
  too_many_signals: [429, The job has too many signals that it has not read.]
  too_many_unfinished: [429, "The token has more unfinished jobs, schedules, signals, steps and logs than `http.unfinished_jobs` allows."]
  too_many_workers: [429, The token has as many live workers as `pull.workers` allows. Let some leave.]
  internal_error: [500, The server has a bug. See its log.]
  bad_gateway: [502, The service behind the gateway sent an invalid response.]
  key_locked: [503, An open transaction has sent a signal with this key. Send it again later.]
  not_confirmed: [503, "The connection to the broker broke, so the job may be enqueued or not. Send it again."]
  not_enqueued: [503, The job was not enqueued. Send it again.]
  unavailable: [503, "The broker, the database or a service is unavailable, or the server is full."]
  gateway_timeout: [504, The service behind the gateway did not respond within `gateway.silence_ms`.]
  loop_detected: [508, The gateway has forwarded the request to itself. Check the route and the addresses of its service.]
  not_sent: [AMQP, The signal was not stored. The message says why.]

closes:
  1012: The process stops. Connect again after `retry_ms`.
  1013: There are too many clients or requests. Connect again after `retry_ms`.
  4400: A frame is invalid, is not JSON, or is too large. Fix the client.
  4401: The token is missing, invalid, expired or revoked. Connect with a new token.
  4403: The token has no grant for any topic. Add a grant.
  4408: The client did not read, or did not answer a ping, for `live.timeout_ms`. Connect again after `retry_ms`.

sql:
  "22004": The subsystem or the key is null.
  "22023": An argument is not valid. The message says which.
  "23505": The key belongs to another job or signal, or the step is already recorded.
  "42501": The application's role lacks a grant, or cannot call this function. The message says which.
  42P16: A migration has added a counter that could repeat its numbers after a restore. Declare it as `bigserial`.
  "54000": A bound is reached, such as the number of signals that a job has not read.
  "55000": The state does not allow this. For example, the job has ended, or the attempt no longer owns it.
  55P03: Another transaction keeps the lock's name or a table busy. Try again.
  GA001: The token has registered no such pull worker.
  GA002: The pull worker's lease has ended.
  GA003: Another worker or token has this worker's name.
  GA004: The token lacks a grant for this worker.
  GA006: The registration or claim of a pull worker is not valid.
  GA007: The other kind of worker, Swift or pull, serves this subsystem.
  GA100: "`gaia migrate` refuses this database, and has changed nothing. The message says why."
  GA008: The token has too many live workers.
  GA009: A failover or a restore may have lost the jobs that this attempt has enqueued.
  GM403: The quota of memories is used up.
  GM404: The user has no memory with the id in `replaces`.
  GM409: The memory conflicts with another, the user has too many, or the user is erased.
  GM422: The database cannot stem this language.
  GM503: A running job still uses a memory, so nothing was deleted. Try again later.
  LK001: The lock is not held with this token, or the request no longer waits. Stop the work that needed the lock.
  LK002: Too many requests wait for this lock. Try again later.
  LK003: The transaction is not `read committed`. Call lock functions in a separate transaction.
