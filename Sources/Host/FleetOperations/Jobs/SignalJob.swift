import FleetModel
import FleetStore
import FleetWeb
import HTTPTypes
import Hummingbird
import StepsCapability

/// Sends a signal to a job, which need not exist yet.
package struct SignalJob: ChangingOperation {
    package struct Answer: Codable, Sendable {
        package let job, name, key: String
        package let status: SignalAnswer
    }

    package static let endpoint = Endpoint(
        .post, "/v1/jobs/{subsystem}/{job}/signals", needs: .scoped("signal"), .jobs,
        "Send a signal to a job. The signal is kept until the job waits for it. With the grant `signal:SUBSYSTEM`, the job need not exist yet.",
        id: "signal",
        members: [
            "name": .string(
                "The name that the handler waits for. At most 200 bytes.", length: 1...200,
                pattern: #"^[^\u0000-\u001f\u007f/]+$"#),
            "payload": "Any JSON, with at most 256 KiB. The default is null.",
            "key": .line(
                "Makes a repeat harmless. At most 200 bytes. The default is the name, so the job gets this signal once.",
                length: 1...200),
        ], returns: .of(Answer.self).named("SentSignal"),
        statuses: [
            200: "`duplicate`: the job has this signal already.", 202: "`sent`: the ledger has the signal.",
            409: "`job_ended`, or `key_conflict`: the key belongs to another signal.",
        ], errors: [404])
    let subsystem, job, name: String
    let payload: RawJSON?
    let key: String?

    package init(_ signal: SignalMessage) {
        (subsystem, job, name) = (signal.job.subsystem, signal.job.key, signal.name)
        (payload, key) = (signal.payload, signal.key)
    }

    package var change: Change {
        // Its own key makes a repeat harmless, and it must hold no connection while it waits for a lock.
        Change("signal", on: "\(subsystem)/\(job)") { ($0.scope, $0.isTraffic, $0.isAtomic) = (nil, true, false) }
    }

    package func check(in context: OperationContext) async throws {
        try context.require("signal", within: subsystem)
        let record = try await context.job(subsystem, job).record
        if let record { return try context.require(Grant("signal", record.type)) }
        // The ledger keeps the signal for a week, and gives it to a job of any type and any user.
        guard context.user == nil, context.has(Grant("signal", subsystem)) else {
            let other = context.user == nil ? ", or use a token with the grant signal:\(subsystem)" : ""
            throw Problem(
                .notFound, "you have no job with this key yet; if you have just enqueued it, try again soon\(other)")
        }
        guard try await context.store.knownTypes().subsystems.contains(subsystem) else {
            throw Problem(.notFound, "there is no subsystem '\(subsystem)'; name the job as SUBSYSTEM/KEY")
        }
    }

    package func run(in context: OperationContext) async throws -> Answer {
        let found = try await context.job(subsystem, job)
        let identity = found.identity
        let signal = SignalMessage(name, to: identity, payload: payload, key: key)
        do {
            if let caller = context.caller { try context.unfinished?.requireRoom(for: caller, toCancel: true) }
        } catch {
            // A repeat stores nothing, so it gets its answer also at the bound.
            guard try await context.store.has(signal) else { throw error }
        }
        let status: SignalAnswer
        // A user can signal only their own jobs, and the ledger must not keep their id.
        let sender = context.user == nil ? context.caller?.principal ?? "" : "user"
        let canRead = context.has(Grant("read", found.record?.type ?? subsystem))
        do { status = try await context.store.signal(signal, from: sender, canRead: canRead) } catch let refusal
            as SignalRefusal
        {
            throw Problem(refusal)
        }
        if status == .sent, let caller = context.caller {
            context.unfinished?.add(identity, bytes: signal.payload.text.utf8.count, for: caller)
        }
        return Answer(job: identity.description, name: name, key: signal.key, status: status)
    }

    package func outcome(of answer: Answer) -> String? {
        answer.status == .sent ? "The signal '\(name)' was sent." : "The job already has the signal '\(name)'."
    }

    package func response(_ answer: Answer) throws -> Response {
        .json(answer.status == .sent ? .accepted : .ok, try Self.json(answer))
    }
}

extension Problem {
    fileprivate init(_ refusal: SignalRefusal) {
        switch refusal.reason {
        case .invalid: self.init(.unprocessableContent, refusal.description)
        case .conflict, .ended: self.init(.conflict, refusal.description)
        case .full: self = .tooMany(refusal.description, retryAfter: 10)
        case .busy: self = .unavailable(refusal.description)
        }
        code = refusal.reason.rawValue
    }
}
