#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif
// Sleeps, signals and calls, as a handler sees them.

extension JobContext {
    /// Waits without a slot and without using an attempt. The attempt ends, and the handler runs again when the time is over.
    ///
    /// Only the handler's own task, or that of a branch of `all` or `first`, can wait, and not while it holds a lock or a permit.
    /// Do not leave a child task running beside a wait, because the end of the attempt cancels it.
    ///
    /// - Parameters:
    ///   - name: the name of this step.
    ///   - duration: from zero to ten years. It counts from the first attempt that gets here.
    ///   - formerly: the name that this step had before a deploy.
    ///   - isInserted: says that a deploy has put this step before others.
    /// - Throws: ``StepError``. Until the time is over, or if the job is being stopped, an error whose `isCancellation` is true.
    public func sleep(_ name: String, for duration: Duration, formerly: String? = nil, isInserted: Bool = false)
        async throws
    {
        let declaration = StepDeclaration(name: name, formerly: formerly, isInserted: isInserted)
        _ = try await steps(for: name).wait(declaration, kind: .sleep) { _, write in try await write(.sleep(duration)) }
    }

    /// Waits until a time, as ``sleep(_:for:formerly:isInserted:)`` waits for a duration.
    ///
    /// ```swift
    /// import Foundation
    ///
    /// try await context.sleep("new year", until: Date(timeIntervalSince1970: 1_893_456_000))
    /// ```
    ///
    /// - Parameters:
    ///   - name: the name of this step.
    ///   - time: at most ten years from now, on the database's clock. A time in the past does not wait. The time of the first attempt
    ///     that gets here counts, until somebody retries the job.
    ///   - formerly: the name that this step had before a deploy.
    ///   - isInserted: says that a deploy has put this step before others.
    /// - Throws: the errors of ``sleep(_:for:formerly:isInserted:)``.
    public func sleep(_ name: String, until time: Date, formerly: String? = nil, isInserted: Bool = false) async throws
    {
        let declaration = StepDeclaration(name: name, formerly: formerly, isInserted: isInserted)
        guard let end = WallClock.milliseconds(at: time) else {
            throw StepError.invalid("the step '\(name)' cannot sleep until a time that is not a number")
        }
        _ = try await steps(for: name).wait(declaration, kind: .sleep) { _, write in
            try await write(.sleepUntil(milliseconds: end))
        }
    }

    /// Waits for a signal, as ``sleep(_:for:formerly:isInserted:)`` waits for a time. A signal that was sent earlier is kept until the job reads it.
    ///
    /// - Parameters:
    ///   - signal: its name, and the type of its payload.
    ///   - limit: how long to wait, at most ten years. Nil waits until the job is cancelled or its deadline has passed.
    ///   - step: the name of this step, by default that of the signal. Each step reads one signal, the oldest first. So a loop needs
    ///     a name for each round.
    ///   - formerly: the name that this step had before a deploy.
    ///   - isInserted: says that a deploy has put this step before others.
    /// - Returns: the payload.
    /// - Throws: ``StepError/timedOut(step:)``, and the errors of ``sleep(_:for:formerly:isInserted:)``.
    @discardableResult
    public func signal<Payload: Decodable>(
        _ signal: JobSignal<Payload>, within limit: Duration? = nil, step: String? = nil, formerly: String? = nil,
        isInserted: Bool = false
    ) async throws -> Payload {
        let declaration = StepDeclaration(name: step ?? signal.name, formerly: formerly, isInserted: isInserted)
        let (step, payload) = try await wait(declaration, forSignal: signal.name, within: limit)
        return try Self.decode(payload, of: step)
    }

    /// Waits for a signal without a payload. If its sender has given it one, that is ignored.
    public func signal(
        _ signal: JobSignal<Void>, within limit: Duration? = nil, step: String? = nil, formerly: String? = nil,
        isInserted: Bool = false
    ) async throws {
        let declaration = StepDeclaration(name: step ?? signal.name, formerly: formerly, isInserted: isInserted)
        _ = try await wait(declaration, forSignal: signal.name, within: limit)
    }

    private func wait(_ declaration: StepDeclaration, forSignal name: String, within limit: Duration?) async throws -> (
        name: String, output: String
    ) {
        if let flaw = StepLimit.flaw(inName: name) { throw StepError.invalid(flaw) }
        return try await steps(for: name).wait(declaration, kind: .signal) { _, write in
            try await write(.signal(name, within: limit))
        }
    }

    /// Enqueues a child job and waits for it, as ``sleep(_:for:formerly:isInserted:)`` waits for a time.
    ///
    /// ```swift
    /// let label = try await context.call("ship", Ship(order), options: JobOptions(attemptsMax: 3))
    /// ```
    ///
    /// - Parameters:
    ///   - name: the name of this step.
    ///   - parameters: the child's input. The child passes the middleware of this job's definition.
    ///   - key: by default it is made from this job and the step. If you give the key of a job that exists with the same payload, the
    ///     call waits for that job.
    ///   - options: how the child runs. It has this job's priority, subject and run, unless you set them. `delay` and `after` are errors.
    ///   - formerly: the name that this step had before a deploy.
    ///   - isInserted: says that a deploy has put this step before others.
    ///   - undo: takes the call back if the job winds down after the child has succeeded.
    /// - Returns: the child's output.
    /// - Throws: ``StepError/callFailed(step:state:code:message:)``, and the errors of ``sleep(_:for:formerly:isInserted:)``.
    @discardableResult
    public func call<Parameters: JobParameters>(
        _ name: String, _ parameters: Parameters, key: String? = nil, options: JobOptions = JobOptions(),
        formerly: String? = nil, isInserted: Bool = false, undo: Undo<Parameters.Output>? = nil
    ) async throws -> Parameters.Output where Parameters.Output: Decodable {
        let declaration = StepDeclaration(
            name: name, formerly: formerly, isInserted: isInserted, undo: undo?.bound(to: self))
        return try await call(declaration, key: key, options: options) { try Job(calling: parameters, key: $0) }
    }

