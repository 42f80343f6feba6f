import CurlClient
import FleetModel
import FleetObservability
import FoundationEssentials
import Outbound
import RootedFiles
import Roots
import SubsystemKit
import Tracing

/// Makes one HTTP call.
///
/// ```
///  slot (HostGate) ▶ breaker ▶ other workers' breakers ▶ the fleet's limits ▶ CurlMulti ▶ ResponseBody ▶ output
///   ▲                   │ open        │ open                  │ exhausted       │            │
///   │                   └─────────────┴── backlog ◀───────────┘                 ├─ failed ───┴─▶ JobFailure, by kind
///   └──────────────── release everything, then the same for the next host ──────┘ redirect
///  after each hop: breaker and metrics record the result; Retry-After begins a HostPause
/// ```
struct APICaller: Sendable {
    let curl: CurlMulti
    let gate: HostGate
    let breakers: BreakerTable
    let settings: APISettings
    /// Where large bodies go. Nil if the worker has no writable root.
    let results: ResultFiles?
    /// Where the files of requests are. Nil if the worker has no root.
    let roots: Roots?
    /// Nil if libcurl looks up the names.
    let resolver: Resolver?
    let credentials: CredentialStore
    let repeats: RepeatRules
    let metrics: APIMetrics

    /// A timeout counts as a failure of the host only if the call's limit was at least this long.
    private static let timeoutCountsFrom = Duration.seconds(1)
    /// How many bytes to buffer if the file is slower than the server.
    private static let receiveWindow = 64 << 10

    /// - Parameter key: the same for all attempts. It is sent as the idempotency key.
    func call(_ parameters: RequestParameters, key: String, _ context: JobContext) async throws -> RequestOutput {
        let begin = ContinuousClock.now
        var failure: (any Error)?
        defer {
            metrics.ended(with: failure, after: ContinuousClock.now - begin)
            metrics.note(curl.statistics, gate.load, of: settings.connections, breakers.counts())
        }
        do {
            return try await credentials.withCredentials { credentials in
                let call = Call(
                    fileTarget: try fileTarget(parameters, context),
                    body: try await RequestBody(parameters, key: key, roots: roots, context), parameters: parameters,
                    key: key, credentials: credentials, context: context)
                return try await credentials.renewingTokens { try await answered(call) }
            }
        } catch let error as FileError {
            failure = JobFailure(error)
            throw JobFailure(error)
        } catch {
            failure = error
            throw error
        }
    }

    /// The values that all hops of a call share.
    private struct Call {
        let fileTarget: ResponseBody.FileTarget?
        let body: RequestBody
        let parameters: RequestParameters
        let key: String
        let credentials: JobCredentials
        let context: JobContext
    }

    /// The result of one hop.
    private enum HopEnd {
        case answer(RequestOutput)
        case redirect(CurlHop)
    }

    /// Makes the call and follows its redirects. Each hop is a call to its own host, with that host's limits. Everything that a
    /// hop holds is released before the next one waits, so hosts that redirect to each other cannot cause a deadlock.
    private func answered(_ call: Call) async throws -> RequestOutput {
        var request = request(call)
        try await call.credentials.authorize(&request, with: call.parameters.credentials, key: call.key)
        var hop: CurlHop
        do throws(CurlError) { hop = try CurlHop(request) } catch { throw JobFailure(error) }
        var spent = Duration.zero
        // The hop that the server has executed before it redirected.
        var executed: CurlHop?
        while true {
            do {
                switch try await admitted(hop, &spent, call) {
                case .answer(let output): return output
                case .redirect(let next):
                    // 307 and 308 ask to send the same request to another URL. Any other redirect means that a POST was executed.
                    if hop.hasEffect && !next.hasEffect { executed = hop }
                    hop = next
                }
            } catch {
                guard let executed else { throw error }
                // A worker that stops hands its job back, so the request would be sent again.
                let isStopped = Task.isCancelled || error.isCancellation
                throw isStopped && repeats.honoursKey(executed, of: call.parameters) ? error : Self.failureOfNext(error)
            }
        }
    }

