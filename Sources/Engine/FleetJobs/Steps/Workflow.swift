import JSONText

/// A job that another job waits for: an entry of `after` in a ``JobDocument``.
public struct Upstream: Sendable, Hashable, ExpressibleByStringInterpolation {
    /// The job, as `SUBSYSTEM/KEY`. It does not have to exist yet.
    public let job: String
    /// Whether to wait only until that job, and all jobs before it, have ended or need an operator. Otherwise it must succeed.
    public let always: Bool
    /// Whether to wait as with ``always``, and then to run only if one of the jobs that are named in this way has not succeeded.
    public let onFailure: Bool

    /// The most entries in one `after`. Handlers can add more with ``JobContext/enqueue(_:after:before:always:onFailure:)``.
    package static let countMax = 100_000

    /// Names a job as `SUBSYSTEM/KEY`. The name is checked when the waiting job is sent.
    public init(_ job: String, always: Bool = false) { self.init(job, always: always, onFailure: false) }
    /// Takes the `identity` of a job, a handle or a context.
    public init(_ job: JobIdentity, always: Bool = false) { self.init(job.description, always: always) }
    /// Names a job as `SUBSYSTEM/KEY` after whose failure the waiting job runs.
    public init(_ job: String, onFailure: Bool) { self.init(job, always: false, onFailure: onFailure) }
    /// The same with the `identity` of a job, a handle or a context.
    public init(_ job: JobIdentity, onFailure: Bool) { self.init(job.description, onFailure: onFailure) }
    package init(_ job: String, always: Bool, onFailure: Bool) {
        (self.job, self.always, self.onFailure) = (job, always, onFailure)
    }
    /// Names a job as `SUBSYSTEM/KEY` that must succeed.
    public init(stringLiteral job: String) { self.init(job) }

    package var subsystem: String { String(Substring(job.utf8.prefix { $0 != UInt8(ascii: "/") })) }

    /// Reads the value of `after`.
    package static func list(compact text: Substring.UTF8View) throws(InvalidJobDocument) -> [Upstream] {
        let form = #"'after' must be a list such as ["api/a", {"job": "api/b", "always": true}]"#
        guard let elements = JSONSlices.elements(of: text) else { throw InvalidJobDocument(form) }
        guard elements.count <= countMax else {
            throw InvalidJobDocument(
                "'after' can name at most \(countMax) jobs; let several jobs wait for a part each, and wait for those")
        }
        var list: [Upstream] = []
        for element in elements {
            var (name, always, onFailure): (String?, Bool?, Bool?) = (nil, false, false)
            if element.first == UInt8(ascii: "\"") {
                name = JSONString.text(element)
            } else {
                let fields = try DocumentFields(
                    element, of: "an entry of 'after'", known: ["job", "always", "on_failure"], otherwise: form)
                name = try fields.string("job")
                if let word = fields["always"] { always = Bool(String(Substring(word))) }
                if let word = fields["on_failure"] { onFailure = Bool(String(Substring(word))) }
            }
            guard let name, let always, let onFailure else { throw InvalidJobDocument(form) }
            _ = try identity(name)
            if always, onFailure {
                throw InvalidJobDocument("an entry of 'after' can have 'always' or 'on_failure', not both")
            }
            list.append(Upstream(name, always: always, onFailure: onFailure))
        }
        let failing = Set(list.lazy.filter(\.onFailure).map { ExactText($0.job) })
        if !failing.isEmpty, let mixed = list.first(where: { !$0.onFailure && failing.contains(ExactText($0.job)) }) {
            throw InvalidJobDocument("'after' names \(mixed.job) with and without 'on_failure'; name it once")
        }
        return list
    }

    /// Reads and checks `SUBSYSTEM/KEY`.
    package static func identity(_ name: String) throws(InvalidJobDocument) -> JobIdentity {
        guard let identity = JobIdentity(name), JobType.isSubsystem(identity.subsystem) else {
            throw InvalidJobDocument(
                "'\(PrintableText(String(name.prefix(100))))' does not name a job; write SUBSYSTEM/KEY, such as api/order-17"
            )
        }
        if let flaw = Job.flaw(inKey: identity.key) {
            throw InvalidJobDocument("'\(identity.subsystem)/…' does not name a job: \(flaw)")
        }
        return identity
    }
}

extension [Upstream] {
    /// Why these jobs cannot all have this `after`: for example, one of them would wait for itself, and the others for it.
    package func flaw(for jobs: [Job]) -> String? {
        if isEmpty { return nil }
        for job in jobs {
            if let reason = flaw(inOrderOf: job) { return "\(job.identity): \(reason)" }
        }
        let named = Set(compactMap { JobIdentity($0.job) })
        return jobs.first { named.contains($0.identity) }.map {
            "\($0.identity) would wait for itself; remove the cycle from 'after'"
        }
    }

