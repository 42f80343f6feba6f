import FleetBroker
import FleetDispatcher
import FleetDuties
import FleetHost
import FleetModel
import FleetStore
import FleetWeb
import HTTPTypes

extension WebContext {
    /// Decides whether a caller can send these jobs. One job that it cannot send refuses all.
    ///
    /// - Parameter parent: the running job that sends them. Only its type, key, group and run are read.
    /// - Returns: the jobs to enqueue, in the same order.
    package func admit(_ documents: [JobDocument], from caller: Caller, parent: Job? = nil) async throws
        -> [JobDocument]
    {
        var known = KnownMarks()
        if let first = documents.first, !caller.hasAllNames {
            do { known = try await enqueuer.marks(of: Set(documents.map(\.job.type))) } catch {
                throw EnqueueResult(first.job, .failed, "\(error)").problem
            }
        }
        return try documents.map { try settings.features.admit($0, from: caller, parent: parent, known) }
    }
}

extension Features {
    /// Decides whether a caller can send a job. Every job that comes with a token passes here, by whichever route.
    ///
    /// - Returns: the job to enqueue. A user's job has the user as its subject, and keys and groups of the user's own.
    fileprivate func admit(_ document: JobDocument, from caller: Caller, parent: Job?, _ known: KnownMarks) throws
        -> JobDocument
    {
        let type = document.job.type
        try refuseInternal(type)
        if caller.user != nil, isShared(type.subsystem) {
            throw Problem(
                .forbidden, code: "not_for_users",
                "\(type.subsystem) does not keep users apart; let your application send \(type) with its own token")
        }
        // The grant `work` covers the children in its own subsystem, unless they could reach what belongs to others.
        if parent?.type.subsystem != type.subsystem || isShared(type.subsystem) {
            try caller.require(Grant("enqueue", type.name))
        }
        // A schedule replaces any other with its name, and outlives the token.
        if document.cron != nil { try caller.require(.operate) }
        if let queue = document.job.replyTo {
            try caller.require(Grant("read", type.name))
            // A result in a queue of the fleet would be taken for a job or a request.
            guard caller.user == nil, !queue.hasPrefix("gaia.") || queue.hasPrefix(FleetBroker.replyPrefix) else {
                throw Problem(
                    .forbidden, code: "reply_to_refused",
                    "'reply_to' must be a queue of your application, and a user's token cannot set it; use 'wait'")
            }
        }
        var document = document
        if let user = caller.user {
            document = try Self.own(document, by: user, caller)
        } else {
            // The handler gets the outputs of these jobs.
            for subsystem in Set(document.after.map(\.subsystem)).sorted() {
                try caller.require(Grant("read", subsystem))
            }
        }
        try caller.requireNames(of: document, parent: parent, known.types)
        try admit(payloadOf: document, from: caller, known)
        let producer = try caller.producer(for: document)
        return document.with { $0.producer = producer }
    }

    /// The part of the decision that depends on the payload.
    fileprivate func admit(payloadOf document: JobDocument, from caller: Caller, _ known: KnownMarks) throws {
        if document.job.type == NoopParameters.type {
            // A no-op job with `limit` or `permit` could use up any limit of the fleet, and so stop the jobs of others.
            let payload = RawJSON(unchecked: document.payload)
            if payload.option("limit") != nil || payload.option("permit") != nil { try caller.require(.operate) }
        }
        try caller.requireNames(in: document, known.byType[document.job.type])
        for feature in on { try feature.admit(document.job, from: caller) }
    }

    /// Whether the jobs of a subsystem can reach what belongs to others, such as their files. That holds for all subsystems of this
    /// program, unless a feature says otherwise. The handlers of an application must check the subject themselves.
    private func isShared(_ subsystem: String) -> Bool {
        guard subsystem != NoopParameters.type.subsystem else { return false }
        return builtIn.contains { $0.name == subsystem }
            || on.contains { feature in
                !feature.keepsUsersApart
                    && (feature.subsystems.contains { $0.name == subsystem }
                        || feature.jobTypes.contains { $0.type.subsystem == subsystem })
            }
    }

    func isInternal(_ type: String) -> Bool { all.contains { $0.internalTypes.contains(type) } }

    func refuseInternal(_ type: JobType) throws {
        guard isInternal(type.name) else { return }
        throw Problem(.forbidden, code: "internal_type", "only the fleet itself enqueues \(type); no grant allows it")
    }