    /// The failure of a redirect whose original request was executed, and so must not be repeated.
    private static func failureOfNext(_ error: any Error) -> any Error {
        let failure = JobFailure(error)
        switch failure.kind {
        case .permanent, .unsafe: return failure
        case .transient, .throttled:
            return JobFailure(
                .unsafe, code: failure.code,
                message:
                    "the server executed the request and redirected, so the call is not repeated; the redirect failed: "
                    + failure.message)
        }
    }

    /// Acquires everything that a hop needs, makes the request, and releases it.
    private func admitted(_ hop: CurlHop, _ spent: inout Duration, _ call: Call) async throws -> HopEnd {
        let (service, context) = (hop.url.authority, call.context)
        let slot = try await gate.enter(service)
        defer { gate.leave(slot) }

        let permit: CircuitBreaker.Permit
        switch breakers.admit(service) {
        case .go(let granted): permit = granted
        case .wait(let pause): throw Self.circuitOpen(service, pause)
        }
        var end = CircuitBreaker.CallEnd.nothing
        defer {
            if breakers.end(service, permit, end) == .opened {
                metrics.breakerOpened()
                // Tells the other workers, which can ignore it: see checkOtherBreakers(_:_:).
                context.limits.close(LimitName.breaker(service), for: settings.breaker.coolDown)
            }
        }
        if !permit.isProbe { try await checkOtherBreakers(service, context) }
        let limit = LimitName.host(hop.url.host)
        // A job that leaves its slot starts again from its first request, so a redirect waits longer.
        let wait = hop.redirects > 0 ? max(LimitBound.waitDefault, LimitBound.waitLong) : LimitBound.waitDefault
        // Only the origin of the job's URL gets its credentials.
        let isFirstOrigin = try hop.redirects == 0 || hop.url.origin == CurlURL(call.parameters.url).origin
        let pause = HostPause(
            "api", host: hop.url.host, credentials: isFirstOrigin ? call.parameters.credentials : nil, context)
        // The permit comes first, because it costs nothing to return it.
        return try await context.limits.withPermit(limit, within: wait) {
            try await pause.check()
            try await LimitBound.$waitDefault.withValue(wait) { try await Self.spend(of: limit, context.limits) }
            return try await exchange(hop, &spent, call, pause, &end)
        }
    }

    /// Takes a unit of the host's rate and one of the rate of all calls, or none.
    private static func spend(of host: String, _ limits: any JobLimits) async throws {
        try await limits.spend(1, of: host)
        do { try await limits.spend(1, of: LimitName.all) } catch {
            (limits as? any RefundingLimits)?.refund(1, of: host)
            throw error
        }
    }

    /// Fails if another worker's circuit breaker for the service is open. The cause can be that worker's own network, so a worker
    /// whose calls succeed continues.
    private func checkOtherBreakers(_ service: String, _ context: JobContext) async throws {
        do {
            try await context.limits.spend(1, of: LimitName.breaker(service), within: .zero)
        } catch LimitError.closed(_, let pause) {
            guard !breakers.isProvenHealthy(service) else { return }
            throw Self.circuitOpen(service, pause)
        } catch is LimitError {
            // The limits are not available. Continue without this information.
        }
    }

    private static func circuitOpen(_ service: String, _ pause: Duration) -> JobFailure {
        JobFailure(
            LimitWait(name: LimitName.breaker(service), pause: pause),
            code: "api.circuit-open",
            message: "too many calls to \(service) have failed; the circuit breaker stops calls for another \(pause)")
    }

