import AMQPClient
import FleetBroker
import FleetModel
import GAIAFleetJobs
import Logging
import Synchronization
import SystemThreads

/// Keeps the order of groups when jobs are sent in several parts. If a job must be sent again, the later jobs of its group are not
/// sent: they would overtake it.
package struct GroupGaps {
    private var groups: Set<JobIdentity> = []

    package init() {}

    /// - Returns: a report for each job, in the same order.
    package mutating func send(
        _ documents: [JobDocument], with send: ([JobDocument]) async throws -> [EnqueueResult]
    ) async throws -> [EnqueueResult] {
        let isHeld = documents.map { $0.isImmediate && $0.job.groupIdentity.map(groups.contains) == true }
        var sent = try await send(zip(documents, isHeld).filter { !$1 }.map(\.0))[...]
        let held = "an earlier job of its group was not enqueued; send both again"
        let reports = zip(documents, isHeld).map { $1 ? EnqueueResult($0.job, .failed, held) : sent.removeFirst() }
        for (document, report) in zip(documents, reports)
        where document.isImmediate && !report.isSafe && !report.isFinal {
            if let group = document.job.groupIdentity { groups.insert(group) }
        }
        return reports
    }
}

/// Sends a client's jobs to the broker. Immediate jobs go directly to their queue. Scheduled jobs, and those with a priority or a group,
/// go to the dispatcher.
///
/// Each use opens a ``BrokerLink`` if there is none. So a client works wherever it is used: also while the services of a process are
/// still being created, or after it has stopped. The link is closed when the last `run` ends, or when the transport is released.
package final class BrokerTransport: JobTransport {
    private struct State {
        var link: BrokerLink?
        /// How many calls of `run` have not ended.
        var runs = 0
    }

    private let configuration: AMQPConfiguration
    private let pending = PendingReplies()
    private let requests: WebTransport
    private let state = Mutex(State())
    private let timeout: Duration
    private let logger: Logger

    /// - Parameter timeout: how long to wait for the broker's confirms.
    package init(_ configuration: AMQPConfiguration, web: WebAccess? = nil, timeout: Duration, logger: Logger) {
        requests = WebTransport(web, timeout: timeout)
        (self.configuration, self.timeout, self.logger) = (configuration, timeout, logger)
    }

    deinit { state.withLock { $0.link }?.task.cancel() }

    package func run() async throws {
        state.withLock { state in
            state.runs += 1
            _ = open(&state)
        }
        // This returns when the task is cancelled, or when the link has failed.
        let failure = await pending.awaitEnd()
        let last = state.withLock { state -> BrokerLink? in
            state.runs -= 1
            guard state.runs == 0, let last = state.link else { return nil }
            state.link = nil
            pending.end(last.number, Self.stopped)
            return last
        }
        last?.task.cancel()
        await last?.task.value
        if let failure { throw failure }
    }

    private static let stopped = FleetClientError.unavailable(
        "the client has stopped while this call waited for the broker; if you repeat the call, it connects again")

    /// The current link. One that has failed is replaced, because an operator can have fixed the cause.
    private func open(_ state: inout State) -> BrokerLink {
        if let link = state.link, !pending.hasEnded { return link }
        let link = BrokerLink(configuration, pending: pending, timeout: timeout, logger: logger)
        state.link = link
        return link
    }

    private func open() -> BrokerLink { state.withLock { open(&$0) } }

    /// - Returns: a link whose reply queue exists.
    private func connected(within limit: Duration) async throws -> BrokerLink {
        _ = open()
        guard try await pending.awaitQueue(within: limit) else {
            throw FleetClientError.unavailable(
                "no reply queue could be declared within \(limit); check that the broker is reachable")
        }
        // Another call can have replaced the link while we waited.
        return open()
    }

    // MARK: The ledger

    package func request(_ method: String, _ path: String, body: [UInt8]?) async throws -> RawJSON {
        try await requests.use { try await $0.send(method, path, body: body) }
    }

    package func record(of job: JobIdentity) async throws -> RawJSON? {
        try await requests.use { try await $0.record(of: job) }
    }

    package func result(of job: JobIdentity) -> PendingResult {
        { [requests] limit in
            // A longer limit would overflow the clock.
            let end = ContinuousClock.now + min(limit, JobDocument.delayMax)
            return try await withThrowingTaskGroup(of: [UInt8]?.self) { group in
                group.addTask {
                    guard let result = try await requests.use({ try await $0.result(of: job, until: end) }) else {
                        return nil
                    }
                    if result.state == .succeeded, result.output == nil, result.outputError == nil,
                        !result.isOutputRemoved
                    {
                        throw FleetClientError.refused(
                            code: "missing_grant", message: "\(job) has succeeded, but its output needs the grant read:"
                        )
                    }
                    return result.document
                }
                // The limit also holds if gaia web does not answer. The margin lets a last request of one second finish.
                group.addTask {
                    try await awaitTimeout(max(end - .now, .zero) + .seconds(2))
                    return nil
                }
                defer { group.cancelAll() }
                return try await group.next() ?? nil
            }
        }
    }

    /// The result cannot come to the reply queue. After a reconnect we would publish the job again, even if it was rolled back.
    package func send(_ document: JobDocument, in query: (String, String) async throws -> String?) async throws
        -> SentJob
    {
        var job = RawJSON(unchecked: document.line)
        if let traceparent = document.job.traceparent {
            job = try job.setting(RawJSON(encoding: ["traceparent": traceparent], as: "the trace context"))
        }
        let answer = try await query("select gaia.enqueue_json($1)", job.text)
        let arrival: JobArrival = answer == "scheduled" ? .new : answer == "duplicate" ? .repeated(nil) : .unknown
        return SentJob(arrival, result: result(of: document.job.identity))
    }

    package func reschedule(_ job: JobIdentity, to time: String?, after delay: Duration?) async throws {
        _ = try await request("POST", job.path + "/reschedule", ["at": time, "delay_ms": delay?.milliseconds])
    }

    // MARK: Sending

    package func send(_ documents: [JobDocument]) async throws -> [SentJob] {
        let (reports, results) = try await expectingResults(of: documents, within: timeout) { documents in
            var reports = try await enqueue(documents, within: timeout)
            // The connection was lost before the confirm. The keys make a second try harmless.
            let open = reports.indices.filter { reports[$0].status == .unknown }
            if !open.isEmpty, !Task.isCancelled {
                let again = try await enqueue(open.map { documents[$0] }, within: timeout)
                for (index, report) in zip(open, again) { reports[index] = report }
            }
            return reports
        }
        try Self.requireSafe(documents, reports)
        warnOfEndedJobs(reports)
        let isDirect = RequestDependencies.areDirect(documents)
        return reports.indices.map { line -> SentJob in
            let report = reports[line]
            let arrival: JobArrival =
                report.status == .duplicate ? .repeated(report.jobState) : isDirect[line] ? .unknown : .new
            return SentJob(arrival, result: results[line])
        }
    }

    /// A sender that ignores its handles must still learn that a job will not run.
    private func warnOfEndedJobs(_ reports: [EnqueueResult]) {
        let ended = reports.filter { $0.jobState?.isFinal == true && $0.jobState != .succeeded }
        guard let first = ended.first, let state = first.jobState else { return }
        let others = ended.count > 1 ? ". So have \(ended.count - 1) more jobs of this call" : ""
        logger.warning(
            "the job '\(first.key)' was sent before, and has ended as \(state.rawValue)\(others). A repeat does not run; use a new key, or retry the job"
        )
    }

    package func put(schedule: JobDocument) async throws {
        var reports = try await request([schedule], within: timeout)
        if reports[0].status == .invalid {
            // At the first deploy, the fleet does not know a type until its worker has started.
            let advice = "If this program has the type's handler, declare the schedule in its JobDefinition instead"
            reports[0].message = "\(reports[0].message ?? "the schedule is not valid"). \(advice)"
        }
        try Self.requireSafe([schedule], reports)
    }

    private static func requireSafe(_ documents: [JobDocument], _ reports: [EnqueueResult]) throws {
        var reasons: [JobIdentity: String] = [:]
        for (document, report) in zip(documents, reports) where !report.isSafe {
            if report.isFinal {
                throw FleetClientError.rejected(
                    document.job.identity, reason: report.status.rawValue, message: report.message ?? "")
            }
            reasons[document.job.identity] = report.message ?? report.status.rawValue
        }
        guard reasons.isEmpty else { throw FleetClientError.notSent(reasons) }
    }

    /// Replaces the jobs' `reply_to` and `correlation_id`, so that their results come here, and sends them with `send`.
    ///
    /// - Returns: a report for each job, and the results of those that the fleet has.
    package func expectingResults(
        of documents: [JobDocument], within limit: Duration, send: ([JobDocument]) async throws -> [EnqueueResult]
    ) async throws -> (reports: [EnqueueResult], results: [PendingResult]) {
        let queue = try await connected(within: limit).queue
        let tickets = documents.map { pending.expect($0.job.key) }
        let documents = zip(documents, tickets).map { document, ticket in
            document.with { ($0.replyTo, $0.correlationID) = (queue.name, ticket.id) }
        }
        let reports = try await send(documents)
        var results: [PendingResult] = []
        for (index, ticket) in tickets.enumerated() where reports[index].isSafe {
            // A repeat does not start a delayed job early, because the ledger has the job by now.
            pending.confirmed(ticket, again: documents[index].job.message())
            results.append { [self] limit in
                // A new link asks for the results that an earlier one has not got.
                if !pending.isAnswered(ticket) { _ = open() }
                return try await pending.reply(to: ticket, within: limit)
            }
        }
        return (reports, results)
    }

    /// - Parameter limit: how long to wait for the reply queue, and for the dispatcher.
    /// - Returns: a report for each job, in the same order.
    package func enqueue(_ documents: [JobDocument], within limit: Duration) async throws -> [EnqueueResult] {
        let producer = try await connected(within: limit).producer
        let isDirect = RequestDependencies.areDirect(documents)
        var now = await producer.enqueue(zip(documents, isDirect).filter(\.1).map(\.0.job))[...]
        var later = try await request(zip(documents, isDirect).filter { !$1 }.map(\.0), within: limit)[...]
        return isDirect.map { $0 ? now.removeFirst() : later.removeFirst() }
    }

    /// Asks the dispatcher to enqueue the jobs, in as many requests as their size needs. Each request has the time limit, and the trace
    /// context of its first job.
    package func request(_ documents: [JobDocument], within limit: Duration) async throws -> [EnqueueResult] {
        try await EnqueueResult.inParts(documents, jobsMax: EnqueueRequest.jobsMax, bytesMax: Self.requestBytes) {
            try await requestPart($0, within: limit)
        }
    }

    /// Larger requests are split. This is a quarter of the largest message that RabbitMQ 4 takes by default.
    private static let requestBytes = 4 << 20

    private func requestPart(_ documents: [JobDocument], within limit: Duration) async throws -> [EnqueueResult] {
        guard let first = documents.first else { return [] }
        let body = "{\"jobs\":[" + documents.map(\.line).joined(separator: ",") + "]}"
        let (outcome, answer) = try await ask(Array(body.utf8), traceparent: first.job.traceparent, within: limit)
        guard let answer else { return documents.map { EnqueueResult($0.job, outcome: outcome) } }
        guard let jobs = answer["jobs"]?.elements, jobs.count == documents.count else {
            return documents.map { EnqueueResult($0.job, .failed, Self.refusal(answer)) }
        }
        return zip(documents, jobs).map { EnqueueResult($0.job, answer: $1) }
    }

    package func send(_ signal: SignalMessage) async throws {
        let (outcome, answer) = try await ask(signal.request, traceparent: nil, within: timeout)
        guard let answer else {
            throw FleetClientError.unavailable(
                "the broker has not confirmed the signal '\(signal.name)'; send it again: \(outcome.problem ?? "")")
        }
        if SignalAnswer(rawValue: answer["status"]?.string ?? "") != nil { return }
        let message = answer["message"]?.string ?? Self.refusal(answer)
        switch SignalRefusal.Reason(rawValue: answer["code"]?.string ?? "") {
        case .busy, .full, nil: throw FleetClientError.unavailable(message)
        case let reason?: throw FleetClientError.rejected(signal.job, reason: reason.rawValue, message: message)
        }
    }

    private static func refusal(_ answer: RawJSON) -> String {
        "the dispatcher refused: \(answer["data"]?["error"]?["message"]?.string ?? "its answer cannot be read")"
    }

    /// Sends a request to the dispatcher. There is no answer if the broker has not confirmed it.
    private func ask(_ body: [UInt8], traceparent: String?, within limit: Duration) async throws -> (
        outcome: AMQPPublishOutcome, answer: RawJSON?
    ) {
        let link = try await connected(within: limit)
        let (queue, producer) = (link.queue, link.producer)
        let ticket = pending.expect("request")
        var properties = AMQPProperties()
        properties.contentType = "application/json"
        properties.messageID = "\(queue.name)/\(ticket.id)"
        properties.correlationID = ticket.id
        properties.replyTo = queue.name
        properties.appID = configuration.connectionName
        properties.headers[ChangeID.header.lowercased()] = .string(ChangeID().description)
        if let traceparent { properties.headers[JobHeader.traceparent] = .string(traceparent) }
        let message = AMQPMessage(
            exchange: FleetBroker.enqueueExchange, routingKey: "", mandatory: true, properties: properties,
            body: body)
        let outcome = await producer.publisher.publish([message])[0]
        guard outcome == .confirmed else { return (outcome, nil) }
        pending.confirmed(ticket, again: message)
        guard let reply = try await pending.reply(to: ticket, within: limit) else {
            throw FleetClientError.unavailable(
                "no dispatcher answered; the request stays in its queue until one runs: start gaia dispatcher")
        }
        return (outcome, RawJSON(unchecked: String(decoding: reply, as: UTF8.self)))
    }
}

