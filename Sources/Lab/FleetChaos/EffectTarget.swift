import FleetLab
import Glibc
import HTTPTypes
import Hummingbird
import NIOCore
import Synchronization

/// A handler's report to the target, in HTTP headers.
enum EffectReport {
    enum Step: String, Sendable {
        /// The effect of a job.
        case effect
        /// The start of a handler whose job has no effect.
        case attempt
        /// The first and the last effect under a lock. A job of a group has `begin` and then `effect`.
        case begin, end
    }

    enum Header {
        static let key = "Idempotency-Key", token = "X-Token", attempt = "X-Attempt", step = "X-Step", nonce = "X-Nonce"
        static let process = "X-Process", lock = "X-Lock", lockToken = "X-Lock-Token", sent = "X-Sent"
        static let group = "X-Group", stepName = "X-Step-Name"
    }

    /// - Parameter key: the job's idempotency key.
    static func headers(
        _ step: Step, key: String, token: Int64, attempt: Int, nonce: String, group: String? = nil,
        stepName: String? = nil
    )
        -> [(
            name: String, value: String
        )]
    {
        [
            (Header.key, Workload.key(ofWireKey: key)), (Header.token, "\(token)"), (Header.attempt, "\(attempt)"),
            (Header.step, step.rawValue), (Header.nonce, nonce), (Header.process, "\(getpid())"),
            (Header.sent, "\(uptime)"),
        ] + (group.map { [(Header.group, $0)] } ?? []) + (stepName.map { [(Header.stepName, $0)] } ?? [])
    }

    /// Nanoseconds of the machine's monotonic clock, which all its processes share.
    static var uptime: UInt64 { NIODeadline.now().uptimeNanoseconds }
}

/// One request that the target received.
struct Effect: Sendable {
    /// When it was sent, since the start of the run. On a slow machine it arrives much later.
    let at: Duration
    let key: String
    let step: EffectReport.Step
    let token: Int64
    let attempt: Int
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
        router.post("effect") { [self] request, _ in take(request.headers) }
        router.get("gate/:name") { [self] _, context -> HTTPResponse.Status in
            let name = try context.parameters.require("name")
            return state.withLock { $0.closedGates.contains(name) } ? .conflict : .ok
        }
        return router
    }

    private func take(_ headers: HTTPFields) -> HTTPResponse.Status {
        func text(_ name: String) -> String? { HTTPField.Name(name).flatMap { headers[$0] } }
        guard let key = text(EffectReport.Header.key),
            let token = text(EffectReport.Header.token).flatMap({ Int64($0) }),
            let step = text(EffectReport.Header.step).flatMap({ EffectReport.Step(rawValue: $0) }),
            let sent = text(EffectReport.Header.sent).flatMap({ Int64($0) })
        else { return .badRequest }
        let at = clock.now - .nanoseconds(Int64(EffectReport.uptime) - sent)
        let lock = text(EffectReport.Header.lock)
        let lockToken = text(EffectReport.Header.lockToken).flatMap { Int64($0) }
        let scope = text(EffectReport.Header.group) ?? key
        let isAccepted = state.withLock { state in
            var isAccepted = token >= state.tokens[scope, default: 0]
            if let lock, let lockToken {
                isAccepted = isAccepted && lockToken >= state.lockTokens[lock, default: 0]
                if isAccepted { state.lockTokens[lock] = lockToken }
            }
            if isAccepted { state.tokens[scope] = token }
            state.effects.append(
                Effect(
                    at: at, key: key, step: step, token: token,
                    attempt: text(EffectReport.Header.attempt).flatMap { Int($0) } ?? 0,
                    nonce: text(EffectReport.Header.nonce) ?? "",
                    process: text(EffectReport.Header.process).flatMap { Int($0) } ?? 0, lock: lock,
                    lockToken: lockToken, isAccepted: isAccepted, stepName: text(EffectReport.Header.stepName)))
            return isAccepted
        }
        return isAccepted ? .ok : .conflict
    }
}

/// The time since the load began. The journal, the effects and the faults all use it.
final class RunClock: Sendable {
    private let start = Mutex(ContinuousClock.now)

    func begin() { start.withLock { $0 = .now } }
    var now: Duration { ContinuousClock.now - start.withLock { $0 } }
    func instant(_ offset: Duration) -> ContinuousClock.Instant { start.withLock { $0 } + offset }
}
