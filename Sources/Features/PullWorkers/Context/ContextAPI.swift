import FleetHost
import FleetModel
import FleetStore
import FleetWeb
import HTTPTypes
import Hummingbird
import StepsCapability
import Synchronization
import WorkflowsCapability

/// The last part of `/v1/workers/ID/VERB`, for requests of one running job.
package enum ContextVerb: String, Sendable, CaseIterable {
    case upstream, enqueue, lock, unlock, spend, permit
    case returnPermit = "return-permit"

    var body: JSONSchema {
        switch self {
        case .upstream: .upstreamRequest
        case .enqueue: .enqueueRequest
        case .lock, .unlock: .lockRequest
        case .permit, .returnPermit: .permitRequest
        case .spend: .spendRequest
        }
    }

    var canWait: Bool { [.lock, .spend, .permit].contains(self) }
}

/// Gives the jobs of pull workers what a `JobContext` gives a Swift handler: upstream results, children, locks and limits. Each request
/// is fenced by its claim.
final class ContextAPI: Sendable {
    let web: WebContext
    let steps: StepStore
    private let isClosing = Atomic(false)

    /// The most jobs that one request enqueues. They are one transaction.
    private static let childrenMax = 500
    /// A page of upstream results ends with the read that reaches either bound.
    private static let (resultsMax, resultBytesMax, resultsPerRead) = (100, 4 << 20, 10)
    /// The first and the longest pause between two tries to get a lock or a permit.
    private static let pauses = Duration.milliseconds(20) ... .milliseconds(250)

    init(_ web: WebContext) {
        (self.web, steps) = (web, StepStore(web.store, statement: PullCaller.writing, shared: web.configuration.shared))
    }

    /// Ends all waits for locks and permits.
    func beginShutdown() { isClosing.store(true, ordering: .relaxed) }

    /// A request whose claim was checked.
    private struct Request {
        let call: HTTPCall
        let body: DocumentFields
        let owner: WorkerEpoch
        let claim: ClaimID
        let job: JobContext
        let parent: Job

        var wait: Duration { call.wait ?? LimitBound.waitShort }
    }

    func perform(_ verb: ContextVerb, worker: Int64, _ call: HTTPCall, _ credential: PullCredential) async throws
        -> Response
    {
        let body = try DocumentFields(
            call.json(hasJobs: verb == .enqueue), of: "the body of '\(verb.rawValue)'", known: verb.body.memberNames)
        let epoch = try body.required("epoch") { try body.integer($0, 1...Int(Int32.max)) }
        let caller = PullCaller(credential, owner: WorkerEpoch(worker: worker, epoch: epoch))
        let claim = try body.claim()
        let (job, parent) = try await claimed(claim, by: caller)
        let request = Request(call: call, body: body, owner: caller.owner, claim: claim, job: job, parent: parent)
        do {
            let answer =
                switch verb {
                case .upstream: try await upstream(request, credential)
                case .enqueue: try await enqueue(request)
                case .spend:
                    try await call.once(
                        Change("spend", on: "") { ($0.scope, $0.isAtomic) = (nil, false) }, in: web.store
                    ) {
                        try await spend(request)
                    }
                case .lock, .permit: try await take(hold(request, isPermit: verb == .permit), request)
                case .unlock, .returnPermit: try await release(hold(request, isPermit: verb == .returnPermit))
                }
            return .json(.ok, Array(answer.utf8))
        } catch is ClaimLost {
            throw Self.stale(claim)
        } catch WorkflowError.invalid(let reason) {
            throw PullRefusal(.invalid, reason)
        } catch WorkflowError.unavailable(let reason) {
            throw Problem.unavailable(reason)
        }
    }

    func claimed(_ claim: ClaimID, by caller: PullCaller) async throws -> (context: JobContext, job: Job) {
        guard let found = try await retryingOnce({ try await web.store.context(of: claim, caller) }) else {
            throw Self.stale(claim)
        }
        return found
    }

    static func stale(_ claim: ClaimID) -> PullRefusal {
        PullRefusal(
            .staleToken, "this worker does not own \(claim.identity) with token \(claim.token); stop working on it")
    }

    // MARK: Workflows

