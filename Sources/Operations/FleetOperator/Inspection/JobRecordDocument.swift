import FleetModel

extension JobRecord {
    /// The record as a JSON object, for `gaia job show --json` and `GET /v1/jobs/…`. Payload, output and errors are copied as
    /// they are stored.
    package var document: [UInt8] {
        var json = JSONWriter(reserving: 1_024 + payload.utf8.count + (output?.utf8.count ?? 0) + errors.utf8.count)
        func add(_ name: StaticString, _ value: String?) {
            if let value { json.member(name, value) }
        }
        json.beginObject()
        json.member("subsystem", identity.subsystem)
        json.member("key", identity.key)
        json.member("type", type)
        json.member("state", state)
        add("wait", wait)
        add("ends_as", endsAs)
        if outstandingUndos > 0 { json.member("outstanding_undos", outstandingUndos) }
        json.member("attempt", attempt)
        json.member("max_attempts", attemptsMax)
        json.member("token", token)
        add("worker", worker)
        add("release", release)
        add("subject", subject)
        add("producer", producer)
        add("reply_to", replyTo)
        add("correlation_id", correlationID)
        json.member("created_at", createdAt)
        add("not_before", notBefore)
        add("expires_at", expiresAt)
        add("deadline_at", deadlineAt)
        add("queued_at", queuedAt)
        add("started_at", startedAt)
        add("claimed_at", claimedAt)
        add("finished_at", finishedAt)
        if areDetailsRemoved {
            json.member("details_removed", json: "true")
        } else if level >= .masked {
            json.member("payload", json: payload)
        }
        if let headers { json.member("headers", json: headers) }
        if let output { json.member("output", json: output) }
        add("output_error", outputError)
        if level >= .masked { json.member("errors", json: errors) }
        if let progress { json.member("progress", json: progress) }
        json.member("crashes", crashes)
        add("backoff", backoff)
        json.member("priority", priority)
        add("group", group?.name)
        add("group_failure", group?.onFailure.rawValue)
        if let debounce = group?.debounce {
            json.member("debounce_ms", debounce.quietTime.milliseconds)
            json.member("debounce_max_ms", debounce.delayMax.milliseconds)
        }
        add("replaced_by", replacedBy)
        add("run", run)
        if summary.stepCount > 0 {
            json.member("step_count", summary.stepCount)
            json.member("steps", json: "[\(summary.steps.map(\.document).joined(separator: ","))]")
        }
        if summary.signalCount > 0 {
            json.member("signal_count", summary.signalCount)
            json.member("signals", json: "[\(summary.signals.map(\.document).joined(separator: ","))]")
        }
        json.endObject()
        return json.bytes
    }
}
