import AMQPClient
import FleetBroker
import FleetConfiguration
import FleetHost
import FleetModel
import FleetStatus
import FleetStore
import Logging

/// The change to the payload of a replayed job, from `--payload` or `--patch`.
struct PayloadChange {
    let payload: RawJSON?
    /// Its members replace those of the payload.
    let patch: RawJSON?
    let isUnchecked: Bool

    init(payload: String?, patch: String?, isUnchecked: Bool) throws {
        func object(_ name: String, _ text: String?) throws -> RawJSON? {
            guard let text else { return nil }
            do {
                let json = try RawJSON(text)
                guard json.members != nil else { throw ProcessFailure(.usage, "\(name) must be a JSON object") }
                return json
            } catch let error as InvalidJSON {
                throw ProcessFailure(.usage, "\(name): \(error)")
            }
        }
        self.payload = try object("--payload", payload)
        self.patch = try object("--patch", patch)
        self.isUnchecked = isUnchecked
    }

    var isNone: Bool { payload == nil && patch == nil }

    /// The new payload of a job, validated against its type; nil if it does not change.
    func payload(of job: DiscardedJob, _ definitions: [JobDefinition]) throws -> String? {
        if isNone { return nil }
        var json = try payload ?? RawJSON(job.payload)
        if let patch { json = try json.setting(patch) }
        let text = json.text
        guard let definition = definitions.first(where: { $0.type.name == job.type }) else {
            if isUnchecked { return text }
            throw ProcessFailure(
                .refused,
                "this program does not know the type \(job.type) of \(job.identity), so it cannot check the payload; "
                    + "to skip the check, add --unchecked")
        }
        do {
            _ = try definition.prepare(Array(text.utf8))
        } catch {
            throw ProcessFailure(
                .refused,
                "\(job.identity): the new payload is not valid for \(job.type): \(error); for the schema: \(shell: "gaia types \(job.type)")"
            )
        }
        return text
    }
}

/// How a replayed job has ended without success.
private func words(forEnd state: String) -> String {
    state == JobState.cancelled.rawValue ? "was cancelled" : "failed again (\(state))"
}

extension DeadSession {
    /// Replays messages, or the job with a key.
    func replay(
        _ target: DeadTarget, canary: Int, within limit: Duration, change: PayloadChange, from step: String?
    ) async throws {
        let jobs = try await jobs(target, atMost: 2)
        guard let job = jobs.first else {
            guard change.isNone else {
                throw ProcessFailure(
                    .refused, "the payload of a message cannot be changed; publish a new job with gaia enqueue instead")
            }
            let messages = try await found(target)
            guard step == nil else { throw ProcessFailure(.refused, "a message has no steps; remove --from") }
            let name = target.name(messages.compactMap(\.message.identity))
            return try await store.recordCommand(target.verb("replay"), on: name) {
                try await publishAgain(messages, canary: canary, within: limit)
            }
        }
        guard jobs.count == 1 else {
            throw ProcessFailure(.usage, "several subsystems have the key '\(target)'; write it like \(job.identity)")
        }
        try settings.features.require(subsystems: [job.identity.subsystem])
        let payload = try change.payload(of: job, try await Features.ofProgram.definitions())
        let answers = try await store.recordCommand("replay", on: job.identity.description) {
            try await explainingRefusal(ofStep: step) { try await store.replay([(job.identity, payload)], from: step) }
        }
        if canary > 0 { try await awaitSuccess(of: [job.identity], within: limit) }
        Progress.shared.clear()
        Terminal.print("\(Format.jobs(answers.count { $0 == .replayed })) replayed")
    }

