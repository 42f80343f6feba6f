import Digests
import FleetHost
import FleetMCP
import FleetModel
import FleetStore
import Foundation
import Logging
import PullWorkersFeature
import SystemThreads

/// The pull worker behind `gaia mcp`. It has at most one task, and follows the rules in docs/reference/pull-workers.md for the model.
///
/// A server cannot interrupt a model. So the session keeps what its heartbeats learn until the next tool call: ``takeNotices()``.
actor CodingSession {
    private struct Claim {
        /// As `gaia web` has sent it.
        let job: JSONValue
        /// How many log lines were sent. Nil for a claim of an earlier process, whose count is unknown.
        var lines: Int?
        var cancelReason: String?
        /// The task's questions as of the last renewal, and the numbers of those whose answers the model has got. They end with the
        /// claim, so the model never gets an answer while it has another task.
        var questions: [JSONValue]
        var told: Set<Int?> = []
        /// A question was sent, and may have been stored, even if no renewal has listed it yet.
        var hasAsked = false
        /// An outcome was sent, and may have been written. So the task is not lost if a renewal does not list it.
        var isSettling = false

        init(job: JSONValue, lines: Int? = nil) {
            (self.job, self.lines) = (job, lines)
            questions = job["briefing"]?["questions"]?.array ?? []
        }

        var id: String { job["id"]?.string ?? "" }
        func matches(_ other: JSONValue) -> Bool { job["id"] == other["id"] && job["token"] == other["token"] }

        /// The answers that the model has not got yet.
        var newAnswers: [JSONValue] {
            questions.filter { $0["answer"]?.string != nil && !told.contains($0["number"]?.int) }
        }

        mutating func takeAnswers() -> [JSONValue] {
            let answered = newAnswers
            told.formUnion(answered.map { $0["number"]?.int })
            return answered
        }

        /// The task for the model, with all answers so far.
        var text: String {
            var task: [String: JSONValue] = [:]
            if case .object(let payload)? = job["payload"] { task = payload }
            for name in ["id", "attempt", "max_attempts", "claim_limit_ms", "deadline_ms", "notes"]
            where job[name] != .null {
                task[name] = job[name]
            }
            if case .object(let briefing)? = job["briefing"] {
                for (name, value) in briefing where value != .array([]) && value != .number(0) { task[name] = value }
            }
            if !questions.isEmpty { task["questions"] = .array(questions) }
            return JSONValue.object(task).text()
        }
    }

    private let client: PullClient
    private let logger: Logger
    private let kind: String?
    private var profile: PullProfile
    private var isStarted = false
    private var registration: PullClient.Registration?
    private var claim: Claim?
    /// Changes only after a claim was answered or released, so the next claim gets the task of a lost response.
    private var requestID = UUID().uuidString
    /// The task that the model has not seen, while its release has no answer.
    private var releasing: JSONValue?
    private var isDraining = false
    /// Why the model no longer has its task, until it is told.
    private var loss: String?

    private let wakeUp = AsyncSignal()
    /// One registration or renewal at a time, and one request about tasks. ``MCPServer`` limits how many can wait.
    private let leaseLock = AsyncSemaphore(permits: 1, waitingMax: .max)
    private let taskLock = AsyncSemaphore(permits: 1, waitingMax: .max)

    private static let lockWait: Duration = .seconds(10)
    /// The pause after a failed heartbeat, and between two checks for a person's answer.
    private static let interval: Duration = .seconds(1)
    /// A task that was just enqueued can still be in the broker, where it is not counted. So the session waits this long before it
    /// tells the model to stop.
    private static let lastLookSeconds = 2
    /// Clients kill a server about two seconds after they have closed its input.
    private static let leaveLimit: Duration = .milliseconds(1_500)

    /// - Parameter kind: nil for the name of the MCP client.
    init(_ profile: PullProfile, kind: String?, client: PullClient, logger: Logger) {
        self.profile = profile
        self.profile.continues = true
        self.kind = kind
        self.client = client
        self.logger = logger
    }

    // MARK: The lease

    /// Lets the heartbeats begin. Only the first call has an effect.
    func start(clientName: String?) {
        if isStarted { return }
        profile.kind = kind ?? clientName.flatMap { PullLimit.flaw(inName: $0) == nil ? $0 : nil } ?? "mcp"
        isStarted = true
        wakeUp.notify()
    }

    /// Keeps the session registered until the task is cancelled.
    func sendHeartbeats() async {
        var isFailing = false
        while !Task.isCancelled {
            do {
                if isDrained { await leave() } else if isStarted { try await releaseUnknown(try await renew()) }
                isFailing = false
            } catch {
                if !isFailing, !Task.isCancelled { logger.warning("a heartbeat has failed; trying again: \(error)") }
                isFailing = true
            }
            let pause = registration?.heartbeat ?? Self.interval
            await wakeUp.wait(atMost: isFailing ? min(pause, Self.interval) : pause)
        }
    }

    /// Ends the lease, so that another session gets the task at once.
    func leave() async {
        guard let owner = registration?.owner else { return }
        registration = nil
        var client = self.client
        (client.web.patience, client.web.timeout) = (Duration.zero, Self.leaveLimit)
        do { try await client.send(.leave, as: owner) } catch {
            logger.warning("the session could not leave; it ends with its lease: \(error)")
        }
    }

    private var isDrained: Bool { isDraining && claim == nil }

    private func register() async throws -> WorkerEpoch {
        if let registration { return registration.owner }
        if isDrained { throw MCPTool.Failure("This session has left the fleet.") }
        let granted = try await client.register(profile)
        registration = granted
        profile.previous = granted.owner.worker
        claim = granted.jobs.first.map { Claim(job: $0) }
        logger.info("the session \(profile.name) is registered")
        return granted.owner
    }

    /// Renews the lease, or gets a new one. Returns the jobs that the session owns.
    @discardableResult
    private func renew(_ members: [String: JSONValue] = [:]) async throws -> [JSONValue] {
        try await leaseLock.withPermit(within: Self.lockWait) {
            do { return try await sendRenewal(members) } catch let failure as PullClient.Failure
                where failure.isLeaseLost
            {
                return try await sendRenewal(members)
            }
        }
    }

    private func sendRenewal(_ members: [String: JSONValue]) async throws -> [JSONValue] {
        let owner = try await register()
        // The response says nothing about a task that is claimed while it is under way.
        let known = claim
        let renewal = try await send(.renew, as: owner, members)
        // The ledger is locked, and cannot list them.
        guard let jobs = renewal["jobs"]?.array else { return [] }
        if let known, let current = claim, current.matches(known.job) {
            if let listed = jobs.first(where: current.matches) {
                claim?.cancelReason = listed["cancel"]?.string ?? current.cancelReason
                claim?.questions = listed["questions"]?.array ?? []
            } else if !current.isSettling {
                loseTask()
            }
        }
        return jobs
    }

    /// Sends a request, and notes what the response says about the lease.
    private func send(_ verb: PullVerb, as owner: WorkerEpoch, _ members: [String: JSONValue], wait: Int = 0)
        async throws -> JSONValue
    {
        do {
            let response = try await client.send(verb, as: owner, members, wait: wait)
            if response["status"]?.string == "draining" { isDraining = true }
            return response
        } catch let failure as PullClient.Failure where failure.isLeaseLost && registration?.owner == owner {
            logger.warning("the session has lost its lease")
            registration = nil
            loseTask(because: "this session has lost its lease")
            wakeUp.notify()
            throw failure
        }
    }

    // MARK: Tasks

    /// The current task, or a new one, or the reason why there is none.
    func nextTask(waitSeconds: Int) async throws -> String {
        try await taskLock.withPermit(within: Self.lockWait) {
            if isDrained { return "No task." }
            let jobs = try await renew()
            if let claim, jobs.contains(where: claim.matches) {
                return "You already have this task:\n" + claim.text
            }
            claim = nil
            // The model must read about a loss first, because the next task can be the same one.
            guard loss == nil, let owner = registration?.owner else { return "No task. Call next_task again." }
            try await finishRelease(as: owner)
            return try await claimTask(as: owner, waitSeconds: waitSeconds, isLastLook: false)
        }
    }

    private func claimTask(as owner: WorkerEpoch, waitSeconds: Int, isLastLook: Bool) async throws -> String {
        let response = try await send(.claim, as: owner, ["request": .string(requestID)], wait: waitSeconds)
        try Task.checkCancellation()
        requestID = UUID().uuidString
        if let job = response["jobs"]?[0], registration?.owner == owner {
            var taken = Claim(job: job, lines: 0)
            // Earlier answers come inside the task. As notices they would stand before it, beside the model's previous task.
            _ = taken.takeAnswers()
            claim = taken
            return "This is your task:\n" + taken.text
        }
        switch response["status"]?.string {
        case "draining": return "No task."
        case "busy": return "No task, because you are busy. To end that, call set_busy with 0 minutes."
        default:
            let counts = TaskCounts(counts: try await client.send("/v1/sessions/tasks", nil))
            if counts.isWorthWaiting || isLastLook { return counts.advice }
            return try await claimTask(as: owner, waitSeconds: Self.lastLookSeconds, isLastLook: true)
        }
    }

    /// Enqueues a task, with the grants of the token. It is a child of the current task, so it gets that one's subject and run.
    ///
    /// - Parameter after: nil for the current task, if there is one.
    func add(_ payload: [String: JSONValue], after: JSONValue?, priority: JSONValue?) async throws -> String {
        try await taskLock.withPermit(within: Self.lockWait) {
            try await renew()
            guard loss == nil, claim?.cancelReason == nil else { throw MCPTool.Failure("No task was added.") }
            var payload = payload
            if payload["lesson"] == nil { payload["lesson"] = claim?.job["payload"]?["lesson"] }
            let after: JSONValue = after ?? .array(claim.map { [JSONValue.string($0.id)] } ?? [])
            var job: [String: JSONValue] = ["type": .string(SessionTask.type.name), "payload": .object(payload)]
            job["priority"] = priority
            // A repeated call gets the same key, also in a later attempt.
            let call = JSONValue.array([.string(claim?.id ?? profile.name), .object(job), after])
            let key = "task-\(Digest.sha256(call.text()).prefix(20))"
            job["key"] = .string(key)
            var (path, body) = ("/v1/jobs", job)
            if let claim, let owner = registration?.owner {
                path = "/v1/workers/\(owner.worker)/enqueue"
                body = ["epoch": .number(Double(owner.epoch)), "jobs": .array([.object(job)])]
                for name in ["id", "token"] { body[name] = claim.job[name] }
            }
            if after != .array([]) { body["after"] = after }
            let response = try await client.send(path, Array(JSONValue.object(body).text().utf8))
            let id = JobIdentity(subsystem: SessionTask.type.subsystem, key: key)
            if response["status"]?.string == "duplicate" { return "You have added \(id) before." }
            return "Added \(id)" + (body["after"] == nil ? "." : ", which waits for \(after.text()).")
        }
    }

    /// Sends progress or an outcome, and returns the task's new state.
    ///
    /// - Parameter id: the task that the model means. Without it, a repeated call could finish the next task.
    func update(task id: String, _ verb: PullVerb, _ members: [String: JSONValue]) async throws -> String {
        try await taskLock.withPermit(within: Self.lockWait) {
            if registration == nil { try await renew() }
            if verb == .complete || verb == .fail { try await requireAnswersRead(task: id, before: verb) }
            return try await save(task: id, verb, members)
        }
    }

    /// An answer can have arrived since the model's last call, and can change what it must do. So the task does not end before the
    /// model has read it.
    private func requireAnswersRead(task id: String, before verb: PullVerb) async throws {
        guard let current = claim, current.id == id, !current.isSettling else { return }
        guard current.hasAsked || !current.questions.isEmpty else { return }
        // No attempt follows a success. So we first withdraw the open question, and a person who answers later gets a refusal.
        if verb == .complete { _ = try await save(task: id, .progress, ["question": .string("")]) }
        try await renew()
        guard claim?.newAnswers.isEmpty == false else { return }
        throw MCPTool.Failure("The task is not finished. Act on the person's answer, and then call finish_task again.")
    }

    /// Call it with the task lock.
    private func save(task id: String, _ verb: PullVerb, _ members: [String: JSONValue]) async throws -> String {
        guard let current = claim, current.id == id, let owner = registration?.owner else {
            throw MCPTool.Failure(
                "Nothing was saved. " + (claim.map { "Your task is \($0.id)." } ?? "You have no task."))
        }
        var entry = members
        for name in ["id", "token"] { entry[name] = current.job[name] }
        if let added = members["log"]?.array?.count, let sent = current.lines {
            // They count also if the request fails, because they may be stored.
            entry["log_offset"] = .number(Double(sent))
            claim?.lines = sent + added
        }
        if members["question"] != nil { claim?.hasAsked = true }
        if verb != .progress { claim?.isSettling = true }
        do {
            let receipt = try await send(verb, as: owner, ["jobs": .array([.object(entry)])])["jobs"]?[0]
            if verb == .progress { claim?.cancelReason = receipt?["cancel"]?.string } else { claim = nil }
            if isDrained { wakeUp.notify() }
            let state = receipt?["state"]?.string ?? "unknown"
            return receipt?["log_failed"] == nil ? state : "\(state), but the lines of 'log' were not stored"
        } catch let failure as PullClient.Failure where failure.status < 500 {
            claim?.isSettling = current.isSettling
            if failure.code == .staleToken { loseTask() }
            throw claim == nil ? MCPTool.Failure("Nothing was saved. You have no task.") : failure as any Error
        }
    }

    private func loseTask(because reason: String = "its claim has ended, for example after too long without progress") {
        if let claim { loss = "You no longer have the task \(claim.id): \(reason). Stop working on it." }
        claim = nil
    }

    /// Gives back the task of a cancelled or failed claim. The model has not seen it, and may never ask again.
    private func releaseUnknown(_ jobs: [JSONValue]) async throws {
        guard claim == nil, let job = jobs.first, let owner = registration?.owner else { return }
        do {
            try await taskLock.withPermit(within: .zero) {
                guard claim == nil else { return }
                // The release can arrive late, so the next claim must not get this token.
                (requestID, releasing) = (UUID().uuidString, job)
                try await finishRelease(as: owner)
            }
        } catch is AsyncSemaphore.Overloaded, is CancellationError {
            logger.debug("a tool call is in progress, and may claim the task")
        }
    }

    private func finishRelease(as owner: WorkerEpoch) async throws {
        guard let job = releasing else { return }
        do { try await client.send(.release, as: owner, job: job) } catch let failure as PullClient.Failure
            where failure.code == .staleToken
        {
            logger.debug("the claim of the task has ended already: \(failure)")
        }
        releasing = nil
    }

    // MARK: People and other sessions

    /// Asks a person about a task, and waits for the answer. An empty text withdraws the task's open question.
    func ask(_ text: String, task id: String, waitSeconds: Int) async throws -> String {
        let deadline = ContinuousClock.now + .seconds(waitSeconds)
        _ = try await update(task: id, .progress, ["question": .string(text)])
        if text.isEmpty { return "The task has no open question now." }
        while true {
            try await renew()
            guard let current = claim, current.id == id, current.cancelReason == nil else {
                return "No answer, because your work on \(id) has ended."
            }
            guard let asked = current.questions.last, let number = asked["number"]?.int,
                asked["state"] != .string("withdrawn"),
                asked["question"]?.string == text.repaired(lengthMax: PullLimit.note)
            else { return "No answer, because the question was withdrawn or replaced." }
            if let answer = asked["answer"]?.string {
                guard current.told.contains(number) else { return "The question is answered." }
                return "A person has answered this before: \(answer)\nIf you need a new answer, ask in other words."
            }
            if ContinuousClock.now >= deadline {
                return """
                    No answer yet. Ask the same question again to keep waiting, or go on with this task: the answer comes with a later \
                    result. Your claim does not expire meanwhile. A person can answer with: \(shell: "gaia session answer \(number) TEXT")
                    """
            }
            try await Task.sleep(for: Self.interval)
        }
    }

    func setBusy(for time: Duration) async throws {
        try await renew(["busy_for_ms": .number(Double(time.milliseconds))])
    }

    var name: String { profile.name }

    func others() async throws -> [JSONValue] {
        try await client.sessions().filter { $0["name"]?.string != profile.name }
    }

    /// What the model must know. A loss and an answer are told once; a cancellation and a drain are told while they last.
    func takeNotices() -> [String] {
        var notices = loss.map { [$0] } ?? []
        loss = nil
        if let id = claim?.id, let answered = claim?.takeAnswers() {
            notices += answered.map {
                "A person has answered the question \($0["question"]?.text() ?? "") of your task \(id): \($0["answer"]?.string ?? "")"
            }
        }
        // The session does not release the task itself: its paths must stay reserved until the model has stopped.
        if let claim, let reason = claim.cancelReason {
            notices.append(
                "The task \(claim.id) was cancelled (\(reason)). Stop working on it, and call give_back_task.")
        }
        if isDraining {
            notices.append("This session is draining. Finish your task if you have one, and do not ask for another.")
        }
        return notices
    }
}