    /// - Parameter spent: how much of the call's time limit the previous hops have used.
    private func exchange(
        _ hop: CurlHop, _ spent: inout Duration, _ call: Call, _ pause: HostPause,
        _ end: inout CircuitBreaker.CallEnd
    ) async throws -> HopEnd {
        var request = hop.step
        request.isSentOnce = hop.hasEffect && !repeats.honoursKey(hop, of: call.parameters)
        // If no time is left, the request ends with a timeout as usual.
        request.timeout = max(request.timeout - spent, .milliseconds(1))
        let secrets = call.credentials.used
        let body = ResponseBody(
            hop: hop, hasBody: request.method != "HEAD", inlineBytesMax: settings.responseBytesMax,
            fileTarget: call.fileTarget, secrets: secrets, expects: call.parameters.expects)
        let span = Self.span(of: &request, hop, secrets, call.context)
        do {
            // Before the request is sent: if the response cannot be stored, there is no call.
            try await body.prepare()
            var response: CurlResponse?
            let begin = ContinuousClock.now
            defer { spent += ContinuousClock.now - begin }
            try await resolver?.addAddresses(to: &request, for: hop.url, hasProxy: settings.addresses.proxy != nil)
            do {
                response = try await curl.perform(request) { piece in
                    switch piece {
                    case .head(let head):
                        // The request is repeated only if no earlier hop can have had an effect.
                        if !call.parameters.hasEffect || hop.hasEffect {
                            try call.credentials.checkTokens(status: head.status, from: hop.url.text)
                        }
                        try await body.begin(head)
                    case .bytes(let bytes): try await body.take(bytes)
                    }
                }
            } catch is ResponseBody.StopReading {}
            let head = await body.head
            if let status = response?.status ?? head?.status { Self.end(span, status) }
            if let next = await body.next {
                await body.abandon()
                end = .success
                if let head, hop.hasMoved(to: next, status: head.status) {
                    throw JobFailure(movedTo: next.url, status: head.status, without: secrets)
                }
                return .redirect(next)
            }
            if let head, await !body.isExpected {
                end = head.status >= 500 && head.hostPause == nil ? .failure : .success
                if let length = head.hostPause {
                    metrics.retryAfterHonoured()
                    pause.begin(for: length)
                }
                let kind = StatusRules.kind(
                    of: head.status, retryAfter: head.requestedPause, retried: call.parameters.retryStatus,
                    hasEffect: hop.hasEffect)
                throw JobFailure(kind, status: head.status, excerpt: await body.excerpt)
            }
            guard var response else { preconditionFailure("an expected response was cut short") }
            end = .success
            let content = try await body.finish()
            response.redirects = hop.redirects
            response.duration += spent
            return .answer(try RequestOutput(response, content, for: call.parameters, without: secrets))
        } catch {
            await body.abandon()
            if let error = error as? CurlError { end = Self.verdict(error, request) }
            // Ignored if the response has already ended the span.
            span.fail((error as? CurlError)?.kind.code ?? "\(type(of: error))")
            let isExpected = await body.isExpected
            let failure = Self.failure(error, isFile: call.fileTarget != nil, isAnswered: isExpected && hop.hasEffect)
            guard request.isSentOnce else { throw failure }
            let status = await body.head?.status
            let isUnknown = Self.isOutcomeUnknown(error, JobFailure(failure).kind, status, call.parameters)
            throw isUnknown ? JobFailure(outcomeUnknown: JobFailure(failure)) : failure
        }
    }

    /// Whether the job of a failed request must wait for an operator, if its server may ignore the key.
    ///
    /// - Parameter status: nil if no response has begun.
    private static func isOutcomeUnknown(
        _ error: any Error, _ kind: JobFailure.Kind, _ status: Int?, _ parameters: RequestParameters
    ) -> Bool {
        guard let status else { return (error as? CurlError)?.mayHaveArrived == true }
        // The job says that this status is a reason to send the request again.
        if parameters.retryStatus?.contains(status) == true { return false }
        return kind != .permanent && kind != .unsafe && StatusRules.mayHaveExecuted(status)
    }

    /// Starts the span of a hop, and sends its context to the server instead of the job's own.
    private static func span(
        of request: inout CurlRequest, _ hop: CurlHop, _ secrets: UsedSecrets, _ context: JobContext
    ) -> any Span {
        let tracer = InstrumentationSystem.tracer
        let span = tracer.startSpan(request.method, ofKind: .client)
        span.set([
            "http.request.method": .string(request.method), "server.address": .string(hop.url.host),
            "server.port": hop.url.authority.split(separator: ":").last.flatMap { Int64($0) }.map { .int64($0) },
            // The query can contain secrets, and so can a path that a redirect has chosen.
            "url.full": .string(secrets.redacting(String(hop.url.text.prefix { $0 != "?" && $0 != "#" }))),
            "http.request.resend_count": hop.redirects > 0 ? .int(Int64(hop.redirects)) : nil,
        ])
        if let text = tracer.traceparent(of: span.context),
            // Replace the job's own traceparent, but not one that the job's parameters set for this call.
            let own = request.headers.firstIndex(where: { $0 == ("traceparent", context.traceparent ?? "") })
        {
            request.headers[own].value = text
        }
        return span
    }

