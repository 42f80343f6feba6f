import FleetModel
import Synchronization
import SystemThreads

/// The health of one component of a process, such as its connection to the database.
public struct ComponentHealth: Sendable, Equatable {
    /// The values are from the draft "Health Check Response Format for HTTP APIs" (https://inadarei.github.io/rfc-healthcheck).
    public enum Status: String, Sendable, Comparable, CaseIterable {
        /// It works.
        case pass
        /// It works, but somebody should look at it.
        case warn
        /// It does not work.
        case fail

        /// A worse status is greater.
        public static func < (left: Status, right: Status) -> Bool { left.rank < right.rank }
        private var rank: Int { self == .pass ? 0 : self == .warn ? 1 : 2 }
    }

    /// A detail of a component's health.
    public enum Fact: Sendable, Equatable {
        /// A measurement.
        case number(Double)
        /// A text.
        case text(String)
        /// True or false.
        case flag(Bool)
    }

    /// Whether the component works.
    public var status: Status
    /// What is wrong and how to fix it. Nil if there is no problem.
    public var reason: String?
    /// When the component last did its work successfully.
    package var lastSuccess: ContinuousClock.Instant?
    /// More details. Names are in snake case, and numbers have their unit at the end of the name.
    package var facts: [String: Fact]

    /// Creates the result of a check.
    public init(
        _ status: Status, _ reason: String? = nil, lastSuccess: ContinuousClock.Instant? = nil,
        facts: [String: Fact] = [:]
    ) {
        self.status = status
        self.reason = reason
        self.lastSuccess = lastSuccess
        self.facts = facts
    }

    /// Adds a problem. The status becomes the worst of all problems, and all reasons are kept.
    package mutating func worsen(_ status: Status, _ reason: String) {
        self.status = max(self.status, status)
        self.reason = self.reason.map { "\($0); \(reason)" } ?? reason
    }
}

/// Checks one component of a process.
public struct HealthCheck: Sendable {
    package let name: String
    /// Whether the process needs the component to work. If so, the process is not ready when the check fails.
    package let isNeeded: Bool
    let run: @Sendable () async -> ComponentHealth

    /// Creates a check.
    ///
    /// - Parameters:
    ///   - name: the component's name in `/health`.
    ///   - isNeeded: whether the process is not ready while the check fails.
    ///   - run: does the check. It can be slow: it is not called again before it has returned.
    public init(_ name: String, isNeeded: Bool, run: @escaping @Sendable () async -> ComponentHealth) {
        self.name = name
        self.isNeeded = isNeeded
        self.run = run
    }

    func renamed(_ name: String) -> HealthCheck { HealthCheck(name, isNeeded: isNeeded, run: run) }
}

/// Runs the health checks of a process and reports the results.
///
/// ```
///  GET /health, /readyz ──▶ HealthMonitor ──▶ all checks at the same time ──▶ HealthReport
///                                               (recent results are reused; a timeout means fail)
/// ```
///
/// Each check runs only once at a time, even if there are many requests and a check hangs.
package final class HealthMonitor: Sendable {
    package enum Stage: Sendable, Equatable {
        case starting
        case serving
        case stopping
    }

    /// How long a check can take. Then it counts as failed.
    package static let timeout: Duration = .seconds(3)
    /// How long a result is reused.
    package static let cacheTime: Duration = .seconds(1)

    private let watched = Mutex<[CachedCheck]>([])
    private let timeout: Duration
    private let cacheTime: Duration
    private let current = Mutex(Stage.starting)
    private let began = ContinuousClock.now

    package init(timeout: Duration = HealthMonitor.timeout, cacheTime: Duration = HealthMonitor.cacheTime) {
        self.timeout = timeout
        self.cacheTime = cacheTime
    }

    /// Adds health checks.
    ///
    /// - Parameter prefix: added to names that are already used, for example if a process is both worker and dispatcher.
    package func add(_ parts: [HealthCheck], prefix: String = "") {
        watched.withLock { watched in
            for part in parts {
                let isTaken = watched.contains { $0.part.name == part.name }
                precondition(!isTaken || !prefix.isEmpty, "there are two health checks with the name '\(part.name)'")
                watched.append(CachedCheck(isTaken ? part.renamed("\(prefix)-\(part.name)") : part))
            }
        }
    }

    /// The stage of the process. While it starts or stops, it is alive but not ready.
    package var stage: Stage {
        get { current.withLock { $0 } }
        set { current.withLock { $0 = newValue } }
    }

    /// Runs all checks at the same time.
    package func report() async -> HealthReport {
        let checks = watched.withLock { $0 }.map { check in Task { await report(check) } }
        var parts: [HealthReport.Part] = []
        for check in checks { parts.append(await check.value) }
        return HealthReport(stage: stage, uptime: .now - began, parts: parts)
    }

    /// Runs one check. Nil if there is none with this name.
    package func report(of name: String) async -> HealthReport.Part? {
        guard let part = watched.withLock({ $0 }).first(where: { $0.part.name == name }) else { return nil }
        return await report(part)
    }

    private func report(_ watched: CachedCheck) async -> HealthReport.Part {
        let health =
            await watched.health(timeout, cacheTime)
            ?? ComponentHealth(.fail, "the health check has not answered within \(timeout)")
        return HealthReport.Part(name: watched.part.name, isNeeded: watched.part.isNeeded, health: health)
    }

    /// Shares one run of a check between concurrent requests.
    private actor CachedCheck {
        let part: HealthCheck
        private var running: OneShot<ComponentHealth>?
        private var last: (at: ContinuousClock.Instant, health: ComponentHealth)?

        init(_ part: HealthCheck) { self.part = part }

        /// - Returns: nil if the check did not answer in time.
        func health(_ timeout: Duration, _ cacheTime: Duration) async -> ComponentHealth? {
            if let last, .now - last.at < cacheTime { return last.health }
            let answer = running ?? OneShot()
            if exchange(&running, with: answer) == nil { Task { finish(await part.run()) } }
            return try? await runDespiteCancellation(within: timeout) { await answer.wait() }
        }

        private func finish(_ health: ComponentHealth) {
            last = (.now, health)
            running.take()?.set(health)
        }
    }
}

/// The results of all health checks of a process.
package struct HealthReport: Sendable, Equatable {
    package struct Part: Sendable, Equatable {
        package let name: String
        package let isNeeded: Bool
        package let health: ComponentHealth
    }

    package let stage: HealthMonitor.Stage
    package let uptime: Duration
    package let parts: [Part]

    /// The worst status of all components. Components that the process does not need count as `warn` at most.
    package var status: ComponentHealth.Status {
        parts.map { $0.isNeeded ? $0.health.status : min($0.health.status, .warn) }.max() ?? .pass
    }

    /// Whether the process can accept work.
    package var isReady: Bool { stage == .serving && status < .fail }
}