    /// Calls a job whose type declares no output.
    public func call<Parameters: JobParameters>(
        _ name: String, _ parameters: Parameters, key: String? = nil, options: JobOptions = JobOptions(),
        formerly: String? = nil, isInserted: Bool = false, undo: Undo<Void>? = nil
    ) async throws where Parameters.Output == Void {
        let declaration = StepDeclaration(
            name: name, formerly: formerly, isInserted: isInserted, undo: undo?.bound(to: self) { _, _ in })
        let _: RawJSON = try await call(declaration, key: key, options: options) {
            try Job(calling: parameters, key: $0)
        }
    }

    /// Calls a job by the name of its type, such as a built-in job or one that is written in another language.
    ///
    /// ```swift
    /// struct Hash: Decodable { var digest: String }
    /// let hash = try await context.call("hash", "file.hash.v1", ["path": "data:\(name)"], as: Hash.self)
    /// ```
    ///
    /// - Parameters:
    ///   - name: the name of this step.
    ///   - type: the child's type.
    ///   - payload: the child's input. Only the worker that gets the child checks it.
    ///   - output: has the members of the child's output that you need.
    ///   - key: the child's key, as in the other calls.
    ///   - options: how the child runs, as in the other calls.
    ///   - formerly: the name that this step had before a deploy.
    ///   - isInserted: says that a deploy has put this step before others.
    ///   - undo: takes the call back if the job winds down after the child has succeeded.
    @discardableResult
    public func call<Output: Decodable>(
        _ name: String, _ type: JobType, _ payload: JSONLiteral, as output: Output.Type, key: String? = nil,
        options: JobOptions = JobOptions(), formerly: String? = nil,
        isInserted: Bool = false, undo: Undo<Output>? = nil
    ) async throws -> Output {
        let declaration = StepDeclaration(
            name: name, formerly: formerly, isInserted: isInserted, undo: undo?.bound(to: self))
        return try await call(declaration, key: key, options: options) { try Job(calling: type, payload, key: $0) }
    }

    /// Calls a job by the name of its type, and returns its output as it is.
    @discardableResult
    public func call(
        _ name: String, _ type: JobType, _ payload: JSONLiteral, key: String? = nil, options: JobOptions = JobOptions(),
        formerly: String? = nil, isInserted: Bool = false,
        undo: Undo<RawJSON>? = nil
    ) async throws -> RawJSON {
        try await call(
            name, type, payload, as: RawJSON.self, key: key, options: options, formerly: formerly,
            isInserted: isInserted, undo: undo)
    }

    /// - Parameter makeChild: gets the child's key.
    func call<Output: Decodable>(
        _ declaration: StepDeclaration, key: String?, options: JobOptions, makeChild: (_ key: String) throws -> Job
    ) async throws -> Output {
        let (name, output) = try await steps(for: declaration.name).wait(declaration, kind: .call) { name, write in
            func invalid(_ reason: String) -> StepError {
                .invalid("the step '\(name)' cannot call its job: \(reason)")
            }
            let defaultKey = "call/\(identity)/\(name)"
            var child: Job
            do { child = try makeChild(key ?? defaultKey) } catch {
                throw invalid("the parameters are not valid: \(error.explanation)")
            }
            child.options = options
            var answer = StepAnswer.waiting
            try await middleware[...].send([child], invalid: invalid) { jobs in
                let document: String
                do { document = try self.document(of: jobs[0], defaultKey) } catch { throw invalid("\(error)") }
                answer = try await write(.call(document: document))
            }
            return answer
        }
        if Output.self == RawJSON.self, let json = RawJSON(unchecked: output) as? Output { return json }
        return try Self.decode(output, of: name)
    }

    /// Leaves the default key out. The ledger makes it, because it shortens long keys and gives a repeated call a new child.
    private func document(of child: Job, _ defaultKey: String) throws -> String {
        let hasKey = ExactText(child.key) != ExactText(defaultKey)
        var child = child
        if !hasKey { child.key = "child" }
        let document = try child.document(for: .call, payloadBytesMax: workflows?.payloadBytesMax)
        return document.line(hasKey: hasKey, hasPriority: child.priorityMark.isSet)
    }
}

extension Job {
    /// The child of a call.
    init(calling parameters: some JobParameters, key: String) throws {
        try parameters.validate()
        try self.init(parameters, key: key)
    }

    init(calling type: JobType, _ payload: JSONLiteral, key: String) throws {
        self.init(type: type, key: key, payload: Array(try PayloadCoding.encode(payload).utf8))
    }
}

extension Duration {
    /// A number of minutes.
    public static func minutes(_ count: Int) -> Duration { .seconds(count) * 60 }
    /// A number of hours.
    public static func hours(_ count: Int) -> Duration { .seconds(count) * 3_600 }
    /// A number of days of 24 hours.
    public static func days(_ count: Int) -> Duration { .seconds(count) * 86_400 }
}
