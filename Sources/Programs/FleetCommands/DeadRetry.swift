import AMQPClient
import FleetBroker
import FleetConfiguration
import FleetHost
import FleetModel
import FleetStatus
import FleetStore
import Logging

extension DeadSession {
    /// Waits until all have succeeded.
    ///
    /// - Parameter readyBefore: ``readyMessages()`` before they were published. If it grows, a message was dead-lettered again.
    private func awaitSuccess(of identities: [JobIdentity], within limit: Duration, readyBefore: Int) async throws {
        var (end, done) = (ContinuousClock.now + limit, 0)
        while true {
            let states = try await store.states(of: identities)
            let failed = states.filter { $0.value == .retrying || $0.value.isFinal && $0.value != .succeeded }
            if let identity = failed.keys.min(), let state = failed[identity] {
                let what = state == .cancelled ? "was cancelled" : "failed again (\(state.rawValue))"
                throw ProcessFailure(
                    .workFailed,
                    "\(identity) \(what); see: \(shell: "gaia job show \(identity)")")
            }
            if try await readyMessages() > readyBefore {
                throw ProcessFailure(
                    .workFailed, "a message was dead-lettered again, so the rest was not published; see: gaia dead list"
                )
            }
            let succeeded = identities.count { states[$0] == .succeeded }
            if succeeded == identities.count { return }
            if succeeded > done { (end, done) = (.now + limit, succeeded) }
            guard ContinuousClock.now < end else {
                throw ProcessFailure(
                    .workFailed,
                    "no job has finished within \(Terminal.seconds(limit)), so nothing more was retried; "
                        + "check gaia status, or allow more time with --within")
            }
            Progress.shared.show("\(done) of \(identities.count) have succeeded")
            try await Task.sleep(for: .milliseconds(100))
        }
    }

    fileprivate func publishAgain(
        _ found: [(message: DeadLetter, group: String)], canary: Int, within limit: Duration
    ) async throws {
        try settings.features.require(subsystems: found.compactMap { $0.message.identity?.subsystem })
        if let large = found.first(where: { $0.message.original == nil })?.message {
            throw ProcessFailure(
                .refused,
                "the message \(large.key ?? "without a key") is too large to read (\(large.delivery.bodyBytes) bytes); "
                    + "publish it again from its source, then drop this one")
        }
        let publisher = AMQPPublisher(
            configuration: try settings.amqp("gaia dead retry"), publishTimeout: min(limit, .seconds(30)),
            logger: settings.logger.quiet(below: .error))
        try await publisher.runDuring {
            defer { Progress.shared.clear() }
            if canary > 0 {
                let first = found.prefix(canary)
                let before = try await readyMessages()
                try await publish(first, publisher)
                try await awaitSuccess(of: first.compactMap(\.message.identity), within: limit, readyBefore: before)
            }
            try await publish(found.dropFirst(canary), publisher)
        }
        Terminal.print("\(Terminal.grouped(found.count)) messages published again")
    }

    /// The number of ready messages in the dead-letter queues. It grows when new ones arrive: those that this session has read
    /// do not count.
    private func readyMessages() async throws -> Int {
        var count = 0
        for queue in DeadLetters.queues {
            count += Int(try await broker.queueStatus(queue)?.messages ?? 0)
        }
        return count
    }

    private func publish(
        _ found: ArraySlice<(message: DeadLetter, group: String)>, _ publisher: AMQPPublisher
    ) async throws {
        let reasons = try await DeadLetters.retry(found.map(\.message), publisher, broker, store)
        guard let reason = reasons.first else { return }
        throw ProcessFailure(
            .workFailed,
            "\(reasons.count) of \(found.count) messages could not be published and stay in their queue: \(reason)")
    }
}

extension DeadCommand.Retry {
    /// How many jobs of a cause are tried with a patch beforehand. Workers check the payloads of the others.
    private static let checkedMax = 25

    func stoppedJob(_ loaded: FleetConfiguration) async throws -> JobIdentity? {
        let jobs = try await loaded.perform(FindJobs(target, in: nil)).jobs
        let states = [JobState.discarded, .cancelled, .indeterminate].map(\.rawValue)
        return try JobCommand.only(jobs.filter { states.contains($0["state"]?.string ?? "") }, target)
    }

    func retry(cause: String, patch: RawJSON?, _ loaded: FleetConfiguration) async throws {
        guard options.payload == nil, options.steps.isEmpty else {
            throw ProcessFailure(.usage, "--payload and --repeat are for a single job; a group takes only --patch")
        }
        guard canary == nil else {
            throw ProcessFailure(.usage, "a group of jobs always runs in waves of 1, 5, 25 … jobs; remove --canary")
        }
        if let patch {
            guard RemoteFleet.ofEnvironment == nil else {
                throw ProcessFailure(.usage, "for a group, --patch needs database.url; set it, and unset GAIA_URL")
            }
            try await loaded.withMigratedStore("gaia dead") { store in
                let context = OperationContext(settings: loaded, store: store, caller: nil)
                for job in try await store.discardedJobs(.group(cause), atMost: Self.checkedMax, withPayloads: false) {
                    _ = try await PlanJobRetry(job.identity, patch: patch).perform(in: context)
                }
            }
        }
        let counted = try await loaded.count("retry", cause: cause, patch: patch)
        guard try options.consent.allows(["\(counted.title)."] + counted.findings + [counted.effect]) else { return }
        Terminal.print("\(Format.jobs(try await loaded.complete(counted, patience: within).changed)) retried")
    }

    func retryMessages(_ loaded: FleetConfiguration) async throws {
        if RemoteFleet.ofEnvironment != nil, loaded.databaseURL == nil {
            throw ProcessFailure(
                .notFound,
                "there is no discarded job '\(target)'; to see all: gaia dead list. To retry messages, set GAIA_AMQP_URL and GAIA_DATABASE_URL"
            )
        }
        let isChanged = options.payload != nil || options.patch != nil || !options.steps.isEmpty
        try await DeadSession.use(loaded) {
            [target = DeadTarget(target), canary, within, consent = options.consent] session in
            let messages = try await session.found(target)
            if isChanged {
                throw ProcessFailure(
                    .refused, "a message cannot be changed, and has no steps; enqueue a new job instead")
            }
            let what = messages.count == 1 ? "1 message" : "\(Terminal.grouped(messages.count)) messages"
            guard try consent.allows(["Publishes again: \(what), unchanged."]) else { return }
            let name = target.name(messages.compactMap(\.message.identity))
            try await session.store.recordCommand(target.verb("retry"), on: name) {
                try await session.publishAgain(messages, canary: canary ?? 1, within: within)
            }
        }
    }
}