    private func upstream(_ request: Request, _ credential: PullCredential) async throws -> String {
        let (one, from) = try (request.body.identity("job"), request.body.identity("from"))
        guard one == nil || from == nil else { throw InvalidJobDocument("give 'job' or 'from', not both") }
        guard let isFailed = Bool(request.body.json("failed")?.text ?? "false"), !isFailed || (one ?? from) == nil
        else {
            throw InvalidJobDocument("'failed' must be true or false, and cannot be combined with 'job' or 'from'")
        }
        let (ledger, job) = (LedgerWorkflows(store: web.store), request.claim.identity)
        var (results, next, bytes) = ([UpstreamResult](), from, 0)
        if isFailed {
            results = try await ledger.failures(before: job, atMost: UpstreamResult.failuresMax)
        } else if let one {
            results = try await ledger.upstreams(of: job, from: one, atMost: 1)
            guard results.first?.job == one else {
                throw InvalidJobDocument("\(job) has not waited for \(one); add it to 'after'")
            }
        } else {
            repeat {
                let page = try await ledger.upstreams(of: job, from: next, atMost: Self.resultsPerRead + 1)
                results += page.prefix(Self.resultsPerRead)
                bytes += page.reduce(0) { $0 + ($1.output?.text.utf8.count ?? 0) }
                next = page.dropFirst(Self.resultsPerRead).first?.job
            } while next != nil && results.count < Self.resultsMax && bytes < Self.resultBytesMax
        }
        let unreadable = try await web.store.unreadableTypes(of: results.map(\.job), for: job, credential)
        let documents = try zip(results, unreadable).map { result, hiddenType in
            // A job that cleans up after failures needs no messages, but a handler cannot do without an output.
            if let hiddenType, result.output != nil || result.outputError != nil {
                throw request.call.caller.missing(["read:\(hiddenType)"])
            }
            return JSONWriter.object { json in
                json.member("id", result.job.description)
                if let state = result.state { json.member("state", state.rawValue) }
                if let output = result.output { json.member("output", json: output.text) }
                if let reason = result.outputError {
                    json.member("output_error", reason)
                } else if result.state == .succeeded, result.output == nil {
                    json.member("details_removed", json: "true")
                }
                if let error = result.error {
                    let inner = JSONWriter.object { inner in
                        inner.member("code", error.code)
                        inner.member(
                            "message", hiddenType.map { "(hidden: it needs the grant read:\($0))" } ?? error.message)
                    }
                    json.member("error", json: inner.text)
                }
            }.text
        }
        return JSONWriter.object { json in
            json.member("jobs", json: "[\(documents.joined(separator: ","))]")
            if let next { json.member("next", next.description) }
        }.text
    }

