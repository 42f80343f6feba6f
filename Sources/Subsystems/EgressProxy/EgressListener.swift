import AddressPolicy
import NIOCore
import Synchronization

/// A SOCKS 5 port on 127.0.0.1, with its own policy, limits and report.
package final class EgressListener: Sendable {
    private struct State {
        var report = EgressReport()
        /// Connections of clients, whether or not they have reached their server.
        var connections = 0
        var isBlocked: (@Sendable (String, UInt16) -> Bool)?
    }

    /// The port for clients.
    package let port: UInt16
    package let policy: AddressPolicy
    package let limits: EgressLimits
    private let loop: EgressLoop
    private let state = Mutex(State())
    private let onRefusal: @Sendable () -> Void

    init(
        port: UInt16, policy: AddressPolicy, limits: EgressLimits, loop: EgressLoop,
        onRefusal: @escaping @Sendable () -> Void
    ) {
        self.port = port
        self.policy = policy
        self.limits = limits
        self.onRefusal = onRefusal
        self.loop = loop
    }

    /// For the browser's option `--proxy-server`.
    package var proxyServer: String { "socks5://127.0.0.1:\(port)" }

    package var report: EgressReport { state.withLock { $0.report } }

    /// Refuses further connections to some hosts and ports, although the policy allows them.
    package func block(where isBlocked: @escaping @Sendable (_ host: String, _ port: UInt16) -> Bool) {
        state.withLock { $0.isBlocked = isBlocked }
    }

    /// Closes its connections and frees its port, shortly after this returns.
    package func close() { loop.eventLoop.execute { self.loop.close(self) } }

    // MARK: Called on the proxy's event loop

    func isBlocked(_ host: String, _ port: UInt16) -> Bool { state.withLock { $0.isBlocked }?(host, port) ?? false }

    /// Counts a new connection; false if the limit is reached.
    func addConnection() -> Bool {
        state.withLock { state in
            guard state.connections < limits.connectionsMax, !isUsedUp(state.report) else { return false }
            state.connections += 1
            return true
        }
    }

    func removeConnection(wasOpen: Bool) {
        state.withLock { state in
            state.connections -= 1
            if wasOpen { state.report.open -= 1 }
        }
    }

    func opened() {
        state.withLock { state in
            state.report.connections += 1
            state.report.open += 1
        }
    }

    /// Counts relayed bytes; false if the limit is exceeded.
    func countBytes(sent: Int = 0, received: Int = 0) -> Bool {
        state.withLock { state in
            state.report.bytesSent += sent
            state.report.bytesReceived += received
            return !isUsedUp(state.report)
        }
    }

    func failed(_ failure: EgressFailure) {
        var isRefusal = false
        if case .refused = failure.reason { isRefusal = true }
        state.withLock { state in
            state.report.failureCount += 1
            if isRefusal { state.report.refusedCount += 1 }
            if state.report.failures.count == EgressReport.failuresMax { state.report.failures.removeFirst() }
            state.report.failures.append(failure)
        }
        if isRefusal { onRefusal() }
    }

    private func isUsedUp(_ report: EgressReport) -> Bool {
        limits.bytesMax.map { report.bytesSent + report.bytesReceived > $0 } ?? false
    }
}