    /// Waits until all have succeeded.
    ///
    /// - Parameter isRefused: returns true if a message was dead-lettered again.
    private func awaitSuccess(
        of identities: [JobIdentity], within limit: Duration,
        isRefused: () async throws -> Bool = { false }
    ) async throws {
        var (end, done) = (ContinuousClock.now + limit, 0)
        while true {
            let states = try await store.states(of: identities)
            let failed = states.filter { $0.value == .retrying || $0.value.isFinal && $0.value != .succeeded }
            if let identity = failed.keys.min(), let state = failed[identity] {
                throw ProcessFailure(
                    .workFailed,
                    "\(identity) \(words(forEnd: state.rawValue)); see: \(shell: "gaia job show \(identity)")")
            }
            if try await isRefused() {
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
                    "no job has finished within \(Terminal.seconds(limit)), so nothing more was replayed; "
                        + "check gaia status, or allow more time with --within")
            }
            Progress.shared.show("\(done) of \(identities.count) have succeeded")
            try await Task.sleep(for: .milliseconds(100))
        }
    }

    private func publishAgain(
        _ found: [(message: DeadLetter, group: String)], canary: Int, within limit: Duration
    ) async throws {
        try settings.features.require(subsystems: found.compactMap { $0.message.identity?.subsystem })
        if let large = found.first(where: { $0.message.original == nil })?.message {
            throw ProcessFailure(
                .refused,
                "the message \(large.key ?? "without a key") is too large to read (\(large.delivery.bodyBytes) bytes); "
                    + "publish it again from its source, then drop this one")
        }
        var logger = settings.logger
        logger.logLevel = max(logger.logLevel, .error)
        let publisher = AMQPPublisher(
            configuration: try settings.amqp("gaia dead replay"), publishTimeout: min(limit, .seconds(30)),
            logger: logger)
        try await withThrowingTaskGroup(of: Void.self) { group in
            group.addTask { try await publisher.run() }
            let result: Result<Int, any Error>
            do {
                let first = canary == 0 ? found[...] : found.prefix(canary)
                let before = canary == 0 ? 0 : try await readyMessages()
                var count = try await publish(first, publisher)
                if canary > 0 {
                    try await awaitSuccess(of: first.compactMap(\.message.identity), within: limit) {
                        try await readyMessages() > before
                    }
                    count += try await publish(found.dropFirst(canary), publisher)
                }
                result = .success(count)
            } catch {
                result = .failure(error)
            }
            await publisher.close()
            try await group.waitForAll()
            Progress.shared.clear()
            Terminal.print("\(Terminal.grouped(try result.get())) messages published again")
        }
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
    ) async throws -> Int {
        let reasons = try await DeadLetters.replay(found.map(\.message), publisher, broker, store)
        guard let reason = reasons.first else { return found.count }
        throw ProcessFailure(
            .workFailed,
            "\(reasons.count) of \(found.count) messages could not be published and stay in their queue: \(reason)")
    }
}

extension DeadCommand.Replay {
    /// How many jobs of a cause are tried with a patch beforehand. Workers check the payloads of the others.
    private static let checkedMax = 625

    func replay(cause: String, _ change: PayloadChange, _ loaded: FleetConfiguration) async throws {
        guard change.payload == nil else {
            throw ProcessFailure(.usage, "--payload is for a single job; for a group, use --patch")
        }
        guard canary == nil else {
            throw ProcessFailure(.usage, "a group of jobs always runs in waves of 1, 5, 25 … jobs; remove --canary")
        }
        guard change.isNone && from == nil || RemoteFleet.ofEnvironment == nil else {
            throw ProcessFailure(
                .usage, "for a group, --patch and --from need database.url; set it, and unset GAIA_URL")
        }
        if !change.isNone {
            let definitions = try await Features.ofProgram.definitions()
            let jobs = try await loaded.withMigratedStore("gaia dead") {
                try await $0.discardedJobs(.group(cause), atMost: Self.checkedMax)
            }
            for job in jobs { _ = try change.payload(of: job, definitions) }
        }
        let counted = try await loaded.count("replay", cause: cause, patch: change.patch, from: from)
        Terminal.print("\(Format.jobs(try await loaded.complete(counted, patience: within).changed)) replayed")
    }

    /// Messages can be reached only through the broker.
    func replay(_ change: PayloadChange, through remote: RemoteFleet, _ loaded: FleetConfiguration) async throws {
        let failed = try await loaded.perform(FindJobs(target, in: nil)).jobs.filter {
            $0["state"]?.string == JobState.discarded.rawValue
        }
        guard let job = try JobCommand.only(failed, target) else {
            throw ProcessFailure(
                .notFound,
                "there is no discarded job '\(target)'; to see all: gaia dead list. To replay messages, set GAIA_AMQP_URL and GAIA_DATABASE_URL"
            )
        }
        _ = try await loaded.perform(ReplayJob(job, payload: change.payload, patch: change.patch, from: from))
        if canary != 0 {
            let state = try await remote.awaitEnd(of: job, until: .now + within)?["state"]?.string
            guard state == JobState.succeeded.rawValue else {
                let what = state.map(words(forEnd:)) ?? "has not finished within \(Terminal.seconds(within))"
                throw ProcessFailure(.workFailed, "\(job) \(what); see: \(shell: "gaia job show \(job)")")
            }
        }
        Terminal.print("1 job replayed")
    }
}