    /// Why a job cannot have both its group and this `after`, or nil.
    func flaw(inOrderOf job: Job) -> String? {
        guard let group = job.group, !isEmpty else { return nil }
        if group.debounce != nil {
            return
                "a debounced job cannot have 'after'; remove one of them, or enqueue it from a job that has the 'after'"
        }
        guard contains(where: { $0.always || $0.onFailure }) else { return nil }
        return
            "a job with 'always' or 'on_failure' cannot have a group, because that failure can block it; remove the group"
    }

    /// The value of `after` as JSON text.
    package var document: String {
        let entries = map { upstream in
            return JSONWriter.object { json in
                json.member("job", upstream.job)
                if upstream.always { json.member("always", json: "true") }
                if upstream.onFailure { json.member("on_failure", json: "true") }
            }.text
        }
        return "[\(entries.joined(separator: ","))]"
    }
}

/// What became of a job that the running job has waited for.
public struct UpstreamResult: Sendable, Equatable {
    /// The upstream job.
    public let job: JobIdentity
    /// Its state now. Without `always` or `onFailure` it is `succeeded`. A dead-lettered job is `discarded`, and a blocked one is
    /// `scheduled`. Nil if the ledger does not have the job.
    public let state: JobState?
    /// Nil unless the job succeeded. Also nil if retention had removed it before the running job was enqueued, or if it has an
    /// ``outputError``. ``output(as:)`` throws an error that says which.
    public let output: RawJSON?
    /// If the job has succeeded, but its output could not be stored: why.
    public let outputError: String?
    /// Its last error, if it has ended without success. The kind is `unsafe` for an indeterminate job, and otherwise `permanent`.
    public let error: JobFailure?

    package init(
        job: JobIdentity, state: JobState?, output: RawJSON?, outputError: String? = nil, code: String? = nil,
        message: String? = nil
    ) {
        (self.job, self.state, self.output, self.outputError) = (job, state, output, outputError)
        error =
            state?.isFinal == true && state != .succeeded
            ? JobFailure(state == .indeterminate ? .unsafe : .permanent, code: code ?? "", message: message ?? "") : nil
    }

    /// The most jobs that ``JobContext/upstreamFailures()`` returns.
    package static let failuresMax = 1_000

    /// Decodes the output.
    ///
    /// - Throws: ``WorkflowError/invalid(_:)`` if the job has not succeeded, or if its output was not stored, is removed or has another form.
    public func output<Output: Decodable>(as type: Output.Type) throws(WorkflowError) -> Output {
        if let outputError { throw .invalid("\(job) has succeeded, but its output was not stored: \(outputError)") }
        if state == .succeeded, output == nil {
            throw .invalid("retention has removed the output of \(job); keep the details of its type longer")
        }
        guard let output else { throw .invalid("\(job) has not succeeded, so it has no output; check its state first") }
        do { return try PayloadCoding.decode(type, from: Array(output.text.utf8)) } catch {
            throw .invalid("the output of \(job) is not a valid \(type): \(error)")
        }
    }
}

/// A handler could not enqueue jobs, or could not read the results of its upstream jobs.
public enum WorkflowError: Error, Sendable, Equatable, CustomStringConvertible {
    /// The same call would fail again, for example because a key belongs to another job.
    case invalid(String)
    /// The same call may work later, for example when the database answers again.
    case unavailable(String)

    /// What went wrong, for people.
    public var description: String {
        switch self {
        case .invalid(let reason), .unavailable(let reason): reason
        }
    }

    /// The failure to record if a handler throws this error.
    public var failure: JobFailure {
        switch self {
        case .invalid: JobFailure(.permanent, code: "workflow.invalid", message: description)
        case .unavailable: JobFailure(.transient, code: "workflow.unavailable", message: description)
        }
    }
}

/// What handlers need for workflows. A worker uses the ledger, and a `JobRunner` of `GAIAFleetTesting` uses its memory.
package protocol JobWorkflows: Sendable {
    /// Enqueues jobs for a running attempt, all or none: see ``JobContext/enqueue(_:after:before:always:onFailure:)``.
    func enqueue(
        _ jobs: [JobDocument], after: [Upstream], before next: JobIdentity?, always: Bool, onFailure: Bool,
        by attempt: JobContext)
        async throws
    /// The upstream jobs of a job, ordered by subsystem and key.
    ///
    /// - Parameter first: leaves out the jobs before this one.
    func upstreams(of job: JobIdentity, from first: JobIdentity?, atMost count: Int) async throws -> [UpstreamResult]
    /// See ``JobContext/upstreamFailures()``.
    func failures(before job: JobIdentity, atMost count: Int) async throws -> [UpstreamResult]
    /// The largest payload of a child. Nil for the ledger, which refuses a larger one itself.
    var payloadBytesMax: Int? { get }
}

extension JobWorkflows {
    package var payloadBytesMax: Int? { nil }
}

extension JobContext {
    /// Subsystem and key of the running job.
    public var identity: JobIdentity { JobIdentity(subsystem: type.subsystem, key: key) }

    /// The innermost step in whose body the current task is.
    package var enclosingStep: String? { steps?.place.body?.name }

    /// Jobs per transaction, and results per query. Both keep a worker's connections free for its claims.
    private static let (jobsPerWrite, resultsPerRead) = (500, 100)

