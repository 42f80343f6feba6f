import FleetModel
import PostgresClient

/// The payload of a probe job.
struct ProbeWork: JobParameters {
    static let type: JobType = "probe.wait.v1"
    /// The handler runs for as long as the target keeps this gate closed.
    var gate: String?
    /// `discarded` or `indeterminate` if the job must not succeed.
    var end: String?
}

/// Jobs that one injection enqueues for itself, because it needs jobs in certain states.
///
/// A probe job runs until the harness opens its gate, so a fault never has to race with it. These jobs have their own subsystem and
/// their own worker, which has no faults and a long lease.
struct ProbeJobs: Sendable {
    static let subsystem = ProbeWork.type.subsystem
    /// The slots of their worker.
    static let slots = 20

    let observer: Observer
    let target: EffectTarget
    /// The start of all their keys, and the name of their gate.
    let prefix: String

    init(_ injection: Injection, _ observer: Observer, _ target: EffectTarget) {
        (self.observer, self.target, prefix) = (observer, target, "\(Self.subsystem)-\(injection.number)-")
    }

    static func isProbe(_ key: String) -> Bool { key.hasPrefix("\(subsystem)-") }

    /// A condition for the jobs whose names start with `name`.
    func named(_ name: String = "") -> String { "subsystem = '\(Self.subsystem)' and key like '\(prefix)\(name)%'" }

    /// Enqueues the jobs `name-1`, `name-2` and so on.
    func enqueue(_ name: String, count: Int = 1, payload: String = "{}", delay: Duration = .zero) async throws {
        _ = try await observer.insist(
            """
            select count(gaia.enqueue(
                '\(ProbeWork.type)', '\(payload)', '\(prefix)\(name)-' || n, interval '\(delay.milliseconds) ms'))
            from generate_series(1, \(count)) n
            """)
    }

    /// Enqueues jobs that wait at the gate. Returns when they have left the state `scheduled`, and one of them runs. Those without
    /// a slot stay `queued`.
    func hold(_ count: Int) async throws {
        target.setGate(prefix, isClosed: true)
        try await chaosEventually("probe jobs to run") {
            // Each time, because a failover can lose them.
            try await enqueue("held", count: count, payload: #"{"gate": "\#(prefix)"}"#)
            let states = try await observer.insist("select state from gaia.job where \(named("held"))")
                .map { try $0.get(0, as: String.self) }
            return states.contains("running") && !states.contains("scheduled")
        }
    }

    func openGate() { target.setGate(prefix, isClosed: false) }

    /// The tokens of the jobs in a state, by key.
    func tokens(_ state: String) async throws -> [String: Int64] {
        let rows = try await observer.insist("select key, token from gaia.job where \(named()) and state = '\(state)'")
        return Dictionary(uniqueKeysWithValues: try rows.map { (try $0.get(0), try $0.get(1)) })
    }

    /// Waits until the jobs whose names start with `name` have ended.
    ///
    /// - Returns: the keys of those that are stuck.
    func awaitEnd(_ name: String = "", except: [String] = []) async throws -> [String] {
        try await awaitNone {
            try await observer.insist("select key from gaia.job where \(named(name)) and finished_at is null")
                .map { try $0.get(0, as: String.self) }.filter { !except.contains($0) }
        }
    }

    /// Runs jobs to their end, as preparation for a fault.
    func finish(_ name: String = "") async throws {
        let stuck = try await awaitEnd(name)
        guard stuck.isEmpty else { throw ChaosError("\(stuck.count) probe jobs did not end before the fault") }
    }
}