    private static func own(_ document: JobDocument, by user: String, _ caller: Caller) throws -> JobDocument {
        var job = document.job
        guard ExactText(job.subject ?? user) == ExactText(user) else {
            throw Problem(
                .forbidden, code: "other_subject", "a user's token sends jobs only for that user; remove 'subject'")
        }
        job.subject = user
        // Shares apply only within a priority, so one user could take all slots.
        if job.priority > 0 {
            throw Problem(
                .forbidden, code: "not_for_users",
                "a user's jobs cannot go before those of others; use a 'priority' of at most 0")
        }
        func key(_ given: String) throws -> String {
            let key = caller.ownKey(given)
            guard let flaw = Job.flaw(inKey: key) else { return key }
            throw EnqueueResult(
                key: given, type: document.job.type.name, status: .invalid, message: "with the user's prefix, \(flaw)"
            ).problem
        }
        if document.cron == nil { job.key = try key(job.key) }
        // Otherwise a user could block the groups of others, or join their runs.
        if let name = job.group?.name { job.group?.name = caller.ownKey(name) }
        job.run = job.run.map(caller.ownKey)
        if let flaw = job.flawInOptions ?? Job.flaw(inRun: job.run) {
            throw EnqueueResult(
                key: document.job.key, type: job.type.name, status: .invalid, message: "with the user's prefix, \(flaw)"
            ).problem
        }
        let after = try document.after.map { upstream in
            let name = try Upstream.identity(upstream.job)
            return Upstream(
                JobIdentity(subsystem: name.subsystem, key: try key(name.key)).description, always: upstream.always,
                onFailure: upstream.onFailure)
        }
        return JobDocument(
            job: job, payload: document.payload, delay: document.delay, cron: document.cron, after: after)
    }
}

extension OperationContext {
    /// Whose grants apply to a payload that the caller has written.
    var sender: String { caller?.producer ?? "sql" }

    /// Decides whether the caller can send this job.
    ///
    /// - Returns: the job to enqueue.
    func admit(_ document: JobDocument) async throws -> JobDocument {
        guard let caller else { return document }
        return try settings.features.admit(document, from: caller, parent: nil, await marks(of: document.job.type))
    }

    /// Refuses a job or a schedule that the caller cannot send, or whose payload does not fit its type. It stores nothing.
    ///
    /// - Returns: what to pass to ``writeToLedger(_:)``.
    package func checked(_ document: JobDocument) async throws -> JobDocument {
        let admitted = try await admit(document)
        try await checkPayload(of: admitted)
        return admitted
    }

    /// Writes an admitted job or schedule to the ledger. So a job has a page at once, and the broker can be away.
    ///
    /// - Throws: ``Problem`` if it is refused.
    package func writeToLedger(_ document: JobDocument) async throws -> EnqueueResult {
        try await store.refresh(settings.shared)
        let enqueuer = Enqueuer(
            ledger: store, schedules: store, publisher: nil, payloadBytesMax: settings.shared.payloadBytesMax,
            check: settings.features.jobCheck,
            patience: .seconds(10))
        enqueuer.add(try await settings.features.definitions())
        let line = await enqueuer.enqueue([.success(document)], producer: nil)[0]
        guard line.isSafe else { throw line.problem }
        return line
    }

    /// Decides whether the caller can have this payload run, in a job whose other parts it has not chosen.
    func admit(payloadOf document: JobDocument) async throws {
        guard let caller else { return }
        try settings.features.admit(payloadOf: document, from: caller, await marks(of: document.job.type))
    }

    private func marks(of type: JobType) async throws -> KnownMarks {
        let own = try await settings.features.definitions().filter { $0.type == type }.map { JobTypeRecord($0).schema }
        let registered = try await store.schemas(of: type)
        var known = KnownMarks()
        known.types = try await store.knownTypes()
        known.byType[type] = try PayloadMarks(schemas: own + registered)
        return known
    }

    /// Refuses a payload that does not fit its type. If the fleet knows no schema, only a worker can tell.
    func checkPayload(of document: JobDocument) async throws {
        var check = settings.features.jobCheck
        check.add(try await settings.features.definitions().filter { $0.type == document.job.type })
        check.follow(try await store.jobTypes().filter { $0.type == document.job.type })
        let releases = try await store.releases(of: document.job.type)
        let roots = try await store.roots()
        if let reason = await check.refusals(of: [document], roots: { roots }, releases: { _ in releases })[0] {
            throw EnqueueResult(document.job, .invalid, reason).problem
        }
    }
}

extension EnqueueResult {
    /// The HTTP error for a job that was refused. Its member `job` is what a batch answers for such a job.
    package var problem: Problem {
        let reason = message ?? status.rawValue
        var problem: Problem =
            switch status {
            case .conflict: Problem(.conflict, "\(reason); if this is meant to be another job, use a new key")
            case .invalid where ownCode != nil: Problem(.conflict, reason)
            case .failed: .unavailable("the job was not enqueued; send the same request again: \(reason)")
            case .unknown: .unavailable(reason)
            case .invalid, .queued, .scheduled, .duplicate: Problem(.unprocessableContent, reason)
            }
        problem.code = code ?? problem.code
        problem.documents = [("job", document)]
        return problem
    }
}