    private var ledger: any JobWorkflows {
        get throws(WorkflowError) {
            guard let workflows else {
                throw .invalid("this context has no fleet; pass 'workflows' to its initializer")
            }
            return workflows
        }
    }

    /// Enqueues jobs, and can let another job wait for them too.
    ///
    /// ```swift
    /// let children = try pages.map { try Job(Fetch(page: $0), key: "\(context.key)/page-\($0)") }
    /// try await context.enqueue(children, before: "api/report")
    /// ```
    ///
    /// The jobs start only when this job has succeeded or waits in a step, so no part of a plan runs without the rest. They stay if
    /// this attempt fails. Give them the same keys in every attempt, so that the next attempt adds only those that are missing.
    /// A retry with another payload withdraws those that have not started, unless it keeps the step in whose body they were enqueued.
    /// While the job winds down, only an undo can enqueue jobs. In the handler itself this does nothing then.
    ///
    /// - Parameters:
    ///   - jobs: any number. They pass the middleware of this job's definition, and get the trace context of this job. They can have
    ///     all options but `delay`.
    ///   - after: the jobs that each of them waits for, in addition to those in its options.
    ///   - next: a job, as `SUBSYSTEM/KEY`, that must wait for these jobs. It must already wait for the running job, directly or
    ///     through others. That is what keeps it from starting too early.
    ///   - always: whether any end of these jobs is enough for `next`.
    ///   - onFailure: the same, but `next` runs only after a failure: see ``Upstream/onFailure``.
    /// - Throws: ``WorkflowError``; ``ClaimLost`` if this attempt no longer owns its job.
    public func enqueue(
        _ jobs: [Job], after: [Upstream] = [], before next: String? = nil, always: Bool = false, onFailure: Bool = false
    ) async throws {
        if always && onFailure || (always || onFailure) && next == nil {
            throw WorkflowError.invalid(
                "no job was enqueued: give either 'always' or 'onFailure', and only with 'before'")
        }
        if jobs.isEmpty { return }
        if try await steps?.allowsEnqueue() == false { return }
        try await middleware[...].send(jobs, invalid: WorkflowError.invalid) { jobs in
            if let flaw = after.flaw(for: jobs) { throw WorkflowError.invalid("no job was enqueued: \(flaw)") }
            var identity: JobIdentity?
            var documents: [JobDocument] = []
            do {
                if let next { identity = try Upstream.identity(next) }
                for job in jobs {
                    do {
                        documents.append(try job.document(for: .enqueue, payloadBytesMax: workflows?.payloadBytesMax))
                    } catch {
                        throw InvalidJobDocument("\(job.identity): \(error)")
                    }
                }
            } catch {
                throw WorkflowError.invalid("no job was enqueued: \(error)")
            }
            // The jobs of one write wait for the same jobs. They keep their order, because they can be in a group.
            var rest = documents[...]
            while let own = rest.first?.after {
                let part = rest.prefix(Self.jobsPerWrite).prefix { $0.after == own }
                rest = rest.dropFirst(part.count)
                try await ledger.enqueue(
                    part.map { document in document.with { $0.after = [] } }, after: after + own, before: identity,
                    always: always, onFailure: onFailure, by: self)
            }
        }
    }

    /// The result of a job that this job has waited for.
    ///
    /// - Parameter job: `SUBSYSTEM/KEY`.
    /// - Throws: ``WorkflowError``, also if this job has not waited for that one.
    public func upstream(_ job: String) async throws -> UpstreamResult {
        let wanted: JobIdentity
        do { wanted = try Upstream.identity(job) } catch { throw WorkflowError.invalid(error.description) }
        guard let result = try await ledger.upstreams(of: identity, from: wanted, atMost: 1).first, result.job == wanted
        else { throw WorkflowError.invalid("\(identity) has not waited for \(job); add it to 'after'") }
        return result
    }

    /// What has failed before this job, however far up: the jobs that are discarded, indeterminate or cancelled, each with its
    /// ``UpstreamResult/error``. It returns at most 1,000, and the cancelled ones come last.
    ///
    /// - Throws: ``WorkflowError``.
    public func upstreamFailures() async throws -> [UpstreamResult] {
        try await ledger.failures(before: identity, atMost: UpstreamResult.failuresMax)
    }

    /// Calls `body` with the result of each job that this job has waited for, ordered by subsystem and key. It reads a hundred at
    /// a time, so there can be any number.
    ///
    /// - Throws: ``WorkflowError``, and the errors of `body`.
    public func forEachUpstream(
        isolation: isolated (any Actor)? = #isolation, _ body: (UpstreamResult) async throws -> Void
    ) async throws {
        var first: JobIdentity?
        repeat {
            let page = try await ledger.upstreams(of: identity, from: first, atMost: Self.resultsPerRead + 1)
            for result in page.prefix(Self.resultsPerRead) { try await body(result) }
            first = page.dropFirst(Self.resultsPerRead).first?.job
        } while first != nil
    }
}