extension RequestDependencies {
    /// For each job, whether it goes directly to its queue. Only the dispatcher can refuse a job together with its upstream job.
    fileprivate static func areDirect(_ documents: [JobDocument]) -> [Bool] {
        let dependencies = RequestDependencies(documents)
        return documents.indices.map { documents[$0].isDirect && !dependencies.needsLedger($0) }
    }
}

extension EnqueueResult {
    /// Sends jobs in as many requests as their size needs.
    package static func inParts(
        _ documents: [JobDocument], jobsMax: Int, bytesMax: Int, send: ([JobDocument]) async throws -> [EnqueueResult]
    ) async throws -> [EnqueueResult] {
        let sizes = documents.map(\.line.utf8.count)
        if documents.count <= jobsMax, sizes.reduce(0, +) <= bytesMax {
            return try await send(documents)
        }
        // The fleet sees one part at a time. So upstream jobs go first, and their refusals are passed on here.
        var dependencies = RequestDependencies(documents)
        var reports = [EnqueueResult?](repeating: nil, count: documents.count)
        var open = dependencies.upstreamFirst[...]
        var gaps = GroupGaps()
        while !open.isEmpty {
            var (part, bytes): ([Int], Int) = ([], 0)
            while let line = open.first, part.count < jobsMax,
                part.isEmpty || bytes + sizes[line] <= bytesMax
            {
                open.removeFirst()
                guard reports[line] == nil else { continue }
                part.append(line)
                bytes += sizes[line]
            }
            let jobs = part.map { line in
                let document = documents[line]
                guard document.isDirect, dependencies.needsLedger(line) else { return document }
                // With a delay, the job goes to the ledger, which reports a conflict.
                return JobDocument(job: document.job, payload: document.payload, delay: .milliseconds(1))
            }
            for (line, report) in zip(part, try await gaps.send(jobs, with: send)) {
                reports[line] = report
                guard !report.isSafe else { continue }
                for refusal in dependencies.refuseDependents(of: line) {
                    reports[refusal.line] = EnqueueResult(
                        documents[refusal.line].job, report.isFinal ? .invalid : .failed, refusal.message)
                }
            }
        }
        let cycle = "the job is part of a cycle, or waits for one; remove the cycle from 'after'"
        return zip(documents, reports).map { $1 ?? EnqueueResult($0.job, .invalid, cycle) }
    }
}
