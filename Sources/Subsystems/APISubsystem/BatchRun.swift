import FleetModel

/// One attempt at a batch. It makes several calls at a time, each with its own key, until all have finished.
///
/// A retry of the batch makes all calls again, with the same keys. So if one call must not be repeated (unsafe), the batch is not
/// retried. Otherwise the batch is retried if a retry can help any of its failed calls.
///
/// If a limit is used up at the first call, the batch waits in the backlog. Later calls wait in the slot, so that none is repeated.
struct BatchRun {
    private let parameters: BatchParameters
    private let caller: APICaller
    private let context: JobContext

    init(_ parameters: BatchParameters, _ caller: APICaller, _ context: JobContext) {
        self.parameters = parameters
        self.caller = caller
        self.context = context
    }

    private typealias CallResult = Result<RequestOutput, JobFailure>

    func run() async throws -> BatchOutput {
        let results = try await results()
        let failures = results.compactMap { if case .failure(let failure) = $0 { failure } else { nil } }
        let succeeded = results.count - failures.count
        let isSuccess = parameters.require == .all ? failures.isEmpty : succeeded > 0
        let failure = isSuccess ? nil : Self.failure(of: failures, among: results.count)
        if failure?.limitWait == nil { caller.metrics.batchEnded(isSuccess: isSuccess) }
        if let failure { throw failure }
        return BatchOutput(succeeded: succeeded, failed: failures.count, calls: results.map(report))
    }

    /// In the order of the calls.
    private func results() async throws -> [CallResult] {
        let calls = parameters.calls
        let inlineBytesMax = min(caller.settings.responseBytesMax, caller.settings.batchBytesMax / calls.count)
        let (caller, context) = (caller, context)
        return try await withThrowingTaskGroup(of: (Int, CallResult).self) { group in
            let (opening, hasBegun) = AsyncStream.makeStream(of: Void.self)
            func start(_ index: Int) {
                let wait = index == 0 ? LimitBound.waitDefault : max(LimitBound.waitDefault, LimitBound.waitLong)
                group.addTask {
                    defer { hasBegun.finish() }
                    let key = "\(context.idempotencyKey)/\(index)"
                    do {
                        let output = try await LimitBound.$waitDefault.withValue(wait) {
                            try await caller.call(calls[index], key: key, inlineBytesMax: inlineBytesMax, context) {
                                hasBegun.yield()
                            }
                        }
                        return (index, .success(output))
                    } catch {
                        // Not a failure of the call: the job was cancelled, or has lost its claim.
                        try Task.checkCancellation()
                        if error is ClaimLost { throw error }
                        return (index, .failure(JobFailure(error)))
                    }
                }
            }
            let width = min(parameters.concurrency ?? BatchParameters.concurrencyDefault, calls.count)
            var results = [CallResult?](repeating: nil, count: calls.count)
            var (next, done, failed) = (1, 0, 0)
            func fill() {
                while next < min(calls.count, done + width) {
                    start(next)
                    next += 1
                }
            }
            start(0)
            let isAdmitted = await opening.contains { _ in true }
            if isAdmitted { fill() }
            while let (index, result) = try await group.next() {
                if !isAdmitted, index == 0, case .failure(let failure) = result, failure.code == "limit.busy" {
                    throw failure
                }
                results[index] = result
                done += 1
                if case .failure = result { failed += 1 }
                context.progress(
                    Double(done) / Double(calls.count),
                    "\(done) of \(calls.count) calls" + (failed > 0 ? ", \(failed) failed" : ""))
                fill()
            }
            return results.compactMap(\.self)
        }
    }

    private func report(_ result: CallResult) -> CallReport {
        switch result {
        case .success(var output):
            let kept = parameters.keepHeaders.map { Set($0.map { $0.lowercased() }) } ?? ["content-type"]
            output.headers = output.headers.filter { kept.contains($0.key) }
            return CallReport(response: output, error: nil)
        case .failure(let failure): return CallReport(response: nil, error: CallError(failure))
        }
    }

    private static func failure(of failures: [JobFailure], among calls: Int) -> JobFailure {
        // With a used-up limit and calls that were made, waiting without a growing pause could repeat those calls forever.
        if failures.allSatisfy({ $0.limitWait != nil && ($0.code != "limit.busy" || failures.count == calls) }),
            let longest = failures.max(by: { $0.limitWait?.pause ?? .zero < $1.limitWait?.pause ?? .zero })
        {
            return longest
        }
        var pause: Duration?
        var (hasTransient, hasUnsafe) = (false, false)
        for failure in failures {
            switch failure.kind {
            case .throttled(let asked): pause = max(pause ?? .zero, asked)
            case .transient: hasTransient = true
            case .unsafe: hasUnsafe = true
            case .permanent: break
            }
        }
        let kind: JobFailure.Kind =
            if hasUnsafe { .unsafe } else if let pause { .throttled(retryAfter: pause) } else if hasTransient {
                .transient
            } else { .permanent }
        let first = failures.first.map { "; the first error: \($0.description.prefix(500))" } ?? ""
        return JobFailure(
            kind, code: "api.batch-failed", message: "\(failures.count) of \(calls) calls failed\(first)")
    }
}
