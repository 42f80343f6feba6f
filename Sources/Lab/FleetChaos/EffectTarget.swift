import CurlClient
import FleetLab
import FoundationEssentials
import Glibc
import HTTPTypes
import Hummingbird
import NIOCore
import Synchronization

/// A handler's report to the target, in JSON.
struct EffectReport: Sendable, Codable {
    enum Step: String, Sendable, Codable {
        /// The effect of a job.
        case effect
        /// The start of a handler whose job has no effect.
        case attempt
        /// The first and the last effect under a lock. A job of a group has `begin` and then `effect`.
        case begin, end
    }

    let step: Step
    /// The job's idempotency key.
    let key: String
    let token: Int64
    var nonce = "first"
    var group: String?
    var stepName: String?
    var lock: String?
    var lockToken: Int64?
    var process = Int(getpid())
    /// The ``uptime`` at which it was sent.
    var sent: Int64 = 0

    /// Nanoseconds of the machine's monotonic clock, which all its processes share.
    static var uptime: Int64 { Int64(NIODeadline.now().uptimeNanoseconds) }

    /// - Returns: the status of the response.
    func send(to target: String, with curl: CurlMulti) async throws -> Int {
        var report = self
        report.sent = Self.uptime
        let request = CurlRequest(
            method: "POST", url: "\(target)/effect", headers: [("Idempotency-Key", Workload.key(ofWireKey: key))],
            body: Array(try JSONEncoder().encode(report)), timeout: .seconds(20))
        return try await curl.perform(request).status
    }
}

/// One request that the target received.
struct Effect: Sendable {
    /// When it was sent, since the start of the run. On a slow machine it arrives much later.
    let at: Duration
    let key: String
    let step: EffectReport.Step
    let token: Int64
    let nonce: String
    let process: Int
    let lock: String?
    let lockToken: Int64?
    /// Whether the target accepted it. It rejects a token that is lower than one it has seen.
    let isAccepted: Bool
    /// The durable step that it belongs to.
    var stepName: String?
}

/// The HTTP server on which the run's jobs have their effects. It has no faults and shares no code with the fleet. It records
/// every request. Like any service that relies on fencing tokens, it rejects a token that is lower than one it has seen for the
/// same job, group or lock.
final class EffectTarget: LoopbackServer {
    private struct State {
        var effects: [Effect] = []
        var tokens: [String: Int64] = [:]
        var lockTokens: [String: Int64] = [:]
        var closedGates: Set<String> = []
    }

    private let state = Mutex(State())
    private let clock: RunClock

    init(clock: RunClock) { self.clock = clock }

    var effects: [Effect] { state.withLock { $0.effects } }
    var count: Int { state.withLock { $0.effects.count } }

    /// Returns whether a step of a job has had its effect. From now on it rejects the tokens up to this one, so that a late
    /// request cannot make the answer wrong.
    func fence(_ key: String, upTo token: Int64, askingFor step: String) -> Bool {
        state.withLock { state in
            state.tokens[key] = max(state.tokens[key, default: 0], token + 1)
            return state.effects.contains { $0.key == key && $0.stepName == step && $0.isAccepted }
        }
    }

    /// See ``ProbeJobs``.
    func setGate(_ name: String, isClosed: Bool) {
        state.withLock { if isClosed { $0.closedGates.insert(name) } else { $0.closedGates.remove(name) } }
    }

    func makeRouter() -> Router<BasicRequestContext> {
        let router = Router()
        router.post("effect") { [self] request, context -> HTTPResponse.Status in
            let report = try await request.decode(as: EffectReport.self, context: context)
            return take(report) ? .ok : .conflict
        }
        router.get("gate/:name") { [self] _, context -> HTTPResponse.Status in
            let name = try context.parameters.require("name")
            return state.withLock { $0.closedGates.contains(name) } ? .conflict : .ok
        }
        return router
    }

    /// Records a report, and returns whether it is accepted.
    private func take(_ report: EffectReport) -> Bool {
        let at = clock.now - .nanoseconds(EffectReport.uptime - report.sent)
        let key = Workload.key(ofWireKey: report.key)
        let scope = report.group ?? key
        return state.withLock { state in
            var isAccepted = report.token >= state.tokens[scope, default: 0]
            if let lock = report.lock, let lockToken = report.lockToken {
                isAccepted = isAccepted && lockToken >= state.lockTokens[lock, default: 0]
                if isAccepted { state.lockTokens[lock] = lockToken }
            }
            if isAccepted { state.tokens[scope] = report.token }
            state.effects.append(
                Effect(
                    at: at, key: key, step: report.step, token: report.token, nonce: report.nonce,
                    process: report.process, lock: report.lock, lockToken: report.lockToken, isAccepted: isAccepted,
                    stepName: report.stepName))
            return isAccepted
        }
    }
}

/// The time since the load began. The journal, the effects and the faults all use it.
final class RunClock: Sendable {
    private let start = Mutex(ContinuousClock.now)

    func begin() { start.withLock { $0 = .now } }
    var now: Duration { ContinuousClock.now - start.withLock { $0 } }
    func instant(_ offset: Duration) -> ContinuousClock.Instant { start.withLock { $0 } + offset }
}