    private func enqueue(_ request: Request) async throws -> String {
        let (body, caller) = (request.body, request.call.caller)
        let (ledger, known) = (LedgerWorkflows(store: web.store), try body.enqueuedOn())
        if let known, body.json("jobs")?.elements?.isEmpty == true {
            if let option = ["after", "before", "always", "on_failure", "within"].first(where: { body.json($0) != nil })
            {
                throw InvalidJobDocument("'\(option)' needs at least one job in 'jobs'")
            }
            try await ledger.require(server: known)
            return Self.enqueued([], on: known)
        }
        guard let given = body.json("jobs")?.elements, (1...Self.childrenMax).contains(given.count) else {
            throw InvalidJobDocument(
                "'jobs' must be a list of 1 to \(Self.childrenMax) jobs; send more in further requests")
        }
        let next = try body.identity("before")
        guard let always = Bool(body.json("always")?.text ?? "false"), next != nil || !always else {
            throw InvalidJobDocument(
                "'always' must be true or false, and needs 'before'; "
                    + #"in 'after', write {"job": "SUBSYSTEM/KEY", "always": true}"#)
        }
        guard let onFailure = Bool(body.json("on_failure")?.text ?? "false"), !onFailure || next != nil && !always
        else {
            throw InvalidJobDocument(
                "'on_failure' must be true or false, needs 'before', and cannot be combined with 'always'; "
                    + #"in 'after', write {"job": "SUBSYSTEM/KEY", "on_failure": true}"#)
        }
        let after = try body.json("after").map { try Upstream.list(compact: $0.text[...].utf8) } ?? []
        let step = try body.string("within")
        if let step, let flaw = StepLimit.flaw(inName: step) { throw InvalidJobDocument("'within': \(flaw)") }
        try web.unfinished.requireRoom(for: caller)
        let children = try await web.admit(
            given.map { try child($0, after: after) }, from: caller, parent: request.parent)
        if let flaw = after.flaw(for: children.map(\.job)) { throw InvalidJobDocument("no job was enqueued: \(flaw)") }
        let refusals = try await retryingOnce { try await web.enqueuer.refusals(of: children) }
        for case (let child, let refusal?) in zip(children, refusals) {
            throw PullRefusal(.invalid, "no job was enqueued: \(child.job.identity): \(refusal)")
        }
        let call = EnqueueCall(
            children.map { JobDocument(job: $0.job, payload: $0.payload, delay: nil) }, after: after, before: next,
            always: always, onFailure: onFailure, by: request.job, within: step)
        let server = try await ledger.enqueue(call, on: known)
        for child in children { web.unfinished.add(child, for: caller) }
        return Self.enqueued(children.map(\.job.identity), on: server)
    }

    private static func enqueued(_ jobs: [JobIdentity], on server: String) -> String {
        let ids = jobs.map { job in JSONWriter.object { $0.member("id", job.description) }.text }
        return JSONWriter.object { json in
            json.member("jobs", json: "[\(ids.joined(separator: ","))]")
            json.member("enqueued_on", server)
        }.text
    }

    /// Reads a child. It is not admitted yet.
    func child(_ json: RawJSON, after: [Upstream]) throws -> JobDocument {
        let document = try JobDocument(compact: json.text[...].utf8)
        if let member = ["delay_ms", "cron", "after"].first(where: { json.option($0) != nil }) {
            throw InvalidJobDocument(
                "a child cannot have '\(member)'; it starts at once, or after the 'after' of an 'enqueue' request")
        }
        let bytesMax = web.configuration.payloadBytesMax
        guard document.job.payload.count <= bytesMax else {
            throw Problem.tooLarge(
                "the payload of \(document.job.identity) has more than \(bytesMax) bytes (limits.payload_bytes)")
        }
        return JobDocument(job: document.job, payload: document.payload, delay: nil, after: after)
    }

    /// Whether a feature brings the subsystem. Its workers do not run the application's own handlers, so they are trusted less.
    func isBuiltIn(_ subsystem: String) -> Bool {
        web.settings.features.builtInPullSubsystems.contains(subsystem)
    }

    // MARK: Locks and limits

    /// The member `name`, if the caller can use it.
    private func name(_ request: Request, isLimit: Bool) throws -> String {
        let name: String
        if isLimit {
            name = try request.body.required("name", request.body.limitName)
        } else {
            name = try request.body.required("name") { try request.body.string($0) }
            do { try LockLimit.check(name) } catch { throw InvalidJobDocument(error.description) }
        }
        try require(name, isLimit: isLimit, for: request.claim, request.call.caller)
        return name
    }

    /// Locks and limits apply to the whole fleet. A worker needs a grant for those that do not begin with its job's subsystem.
    private func require(_ name: String, isLimit: Bool, for claim: ClaimID, _ caller: Caller) throws {
        let (kind, prefix) =
            isLimit ? ("limit", "\(claim.identity.subsystem).") : ("lock", "\(claim.identity.subsystem)/")
        if name.utf8.starts(with: prefix.utf8) { return }
        try caller.require(
            name: Grant(kind, name), otherwise: "use the \(kind) '\(prefix)\(name)', which needs no grant")
    }

    /// For a job in `snooze` or `fail`: the outcome that makes it wait for its `limit`. Nil if it names none.
    func limitOutcome(of claim: ClaimID, _ job: DocumentFields, _ caller: Caller) throws -> Outcome? {
        guard let name = try job.limitName("limit") else {
            if job.json("units") != nil { throw InvalidJobDocument("'units' needs 'limit'") }
            return nil
        }
        try require(name, isLimit: true, for: claim, caller)
        guard job.json("for_ms") == nil, job.json("retry_after_ms") == nil,
            try job.string("kind") ?? "throttled" == "throttled"
        else {
            throw InvalidJobDocument(
                "with 'limit', the job waits until the limit has room; remove 'for_ms', 'retry_after_ms' and 'kind'")
        }
        return .failed(LimitError.busy(name: name, retryAfter: .zero, units: try job.units()).failure)
    }

    private func hold(_ request: Request, isPermit: Bool) throws -> Hold {
        try Hold(
            owner: request.owner, claim: request.claim, name: name(request, isLimit: isPermit), isPermit: isPermit,
            use: request.body.use())
    }

    private func take(_ hold: Hold, _ request: Request) async throws -> String {
        let end = ContinuousClock.now + request.wait
        var pause = Self.pauses.lowerBound
        while true {
            let isOver = request.call.disconnect.hasHappened || isClosing.load(ordering: .relaxed)
            let left = isOver ? .zero : max(.zero, end - .now)
            switch try await retryingOnce({ try await web.store.take(hold, within: left) }) {
            case .held(let token): return token.map { #"{"lock_token":\#($0)}"# } ?? "{}"
            case .stale: throw Self.stale(hold.claim)
            case .closed(let time): throw Self.refusal(.closed(name: hold.name, reopens: time))
            case .tooMany:
                throw Problem.tooMany(
                    code: "too_many_locks", "this worker has 1,000 locks and permits; release some first", retryAfter: 1
                )
            case .busy where left > .zero:
                try await request.call.sleep(for: min(pause, left))
                pause = min(pause * 2, Self.pauses.upperBound)
            case .busy where hold.isPermit: throw Self.refusal(.busy(name: hold.name, retryAfter: LimitBound.waitShort))
            case .busy:
                throw Problem(
                    .conflict, code: "lock_busy",
                    "others hold the lock '\(hold.name)'; ask again with 'wait', or snooze the job")
            }
        }
    }

    private func release(_ hold: Hold) async throws -> String {
        try await retryingOnce { try await web.store.release(hold) }
        return "{}"
    }

    private func spend(_ request: Request) async throws -> String {
        let (name, units) = try (name(request, isLimit: true), request.body.units())
        let wanted = UnitsRequest(name: name, first: Double(units), wait: request.wait, more: 0, unused: 0)
        // If the first answer was lost, its units are lost too. The rate is kept.
        switch try await retryingOnce({ try await web.store.takeUnits([wanted], by: request.owner) })[0] {
        case .granted(let units, let ahead, let rate):
            if ahead + units / rate > 0 { try await request.call.sleep(for: .seconds(ahead + units / rate)) }
        case .unlimited: break
        case .busy(let pause):
            let rule = try await retryingOnce { try await web.store.rate(of: name) }
            if let time = rule?.timeBeyondBurst(units), time > request.wait {
                throw InvalidJobDocument(
                    "even with a full burst, \(units) units of '\(name)' take \(time.text); "
                        + "ask with a longer 'wait', ask for fewer, or raise the burst")
            }
            throw Self.refusal(.busy(name: name, retryAfter: pause))
        case .closed(let pause): throw Self.refusal(.closed(name: name, reopens: pause))
        case .fenced: throw Self.stale(request.claim)
        }
        return "{}"
    }

    private static func refusal(_ error: LimitError) -> Problem {
        let failure = error.failure
        var problem = Problem(
            .conflict, code: failure.code.replacing(".", with: "_"),
            "\(error); to wait without a slot, snooze the job with this 'limit'")
        if let wait = failure.limitWait {
            problem.members = [("limit", wait.name)]
            problem.documents = [("retry_after_ms", "\(wait.pause.milliseconds)")]
        }
        return problem
    }
}

extension DocumentFields {
    fileprivate func identity(_ member: String) throws -> JobIdentity? {
        try string(member).map { try Upstream.identity($0) }
    }

    /// The number that tells two uses of a step, a lock or a permit in one claim apart.
    func use() throws -> Int { try integer("use", 1...1_000_000_000_000) ?? 1 }

    fileprivate func units() throws -> Int { try integer("units", 1...1_000_000_000_000) ?? 1 }

    fileprivate func limitName(_ member: String) throws -> String? {
        guard let name = try string(member) else { return nil }
        guard LimitBound.isName(name), !name.hasSuffix("*") else {
            throw InvalidJobDocument(
                "'\(member)' must name a limit: 1 to \(LimitBound.nameBytesMax) bytes, without spaces and '*'")
        }
        do { try LimitBound.checkNotReserved(name) } catch { throw InvalidJobDocument(error.description) }
        return name
    }
}