    private static func end(_ span: any Span, _ status: Int) {
        span.set(["http.response.status_code": .int(Int64(status))])
        if status < 400 { span.end() } else { span.fail("\(status)") }
    }

    private func request(_ call: Call) -> CurlRequest {
        let parameters = call.parameters
        var fields = (parameters.headers?.pairs ?? []).filter { $0.name.lowercased() != "content-type" }
        func add(_ name: String, _ value: String?) {
            guard let value, !fields.contains(where: { $0.name.lowercased() == name.lowercased() }) else { return }
            fields.append((name, value))
        }
        // The same for all attempts, so that a service that supports the header executes the call once.
        add("Idempotency-Key", RepeatRules.header(for: call.key))
        add("traceparent", call.context.traceparent)
        add("Content-Type", call.body.type)
        var request = CurlRequest(
            method: parameters.method ?? "GET", url: parameters.url, headers: fields,
            // ResponseBody enforces the limit, which depends on the status.
            maxResponseBytes: .max, receiveWindow: Self.receiveWindow,
            followRedirects: parameters.followRedirects ?? 0,
            caFile: settings.caFile)
        call.body.add(to: &request)
        request.timeout = parameters.timeout(uploading: request.upload?.length ?? 0)
        return request
    }

    private func fileTarget(_ parameters: RequestParameters, _ context: JobContext) throws -> ResponseBody.FileTarget? {
        let destination = parameters.destination
        guard destination != .inline else { return nil }
        guard let results else {
            // Without a writable root, automatic means inline.
            guard destination == .file || parameters.file != nil else { return nil }
            throw JobFailure(
                .permanent, code: "api.no-file-root",
                message: "this worker cannot write files; add a writable directory to file.roots")
        }
        return ResponseBody.FileTarget(
            open: { try await results.sink(for: context, at: parameters.file, reserving: $0) },
            bytesMax: settings.fileBytesMax, isForAll: destination == .file, isNamed: parameters.file != nil)
    }

    /// Whether an error counts as a failure of the host.
    private static func verdict(_ error: CurlError, _ request: CurlRequest) -> CircuitBreaker.CallEnd {
        switch error.kind {
        case .resolve, .connect, .tls, .interrupted, .badAnswer: .failure
        case .timeout: request.timeout >= timeoutCountsFrom ? .failure : .nothing
        case .tooLarge, .tooManyRedirects: .success
        case .proxy, .proxyRefused: .nothing
        case .protocolNotAllowed, .badURL, .badRequest, .addressRefused, .overloaded, .cancelled, .closed, .system:
            .nothing
        }
    }

    private static func failure(_ error: any Error, isFile: Bool, isAnswered: Bool) -> any Error {
        switch error {
        case let error as CurlError: JobFailure(error)
        case let error as ResponseBody.TooLarge: JobFailure(error, isFile: isFile)
        case let error as FileError: isAnswered ? JobFailure(answeredButNotSaved: error) : JobFailure(error)
        default: error
        }
    }
}

extension CurlHop {
    /// Whether a redirect turns a POST into a GET although it only says that the URL has moved. The server has then not executed the
    /// POST, and the GET would usually succeed.
    fileprivate func hasMoved(to next: CurlHop, status: Int) -> Bool {
        guard hasEffect, !next.hasEffect else { return false }
        let isUpgrade = !url.isHTTPS && next.url.isHTTPS && (url.host, url.path) == (next.url.host, next.url.path)
        return status == 301 || (status == 302 && isUpgrade)
    }
}
